//! Deletes a tenant through a node.

use crate::gen_server::tenant::{DeletedTenant, TenantError, TenantKeys, TenantScanner};

use super::Node;

impl Node {
    /// Deletes all actors of a tenant, as
    /// [`JobContext::delete_tenant`](crate::JobContext::delete_tenant) does. After an interruption,
    /// call it again.
    ///
    /// # Errors
    /// See [`TenantError`].
    pub async fn delete_tenant(
        &self,
        name: &str,
        separator: char,
    ) -> Result<DeletedTenant, TenantError> {
        let tenant = TenantKeys::new(name, separator)?;
        Box::pin(self.tenant_scanner(&tenant).delete()).await
    }

    pub(super) fn tenant_scanner<'a>(&'a self, tenant: &'a TenantKeys) -> TenantScanner<'a> {
        TenantScanner {
            transport: &*self.transport,
            tenant,
            spared: None,
        }
    }
}

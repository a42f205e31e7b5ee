//! The commands about all actors of a tenant.

use std::collections::BTreeMap;

use clap::Subcommand;
use serde::{Deserialize, Serialize};

use super::reply::{CommandReply, CommandResult};
use crate::gen_server::tenant::{DeletedTenant, TenantError, TenantKeys};
use crate::node::Node;
use crate::node::admin::error::AdminError;

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum TenantCommand {
    /// Counts or deletes all actors of a tenant
    ///
    /// The tenant acme has the key acme, and all keys that begin with acme and the separator, in
    /// all types. Without --yes, this only counts them. Stop the tenant's clients first. Actors
    /// that appear meanwhile are deleted too. After an interruption, repeat the command.
    Delete {
        /// The name of the tenant
        name: String,
        /// The sign that follows the name in its other keys, such as : or /
        #[arg(long, value_name = "SIGN")]
        separator: char,
        /// Delete the actors for good
        #[arg(long = "yes")]
        is_confirmed: bool,
    },
}

impl TenantCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        let Self::Delete {
            name,
            separator,
            is_confirmed,
        } = self;
        let tenant = TenantKeys::new(&name, separator)
            .map_err(|error| format!("nothing was deleted: {error}"))?;
        if !is_confirmed {
            let counts = node.tenant_scanner(&tenant).count().await?.counts;
            let mut lines = vec![format!("would delete: {}", listed(&counts))];
            lines.extend(
                (!counts.is_empty())
                    .then(|| "nothing was deleted; add --yes to do that".to_owned()),
            );
            return Ok(CommandReply::Lines(lines));
        }
        match node.delete_tenant(&name, separator).await {
            Ok(result) => Ok(CommandReply::Lines(describe(&result))),
            Err(error) => Err(AdminError::new(match &error {
                TenantError::StillInUse(result) => {
                    format!("{}; {error}", describe(result).join("; "))
                }
                TenantError::Invalid(_) | TenantError::Interrupted(_) => error.to_string(),
            })),
        }
    }
}

fn describe(result: &DeletedTenant) -> Vec<String> {
    let mut lines = vec![format!("deleted: {}", listed(&result.deleted))];
    if !result.appeared.is_empty() {
        lines.push(format!(
            "appeared meanwhile, and deleted too: {}",
            listed(&result.appeared)
        ));
    }
    lines
}

fn listed(counts: &BTreeMap<String, u64>) -> String {
    let of_types: Vec<String> = counts
        .iter()
        .map(|(actor_type, count)| format!("{count} of {actor_type}"))
        .collect();
    if of_types.is_empty() {
        return "no actors".to_owned();
    }
    of_types.join(", ")
}

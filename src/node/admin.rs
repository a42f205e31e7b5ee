//! Serves the admin socket of a node, to which shells attach.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::Node;
use super::inspect::query::NodeQuery;
use crate::admin::{AdminSocket, Answer, Question};
use crate::log::warn;
use crate::runtime::erasure;

/// The function that answers the commands of attached shells.
pub(super) type CommandFn = Arc<dyn Fn(Node, Question) -> BoxFuture<'static, Answer> + Send + Sync>;

impl Node {
    /// Opens the admin socket, to which shells attach. If that fails, the node works without it.
    pub(super) fn open_admin_socket(&self, commands: CommandFn) {
        let (Some(registry), Some(net)) = (&self.registry, self.shared.net().cloned()) else {
            return;
        };
        let (admin_socket, listener) = match AdminSocket::open(registry, self.name()) {
            Ok(open) => open,
            Err(error) => {
                return warn!(node = %self.name(), %error, "no shell can attach to this node, since its socket cannot be created in the data directory; fix that, and restart it");
            }
        };
        let _ = self.admin_socket.set(admin_socket);
        // The admin socket has only a weak reference, so that it does not keep the node running.
        let (shutdown, stopped) = (Arc::downgrade(&self.shutdown), self.shutdown.stopped());
        let (shared, addr, registry) = (self.shared.clone(), self.addr, registry.clone());
        let (admin_socket, transport) =
            (Arc::clone(&self.admin_socket), Arc::clone(&self.transport));
        tokio::spawn(async move {
            let Some(open) = admin_socket.get() else {
                return;
            };
            let shared_admin_socket = Arc::clone(&admin_socket);
            let answer = move |question| -> BoxFuture<'static, Answer> {
                let Some(shutdown) = shutdown.upgrade() else {
                    let gone = Err("error: this node is stopping".to_owned());
                    return Box::pin(std::future::ready(gone));
                };
                if let Some(answer) = erasure::member::answer(&shared, &question) {
                    return answer;
                }
                let node = Self {
                    transport: Arc::clone(&transport),
                    shared: shared.clone(),
                    addr,
                    registry: Some(registry.clone()),
                    admin_socket: Arc::clone(&shared_admin_socket),
                    shutdown,
                };
                match NodeQuery::of(&question) {
                    Some(query) => Box::pin(async move { query?.answer(&node).await }),
                    None => commands(node, question),
                }
            };
            tokio::select! {
                () = open.serve(listener, Arc::new(answer), net) => {}
                _ = stopped => {}
            }
        });
    }
}

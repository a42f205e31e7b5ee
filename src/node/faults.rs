//! Fault injection for tests: a crash, a power loss, and the failure of an internal ractor actor.

use super::Node;

impl Node {
    /// Simulates a crash of the node's process: the others are not notified, and nothing that still
    /// runs reaches them.
    pub(crate) async fn crash(&self) {
        self.lose_power();
        self.shared.begin_leave();
        if let Some(net) = self.shared.net() {
            net.crash().await;
        }
        self.shared
            .lifecycle
            .fail(crate::Stopped::Failed("a test has killed it".to_owned()));
        self.shutdown.stopped().await;
    }

    /// Simulates a power loss: no further write reaches the node's disk.
    pub(crate) fn lose_power(&self) {
        if let Some(writer) = self.shared.disk.writer() {
            writer.simulate_power_loss();
        }
    }

    /// Kills an internal ractor actor of the node, for fault-injection tests.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    pub fn break_down(&self) {
        if let Some(actor) = self.shared.members.inbox.actor() {
            actor.kill();
        }
    }
}

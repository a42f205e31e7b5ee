//! Notifies the driver until when this node may answer clients: while it has a lease, is not alone,
//! and no possible loss waits for an operator.
//!
//! Rule: **Serving** (lease).
//!
//! [`Serving`] owns the deadline that was last sent to the driver. It reads the facts and the
//! lease.

use crate::lease::Lease;
use crate::membership::facts::Facts;
use crate::membership::interface::Effect;
use crate::types::Millis;

/// The end of the lease, as the driver knows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Serving {
    until: Millis,
}

impl Serving {
    pub(crate) fn until(&self) -> Millis {
        self.until
    }

    /// Sends the end of the lease to the driver, if it has changed.
    pub(crate) fn update(
        &mut self,
        facts: &Facts,
        lease: &Lease,
        refuses_loss: bool,
        out: &mut Vec<Effect>,
    ) {
        // A node that is alone does not serve, whatever its lease. It has no keepers, and a shard
        // that has not yet learnt that its incarnation ended must not serve under the lease of the
        // next incarnation.
        let until = match facts.view.members.len() {
            1 => Millis(0),
            _ if refuses_loss => Millis(0),
            _ => lease.leased_until(facts.now),
        };
        if until != self.until {
            self.until = until;
            out.push(Effect::Lease { until });
        }
    }

    /// Ends the lease at once.
    pub(crate) fn stop(&mut self, out: &mut Vec<Effect>) {
        self.until = Millis(0);
        out.push(Effect::Lease { until: self.until });
    }
}

#[cfg(test)]
mod tests {
    //! Tests when a node answers clients.

    use crate::membership::tests::*;

    #[test]
    fn a_node_alone_serves_nobody() {
        let mut net = Net::new(1);
        net.run(5_000);
        assert_eq!(net.status(0), Status::Alone);
        assert_eq!(net.sims[0].installed, []);
        assert_eq!(net.sims[0].node.leased_until(), Millis(0));
    }

    #[test]
    fn a_minority_suspends_and_continues_after_a_short_partition() {
        let mut net = Net::cluster(3);
        let epoch = net.sims[0].node.view().epoch;
        net.isolate(&[2], &[0, 1]);
        net.run(1_300);
        assert_eq!(net.status(2), Status::Suspended);
        assert_eq!(net.status(0), Status::Serving);
        net.partitions.clear();
        net.until(500, "three again", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.sims[0].node.view().epoch, epoch, "nobody was evicted");
    }
}

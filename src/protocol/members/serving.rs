//! Notifies the driver until when this node may answer clients: while it has a lease, is not alone,
//! and refuses no loss.
//!
//! Rule: **Serving** (lease).
//!
//! [`Serving`] owns the deadline that was last sent to the driver. It reads the facts and the
//! lease.

use super::facts::Facts;
use super::interface::Effect;
use crate::protocol::lease::Lease;
use crate::protocol::types::Millis;

/// The end of the lease, as the driver knows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Serving {
    until: Millis,
}

impl Serving {
    pub(super) fn until(&self) -> Millis {
        self.until
    }

    /// Sends the end of the lease to the driver, if it has changed.
    pub(super) fn update(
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
    pub(super) fn stop(&mut self, out: &mut Vec<Effect>) {
        self.until = Millis(0);
        out.push(Effect::Lease { until: self.until });
    }
}

#[cfg(test)]
mod tests;

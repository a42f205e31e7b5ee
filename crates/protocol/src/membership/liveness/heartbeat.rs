//! Heartbeats: pings the members and answers their pings. Pongs renew the lease, and pings report
//! which members their sender cannot hear.
//!
//! Rule: **Heartbeat** (lease).
//!
//! [`Heartbeat`] owns the schedule, and what the last pings reported. [`Pinger`] lists what the
//! rule may touch.

use std::collections::BTreeSet;

use super::failure_detector::FailureDetector;
use crate::durability::Durability;
use crate::lease::Lease;
use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, send};
use crate::membership::messages::{Msg, Pong};
use crate::types::{Millis, NodeId};

/// When this node pings, and what its pings last reported.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Heartbeat {
    next: Millis,
    count: u64,
    /// The unheard members, as last reported to all.
    unheard: Vec<NodeId>,
    /// The members whose first ping in this view was also answered with a ping.
    pinged_back: BTreeSet<NodeId>,
}

impl Heartbeat {
    /// Begins the next heartbeat if it is due, and returns whether it was.
    pub(crate) fn beat(&mut self, facts: &Facts) -> bool {
        // Ticks jitter. A heartbeat that is almost due does not wait for the next tick.
        let heartbeat = facts.timings().heartbeat;
        if facts.now + Millis(heartbeat.0 / 8) < self.next {
            return false;
        }
        // After a late tick, the next heartbeat comes at its usual time.
        self.next = (self.next + heartbeat).max(facts.now + Millis(heartbeat.0 / 2));
        self.count += 1;
        true
    }

    /// True during one of every `period` heartbeats.
    pub(crate) fn every(&self, period: u64) -> bool {
        self.count.is_multiple_of(period)
    }

    /// Begins a new view, in which no member has pinged yet.
    pub(crate) fn install(&mut self) {
        self.pinged_back.clear();
    }

    /// Carries only the schedule over to the next incarnation.
    pub(crate) fn next_incarnation(&self) -> Self {
        Self {
            next: self.next,
            count: self.count,
            ..Self::default()
        }
    }
}

/// Sends and receives the pings and pongs of the installed view.
pub(crate) struct Pinger<'a> {
    pub(crate) heartbeat: &'a mut Heartbeat,
    pub(crate) lease: &'a mut Lease,
    pub(crate) facts: &'a Facts,
    pub(crate) health: &'a FailureDetector,
    pub(crate) disks: &'a mut Durability,
}

impl Pinger<'_> {
    /// Answers the ping of a member that has the same view.
    pub(crate) fn on_ping(
        &mut self,
        from: &NodeId,
        sent: Millis,
        can_wait: bool,
        out: &mut Vec<Effect>,
    ) {
        if can_wait {
            return self.lease.defer_pong(from, sent);
        }
        if !self.lease.ponged(self.facts.now, from) {
            return;
        }
        let epoch = self.facts.view.epoch;
        out.push(send(from, Msg::Pong(Pong { epoch, sent })));
        // The sender installed the view after this node, and so did not pong this node's first
        // ping. Ping it again now, not with the next heartbeat.
        if self.heartbeat.pinged_back.insert(from.clone()) {
            self.ping(from, out);
        }
    }

    pub(crate) fn on_pong(&mut self, from: &NodeId, pong: Pong) {
        if pong.epoch == self.facts.view.epoch {
            self.lease.pong(self.facts.now, from, pong.sent);
        }
    }

    /// Pings all members as soon as the list of unheard members changes. The others need to know of
    /// a broken link at once, not with the next heartbeat. A large view waits for that: under
    /// overload its list changes all the time, and these pings would add to the load.
    pub(crate) fn report_unheard(&mut self, out: &mut Vec<Effect>) {
        if !self.facts.has_large_view() && self.health.unheard(self.facts) != self.heartbeat.unheard
        {
            self.ping_all(out);
        }
    }

    pub(crate) fn ping_all(&mut self, out: &mut Vec<Effect>) {
        let facts = self.facts;
        self.heartbeat.unheard = self.health.unheard(facts);
        for id in facts.view.ids().filter(|id| facts.links.contains(id)) {
            self.ping(id, out);
        }
    }

    pub(crate) fn ping(&mut self, to: &NodeId, out: &mut Vec<Effect>) {
        let unheard = self.heartbeat.unheard.clone();
        let (epoch, sent) = (self.facts.view.epoch, self.facts.now);
        let owed = self.lease.take_deferred_pong(sent, to);
        out.push(send(
            to,
            Msg::Ping {
                epoch,
                sent,
                unheard,
                pong: owed.map(|sent| Pong { epoch, sent }),
                can_wait: self.lease.can_wait(sent, to),
                disk: self.disks.progress_for(sent, to).map(Box::new),
                load: None,
            },
        ));
    }
}

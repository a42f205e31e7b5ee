//! The actor's side of the poison rule. The shipped [`AttemptLog`] rules on the poison operation,
//! and the shard backs up each attempt before its handler runs. Harmless operations run without an
//! attempt: `model/attempts.rs` has those.

use statekeeper_protocol::attempts::{AttemptLog, Candidate, Evidence, NODES_MAX, Ruling};
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::engine::{Ran, Request};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::{DurabilityMode, Epoch};

use super::net::*;
use super::node::{Given, Node};
use super::world::*;
use crate::trail::Mark;

/// A time long after the last view.
const QUIET_MS: u64 = 10_000;

impl Cfg {
    /// The poison operation is the oldest request of the actor on node `n`.
    pub(super) fn run_poison(&self, w: &mut World, n: u8, given: Given) {
        let Some(node) = w.node(n) else { return };
        let (at, mut val) = node.own().expect("only an owner has an actor");
        let key = KEY.clone();
        let gen_ = at.epoch();
        match self.judge(node, val.attempts, given) {
            None => self.die(w, n),
            Some((Ruling::Later | Ruling::Wait, _)) => {}
            Some((Ruling::Attempt | Ruling::Isolate, Evidence(lost))) => {
                val.attempts = lost
                    .iter()
                    .fold(bit(n), |all, (node, _)| all | bit(index(node)));
                w.update(n, "announce", |node, _| node.is_announcing = true);
                let announce = Input::Announce {
                    key: key.clone(),
                    gen_,
                    data: val.encode(),
                };
                let wait = Input::AwaitBackup {
                    token: u64::MAX,
                    key,
                    gen_,
                    ver: u64::from(at.ver) + 1,
                    mode: DurabilityMode::WriteBehind,
                };
                self.step(w, n, announce);
                self.step(w, n, wait);
            }
            Some((Ruling::Quarantine, _)) => {
                w.trail.mark(Mark::Quarantine);
                w.dequeue(n);
                // A crash report reveals nothing about the state, so it counts as no answer.
                let ran = Input::Ran {
                    key,
                    gen_,
                    ran: Ran::Unknown,
                    direct: None,
                };
                self.step(w, n, ran);
            }
        }
    }

    /// A call crashes its node. It must not crash too many, nor one while copies are missing.
    pub(super) fn die(&self, w: &mut World, n: u8) {
        w.deaths += 1;
        match self
            .may_lose(w, n)
            .filter(|_| usize::from(w.deaths) <= NODES_MAX)
        {
            Some(lost) => w.lost = lost,
            None => w.flags |= flags::POISON,
        }
        w.nodes[usize::from(n)] = None;
    }

    /// None if the request is not on probation.
    fn judge(&self, node: &Node, attempts: Set, given: Given) -> Option<(Ruling, Evidence)> {
        let message = Candidate::request(&Request {
            is_on_probation: given.is_on_probation,
            ..request(given.op, false)
        })?;
        let mut conditions = ClusterConditions::default();
        conditions.members = node.engine().view().ids().cloned().collect();
        conditions.is_repairing = !node.engine().is_complete();
        // The epoch of an attempt matters only after a cold start.
        let evidence = Evidence(iter(attempts).map(|n| (id(n), Epoch(1))).collect());
        let mut log = AttemptLog::default();
        log.set(&message.id, evidence, QUIET_MS);
        log.judge(&message, &conditions, QUIET_MS, self.planted)
    }
}

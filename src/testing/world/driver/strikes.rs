//! Injects the faults that stop an actor or a node, within the cluster's promised fault tolerance.

use crate::protocol::shard::Input;
use crate::protocol::types::{Epoch, NodeId};

use super::super::faults::Fault;
use super::super::port::ActorOnNode;
use super::{DriverEvent, SimDriver};

impl SimDriver {
    pub(super) fn strike(&mut self, fault: Fault, place: &ActorOnNode) {
        let (actor, gen_) = (self.trace.name(&place.1), self.actors.generation(place));
        let node = if fault == Fault::LoseAnyNode {
            self.nodes.any()
        } else {
            place.0.clone()
        };
        match (fault, gen_) {
            (Fault::LoseNode | Fault::LoseAnyNode, _) if self.may_lose(&node) => {
                self.trace.mark(format!(
                    "{} is lost, with all that has no backup yet",
                    node.name
                ));
                self.nodes.kill(&node);
                self.take_notices();
            }
            (Fault::Partition, _) if self.may_lose(&node) => {
                self.trace.mark(format!(
                    "{} is partitioned, with all that has no backup yet",
                    node.name
                ));
                self.nodes.partition(&node);
            }
            (_, None) => {}
            (Fault::Passivate, Some(gen_)) => {
                self.passivate(place, gen_);
                if self.actors.generation(place).is_none() {
                    self.trace.mark(format!("{actor} is passivated"));
                }
            }
            // This also replaces a node loss that the cluster could not tolerate now.
            (_, Some(_)) => {
                self.trace.mark(format!(
                    "{actor} on {} is killed, and restarts",
                    place.0.name
                ));
                self.crash(place);
            }
        }
    }

    /// Whether all copies are in place, and no call, timer or last call of a job remains from the
    /// time of the last loss. Further losses would quarantine it as a poison message.
    fn may_lose(&self, node: &NodeId) -> bool {
        let is_new = |since_ms: Option<u64>| since_ms.is_none_or(|it| it > self.returned_ms);
        self.nodes.runs(node)
            && self.nodes.are_whole()
            && is_new(self.clients.oldest_ms())
            && is_new(self.next_timer_ms())
            && !self.timers.has_suspected_job(&self.nodes)
    }

    pub(super) fn crash(&mut self, place @ (node, key): &ActorOnNode) {
        let Some(gen_) = self.actors.generation(place) else {
            return;
        };
        if let Some(snapshot) = self.actors.final_snapshot(place) {
            let key = key.clone();
            self.step(
                node,
                Input::FinalSnapshot {
                    key,
                    gen_,
                    snapshot,
                },
            );
        }
        self.actors.stop(place);
        let (key, again) = (key.clone(), true);
        self.step(node, Input::Exited { key, gen_, again });
        self.events.add(
            self.port.later(0..5),
            DriverEvent::Restart(place.clone(), gen_),
        );
    }

    pub(super) fn passivate(&mut self, place: &ActorOnNode, gen_: Epoch) {
        if !self.actors.is_busy(place) {
            let (key, snapshot) = (place.1.clone(), self.actors.final_snapshot(place));
            self.step(
                &place.0,
                Input::Passivate {
                    key,
                    gen_,
                    snapshot,
                },
            );
        }
    }
}

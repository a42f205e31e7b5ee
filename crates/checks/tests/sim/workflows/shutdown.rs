//! The graceful shutdown of a node, alone or with all others, and its restart. This mirrors
//! `node/shutdown/`.

use std::mem::take;

use statekeeper_protocol::durability::{self, ShutdownMode};
use statekeeper_protocol::jobs::JobRequest;
use statekeeper_protocol::membership;
use statekeeper_protocol::shard::Input;

use super::messages::job_request;
use super::node::{Asker, NodeEvent};
use crate::sim::cluster::{Cluster, Event, FaultEnd};

/// The timeouts for the releases of the node's attempts, and for its handover.
const RELEASE_TIMEOUT_MS: u64 = 400;
const HAND_OVER_TIMEOUT_MS: u64 = 7_000;

/// How far the shutdown of a node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shutdown {
    Releasing,
    Announced,
}

/// The next step of a node that stops.
#[derive(Debug)]
pub enum ShutdownStep {
    /// It stops its courier, and tells the members that it stops.
    Announce,
    /// It waits until its shards have drained.
    Drain,
    /// It does what the durability rules have decided.
    End(ShutdownMode),
    /// It stops without a handover.
    TimeOut,
}

impl Cluster {
    /// Tells a node to stop. It first releases the attempts of its jobs.
    pub fn terminate(&mut self, p: u64) {
        let Some(node) = self.node(p).filter(|it| it.shutdown.is_none()) else {
            return;
        };
        node.shutdown = Some(Shutdown::Releasing);
        for task in take(&mut node.tasks).into_values() {
            self.count("attempts released");
            let request = job_request(&JobRequest::Release(task.id));
            self.call(p, task.key, request, Asker::Release);
        }
        self.log_fault(|| format!("process {p} is told to stop"));
        let step = NodeEvent::Shutdown;
        self.after_on(p, RELEASE_TIMEOUT_MS, step(ShutdownStep::Announce));
        self.after_on(p, HAND_OVER_TIMEOUT_MS, step(ShutdownStep::TimeOut));
        self.on_released(p);
    }

    pub(super) fn on_released(&mut self, p: u64) {
        let mut pending = self.processes[&p].node.pending.values();
        if !pending.any(|it| matches!(it.asker, Asker::Release)) {
            self.step_shutdown(p, ShutdownStep::Announce);
        }
    }

    pub(super) fn step_shutdown(&mut self, p: u64, step: ShutdownStep) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let node = &mut process.node;
        match step {
            ShutdownStep::Announce if node.shutdown == Some(Shutdown::Releasing) => {
                (node.shutdown, node.courier) = (Some(Shutdown::Announced), None);
                match self.plan.has_disks {
                    true => self.members(p, membership::Input::Disk(durability::Input::Stopping)),
                    false => self.leave(p),
                }
            }
            ShutdownStep::Announce => {}
            ShutdownStep::Drain if process.shards.iter().all(|it| it.shard.is_quiet()) => {
                self.tell_shards(p, &Input::StopTimers);
                self.members(p, membership::Input::Disk(durability::Input::Drained));
            }
            ShutdownStep::Drain => {
                self.tell_shards(p, &Input::StopTimers);
                self.after_on(p, 10, NodeEvent::Shutdown(ShutdownStep::Drain));
            }
            ShutdownStep::End(ShutdownMode::Ordered) => self.terminate(p),
            ShutdownStep::End(ShutdownMode::HandsOver) => self.leave(p),
            ShutdownStep::End(ShutdownMode::Together) => {
                self.count("nodes stopped in a full shutdown");
                self.checker.outcomes.node_is_lost(self.now);
                self.after(0, Event::Depart(p));
            }
            ShutdownStep::TimeOut => {
                self.checker.losses.left(process.id(), false);
                self.count("handovers timed out");
                self.checker.outcomes.node_is_lost(self.now);
                self.checker.effects.memory_is_lost(self.now);
                self.members(p, membership::Input::Stop { for_good: false });
                self.after(0, Event::Depart(p));
            }
        }
    }

    /// Records that a process ends gracefully, and schedules its successor.
    pub fn on_departure(&mut self, p: u64) {
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let (place, incarnation) = (process.place, process.id().incarnation);
        self.incarnations.insert(place, incarnation);
        self.stopped_gracefully.insert(place);
        self.finish_writes(p);
        // Its connections close half a second later.
        let delay = self.rng.between(600, 2_500);
        self.after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
    }
}

//! Simulated operators. They let nodes leave, forget lost ones, accept losses, and end all
//! faults.

use std::collections::BTreeSet;
use std::mem::take;

use statekeeper_protocol::membership;
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::{ClusterId, NodeName};

use super::cluster::{Cluster, Event, FaultEnd, ToMembers};
use super::disks::Disk;
use super::network::Conditions;
use super::process::{ALL, Leaving, Process};

impl Cluster {
    /// The id of the current cluster. Every other node abandons its own cluster for it.
    pub fn line(&self) -> Option<ClusterId> {
        self.checker.line
    }

    /// The process that has the latest view of the current cluster.
    pub fn latest(&self) -> Option<&Process> {
        let of_line = self
            .processes
            .values()
            .filter(|p| Some(p.members.view().cluster) == self.line());
        of_line.max_by_key(|p| p.members.view().epoch)
    }

    /// Asks a node to leave.
    pub fn leave(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        process.leaving = Leaving::Quiescing(ALL);
        let id = process.id().clone();
        self.disturb();
        self.log(|| format!("{id} is asked to leave"));
        self.tell_shards(p, &Input::Quiesce);
        self.after(
            5_000,
            Event::ToMembers {
                process: p,
                item: ToMembers::Leave,
            },
        );
    }

    pub fn forget(&mut self, name: &NodeName) {
        self.log(|| format!("forget {name}"));
        self.is_harmed |= !self.misses_replaced_store;
        let all: Vec<u64> = self.processes.keys().copied().collect();
        for p in all {
            let names = vec![name.clone()];
            self.members(p, membership::Input::Forget { names, token: 1 });
        }
    }

    /// Accepts the possible losses at that process.
    pub fn accept_loss(&mut self, p: u64) {
        self.count("losses accepted");
        self.log(|| format!("the operator accepts the loss at process {p}"));
        self.checker.losses.is_accepted = true;
        self.is_harmed |= !self.misses_replaced_store;
        self.checker.on_disk.accepted_at = Some(self.now);
        self.members(p, membership::Input::AcceptLoss { token: 2 });
    }

    /// Whether the stores may lack data. If not, the nodes must heal without an operator, and
    /// report no loss afterwards.
    pub fn may_need_operator(&self) -> bool {
        self.is_harmed || self.has_stalled || self.misses_replaced_store
    }

    /// Forgets the awaited nodes that will not come back, as an operator would.
    pub fn forget_the_gone(&mut self) {
        let waits = self
            .processes
            .values()
            .flat_map(|p| p.members.waiting_for());
        let names: BTreeSet<NodeName> = waits.collect();
        for name in names {
            if self.processes.values().all(|p| p.id().name != name) {
                self.forget(&name);
            }
        }
    }

    /// Also forgets awaited nodes that run, since their stores will not come back.
    pub fn forget_the_awaited(&mut self) {
        let waits = self.processes.values().flat_map(|p| p.members.waits());
        let names: BTreeSet<NodeName> = waits.map(|(name, _)| name).collect();
        names.iter().for_each(|name| self.forget(name));
    }

    /// Restarts each node whose store is of a former cluster with an empty one. If an operator
    /// forgot that node while it had the last store, the others have begun anew, and it never joins
    /// them.
    pub fn replace_foreign_stores(&mut self) {
        let is_foreign = |disk: &Disk| {
            let manifest = disk.manifest();
            manifest.is_some_and(|it| Some(it.cluster) != self.line())
        };
        let foreign = self.processes.values();
        let foreign = foreign.filter(|p| self.disks.get(&p.place).is_some_and(is_foreign));
        for (p, place) in Vec::from_iter(foreign.map(|p| (p.number, p.place))) {
            self.log(|| format!("the operator replaces the store at {place}"));
            self.kill(p, false);
            self.disks.remove(&place);
            self.files.remove(&place);
            self.boot(place);
        }
    }

    /// Ends all faults at once. Nodes that are down restart.
    pub fn end_all_faults(&mut self) {
        self.faults.stopped = true;
        let all = take(&mut self.events).into_iter();
        let (fault_ends, others) =
            all.partition(|(_, event)| matches!(**event, Event::FaultEnd(_)));
        self.events = others;
        for event in fault_ends.into_values() {
            self.happen(*event);
        }
        for pair in self.network.partitions() {
            self.end_fault(FaultEnd::Partition(vec![pair]));
        }
        self.network.conditions = Conditions::RELIABLE;
        for process in self.processes.values_mut() {
            process.steps_to_crash = None;
        }
    }
}

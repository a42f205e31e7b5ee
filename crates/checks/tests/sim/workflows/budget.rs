//! The memory budget of a node in a run that fills the cluster, and M1 of
//! `docs/internals/ARCHITECTURE.md`. The shipped ledger admits each write by its shipped cost.
//!
//! The nodes of these runs never refuse a replica, and their heap does not fragment.

use statekeeper_protocol::codec;
use statekeeper_protocol::engine::SLOT_BYTES;
use statekeeper_protocol::memory::{GROW, Usage};
use statekeeper_protocol::snapshot::Snapshot;

use super::messages::{ACCOUNTS, account};
use crate::sim::calls::shard_of;
use crate::sim::cluster::Cluster;
use crate::sim::process::Process;

/// The budget of each node, in bytes.
const BUDGET: u64 = 200_000;

/// The memory of a node without records. So they may take a tenth of the budget.
const BASE: u64 = BUDGET / 100 * (GROW - 10);

fn usage(used: u64) -> Usage {
    Usage {
        budget: BUDGET,
        resident: used,
        used,
        ..Usage::default()
    }
}

impl Cluster {
    /// Samples the memory of a node at its tick. It hears only some reports of its peers.
    pub(super) fn sample_budget(&mut self, p: u64) {
        let Some(process) = self.processes.get(&p).filter(|_| self.plan.fills_memory) else {
            return;
        };
        let used = BASE + self.stored(process, <[u8]>::len);
        let peers = self.processes.values().filter(|it| it.number != p);
        let reports = Vec::from_iter(peers.map(|it| (it.id().clone(), it.node.ledger.own())));
        let hears = self.side_rng.percent(50);
        let ledger = &mut self.node(p).expect("it runs").ledger;
        ledger.sample(usage(used));
        for (peer, usage) in reports.into_iter().filter(|_| hears) {
            ledger.on_report(&peer, usage);
        }
        if used > BUDGET {
            let verdict = Err(format!("M1: process {p} takes {used} of {BUDGET} bytes"));
            self.checker.judge(verdict);
        }
    }

    /// Whether a member would refuse growth even without its dedup windows. Those are no backlog,
    /// and they alone can fill so small a budget.
    pub(super) fn is_full(&self) -> bool {
        let without_dedup = |data: &[u8]| {
            if data.is_empty() {
                return 0;
            }
            let mut snapshot: Snapshot = codec::read(data).expect("it is whole");
            snapshot.dedup = Default::default();
            let mut bytes = Vec::new();
            codec::write(&snapshot, &mut bytes).expect("it serializes");
            bytes.len()
        };
        let mut all = self.processes.values();
        self.plan.fills_memory
            && all.any(|it| usage(BASE + self.stored(it, without_dedup)).is_full())
    }

    /// The bytes of the records of a node.
    fn stored(&self, process: &Process, size_of: fn(&[u8]) -> usize) -> u64 {
        let pages = self.checker.positions.pages.iter().cloned();
        let sizes = (0..ACCOUNTS).map(account).chain(pages).filter_map(|key| {
            let engine = process.shards[shard_of(&key)].engine();
            let owned = engine.owned_state(&key).map(|it| size_of(it.2));
            owned.or(engine.record(&key).map(|it| size_of(it.2)))
        });
        sizes.map(|len| (SLOT_BYTES + len) as u64).sum()
    }
}

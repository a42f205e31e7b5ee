//! A run in which actors move at random, in addition to all faults. Most runs have casts, timers
//! and watchers, which a move must not lose.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::shard::Input;

use super::cluster::Cluster;
use super::run::{Counts, Failure, catch_panic, judged, simulate};

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    let (plan, rng) = (&mut cluster.plan, &mut cluster.side_rng);
    plan.moves = rng.pick(&[5, 20, 60]).unwrap_or_default();
    if rng.percent(70) {
        (plan.casts, plan.timers, plan.has_watchers) = (30, 50, true);
    }
    let end = catch_panic(|| simulate(&mut cluster));
    judged(cluster, end)
}

impl Cluster {
    /// Begins some moves, and tries to complete those in progress.
    pub(super) fn move_actors(&mut self, p: u64, shard: usize) {
        let Some(process) = self.processes.get(&p).filter(|_| self.plan.moves > 0) else {
            return;
        };
        let members = Vec::from_iter(process.members.view().ids().cloned());
        for (key, gen_) in process.shards[shard].owned() {
            let target = self.side_rng.pick(&members);
            if let Some(to) = target.filter(|_| self.side_rng.percent(self.plan.moves)) {
                let key = key.clone();
                self.shard(p, shard, Input::Move { key, gen_, to });
            }
            let is_moving = |cluster: &Self| {
                let process = cluster.processes.get(&p);
                process.is_some_and(|it| it.shards[shard].engine().is_moving(&key))
            };
            if is_moving(self) {
                self.passivate(p, key.clone(), gen_);
                self.count(match is_moving(self) {
                    true => "moves that wait",
                    false => "moves",
                });
            }
        }
    }
}

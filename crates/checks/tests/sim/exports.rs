//! Simulated exports. In some runs, an operator periodically asks a random node for the backups of
//! a shard, whatever happens in the cluster.

use statekeeper_protocol::SHARDS;
use statekeeper_protocol::engine::{Page, Selection};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::ActorKind;

use super::actor::log_in;
use super::calls::{key, shard_of};
use super::cluster::{Cluster, Event};

/// The interval between two exports.
const EVERY_MS: u64 = 150;

impl Cluster {
    /// Exports one range, which has all keys of its shard.
    pub(super) fn export(&mut self) {
        if self.clients.stopped {
            return;
        }
        self.after(EVERY_MS, Event::Export);
        let running: Vec<u64> = self.processes.keys().copied().collect();
        let Some(process) = self.side_rng.pick(&running) else {
            return;
        };
        let (token, shard) = (
            self.clients.token(),
            self.side_rng.between(0, SHARDS as u64) as usize,
        );
        self.checker.export_begins(
            token,
            (0..self.plan.keys).filter(|at| shard_of(&key(*at)) == shard),
        );
        let selection = Box::new(Selection::backups());
        self.shard(
            process,
            shard,
            Input::List {
                token,
                kind: ActorKind(0),
                from: 0,
                selection,
            },
        );
    }

    /// Checks a page, if it has backups.
    pub(super) fn exported(&mut self, token: u64, page: &Page) {
        let Some(backups) = &page.backups else {
            return;
        };
        self.count("exports");
        let counts = |at| {
            let copies = backups.iter().filter(|it| it.key == key(at));
            copies.map(|it| log_in(&it.data).len() as u64).collect()
        };
        self.checker.export_ends(token, counts);
    }
}

//! B1: a run in which a backup makes restore points all the time, in addition to all faults.
//!
//! Each point must pass the check of an export that begins with its pause. When the cluster has
//! healed, a last point must equal an export. Each scan goes through a random node. In half of the
//! runs, each member's page has room for only one key.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::SHARDS;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{
    Capture, CapturePage, ChangeCursor, Headroom, ListedBackup, Page, Selection,
};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::ActorKind;

use super::actor::log_in;
use super::calls::{key, shard_of};
use super::cluster::{Cluster, Event};
use super::run::{Counts, Failure, catch_panic, form, heal, judged};

/// The interval between two points, and between two looks for a page.
const POLL_MS: u64 = 20;

/// A scan fails after so many looks.
const POLLS_MAX: usize = 60;

/// The backup of one shard.
#[derive(Default)]
struct ShardBackup {
    shard: usize,
    page_bytes: Option<usize>,
    cursors: Option<Vec<ChangeCursor>>,
    actors: BTreeMap<u64, ListedBackup>,
}

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    cluster.upgrade = None;
    // The other exports expect whole pages.
    cluster.plan.has_exports = false;
    let end = catch_panic(|| simulate(&mut cluster));
    judged(cluster, end)
}

fn simulate(cluster: &mut Cluster) -> Result<(), String> {
    let page_bytes = cluster.side_rng.percent(50).then_some(1);
    let mut backups = Vec::from_iter((0..SHARDS).map(|shard| ShardBackup {
        shard,
        page_bytes,
        ..ShardBackup::default()
    }));
    form(cluster)?;
    cluster.after(500, Event::Fault);
    cluster.network.conditions = cluster.plan.conditions.clone();
    let end = cluster.now + cluster.plan.safety_ms;
    while cluster.now < end && cluster.checker.violations.is_empty() {
        let shard = cluster.side_rng.between(0, SHARDS as u64) as usize;
        backups[shard].make_point(cluster);
        cluster.run_until(cluster.now + POLL_MS);
    }
    heal(cluster)?;
    for backup in &mut backups {
        let export = (0..10).find_map(|_| {
            backup.make_point(cluster)?;
            backup.scan(cluster, Selection::backups())?.backups
        });
        let export = export.ok_or("backup: a healed cluster gives no point")?;
        // A passivation may still change a version.
        let content = |actor: &ListedBackup| (actor.key.clone(), log_in(&actor.data));
        let exported = BTreeSet::from_iter(export.iter().map(content));
        let point = BTreeSet::from_iter(backup.actors.values().map(content));
        if point != exported {
            return Err(format!("backup: it has {point:?}, an export {exported:?}"));
        }
    }
    Ok(())
}

impl ShardBackup {
    /// None if a scan has failed, or the cursors have lapsed.
    fn make_point(&mut self, cluster: &mut Cluster) -> Option<()> {
        if self.cursors.is_none() {
            self.compare_versions(cluster)?;
        }
        let pause = cluster.clients.token();
        let keys = (0..cluster.plan.keys).filter(|at| shard_of(&key(*at)) == self.shard);
        cluster.checker.export_begins(pause, keys);
        let changes = self.capture(cluster, Capture::Changes(self.cursors.clone()))?;
        if changes.has_lapsed {
            cluster.count("lapsed cursors");
            self.cursors = None;
            return None;
        }
        self.fetch(cluster, changes.changed.into_iter().collect())?;
        self.cursors = Some(changes.cursors);
        cluster.count("restore points");
        cluster.checker.export_ends(pause, |at| {
            let actor = self.actors.get(&key(at).hash());
            Vec::from_iter(actor.map(|actor| log_in(&actor.data).len() as u64))
        });
        Some(())
    }

    fn compare_versions(&mut self, cluster: &mut Cluster) -> Option<()> {
        let cursors = self.capture(cluster, Capture::Changes(None))?.cursors;
        // A new cluster uses the same versions again.
        if cluster.checker.losses.allowed {
            self.actors.clear();
        }
        let versions = self.capture(cluster, Capture::Versions)?.versions;
        let live = versions.iter().filter(|listed| !listed.is_tombstone);
        let live = BTreeSet::from_iter(live.map(|actor| (actor.key.hash(), actor.gen_, actor.ver)));
        let known = self.actors.iter();
        let known = BTreeSet::from_iter(known.map(|(hash, actor)| (*hash, actor.gen_, actor.ver)));
        let differing = live.symmetric_difference(&known);
        self.fetch(cluster, differing.map(|(hash, ..)| *hash).collect())?;
        self.cursors = Some(cursors);
        Some(())
    }

    fn fetch(&mut self, cluster: &mut Cluster, hashes: BTreeSet<u64>) -> Option<()> {
        let capture = Capture::Hashes(hashes.iter().copied().collect());
        let fetched = self
            .scan(cluster, Selection::of_capture(capture))?
            .backups?;
        self.actors.retain(|hash, _| !hashes.contains(hash));
        let by_hash = fetched.into_iter().map(|actor| (actor.key.hash(), actor));
        self.actors.extend(by_hash);
        Some(())
    }

    fn capture(&self, cluster: &mut Cluster, capture: Capture) -> Option<CapturePage> {
        Some(
            *self
                .scan(cluster, Selection::of_capture(capture))?
                .capture?,
        )
    }

    /// All ranges, with the cursors of the first one.
    fn scan(&self, cluster: &mut Cluster, selection: Selection) -> Option<Page> {
        let mut all = self.range(cluster, &selection, 0)?;
        while all.to < u64::MAX {
            cluster.count("truncated pages");
            let mut page = self.range(cluster, &selection, all.to)?;
            if let Some(capture) = &mut page.capture {
                capture.cursors.clear();
            }
            all = selection.join(all, page);
        }
        Some(all)
    }

    fn range(&self, cluster: &mut Cluster, selection: &Selection, from: u64) -> Option<Page> {
        let running = Vec::from_iter(cluster.processes.keys().copied());
        let process = cluster.side_rng.pick(&running)?;
        let headroom = Box::new(Headroom {
            for_page: self.page_bytes,
            ..Headroom::default()
        });
        cluster.shard(process, self.shard, Input::Headroom(headroom));
        let token = cluster.clients.token();
        let input = Input::List {
            token,
            kind: ActorKind(0),
            from,
            selection: Box::new(selection.clone()),
        };
        cluster.shard(process, self.shard, input);
        (0..POLLS_MAX).find_map(|_| {
            cluster.run_until(cluster.now + POLL_MS);
            cluster.clients.pages.remove(&token)
        })
    }
}

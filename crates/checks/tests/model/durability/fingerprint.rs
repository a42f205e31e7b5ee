//! State fingerprints, for deduplicating equivalent worlds. Epochs and incarnations are reduced to
//! their order, and counters to their differences.
//!
//! `Durability` has counters that only grow, and its fields are private. So the fingerprint covers
//! what `Durability` exposes: its next manifest, its pings, and its next checkpoint. If two worlds
//! differ only in something else, the search follows just the first. It may then miss a scenario,
//! but each one that it finds is real in the shipped code.

use std::rc::Rc;

use statekeeper_protocol::durability::{Manifest, MemberEntry};
use statekeeper_protocol::types::{Epoch, Member};
use statekeeper_protocol::view::View;

use super::node::{Disk, NODES, NodeIndex, Process, Removal, Version, index_of};
use super::world::{Cluster, Node, World};

struct Fingerprinter<'a> {
    world: &'a World,
    bytes: Vec<u8>,
    epochs: Vec<u64>,
    /// Epochs of which the rules ask only whether one of `epochs` is earlier.
    bounds: Vec<u64>,
    incarnations: [Vec<u64>; NODES],
}

pub(super) fn fingerprint(world: &World) -> u128 {
    let mut print = Fingerprinter {
        world,
        bytes: Vec::with_capacity(512),
        epochs: Vec::with_capacity(128),
        bounds: vec![world.promise.changed_in.0],
        incarnations: Default::default(),
    };
    print.add(&[world.gone, world.harmed, world.faults]);
    print.add(&world.promise.fingerprint_bytes());
    print.epochs.push(0);
    print.option(world.cluster.as_ref(), Fingerprinter::cluster);
    print.option(world.copy.as_deref(), Fingerprinter::disk);
    for (place, node) in world.nodes.iter().enumerate() {
        print.disk(&node.disk);
        print.option(node.stale_view.as_deref(), Fingerprinter::view);
        print.option(node.process.as_ref(), |it, of| it.process(place, of));
    }
    for incarnations in &print.incarnations {
        add_ranks(incarnations, &[], &mut print.bytes);
    }
    add_ranks(&print.epochs, &print.bounds, &mut print.bytes);
    xxhash_rust::xxh3::xxh3_128(&print.bytes)
}

impl Fingerprinter<'_> {
    fn cluster(&mut self, cluster: &Cluster) {
        self.view(&cluster.view);
        self.add(&[cluster.living, cluster.holders, cluster.tombstone as u8]);
        self.add(&[cluster.is_synced.into(), cluster.vanished.min(3) as u8]);
        self.add(&[cluster.backups as u8]);
        let (world, view) = (self.world, &cluster.view);
        let is_read = |it: &&Rc<Node>| !world.is_past_stores() && it.disk.newest().is_some();
        let newcomers = world.nodes.iter().filter(|it| it.process.is_none());
        for manifest in newcomers.filter(is_read).map(|it| &it.disk.manifest) {
            let sets_aside = manifest.predates_loss(view) || !manifest.leads_to(view);
            self.add(&[sets_aside.into(), manifest.is_ahead_of(view).into()]);
        }
    }

    fn view(&mut self, view: &View) {
        self.epochs.push(view.epoch.0);
        self.add(&[view.waits().into(), view.members.len() as u8]);
        view.members.iter().for_each(|member| self.member(member));
    }

    fn member(&mut self, member: &Member) {
        let place = index_of(member.store);
        self.add(&[place as u8]);
        self.incarnations[place].push(member.id.incarnation);
    }

    fn disk(&mut self, disk: &Disk) {
        if !self.world.is_past_stores() {
            self.add(&[
                disk.id.0 as u8,
                number(disk.x),
                disk.has_failed_checkpoint.into(),
            ]);
            self.manifest(&disk.manifest);
            self.option(disk.previous, |it, (purged, x)| {
                it.add(&[x as u8]);
                it.bounds.push(purged.0 + 1);
            });
        }
    }

    fn process(&mut self, place: NodeIndex, process: &Process) {
        self.add(&[number(process.x), process.is_full.into()]);
        self.add(&[process.disks.holds_answers().into()]);
        let have_all = process.have_all(&self.world.view_of(place));
        self.add(&[have_all.is_some().into(), (have_all == Some(true)).into()]);
        if !self.world.is_past_stores() {
            self.checkpoints(place, process);
        }
    }

    fn checkpoints(&mut self, place: NodeIndex, process: &Process) {
        let (world, store) = (self.world, process.store());
        self.manifest(store.manifest());
        self.option(process.to_clear.as_ref(), |it, clear| {
            it.manifest(&clear.manifest);
            it.add(&[clear.sets_aside.into()]);
        });
        self.add(
            &[
                process.unwritten,
                process.recovered,
                process.recovered_previous,
            ]
            .map(number),
        );
        let flags = [
            process.is_purged,
            process.is_recorded,
            process.durable_wait.is_some(),
            process.durable_wait == Some(true),
            process.removal == Removal::None,
            process.removal == Removal::Dropped,
            matches!(process.removal, Removal::Held(checkpoint) if checkpoint <= process.asked_after),
            process.is_released(&world.view_of(place)),
            store.has_memory,
            store.summary.has_failed_checkpoint,
            store.is_read.is_none() && world.view_of(place).waits(),
            store.is_read == Some(false),
            store.manifest().changes > world.nodes[place].disk.manifest.changes,
        ];
        self.add(&flags.map(u8::from));
        for member in &world.view_of(place).members {
            let heard = &process.heard[index_of(member.store)];
            let is_other = member.id != process.me.id;
            let unanswered = process.asks.saturating_sub(heard.answers).min(2);
            self.add(&[
                unanswered as u8 * u8::from(is_other),
                heard.is_failed.into(),
            ]);
        }
    }

    fn manifest(&mut self, manifest: &Manifest) {
        let epochs = [manifest.epoch, manifest.base, manifest.gc_epoch];
        self.epochs.extend(epochs.map(|Epoch(epoch)| epoch));
        self.bounds
            .extend([manifest.begun.0, manifest.purged.0 + 1]);
        let mut entries = Vec::from_iter(&manifest.entries);
        entries
            .sort_unstable_by_key(|entry| (index_of(entry.store), entry.incarnation.incarnation));
        self.add(&[entries.len() as u8, (manifest.changes == 0).into()]);
        let keeps_previous = manifest
            .losses
            .iter()
            .any(|(epoch, _)| *epoch >= manifest.begun);
        self.add(&[keeps_previous.into(), manifest.follows_small_view.into()]);
        entries.into_iter().for_each(|entry| self.entry(entry));
    }

    fn entry(&mut self, entry: &MemberEntry) {
        let (world, place) = (self.world, index_of(entry.store));
        let lead = |disk: &Disk| match entry.store == Some(disk.id) {
            true => entry.changes.saturating_sub(disk.manifest.changes).min(2) as u8,
            false => u8::MAX,
        };
        let (lead, on_copy) = (
            lead(&world.nodes[place].disk),
            world.copy.as_deref().map(lead),
        );
        self.add(&[place as u8, lead, on_copy.unwrap_or_default()]);
        self.add(&[entry.was_marked_failed.into(), (entry.changes == 0).into()]);
        self.incarnations[place].push(entry.incarnation.incarnation);
        self.epochs.push(entry.until.0);
    }

    fn option<T>(&mut self, option: Option<T>, add: impl FnOnce(&mut Self, T)) {
        self.add(&[option.is_some().into()]);
        if let Some(it) = option {
            add(self, it);
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }
}

fn number(version: Option<Version>) -> u8 {
    version.map_or(0, |version| version as u8)
}

/// Appends the rank of each number and each bound: how many distinct numbers are less.
fn add_ranks(numbers: &[u64], bounds: &[u64], bytes: &mut Vec<u8>) {
    let mut sorted = Vec::with_capacity(16);
    for number in numbers {
        if let Err(at) = sorted.binary_search(number) {
            sorted.insert(at, *number);
        }
    }
    bytes.extend(
        numbers
            .iter()
            .chain(bounds)
            .map(|it| sorted.partition_point(|less| less < it) as u8),
    );
}

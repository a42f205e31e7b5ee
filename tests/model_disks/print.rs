//! State fingerprints, for deduplicating equivalent worlds. Epochs and incarnations are reduced to
//! their order, and counters to their differences.
//!
//! `Disks` has counters that only grow, and its fields are private. So the fingerprint covers what
//! `Disks` exposes: its next manifest, its pings, and its next checkpoint. If two worlds differ
//! only in something else, the search follows just the first. It may then miss a scenario, but each
//! one that it finds is real in the shipped code.

use std::rc::Rc;

use statekeeper::protocol::disks::{Note, Seat};
use statekeeper::protocol::types::{Epoch, Member};
use statekeeper::protocol::view::View;

use super::node::{Disk, NODES, Place, Process, Removal, Version, place_of};
use super::world::{Cluster, Node, World};

struct Print<'a> {
    world: &'a World,
    bytes: Vec<u8>,
    epochs: Vec<u64>,
    /// Epochs of which the rules ask only whether one of `epochs` is earlier.
    bounds: Vec<u64>,
    lives: [Vec<u64>; NODES],
}

pub(super) fn fingerprint(world: &World) -> u128 {
    let mut print = Print {
        world,
        bytes: Vec::with_capacity(512),
        epochs: Vec::with_capacity(128),
        bounds: vec![world.promise.changed_in.0],
        lives: Default::default(),
    };
    print.add(&[world.gone, world.harmed, world.mishaps]);
    print.add(&world.promise.words());
    print.epochs.push(0);
    print.option(world.cluster.as_ref(), Print::cluster);
    print.option(world.copy.as_deref(), Print::disk);
    for (place, node) in world.nodes.iter().enumerate() {
        print.disk(&node.disk);
        print.option(node.stale_view.as_deref(), Print::view);
        print.option(node.process.as_ref(), |it, of| it.process(place, of));
    }
    for lives in &print.lives {
        add_ranks(lives, &[], &mut print.bytes);
    }
    add_ranks(&print.epochs, &print.bounds, &mut print.bytes);
    xxhash_rust::xxh3::xxh3_128(&print.bytes)
}

impl Print<'_> {
    fn cluster(&mut self, cluster: &Cluster) {
        self.view(&cluster.view);
        self.add(&[cluster.living, cluster.holders, cluster.blank as u8]);
        self.add(&[cluster.is_synced.into(), cluster.vanished.min(2) as u8]);
        let (world, view) = (self.world, &cluster.view);
        let is_read = |it: &&Rc<Node>| !world.is_past_folders() && it.disk.newest().is_some();
        let newcomers = world.nodes.iter().filter(|it| it.process.is_none());
        for note in newcomers.filter(is_read).map(|it| &it.disk.note) {
            let sets_aside = note.predates_loss(view) || !note.leads_to(view);
            self.add(&[sets_aside.into(), note.is_ahead_of(view).into()]);
        }
    }

    fn view(&mut self, view: &View) {
        self.epochs.push(view.epoch.0);
        self.add(&[view.waits().into(), view.members.len() as u8]);
        view.members.iter().for_each(|member| self.member(member));
    }

    fn member(&mut self, member: &Member) {
        let place = place_of(member.folder);
        self.add(&[place as u8]);
        self.lives[place].push(member.id.incarnation);
    }

    fn disk(&mut self, disk: &Disk) {
        if !self.world.is_past_folders() {
            self.add(&[disk.id.0 as u8, number(disk.x), disk.has_refused.into()]);
            self.note(&disk.note);
            self.option(disk.previous, |it, (purged, x)| {
                it.add(&[x as u8]);
                it.bounds.push(purged.0 + 1);
            });
        }
    }

    fn process(&mut self, place: Place, process: &Process) {
        self.add(&[number(process.x), process.is_full.into()]);
        self.add(&[process.disks.holds_answers().into()]);
        let have_all = process.have_all(&self.world.view_of(place));
        self.add(&[have_all.is_some().into(), (have_all == Some(true)).into()]);
        if !self.world.is_past_folders() {
            self.cuts(place, process);
        }
    }

    fn cuts(&mut self, place: Place, process: &Process) {
        let (world, folder) = (self.world, process.folder());
        self.note(folder.note());
        self.option(process.to_clear.as_ref(), |it, clear| {
            it.note(&clear.note);
            it.add(&[clear.sets_aside.into()]);
        });
        self.add(&[process.unwritten, process.stock, process.previous_stock].map(number));
        let flags = [
            process.is_purged,
            process.sure.is_some(),
            process.sure == Some(true),
            process.removal == Removal::None,
            process.removal == Removal::Dropped,
            matches!(process.removal, Removal::Held(cut) if cut <= process.asked_after),
            process.is_released(&world.view_of(place)),
            folder.has_memory,
            folder.found.has_refused,
            folder.is_read.is_none() && world.view_of(place).waits(),
            folder.is_read == Some(false),
            folder.note().changes > world.nodes[place].disk.note.changes,
        ];
        self.add(&flags.map(u8::from));
        for member in &world.view_of(place).members {
            let heard = &process.heard[place_of(member.folder)];
            let is_other = member.id != process.me.id;
            let unanswered = process.asks.saturating_sub(heard.answers).min(2);
            self.add(&[
                unanswered as u8 * u8::from(is_other),
                heard.is_given_up.into(),
            ]);
        }
    }

    fn note(&mut self, note: &Note) {
        let epochs = [note.epoch, note.base, note.horizon];
        self.epochs.extend(epochs.map(|Epoch(epoch)| epoch));
        self.bounds.extend([note.begun.0, note.purged.0 + 1]);
        let mut seats = Vec::from_iter(&note.seats);
        seats.sort_unstable_by_key(|seat| (place_of(seat.folder), seat.life.incarnation));
        self.add(&[seats.len() as u8, (note.changes == 0).into()]);
        let keeps_previous = note.losses.iter().any(|(epoch, _)| *epoch >= note.begun);
        self.add(&[keeps_previous.into()]);
        seats.into_iter().for_each(|seat| self.seat(seat));
    }

    fn seat(&mut self, seat: &Seat) {
        let (world, place) = (self.world, place_of(seat.folder));
        let lead = |disk: &Disk| match seat.folder == Some(disk.id) {
            true => seat.changes.saturating_sub(disk.note.changes).min(2) as u8,
            false => u8::MAX,
        };
        let (lead, on_copy) = (
            lead(&world.nodes[place].disk),
            world.copy.as_deref().map(lead),
        );
        self.add(&[place as u8, lead, on_copy.unwrap_or_default()]);
        self.add(&[seat.was_given_up.into(), (seat.changes == 0).into()]);
        self.lives[place].push(seat.life.incarnation);
        self.epochs.push(seat.until.0);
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

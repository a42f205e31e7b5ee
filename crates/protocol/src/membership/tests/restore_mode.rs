//! B2: a recovery works after each kind of loss, and no view serves before restore mode.

use super::stores::*;
use super::*;
use crate::durability::StoreInfo;
use crate::restore_mode::{RestoreEnd, RestoreModeCommand};
use crate::types::StoreId;

/// Of the members a, b and c, only c keeps its store.
const SURVIVOR: usize = 2;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Survivor {
    Runs,
    Restarts,
    RestartsDamaged,
}

impl Cluster {
    /// Repeats a command as a node does, until these nodes serve in restore mode.
    fn begin_restore(&mut self, asked: usize, command: RestoreModeCommand, places: &[usize]) {
        for _ in 0..400 {
            let view = self.net.sims[asked].node.view();
            if self.net.serving(places) && view.is_restoring() && view.outages().is_empty() {
                return;
            }
            self.net.input(asked, Input::Restore(command));
            self.run(50);
        }
        panic!("no restore mode: {:#?}", self.net.sims[asked].node.view());
    }

    /// Whether each view after this epoch is in restore mode, or keeps the lost keys waiting.
    fn has_served_nobody_after(&self, epoch: Epoch) -> bool {
        let mut later = self.net.decided.values().filter(|view| view.epoch > epoch);
        later.all(|view| view.waits() || view.is_restoring() || !view.outages().is_empty())
    }

    fn change(&mut self, place: usize, change: impl Fn(Members) -> Members) {
        let node = &mut self.net.sims[place].node;
        *node = change(node.clone());
    }

    fn stop(&mut self, places: &[usize]) {
        for place in places {
            self.net.kill(*place);
            self.net.sims[*place].disk_orders.clear();
        }
    }

    fn power_cycle(&mut self) {
        self.run(1_000);
        self.stop(&[0, 1, 2]);
        (0..3).for_each(|place| self.start(place));
        self.until("a cold start", |cluster| cluster.net.serving(&[0, 1, 2]));
    }
}

/// Loses two of three stores, and recovers with the nodes at `places`. Returns whether B2 holds.
fn recovers(
    survivor: Survivor,
    places: [usize; 3],
    asked: usize,
    set_up: impl Fn(Members) -> Members,
) -> bool {
    println!("{survivor:?} {places:?}, asked: {asked}");
    let mut cluster = Cluster::of(3, &set_up);
    let before = cluster.view().id();
    cluster.stop(&[0, 1]);
    if survivor != Survivor::Runs {
        cluster.stop(&[SURVIVOR]);
        cluster.stores[SURVIVOR].is_damaged = survivor == Survivor::RestartsDamaged;
        cluster.start(SURVIVOR);
        cluster.change(SURVIVOR, &set_up);
    }
    for place in places.into_iter().filter(|place| *place != SURVIVOR) {
        cluster.stores[place] = Default::default();
        cluster.net.sims[place].memory = MembershipRecord::default();
        cluster.net.start_again(place, &[SURVIVOR], Planted::NONE);
        let store = StoreInfo::new(StoreId(place as u64 + 10), Default::default());
        cluster.change(place, |node| set_up(node.with_store(store.clone())));
    }
    if places.contains(&D) {
        for place in places {
            cluster.change(place, |node| node.with_begin(3 * (asked % 2)));
        }
    }
    cluster.run(2_000);
    cluster.begin_restore(asked, RestoreModeCommand::Recover, &places);
    let view = cluster.net.sims[asked].node.view();
    let survivor = &cluster.net.sims[SURVIVOR].node.me().id;
    assert_eq!(view.cluster, before.cluster);
    assert!(view.restored().unwrap().disks.contains(survivor));
    cluster.has_served_nobody_after(before.epoch)
}

/// The replacements have the old names or new ones. With d asked, they bootstrap by count.
#[test]
fn any_node_recovers_from_two_lost_stores_straight_into_restore_mode() {
    for survivor in [
        Survivor::Runs,
        Survivor::Restarts,
        Survivor::RestartsDamaged,
    ] {
        for places in [[0, 1, SURVIVOR], [SURVIVOR, D, E]] {
            for asked in places {
                for policy in [OnPossibleLoss::Continue, OnPossibleLoss::Refuse] {
                    let set_up = |node: Members| node.with_on_possible_loss(policy);
                    assert!(recovers(survivor, places, asked, set_up));
                }
            }
        }
    }
}

#[test]
fn the_view_that_abandons_the_stores_begins_restore_mode() {
    breaks(Defect::ServedBeforeRestoreMode, |planted| {
        recovers(Survivor::Runs, [0, 1, SURVIVOR], 1, |mut node| {
            node.plant(planted);
            node
        })
    });
}

#[test]
fn only_a_recovery_ends_an_outage() {
    for begins_first in [false, true] {
        let mut cluster = Cluster::in_outage();
        let before = cluster.view().epoch;
        if begins_first {
            cluster
                .net
                .input(1, Input::Restore(RestoreModeCommand::Begin));
            cluster.run(1_000);
            assert!(cluster.has_outage());
        }
        cluster.begin_restore(2, RestoreModeCommand::Recover, &[0, 1, 2]);
        assert!(cluster.has_served_nobody_after(before));
        assert_eq!(cluster.view().restoring_since(), Some(before.next()));
    }
}

#[test]
fn a_survivor_enters_restore_mode_after_forget() {
    let mut cluster = Cluster::planted(3, Planted::NONE);
    cluster.stop(&[1, 2]);
    cluster.run(3_000);
    let names = vec![name(1), name(2)];
    cluster.net.input(0, Input::Forget { names, token: 1 });
    cluster.run(2_000);
    let before = cluster.view().epoch;
    cluster
        .net
        .input(0, Input::Restore(RestoreModeCommand::Recover));
    // The simulated network completes no barrier of a single member.
    let epoch = cluster.view().epoch;
    let complete = true;
    cluster.net.input(0, Input::Synced { epoch, complete });
    cluster.net.connect(D, 0, 2);
    cluster.until("d joins", |cluster| cluster.net.serving(&[0, D]));
    assert!(cluster.has_served_nobody_after(before));
}

#[test]
fn members_without_disks_refuse_until_restore_mode_has_begun() {
    let mut net = five_that_refuse();
    net.kill(D);
    net.kill(E);
    net.until(9_000, "a loss", |net| {
        (0..3).all(|place| net.status(place) == Status::Refusing)
    });
    for _ in 0..1_000 {
        net.input(1, Input::Restore(RestoreModeCommand::Recover));
        net.step();
        for place in 0..3 {
            assert!(!net.status(place).answers() || net.sims[place].node.view().is_restoring());
        }
    }
    assert!(net.serving(&[0, 1, 2]));
}

#[test]
fn a_quorum_vouches_for_no_silent_member() {
    let mut net = Net::cluster(3);
    net.isolate(&[2], &[0, 1]);
    for _ in 0..100 {
        net.input(0, Input::Restore(RestoreModeCommand::Recover));
        net.run(50);
        assert_eq!(net.sims[0].node.known_dead(), []);
    }
}

#[test]
fn restore_mode_outlasts_a_cold_start() {
    let mut cluster = Cluster::planted(3, Planted::NONE);
    cluster.begin_restore(1, RestoreModeCommand::Begin, &[0, 1, 2]);
    let since = cluster.view().epoch;
    cluster.power_cycle();
    let end = |epoch| Input::Restore(RestoreModeCommand::End(epoch, RestoreEnd::Finished));
    cluster.net.input(0, end(since));
    cluster.run(2_000);
    assert_eq!(cluster.view().restoring_since(), Some(since));

    cluster.net.input(0, end(cluster.view().epoch));
    cluster.until("the mode ends", |cluster| !cluster.view().is_restoring());
}

#[test]
fn a_command_that_takes_the_mode_over_fences_the_previous_one() {
    breaks(Defect::RestoreNotFenced, |planted| {
        let mut cluster = Cluster::planted(3, planted);
        cluster.begin_restore(0, RestoreModeCommand::Begin, &[0, 1, 2]);
        let [first, second] = [1, 2].map(|id| {
            let command = RestoreModeCommand::TakeOver(id);
            cluster.net.input(id as usize, Input::Restore(command));
            cluster.until("the command has the mode", |cluster| {
                cluster.view().latest_restore().unwrap().is_taken_by(id)
            });
            cluster.run(500);
            cluster.view().epoch
        });
        cluster.power_cycle();
        let restore = cluster.view().latest_restore().unwrap();
        restore.fences(first) && !restore.fences(second)
    });
}

//! Tests how members with stores open and end an outage. Of five members, d and e go missing.

use crate::protocol::disks::{self, Manifest, StoreInfo, StoreSummary};
use crate::protocol::members::tests::*;
use crate::protocol::types::StoreId;

/// The timeout of these nodes for one missing store when the others have all the data.
const MINUTE: u64 = 4_000;

const D: usize = 3;
const E: usize = 4;

/// Nodes whose stores contain only their manifests.
struct Cluster {
    net: Net,
    stores: [StoreSummary; 5],
    /// The node whose disk hangs.
    hung: Option<usize>,
}

impl Cluster {
    /// The first `n` of five nodes in one cluster, with all copies on the disks. `set_up` prepares each node.
    fn of(n: usize, set_up: impl Fn(Members) -> Members) -> Self {
        let mut cluster = Self {
            net: Net::new(5),
            stores: Default::default(),
            hung: None,
        };
        for place in 0..5 {
            cluster.give_store(place);
            let node = &mut cluster.net.sims[place].node;
            *node = set_up(node.clone());
        }
        (1..n).for_each(|place| cluster.join(place));
        cluster.run(1_000);
        cluster
    }

    fn planted(n: usize, planted: Planted) -> Self {
        Self::of(n, |mut node| {
            node.plant(planted);
            node
        })
    }

    /// d and e have crashed long after the last view change.
    fn in_outage() -> Self {
        let mut cluster = Self::planted(5, Planted::NONE);
        cluster.crash_two();
        cluster
    }

    /// d and e have crashed just after e joined. The disk of the node `hung` has hung since the
    /// join.
    fn in_outage_after_a_join(hung: usize) -> Self {
        let mut cluster = Self::planted(4, Planted::NONE);
        cluster.hung = Some(hung);
        cluster.join(E);
        cluster.run(200);
        cluster.crash_two();
        cluster
    }

    fn give_store(&mut self, place: usize) {
        let store_info = StoreInfo::new(StoreId(place as u64 + 1), self.stores[place].clone());
        let node = &mut self.net.sims[place].node;
        *node = node
            .clone()
            .with_store(store_info)
            .with_store_timeout(Millis(MINUTE));
    }

    fn join(&mut self, place: usize) {
        self.net.connect(place, 0, 1_000 + place as u64);
        self.until("one more node joins", |it| {
            it.net.seen_by(place).len() == place + 1
        });
    }

    fn crash_two(&mut self) {
        for place in [D, E] {
            self.net.kill(place);
            self.net.sims[place].disk_orders.clear();
        }
        self.hung = None;
        self.until("two are evicted", |it| it.net.seen_by(0) == [0, 1, 2]);
    }

    fn start(&mut self, place: usize) {
        self.net.start_again(place, &[], Planted::NONE);
        self.give_store(place);
    }

    fn view(&self) -> &View {
        self.net.sims[0].node.view()
    }

    fn has_outage(&self) -> bool {
        !self.view().outages().is_empty()
    }

    /// Whether these nodes serve all keys, and none of them reports a loss.
    fn is_whole(&self, places: &[usize]) -> bool {
        let reports_no_loss = |place: &usize| self.net.sims[*place].node.possible_loss().is_empty();
        self.net.serving(places) && !self.has_outage() && places.iter().all(reports_no_loss)
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.net.step();
            for place in 0..5 {
                while self.hung != Some(place)
                    && let Some(order) = self.net.sims[place].disk_orders.pop_front()
                {
                    self.carry_out(place, order);
                }
            }
        }
    }

    fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        let end = self.net.now + 20_000;
        while !done(self) {
            assert!(
                self.net.now < end,
                "not in time: {what}\n{:#?}",
                self.view()
            );
            self.run(1);
        }
    }

    fn carry_out(&mut self, place: usize, order: disks::Effect) {
        let store = &mut self.stores[place];
        let answer = match order {
            disks::Effect::Read => disks::Input::Read(Some(Box::new(store.clone()))),
            disks::Effect::Checkpoint(checkpoint) => {
                let written = checkpoint.written(false, false);
                store.manifest.clone_from(&written.manifest);
                disks::Input::Written(Box::new(written))
            }
            disks::Effect::Clear { manifest, .. } => {
                (store.manifest, store.has_records) = (*manifest, true);
                return;
            }
            _ => return,
        };
        self.net.input(place, Input::Disk(answer));
    }
}

#[test]
fn a_majority_serves_and_names_the_missing_nodes_for_as_long_as_they_are_away() {
    breaks(Defect::TimeGivesUp, |planted| {
        let mut cluster = Cluster::planted(5, planted);
        cluster.crash_two();
        cluster.run(2 * MINUTE);
        let names_both = |sim: &Sim| sim.node.waiting_for() == [name(D), name(E)];
        cluster.net.serving(&[0, 1, 2])
            && cluster.has_outage()
            && cluster.net.sims[..D].iter().all(names_both)
    });
}

/// Only in the view that admitted e are more members missing than there are backups.
#[test]
fn an_outage_has_the_rankings_of_views_whose_barrier_was_not_complete() {
    breaks(Defect::FirstRankingOnly, |planted| {
        let mut cluster = Cluster::planted(4, planted);
        cluster.net.sync = false;
        cluster.join(E);
        let joined = cluster.net.sims[E].node.view().ranking();
        cluster.run(100);
        cluster.crash_two();
        matches!(cluster.view().outages(), [outage] if outage.rankings == [joined])
    });
}

/// c was lost just before d and e. The barrier in between was complete, but its copies may not be
/// on any disk.
#[test]
fn no_outage_opens_while_an_earlier_member_may_have_the_only_durable_copy() {
    let all = Cluster::planted(5, Planted::NONE).view().clone();
    let ids = Vec::from_iter(all.ids().cloned());
    let four = all.next(&ids[2..D], None, &[]);
    let next = four.next(&ids[D..], None, &[]);
    let open = |manifest: &Manifest| {
        super::open(
            &next,
            (four.epoch, &[four.ranking()]),
            ids[D..].iter(),
            manifest,
        )
    };
    let mut manifest = Manifest::default();
    manifest.enter(&all);
    manifest.enter(&four);
    assert_eq!(open(&manifest), None);
    manifest.advance_base();
    assert!(open(&manifest).is_some());
}

#[test]
fn the_outage_and_its_alarm_end_when_the_stores_are_back() {
    let mut cluster = Cluster::in_outage();
    cluster.run(1_000);
    cluster.start(D);
    cluster.start(E);
    cluster.until("all serve", |it| it.is_whole(&[0, 1, 2, D, E]));
    assert_eq!(cluster.view().restored().map(|it| it.disks.len()), Some(5));
}

#[test]
fn a_store_that_is_back_stands_in_for_the_other_one_after_a_minute() {
    let mut cluster = Cluster::in_outage();
    cluster.start(D);
    cluster.until("d is back", |it| it.net.serving(&[0, 1, 2, D]));
    cluster.run(MINUTE / 2);
    assert!(cluster.has_outage());
    cluster.until("four serve", |it| it.is_whole(&[0, 1, 2, D]));
}

#[test]
fn an_operator_ends_the_outage_and_its_alarm() {
    let mut cluster = Cluster::in_outage();
    cluster.run(100);
    cluster.net.input(1, Input::AcceptLoss { token: 1 });
    cluster.until("three serve", |it| it.is_whole(&[0, 1, 2]));
    assert_eq!(cluster.net.answer(1), Some(Ok(())));
}

#[test]
fn forgetting_the_missing_nodes_ends_the_outage_and_keeps_the_alarm() {
    let mut cluster = Cluster::in_outage();
    cluster.run(100);
    let names = vec![name(D), name(E)];
    cluster.net.input(1, Input::Forget { names, token: 1 });
    cluster.until("the outage ends", |it| !it.has_outage());
    assert_eq!(cluster.view().losses().len(), 1);
}

#[test]
fn the_option_of_an_operator_ends_the_outage_in_its_time_and_keeps_the_alarm() {
    let mut cluster = Cluster::of(5, |node| node.with_give_up_after(Millis(2_000)));
    cluster.crash_two();
    cluster.run(1_900);
    assert!(cluster.has_outage());
    cluster.until("the outage ends", |it| !it.has_outage());
    assert_eq!(cluster.view().losses().len(), 1);
}

#[test]
fn a_newcomer_that_has_vanished_before_its_first_checkpoint_brings_back_all_that_it_had() {
    let mut cluster = Cluster::in_outage_after_a_join(E);
    assert!(cluster.has_outage());
    cluster.start(D);
    cluster.start(E);
    cluster.until("all serve", |it| it.is_whole(&[0, 1, 2, D, E]));
}

/// Some keys may be only in the store of d. If the outage ended at once, d could crash again without an alarm.
#[test]
fn stores_that_lack_copies_end_the_outage_only_when_the_disks_have_all_copies() {
    let mut cluster = Cluster::in_outage_after_a_join(D);
    cluster.start(E);
    cluster.until("e is back", |it| it.net.serving(&[0, 1, 2, E]));
    cluster.run(1_000);
    cluster.start(D);
    cluster.until("d is back", |it| {
        it.view().members.len() == 5 && !it.view().waits()
    });
    assert!(cluster.has_outage());
    cluster.until("all serve", |it| it.is_whole(&[0, 1, 2, D, E]));
}

/// The store of e gets a new base after its return. It still lacks the keys that only d has.
#[test]
fn a_store_that_lacks_copies_never_stands_in_not_even_after_a_cold_start() {
    let mut cluster = Cluster::in_outage_after_a_join(D);
    let four = [0, 1, 2, E];
    cluster.start(E);
    cluster.until("e is back", |it| it.net.serving(&four));
    cluster.run(1_000);
    four.into_iter()
        .for_each(|place| cluster.net.power_off(place));
    four.into_iter().for_each(|place| cluster.start(place));
    cluster.until("four serve", |it| it.net.serving(&four));
    cluster.run(2 * MINUTE);
    assert!(cluster.has_outage());
}

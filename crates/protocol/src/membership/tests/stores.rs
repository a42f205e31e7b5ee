//! Five state machines with stores, on a simulated network.

use super::*;
use crate::durability::{self, StoreInfo, StoreSummary};
use crate::types::StoreId;

/// The timeout of these nodes for one missing store when the others have all the data.
pub(crate) const MINUTE: u64 = 4_000;

pub(crate) const D: usize = 3;
pub(crate) const E: usize = 4;

/// Nodes whose stores contain only their manifests.
pub(crate) struct Cluster {
    pub(crate) net: Net,
    pub(crate) stores: [StoreSummary; 5],
    /// The node whose disk hangs.
    pub(crate) hung: Option<usize>,
    /// The nodes whose disks fail every write.
    pub(crate) full: Vec<usize>,
}

impl Cluster {
    /// The first `n` of five nodes in one cluster, with all copies on the disks. `set_up`
    /// prepares each node.
    pub(crate) fn of(n: usize, set_up: impl Fn(Members) -> Members) -> Self {
        let mut cluster = Self {
            net: Net::new(5),
            stores: Default::default(),
            hung: None,
            full: Vec::new(),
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

    pub(crate) fn planted(n: usize, planted: Planted) -> Self {
        Self::of(n, |mut node| {
            node.plant(planted);
            node
        })
    }

    /// d and e have crashed long after the last view change.
    pub(crate) fn in_outage() -> Self {
        let mut cluster = Self::planted(5, Planted::NONE);
        cluster.crash_two();
        cluster
    }

    /// d and e have crashed just after e joined. The disk of the node `hung` has hung since the
    /// join.
    pub(crate) fn in_outage_after_a_join(hung: usize) -> Self {
        let mut cluster = Self::planted(4, Planted::NONE);
        cluster.hung = Some(hung);
        cluster.join(E);
        cluster.run(200);
        cluster.crash_two();
        cluster
    }

    pub(crate) fn give_store(&mut self, place: usize) {
        let store_info = StoreInfo::new(StoreId(place as u64 + 1), self.stores[place].clone());
        let node = &mut self.net.sims[place].node;
        *node = node
            .clone()
            .with_store(store_info)
            .with_store_timeout(Millis(MINUTE));
    }

    pub(crate) fn join(&mut self, place: usize) {
        self.net.connect(place, 0, 1_000 + place as u64);
        self.until("one more node joins", |it| {
            it.net.seen_by(place).len() == place + 1
        });
    }

    pub(crate) fn crash_two(&mut self) {
        for place in [D, E] {
            self.net.kill(place);
            self.net.sims[place].disk_orders.clear();
        }
        self.hung = None;
        self.until("two are evicted", |it| it.net.seen_by(0) == [0, 1, 2]);
    }

    pub(crate) fn start(&mut self, place: usize) {
        self.net.start_again(place, &[], Planted::NONE);
        self.give_store(place);
    }

    pub(crate) fn view(&self) -> &View {
        self.net.sims[0].node.view()
    }

    pub(crate) fn has_outage(&self) -> bool {
        !self.view().outages().is_empty()
    }

    /// Whether these nodes serve all keys, and none of them reports a loss.
    pub(crate) fn is_whole(&self, places: &[usize]) -> bool {
        let reports_no_loss = |place: &usize| self.net.sims[*place].node.possible_loss().is_empty();
        self.net.serving(places) && !self.has_outage() && places.iter().all(reports_no_loss)
    }

    pub(crate) fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.net.step();
            for place in 0..5 {
                while self.hung != Some(place)
                    && let Some(order) = self.net.sims[place].disk_orders.pop_front()
                {
                    self.carry_out(place, order);
                }
                if self.hung != Some(place) && std::mem::take(&mut self.net.sims[place].is_probing)
                {
                    let is_good = !self.full.contains(&place);
                    self.net.input(place, Input::DiskProbed(is_good));
                }
            }
        }
    }

    pub(crate) fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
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

    fn carry_out(&mut self, place: usize, order: durability::Effect) {
        let store = &mut self.stores[place];
        let answer = match order {
            durability::Effect::Read => durability::Input::Read(Some(Box::new(store.clone()))),
            durability::Effect::Checkpoint(_) if self.full.contains(&place) => {
                durability::Input::NotWritten
            }
            durability::Effect::Checkpoint(checkpoint) => {
                let written = checkpoint.written(false, false);
                store.manifest.clone_from(&written.manifest);
                durability::Input::Written(Box::new(written))
            }
            durability::Effect::Clear { manifest, .. } => {
                (store.manifest, store.has_records) = (*manifest, true);
                return;
            }
            _ => return,
        };
        self.net.input(place, Input::Disk(answer));
    }
}

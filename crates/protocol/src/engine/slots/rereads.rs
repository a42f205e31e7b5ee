//! Lets an operator discard a lost key only after every holder has failed to read it once more.
//!
//! ```text
//!   discard, with a random id ──▶ the home rereads ── fails ── Reread(id) ──▶ each peer rereads
//!   the record is replaced ◀── from all peers, twice ◀──────── RereadFailed(id) ◀── fails
//! ```
//!
//! Rule: **Rereads** (offloading).
//!
//! A load keeps its failure for a second, and a read or a denial can be under way for longer. So a
//! key may still count as lost after its value file is back.
//!
//! - *Each failure that counts is of a read that began after the command.* The command creates the
//!   id. A load gets the id only when it restarts, and it restarts only while no read of its key is
//!   in flight. The home then accepts only denials with that id.
//! - *Only a failure is a denial.* A read that hangs or is deferred has no result, so the request
//!   waits. After a success the actor starts with its state, and refuses the request.
//! - *A load that expires forgets the id.* The request's next claim begins again.
//!
//! `loads.rs` restarts the loads.

use std::collections::BTreeMap;

use crate::types::Key;

/// The reads that the driver has not answered. A read can outlast its load.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ReadsInFlight {
    /// The share that each read has of `background_bytes`.
    by_key: BTreeMap<Key, Vec<usize>>,
    background_bytes: usize,
}

impl ReadsInFlight {
    pub(super) fn begin(&mut self, key: &Key, background_bytes: usize) {
        self.by_key
            .entry(key.clone())
            .or_default()
            .push(background_bytes);
        self.background_bytes += background_bytes;
    }

    /// Of several reads, the latest counts as ended, since a client's read overtakes the others.
    pub(super) fn end(&mut self, key: &Key) {
        let Some(reads) = self.by_key.get_mut(key) else {
            return;
        };
        self.background_bytes -= reads.pop().unwrap_or(0);
        if reads.is_empty() {
            self.by_key.remove(key);
        }
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    /// The bytes of the reads that began in the background.
    pub(super) fn background_bytes(&self) -> usize {
        self.background_bytes
    }
}

#[cfg(test)]
mod tests {
    //! Simulates a home, a keeper and a third node. Reads and messages end in any order.

    use std::hash::{DefaultHasher, Hasher};

    use crate::defect::{Defect, Planted, breaks};
    use crate::engine::tests::{Fixture, id, request, starts};
    use crate::engine::{Effect, Headroom, Input, MAINTENANCE, Msg, Offloaded};
    use crate::shard::requests::plain;
    use crate::stub::Stub;
    use crate::stub::tests::large;
    use crate::types::Epoch;

    const NAMES: [&str; 3] = ["a@h", "b@h", "c@h"];
    const SEEDS: usize = 600;

    #[derive(Clone, Copy)]
    enum DiskHealth {
        Damaged,
        Readable,
        Transient,
        Hung,
    }

    struct DamagedCluster {
        shards: [Fixture; 3],
        disks: [DiskHealth; 3],
        in_flight: Vec<(usize, Input)>,
        random: DefaultHasher,
        /// Whether the actor has its state. None until it starts.
        is_intact: Option<bool>,
    }

    impl DamagedCluster {
        fn new(seed: usize, planted: Planted) -> Self {
            let mut shards = NAMES.map(Fixture::of);
            for shard in &mut shards[..2] {
                shard.engine.plant(planted);
                let key = shard.key.clone();
                let data = large(b'a');
                let hold = Msg::Hold {
                    key: key.clone(),
                    gen_: Epoch(1),
                    ver: 1,
                    data: data.clone(),
                };
                shard.hear("c@h", hold);
                let mut stub = Stub::new(&data, 1, 0);
                stub.as_mut().expect("it is whole").is_damaged = true;
                shard.step(Input::Offloaded(vec![Offloaded { key, data, stub }]));
                shard.step(Input::Headroom(Box::new(Headroom {
                    for_loads: Some(1 << 20),
                    for_refetches: 1 << 20,
                    ..Headroom::default()
                })));
            }
            let mut random = DefaultHasher::new();
            random.write_usize(seed);
            Self {
                shards,
                disks: [DiskHealth::Damaged; 3],
                in_flight: Vec::new(),
                random,
                is_intact: None,
            }
        }

        fn below(&mut self, end: usize) -> usize {
            self.random.write_u8(0);
            self.random.finish() as usize % end
        }

        /// The health of a disk at the beginning of a read decides its result.
        fn carry_out(&mut self, node: usize, effects: Vec<Effect>) {
            if let Some(data) = starts(&effects).first() {
                self.is_intact = Some(**data == large(b'a'));
            }
            for effect in effects {
                if let Effect::Send { to, msg } = effect {
                    let to = NAMES
                        .iter()
                        .position(|name| id(name) == to)
                        .expect("a member");
                    let from = id(NAMES[node]);
                    self.in_flight.push((
                        to,
                        Input::Message {
                            from,
                            epoch: Epoch(1),
                            msg,
                        },
                    ));
                } else if let Effect::Load(load, _) = effect {
                    let (key, stub) = *load;
                    let result = match self.disks[node] {
                        DiskHealth::Damaged => Input::Loaded((key, stub, None).into()),
                        DiskHealth::Readable => {
                            Input::Loaded((key, stub, Some(large(b'a'))).into())
                        }
                        DiskHealth::Transient => Input::LoadDeferred((key, stub).into()),
                        DiskHealth::Hung => continue,
                    };
                    self.in_flight.push((node, result));
                }
            }
        }

        /// The latest input is the most likely one, so that some others become very old.
        fn step(&mut self) {
            let count = self.in_flight.len();
            let (node, input) = match self.below(10) {
                1..=2 if count > 0 => {
                    let index = self.below(count);
                    self.in_flight.remove(index)
                }
                3.. if count > 0 => self.in_flight.remove(count - 1),
                _ => (self.below(3), Input::Tick),
            };
            if matches!(input, Input::Message { .. }) && self.below(5) == 0 {
                self.in_flight.insert(0, (node, input.clone()));
            }
            let effects = self.shards[node].step(input);
            self.carry_out(node, effects);
        }
    }

    /// One disk gets this health just before the command. Returns whether the actor starts with its
    /// state, if it starts.
    fn discard(seed: usize, health: DiskHealth, planted: Planted) -> Option<bool> {
        let mut cluster = DamagedCluster::new(seed, planted);
        (0..cluster.below(4)).for_each(|_| cluster.step());
        let effects = cluster.shards[0].ask(1, request(1));
        cluster.carry_out(0, effects);
        (0..cluster.below(30)).for_each(|_| cluster.step());
        cluster.disks[seed % 2] = health;
        let effects = cluster.shards[seed % 3].ask(2, plain([MAINTENANCE, 4, 7][..].into()));
        cluster.carry_out(seed % 3, effects);
        (0..500).find_map(|_| {
            cluster.step();
            cluster.is_intact
        })
    }

    #[test]
    fn a_discard_replaces_a_record_that_no_holder_can_reread() {
        for seed in 0..SEEDS {
            assert_eq!(
                discard(seed, DiskHealth::Damaged, Planted::NONE),
                Some(false),
                "{seed}"
            );
        }
    }

    #[test]
    fn a_discard_keeps_a_record_that_one_holder_can_read_again() {
        for defect in [
            Defect::DiscardWithoutReread,
            Defect::StaleReadCounts,
            Defect::StaleDenialCounts,
        ] {
            breaks(defect, |planted| {
                (0..SEEDS).all(|seed| discard(seed, DiskHealth::Readable, planted) == Some(true))
            });
        }
    }

    #[test]
    fn a_discard_waits_for_a_read_that_hangs_or_has_a_transient_error() {
        for health in [DiskHealth::Transient, DiskHealth::Hung] {
            assert!((0..12).all(|seed| discard(seed, health, Planted::NONE).is_none()));
        }
    }
}

//! Differential tests of the containers against plain reference versions. Both get the same random
//! inputs, and must return the same results.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;

use super::lagging::{Lagging, Listed};
use super::queue::Queue;
use super::table::{SlotRole, SlotTable, Tagged};
use crate::maps::Index;
use crate::types::{ActorKind, Key};

/// A slot that consists only of its role and a number.
type Plain = (u8, u32);

impl Tagged for Plain {
    fn role(&self) -> SlotRole {
        match self.0 % 4 {
            0 => SlotRole::Owned,
            1 => SlotRole::Kept,
            2 => SlotRole::Loose,
            _ => SlotRole::Tombstone,
        }
    }
}

fn key(n: u8) -> Key {
    Key::new(ActorKind(u32::from(n) % 2), (n % 32).to_string())
}

proptest! {
    #[test]
    fn a_table_is_a_map_that_knows_the_roles_of_its_slots(
        steps in proptest::collection::vec((0_u8..4, any::<u8>(), any::<Plain>()), 0..200),
    ) {
        let (mut table, mut naive) = (SlotTable::default(), BTreeMap::new());
        for (step, n, slot) in steps {
            let key = key(n);
            match step {
                0 | 1 => prop_assert_eq!(table.insert(key.clone(), slot), naive.insert(key.clone(), slot)),
                2 => prop_assert_eq!(table.remove(&key), naive.remove(&key)),
                _ => {
                    let bucket = table.bucket_of(key.borrowed());
                    let changed = bucket.and_then(|at| table.change(at, |_, old| std::mem::replace(old, slot)));
                    prop_assert_eq!(changed, naive.get_mut(&key).map(|old| std::mem::replace(old, slot)));
                }
            }
            let bucket = table.bucket_of(key.borrowed());
            let role = bucket.and_then(|at| table.role_at(at));
            prop_assert_eq!(role, naive.get(&key).map(|slot| (key.hash(), slot.role())));
            prop_assert_eq!(table.get(&key), naive.get(&key));
            let tombstones = naive.values().filter(|slot| slot.role() == SlotRole::Tombstone).count();
            prop_assert_eq!((table.len(), table.tombstones()), (naive.len(), tombstones));
            prop_assert!(table.is_tagged());
        }
        prop_assert!(table.iter().eq(naive.iter().map(|(key, slot)| (key.clone(), slot))));
    }

    #[test]
    fn an_index_is_a_map_by_number(
        steps in proptest::collection::vec((0_u8..3, 0_u64..32, any::<u32>()), 0..200),
    ) {
        let (mut index, mut naive) = (Index::default(), BTreeMap::new());
        for (step, number, value) in steps {
            match step {
                0 => {
                    index.insert(number, value);
                    naive.insert(number, value);
                }
                1 => prop_assert_eq!(index.remove(number), naive.remove(&number)),
                _ => {
                    let removed = index.remove_if(number, |found| *found < value);
                    let is_meant = naive.get(&number).is_some_and(|found| *found < value);
                    prop_assert_eq!(removed, is_meant.then(|| naive.remove(&number)).flatten());
                }
            }
            prop_assert_eq!((index.get(number), index.is_empty()), (naive.get(&number), naive.is_empty()));
            prop_assert!(index.iter().eq(naive.iter().map(|(number, value)| (*number, value))));
        }
    }

    #[test]
    fn a_queue_is_a_queue(steps in proptest::collection::vec((0_u8..5, 0_usize..8), 0..200)) {
        let (mut queue, mut naive) = (Queue::default(), VecDeque::new());
        for (step, n) in steps {
            match step {
                0 | 1 => {
                    queue.push_back(n);
                    naive.push_back(n);
                }
                2 => prop_assert_eq!(queue.pop_front(), naive.pop_front()),
                3 => prop_assert_eq!(queue.pop_back(), naive.pop_back()),
                _ => prop_assert_eq!(queue.remove(n), naive.remove(n)),
            }
            prop_assert_eq!((queue.len(), queue.front()), (naive.len(), naive.front()));
            prop_assert!(queue.iter().eq(&naive));
        }
    }

    /// The naive map has each lagging key, with its tick. `Lagging` may also return keys that no
    /// longer lag, since their slots show that nothing is due.
    #[test]
    fn no_key_that_lags_is_left_out(steps in proptest::collection::vec((0_u8..4, any::<u8>()), 0..200)) {
        let (mut lagging, mut naive) = (Lagging::default(), BTreeMap::new());
        let mut listed: BTreeMap<Key, Listed> = BTreeMap::new();
        let mut tick = 0;
        for (step, n) in steps {
            let key = key(n);
            let own = listed.entry(key.clone()).or_default();
            match step {
                0 | 1 => {
                    lagging.add(tick, &key, own);
                    naive.insert(key, tick);
                }
                2 => {
                    if own.lags {
                        lagging.leave(own);
                    }
                    naive.remove(&key);
                }
                _ => {
                    let by = tick.saturating_sub(u64::from(n % 3));
                    let taken = lagging.take(by);
                    let due = naive.iter().filter(|(_, since)| **since <= by);
                    let due: Vec<Key> = due.map(|(key, _)| Key::clone(key)).collect();
                    naive.retain(|_, since| *since > by);
                    prop_assert!(due.iter().all(|key| taken.contains(key)));
                    for key in due {
                        // The caller of `take` visits each key, and either lists it again or
                        // records that it no longer lags.
                        lagging.leave(listed.get_mut(&key).expect("it was listed"));
                    }
                    tick += 1;
                }
            }
        }
    }
}

/// A sweep visits the slots bucket by bucket. If a slot moved unnoticed to a bucket that the sweep
/// has passed, the sweep would miss it, and its copies would never be made.
#[test]
fn slots_do_not_move_to_other_buckets_unnoticed() {
    let keys: Vec<Key> = (0..100)
        .map(|n| Key::new(ActorKind(1), n.to_string()))
        .collect();
    let mut table = SlotTable::default();
    let mut moved = 0;
    for (n, key) in keys.iter().enumerate() {
        table.insert(key.clone(), (0, 0));
        let buckets = |table: &SlotTable<Plain>| -> Vec<_> {
            let keys = keys[..=n].iter();
            keys.map(|key| table.bucket_of(key.borrowed())).collect()
        };
        let before = (table.rehashes(), buckets(&table));
        table.insert(keys[0].clone(), (0, 0));
        if before.1 != buckets(&table) {
            assert_ne!(before.0, table.rehashes(), "{n}");
            moved += 1;
        }
    }
    assert!(moved > 0, "replacing a slot can move others");
}

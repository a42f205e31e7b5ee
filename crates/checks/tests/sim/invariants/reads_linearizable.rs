use std::collections::BTreeMap;

use super::super::calls::Counted;
use super::{Op, OpId, Verdict};

/// Answers are linearizable per key, including reads. **Lease** of `statekeeper::protocol` is why
/// reads need a lease too.
///
/// A key is a list. Each write appends itself and gets its position, and a read gets the whole
/// list. So the order is known. The history is linearizable if every position has the same
/// operation in all answers, and an operation that began after another was answered sees at least
/// as much, and more if it is a write.
#[derive(Debug, Default)]
pub struct ReadsLinearizable {
    /// By key: the highest count that any client has seen.
    seen: BTreeMap<usize, u64>,
    /// By key and position: the operation there, according to the first answer that showed it.
    places: BTreeMap<(usize, u64), OpId>,
}

impl ReadsLinearizable {
    pub fn seen(&self, key: usize) -> u64 {
        self.seen.get(&key).copied().unwrap_or(0)
    }

    pub fn answered(&mut self, id: OpId, op: &Op, counted: &Counted) -> Verdict {
        let Op { key, floor, .. } = *op;
        let count = counted.count;
        let seen = self.seen.entry(key).or_default();
        *seen = (*seen).max(count);
        if count < floor || !op.is_read && count == floor {
            return Err(format!(
                "linearizability: operation {id} of key {key} sees {count}, after {floor} was seen"
            ));
        }
        let reported = if op.is_read {
            (1..).zip(counted.log.iter().copied()).collect()
        } else {
            vec![(count, id)]
        };
        for (place, other) in reported {
            let first = *self.places.entry((key, place)).or_insert(other);
            if first != other {
                return Err(format!(
                    "linearizability: operations {first} and {other} of key {key} are both number {place}"
                ));
            }
        }
        Ok(())
    }
}

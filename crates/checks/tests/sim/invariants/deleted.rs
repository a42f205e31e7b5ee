use std::collections::{BTreeMap, BTreeSet};

use super::{End, Op, OpId, Ops, Verdict};

/// Deleted operations never return, and each write since the deletion is present exactly once.
#[derive(Debug, Default)]
pub struct Deleted {
    /// By key: the latest acknowledged deletion. Operation ids increase.
    latest: BTreeMap<usize, OpId>,
    /// Keys with a deletion that may still be executed.
    open: BTreeSet<usize>,
}

impl Deleted {
    /// The client of a key begins to delete it.
    pub fn begin(&mut self, key: usize) {
        self.open.insert(key);
    }

    /// The deletion is acknowledged.
    pub fn delete(&mut self, key: usize, op: OpId) {
        self.latest.insert(key, op);
        self.open.remove(&key);
    }

    /// Checks the log of a key. An unacknowledged operation may have been executed at any time.
    pub fn of_log(&self, key: usize, ops: &Ops, log: &[OpId]) -> Verdict {
        let deletion = self.latest.get(&key).copied().unwrap_or(0);
        let is_acked = |op: &Op| !op.is_read && matches!(op.end, End::Acked(_));
        if let Some(op) = log
            .iter()
            .find(|op| **op < deletion && ops.get(*op).is_some_and(is_acked))
        {
            return Err(format!(
                "key {key} was deleted by {deletion}, and operation {op} is back: {log:?}"
            ));
        }
        let mut since = ops.range(deletion + 1..);
        let is_wrong = |(id, op): &(&OpId, &Op)| {
            op.key == key && is_acked(op) && log.iter().filter(|it| it == id).count() != 1
        };
        match since.find(is_wrong) {
            Some((op, _)) if !self.open.contains(&key) => Err(format!(
                "operation {op} of key {key}, after its deletion by {deletion}, is not there once: {log:?}"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

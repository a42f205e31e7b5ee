use std::collections::BTreeMap;

use super::super::calls::Counted;
use super::{OpId, Verdict};

/// I4 and I5 of `docs/internals/ARCHITECTURE.md`: after a quiet period, every key is served from
/// every active node, by the same actor, and has all its copies.
#[derive(Debug)]
pub struct Repaired {
    /// The pairs of key and process that are still to be read.
    pub missing: Vec<(usize, u64)>,
    logs: BTreeMap<usize, Vec<OpId>>,
}

impl Repaired {
    pub fn new(keys: usize, processes: &[u64]) -> Self {
        let of_key = |key| processes.iter().map(move |process| (key, *process));
        Self {
            missing: (0..keys).flat_map(of_key).collect(),
            logs: BTreeMap::new(),
        }
    }

    /// A key was read at a process.
    pub fn read(&mut self, key: usize, process: u64, counted: Counted) -> Verdict {
        self.missing.retain(|at| *at != (key, process));
        let first = self.logs.entry(key).or_insert_with(|| counted.log.clone());
        if *first != counted.log {
            let log = counted.log;
            return Err(format!(
                "I4: key {key} is {first:?}, and {log:?} at process {process}"
            ));
        }
        Ok(())
    }

    /// Checks how many nodes have a copy of a key.
    pub fn copies(key: usize, copies: usize, wanted: usize) -> Verdict {
        if copies < wanted {
            return Err(format!(
                "I5: key {key} has {copies} copies instead of {wanted}"
            ));
        }
        Ok(())
    }

    /// The log of each key, after all reads.
    pub fn logs(self) -> BTreeMap<usize, Vec<OpId>> {
        self.logs
    }
}

//! **Key scan** of `statekeeper::protocol`: an export has each actor once, with everything that
//! clients had seen of it before the export began.

use std::collections::BTreeMap;

use super::Verdict;

/// By token, for each key of the range: the highest count that a client had seen when the export
/// began.
#[derive(Debug, Default)]
pub struct Exports(BTreeMap<u64, Vec<(usize, u64)>>);

impl Exports {
    pub fn begins(&mut self, token: u64, floors: Vec<(usize, u64)>) {
        self.0.insert(token, floors);
    }

    /// `counts` returns how many operations each exported backup of a key has.
    pub fn ends(&mut self, token: u64, counts: impl Fn(usize) -> Vec<u64>) -> Verdict {
        for (key, floor) in self.0.remove(&token).unwrap_or_default() {
            let counts = counts(key);
            if counts.len() > 1 || counts.first().copied().unwrap_or(0) < floor {
                return Err(format!(
                    "export: key {key} has {counts:?} operations, after {floor} were seen"
                ));
            }
        }
        Ok(())
    }
}

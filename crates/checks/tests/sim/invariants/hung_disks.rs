//! **Checkpoints** of `statekeeper::protocol`: a member marks its disk failed when a checkpoint has
//! hung for ten seconds, whichever incarnation has requested it. Pauses of the process do not
//! count.

use std::collections::BTreeMap;

use statekeeper_protocol::durability::{FAILED_AFTER, TICK};

use super::Verdict;

/// The timeout in virtual time: the clock of a node may be slow by a tenth, and it needs a tick.
const DUE_MS: u64 = (FAILED_AFTER.0 + 2 * TICK.0) * 10 / 9;

/// By process: when its disk must be marked failed, unless its checkpoint ends before.
#[derive(Debug, Default)]
pub struct HungDisks(BTreeMap<u64, u64>);

impl HungDisks {
    pub fn checkpoint_begins(&mut self, process: u64, now: u64) {
        self.0.insert(process, now + DUE_MS);
    }

    pub fn checkpoint_ends(&mut self, process: u64) {
        self.0.remove(&process);
    }

    /// A process takes the time since its last tick for a pause, too.
    pub fn is_paused(&mut self, process: u64, time: u64) {
        let due = self.0.entry(process);
        due.and_modify(|due| *due += time + 2 * TICK.0);
    }

    pub fn is_due(&self, process: u64, now: u64) -> bool {
        self.0.get(&process).is_some_and(|due| *due <= now)
    }

    /// A member whose timeout [is due](Self::is_due) reports the status of its disk.
    pub fn reports(process: u64, is_failed: bool) -> Verdict {
        match is_failed {
            true => Ok(()),
            false => Err(format!(
                "hung disks: the disk of process {process} is not marked failed after {FAILED_AFTER:?}"
            )),
        }
    }
}

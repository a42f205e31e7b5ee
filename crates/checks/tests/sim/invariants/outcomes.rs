//! I8 of `docs/internals/ARCHITECTURE.md`: a call has a known outcome, unless a node is lost or
//! loses its lease meanwhile, its actor is unavailable, a disk fails a durable call, or the call
//! times out.

use super::super::workflows::messages::Message;
use super::Verdict;

/// For how long a disk that works again may still count as failed, in milliseconds.
const CATCH_UP_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub struct Outcomes {
    lost_at: Option<u64>,
    disk_failed_until: Option<u64>,
}

impl Outcomes {
    /// A node dies, has had no lease for a second, or learns that a member is lost.
    pub fn node_is_lost(&mut self, now: u64) {
        self.lost_at = Some(now);
    }

    pub fn disk_fails(&mut self, until: u64) {
        self.disk_failed_until = self.disk_failed_until.max(Some(until + CATCH_UP_MS));
    }

    /// A client is told that the outcome of its call is unknown, or that its reply is forgotten.
    pub fn is_unknown(&self, message: Message, began: u64, awaits_disks: bool) -> Verdict {
        let of_disk = self.disk_failed_until.filter(|_| awaits_disks);
        match self.lost_at.max(of_disk) >= Some(began) {
            true => Ok(()),
            false => Err(format!(
                "I8: {message:?} has an unknown outcome, and no node was lost since {began}"
            )),
        }
    }
}

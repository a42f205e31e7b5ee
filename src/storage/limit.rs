//! Disk space policy: the size limit of a store, the free space reserve, and when to trigger
//! compaction.

use std::path::Path;

use super::error::Error;

/// The free space reserve for other programs is a twentieth of the disk, and at most this much.
const RESERVE_MAX: u64 = 1 << 30;

/// Compaction threshold: old versions may take as many bytes as the latest versions, plus this
/// much.
const SLACK: u64 = 64 << 20;

/// By default, a store may take at least this multiple of the memory budget.
const DEFAULT_BUDGETS: u64 = 32;

/// The size limit of a node's store in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limit(pub(crate) u64);

impl Limit {
    /// Enough for ten million small actors that change all the time.
    pub(crate) const DEFAULT: Self = Self(32 << 30);

    /// The default for a node with this memory budget. It holds ten times the budget in value
    /// files that are half empty, also after a failover.
    pub(crate) fn default_for(budget: Option<u64>) -> Self {
        Self(
            Self::DEFAULT
                .0
                .max(budget.unwrap_or(0).saturating_mul(DEFAULT_BUDGETS)),
        )
    }

    /// Less would not hold a few manifests and their compaction.
    pub(crate) const MIN: Self = Self(1 << 20);

    /// Checks that a store of size `bytes` in `dir` may grow by `more`.
    pub(super) fn check(self, dir: &Path, bytes: u64, more: u64) -> Result<(), Error> {
        if bytes.saturating_add(more) > self.0 {
            return Err(Error::AtLimit(self.0));
        }
        match free(dir) {
            Some((free, reserve)) if free < reserve.saturating_add(more) => {
                Err(Error::LowSpace(free))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The limit that remains for the log beside `bytes` of value files.
    pub(super) fn beside(self, bytes: u64) -> Self {
        Self(self.0.saturating_sub(bytes))
    }

    /// The size that a log of `bytes` in `dir` can reach.
    pub(super) fn capacity(self, dir: &Path, bytes: u64) -> u64 {
        let spare = free(dir).map_or(u64::MAX, |(free, reserve)| free.saturating_sub(reserve));
        self.0.min(bytes.saturating_add(spare))
    }

    /// Whether to compact a log in `dir`. Its size is `bytes`, and was `compacted_bytes` after
    /// the last compaction. Its current records take about `live_bytes`, which is less after
    /// deletions. Patches also count with their `replay_cost`, or they would slow a cold start.
    ///
    /// Compaction needs space for a second copy of all records. So when space is short, it starts
    /// once half of the space is used.
    pub(super) fn wants_compaction(
        self,
        dir: &Path,
        bytes: u64,
        replay_cost: u64,
        compacted_bytes: u64,
        live_bytes: u64,
    ) -> bool {
        bytes + replay_cost > 2 * compacted_bytes.min(live_bytes) + SLACK
            || bytes > compacted_bytes + compacted_bytes / 4
                && bytes > self.capacity(dir, bytes) / 2
    }
}

/// The free bytes on the disk of `dir`, and the reserve among them. None if the operating system
/// does not report them.
fn free(dir: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir).ok().filter(|it| it.f_blocks > 0)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let reserve = (bytes(disk.f_blocks) / 20).min(RESERVE_MAX);
    Some((bytes(disk.f_bavail), reserve))
}

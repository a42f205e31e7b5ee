//! How many bytes the records may take, and when a rewrite is worth its work.

use std::path::Path;

use super::error::Error;

/// A twentieth of a disk stays free for others, and this much at most.
const RESERVE_MAX: u64 = 1 << 30;

/// Old versions may take this much, beside as many bytes as the latest versions.
const SLACK: u64 = 64 << 20;

/// The most bytes of a node's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limit(pub(crate) u64);

impl Limit {
    /// Enough for ten million small servers that change all the time.
    pub(crate) const DEFAULT: Self = Self(32 << 30);

    /// Less would not hold a few notes and their rewrite.
    pub(crate) const MIN: Self = Self(1 << 20);

    /// Checks that files in `dir` which have `bytes` may get `more`.
    pub(super) fn check(self, dir: &Path, bytes: u64, more: u64) -> Result<(), Error> {
        if bytes.saturating_add(more) > self.0 {
            return Err(Error::AtLimit(self.0));
        }
        match free(dir) {
            Some((free, reserve)) if free < reserve.saturating_add(more) => {
                Err(Error::Crowded(free))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether files in `dir` which have `bytes`, and had `rewritten` after their last rewrite, should be rewritten.
    ///
    /// A rewrite needs room for all records once more. So where room is short, it begins when half of the room is taken.
    pub(super) fn wants_rewrite(self, dir: &Path, bytes: u64, rewritten: u64) -> bool {
        let spare = free(dir).map_or(u64::MAX, |(free, reserve)| free.saturating_sub(reserve));
        let room = self.0.min(bytes.saturating_add(spare));
        bytes > 2 * rewritten + SLACK || bytes > room / 2 && bytes > rewritten + rewritten / 4
    }
}

/// How many bytes are free on the disk of `dir`, and how many of them are for others. None if the system does not tell.
fn free(dir: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir).ok().filter(|it| it.f_blocks > 0)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let reserve = (bytes(disk.f_blocks) / 20).min(RESERVE_MAX);
    Some((bytes(disk.f_bavail), reserve))
}

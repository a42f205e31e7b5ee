//! Chooses the chain that a new point continues, and the level of that point.
//!
//! ```text
//!   full ◀─ day ◀─ day ◀─ hour ◀─ hour ◀─ minute ◀─ minute
//!                           ▲
//!                           └─ minute ◀─ minute
//! ```
//! The first point of an hour skips the minute points before it, and repeats their changes. So
//! chains stay short, and old minute points can be deleted without rewriting any file. Days skip
//! hours likewise.
//!
//! Days are in UTC. A point is full at first, after 30 days, with `--full`, or if its chain is
//! broken. So with the default retention, a repository has up to three full points.

use std::sync::Arc;

use super::catalog::Catalog;
use super::downloads::PointError;
use super::handle::Repository;
use super::index::PointIndex;
use super::manifest::{DAY_MS, HOUR_MS, PointLevel, PointManifest};

const FULL_INTERVAL_MS: u64 = 30 * DAY_MS;

/// The most points of one level in a chain. Only short intervals and wrong clocks reach it.
pub(super) const LEVEL_POINTS_MAX: usize = 100;

/// Whether the point of this index still exists, and no newer full point does.
pub(super) fn can_continue(index: &PointIndex, catalog: &Catalog, cluster: u64) -> bool {
    index.chain.last().is_some_and(|last| {
        last.cluster == cluster && catalog.has(last) && !is_superseded(&index.chain[0], catalog)
    })
}

/// Loads the index of the newest point that is not superseded. It is empty if there is none.
pub(super) fn load_latest(
    repository: &Repository,
    catalog: &Catalog,
    cluster: u64,
) -> Result<PointIndex, PointError> {
    let latest = catalog.newest_first(cluster).find(|point| {
        let oldest = catalog.ancestry(point).last();
        oldest.is_some_and(|oldest| !is_superseded(oldest, catalog))
    });
    match latest {
        Some(point) => PointIndex::load(repository, catalog, point),
        None => Ok(PointIndex::default()),
    }
}

/// The level of the point that follows this chain. The clock may have gone back.
pub(super) fn level_after(chain: &[Arc<PointManifest>], now_ms: u64) -> PointLevel {
    let is_recent = |full: &Arc<PointManifest>| full.time_ms.abs_diff(now_ms) < FULL_INTERVAL_MS;
    if !chain.first().is_some_and(is_recent) {
        return PointLevel::Full;
    }
    let begins = |level, period_ms: u64| {
        let parent = chain.iter().rfind(|point| point.level >= level);
        parent.is_none_or(|parent| parent.time_ms / period_ms != now_ms / period_ms)
    };
    let lowest = if begins(PointLevel::Day, DAY_MS) {
        PointLevel::Day
    } else if begins(PointLevel::Hour, HOUR_MS) {
        PointLevel::Hour
    } else {
        PointLevel::Minute
    };
    let count = |level| chain.iter().filter(|point| point.level == level).count();
    [PointLevel::Minute, PointLevel::Hour, PointLevel::Day]
        .into_iter()
        .find(|level| *level >= lowest && count(*level) < LEVEL_POINTS_MAX)
        .unwrap_or(PointLevel::Full)
}

/// Whether a full point is newer than this first point of a chain. An operator may have made it
/// because the chain is damaged.
fn is_superseded(first: &PointManifest, catalog: &Catalog) -> bool {
    let mut points = catalog.newest_first(first.cluster);
    points.any(|point| point.parent.is_none() && point.sequence > first.sequence)
}

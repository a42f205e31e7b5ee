//! Decides which points of a cluster expire.
//!
//! As in restic, the policy counts the minutes, hours and days that have a point. So neither a
//! wrong clock nor a long stop expires everything. It is applied to all points, again to the
//! unmarked ones, and again to those of them whose files are there. A point stays if any pass keeps
//! it, so a worse point never displaces a better one.
//!
//! The ancestors of a kept point stay too.
//!
//! The policy is stored in the repository, so only an explicit change shortens it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use super::manifest::{DAY_MS, HOUR_MS, MINUTE_MS, PointManifest};

/// How many minutes keep all their points, and how many hours and days keep one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RetentionPolicy {
    pub(crate) minutes: u32,
    pub(crate) hours: u32,
    pub(crate) days: u32,
}

impl Default for RetentionPolicy {
    fn default() -> Self {
        Self {
            minutes: 2_880,
            hours: 168,
            days: 30,
        }
    }
}

impl fmt::Display for RetentionPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            minutes,
            hours,
            days,
        } = self;
        write!(
            f,
            "--keep-minutes {minutes} --keep-hours {hours} --keep-days {days}"
        )
    }
}

/// The `--keep` options of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RetentionChange {
    pub(crate) minutes: Option<u32>,
    pub(crate) hours: Option<u32>,
    pub(crate) days: Option<u32>,
}

impl RetentionChange {
    pub(super) fn applied_to(self, policy: RetentionPolicy) -> RetentionPolicy {
        RetentionPolicy {
            minutes: self.minutes.unwrap_or(policy.minutes),
            hours: self.hours.unwrap_or(policy.hours),
            days: self.days.unwrap_or(policy.days),
        }
    }

    /// The same change, but it shortens nothing of this policy.
    pub(super) fn at_least(self, policy: RetentionPolicy) -> Self {
        Self {
            minutes: self.minutes.map(|minutes| minutes.max(policy.minutes)),
            hours: self.hours.map(|hours| hours.max(policy.hours)),
            days: self.days.map(|days| days.max(policy.days)),
        }
    }
}

impl RetentionPolicy {
    /// The points of a cluster that do not stay, the newest first.
    pub(crate) fn expired(self, catalog: &Catalog, cluster: u64) -> Vec<&Arc<PointManifest>> {
        let kept = self.kept(catalog, cluster);
        let points = catalog.newest_first(cluster);
        points.filter(|point| !kept.contains(&*point.id)).collect()
    }

    /// The default policy, with more days, hours or minutes where that saves a point.
    pub(super) fn keeping_all(catalog: &Catalog) -> Self {
        let count_expired = |policy: Self| -> usize {
            let clusters = catalog.clusters().into_iter();
            clusters
                .map(|cluster| policy.expired(catalog, cluster).len())
                .sum()
        };
        let count_periods = |period_ms: u64| {
            let periods = catalog.points.iter().map(|point| point.time_ms / period_ms);
            periods.collect::<BTreeSet<_>>().len() as u32
        };
        let mut policy = Self::default();
        let better = |policy, longer| {
            if count_expired(longer) < count_expired(policy) {
                longer
            } else {
                policy
            }
        };
        policy = better(
            policy,
            Self {
                days: count_periods(DAY_MS),
                ..policy
            },
        );
        // Hours and minutes count only within the days, which may have saved nothing alone.
        let days = count_periods(DAY_MS).max(policy.days);
        for days in [policy.days, days] {
            policy = better(
                policy,
                Self {
                    hours: count_periods(HOUR_MS),
                    days,
                    ..policy
                },
            );
            policy = better(
                policy,
                Self {
                    minutes: count_periods(MINUTE_MS),
                    days,
                    ..policy
                },
            );
        }
        policy
    }

    /// The ids of the points that stay. They include all unreadable points.
    pub(super) fn kept(self, catalog: &Catalog, cluster: u64) -> BTreeSet<&str> {
        let mut points = Vec::from_iter(catalog.newest_first(cluster));
        let mut kept = BTreeSet::from_iter(self.select(&points));
        points.retain(|point| point.marks.is_empty());
        kept.extend(self.select(&points));
        points.retain(|point| catalog.is_good(point));
        kept.extend(self.select(&points));
        for point in catalog.newest_first(cluster) {
            if kept.contains(&*point.id) {
                kept.extend(point.parent.as_deref());
            }
        }
        kept.extend(catalog.unreadable.iter().map(|point| &*point.id));
        kept
    }

    /// Applies the policy to points that are sorted newest first.
    fn select<'a>(self, points: &[&'a Arc<PointManifest>]) -> Vec<&'a str> {
        let Some(newest) = points.first() else {
            return Vec::new();
        };
        let days = last_periods(points, DAY_MS, self.days);
        // Without this limit, a daily backup would keep a point for each of its 2,880 minutes.
        let recent = Vec::from_iter(points.iter().copied().filter(|point| {
            days.contains_key(&(point.time_ms / DAY_MS))
                || point.time_ms.abs_diff(newest.time_ms) < DAY_MS
        }));
        let hours = last_periods(&recent, HOUR_MS, self.hours);
        let minutes = last_periods(&recent, MINUTE_MS, self.minutes);
        // The oldest point of the highest level has the fewest ancestors.
        let periods = days.values().chain(hours.values());
        let firsts = periods.filter_map(|points| points.iter().max_by_key(|point| point.level));
        let selected = firsts.chain(minutes.values().flatten()).chain([newest]);
        selected.map(|point| &*point.id).collect()
    }
}

/// Groups points by their period, and returns the first `count` periods that occur.
fn last_periods<'a>(
    points: &[&'a Arc<PointManifest>],
    period_ms: u64,
    count: u32,
) -> BTreeMap<u64, Vec<&'a Arc<PointManifest>>> {
    let mut periods = BTreeMap::<u64, Vec<_>>::new();
    for point in points {
        let period = point.time_ms / period_ms;
        if periods.len() < count as usize || periods.contains_key(&period) {
            periods.entry(period).or_default().push(*point);
        }
    }
    periods
}

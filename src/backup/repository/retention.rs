//! Decides which points of a cluster expire, and deletes them.
//!
//! As in restic, the policy counts the minutes, hours and days that have a point. So neither a
//! wrong clock nor a long stop expires everything. It is applied to all points, again to the
//! unmarked ones, and again to those of them whose files are there. A point stays if any pass keeps
//! it, so a worse point never displaces a better one.
//!
//! The ancestors of a kept point stay too. So do unknown files, and a point whose manifest is
//! damaged or has a later format. An operator may delete the directory of such a point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::catalog::Catalog;
use super::handle::Repository;
use super::manifest::{
    DAY_MS, HOUR_MS, MANIFEST, MINUTE_MS, PointManifest, parse_path, time_of_id,
};

/// Files without a manifest stay this long, since another command may still write their point.
const UNFINISHED_MS: u64 = DAY_MS;

/// How many minutes keep all their points, and how many hours and days keep one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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

impl Repository {
    /// Deletes the expired and the old unfinished points of a cluster, and counts the former.
    /// Manifests go first, and children before parents. So an interruption damages no point.
    pub(crate) fn expire(
        &self,
        catalog: &Catalog,
        cluster: u64,
        policy: RetentionPolicy,
    ) -> Result<usize, String> {
        let Some(newest) = catalog.newest_first(cluster).next() else {
            return Ok(0);
        };
        let kept = policy.kept(catalog, cluster);
        let mut expired = BTreeSet::new();
        let mut manifests_by_depth = BTreeMap::<usize, Vec<String>>::new();
        for point in catalog
            .newest_first(cluster)
            .filter(|point| !kept.contains(&*point.id))
        {
            let manifests = manifests_by_depth.entry(catalog.ancestry(point).count());
            manifests.or_default().push(point.path(MANIFEST));
            expired.insert(&*point.id);
        }
        for manifests in manifests_by_depth.values().rev() {
            self.backend.delete(manifests)?;
        }
        let old_before_ms = newest.time_ms.saturating_sub(UNFINISHED_MS);
        let files = catalog.sizes.keys().filter(|path| {
            parse_path(path).is_some_and(|(of_cluster, id, name)| {
                let is_unused = expired.contains(id) || time_of_id(id) < Some(old_before_ms);
                of_cluster == cluster && is_unused && !kept.contains(id) && name != MANIFEST
            })
        });
        let files = Vec::from_iter(files.cloned());
        if !files.is_empty() {
            self.backend.delete(&files)?;
            self.backend
                .remove_empty_directories(&format!("{cluster:016x}"));
        }
        Ok(expired.len())
    }
}

impl RetentionPolicy {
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

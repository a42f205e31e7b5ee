//! Tracks the age of the cluster's latest restore point. A `backup` command reports the point to
//! one node, and the pings carry it to all. No rule of the protocol depends on this.
//!
//! Pings carry an age, not a time, so the wall clocks of the members do not matter. A node adopts
//! each revision once. Otherwise the point would get younger by the delay of every ping.

use crate::protocol::load::RestorePointAge;
use crate::protocol::types::{ClusterId, Millis};

/// A point that is further in the future is ignored, since its age is unknown.
const AHEAD_MAX_MS: u64 = 60_000;

/// The latest restore point that this node knows.
#[derive(Default)]
pub(crate) struct RestorePointTracker {
    cluster: ClusterId,
    /// The point, and when it had that age, by the node's monotonic clock.
    latest: Option<(RestorePointAge, Millis)>,
}

impl RestorePointTracker {
    /// Forgets the point if the node has changed its cluster.
    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.cluster = cluster;
        self.latest.take_if(|(point, _)| point.cluster != cluster);
    }

    /// Records the report of a command, unless a newer point is known. `time_ms` is the time of the
    /// point, and `wall_ms` the wall clock.
    pub(crate) fn report(&mut self, cluster: ClusterId, time_ms: u64, wall_ms: u64, now: Millis) {
        let age_ms = wall_ms.saturating_sub(time_ms);
        let known = self.latest(now);
        if time_ms > wall_ms + AHEAD_MAX_MS || known.is_some_and(|known| known.age_ms <= age_ms) {
            return;
        }
        let point = RestorePointAge {
            cluster,
            revision: known.map_or(0, |known| known.revision.saturating_add(1)),
            age_ms,
        };
        self.adopt(point, now);
    }

    /// Takes a point of this cluster if its revision is new.
    pub(crate) fn adopt(&mut self, point: RestorePointAge, now: Millis) {
        let known = self.latest.map(|(known, _)| known.revision);
        if point.cluster == self.cluster && Some(point.revision) > known {
            self.latest = Some((point, now));
        }
    }

    /// The point with its present age.
    pub(crate) fn latest(&self, now: Millis) -> Option<RestorePointAge> {
        let (point, since) = self.latest?;
        let age_ms = point.age_ms.saturating_add(now.0.saturating_sub(since.0));
        Some(RestorePointAge { age_ms, ..point })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId(1);
    const WALL_MS: u64 = 1_000_000;

    fn with_point() -> RestorePointTracker {
        let mut tracker = RestorePointTracker::default();
        tracker.set_cluster(OURS);
        tracker.report(OURS, WALL_MS - 50, WALL_MS, Millis(0));
        tracker
    }

    #[test]
    fn only_a_newer_point_of_this_cluster_lowers_the_age() {
        let mut tracker = with_point();
        let echo = tracker.latest(Millis(0)).unwrap();
        let now = Millis(100);
        tracker.adopt(echo, now);
        tracker.report(OURS, WALL_MS - 900, WALL_MS, now);
        tracker.report(OURS, 2 * WALL_MS, WALL_MS, now);
        tracker.report(ClusterId(2), WALL_MS, WALL_MS, now);
        assert_eq!(tracker.latest(now).unwrap().age_ms, 150);

        // The node and the command share a clock that is far ahead.
        tracker.report(OURS, 9 * WALL_MS, 9 * WALL_MS, now);
        assert_eq!(tracker.latest(Millis(130)).unwrap().age_ms, 30);
        tracker.report(OURS, WALL_MS, WALL_MS, Millis(130));
        assert_eq!(tracker.latest(Millis(130)).unwrap().age_ms, 0);
    }

    #[test]
    fn a_point_does_not_follow_its_node_into_another_cluster() {
        let mut tracker = with_point();
        tracker.set_cluster(ClusterId(2));
        assert_eq!(tracker.latest(Millis(0)), None);
    }
}

//! Tracks the repositories of the cluster, and the origin of its restored actors. A `backup`
//! command reports to one node, and the pings carry that to all. No rule of the protocol depends on
//! this.
//!
//! Pings carry ages, not times, so the wall clocks of the members do not matter. A node adopts each
//! revision once. Otherwise a report would get younger by the delay of every ping.

use crate::protocol::load::{
    BackupStatus, RepositoryProblem, RepositoryReport, RepositoryStatus, RestoredData,
};
use crate::protocol::types::{ClusterId, Millis};

/// A point that is further in the future is ignored, since its age is unknown.
const AHEAD_MAX_MS: u64 = 60_000;

/// Each ping has all repositories. Beyond this number the forgotten ones are dropped, then those
/// without a service, and the oldest first.
const REPOSITORIES_MAX: usize = 16;
const LOCATION_BYTES_MAX: usize = 256;

/// The backups that this node knows.
#[derive(Default)]
pub(crate) struct BackupTracker {
    /// The cluster of the node.
    cluster: ClusterId,
    /// It may be about an earlier cluster, to which a restarted node is about to return.
    status: BackupStatus,
    /// When the status had its ages, by the node's monotonic clock.
    aged_at: Millis,
}

impl BackupTracker {
    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.cluster = cluster;
    }

    /// The status with its present ages. None if nothing was reported about this cluster.
    pub(crate) fn status(&self, now: Millis) -> Option<BackupStatus> {
        let is_empty = self.status.repositories.is_empty() && self.status.restored.revision == 0;
        (self.status.cluster == self.cluster && !is_empty).then(|| {
            let mut status = self.status.clone();
            add_age(&mut status, now.0.saturating_sub(self.aged_at.0));
            status
        })
    }

    /// The repositories that are not forgotten.
    pub(crate) fn repositories(&self, now: Millis) -> Vec<RepositoryStatus> {
        let mut repositories = self.status(now).unwrap_or_default().repositories;
        repositories.retain(|known| !known.is_forgotten);
        repositories.sort_by(|one, other| one.report.location.cmp(&other.report.location));
        repositories
    }

    pub(crate) fn restored(&self) -> RestoredData {
        self.status(self.aged_at).unwrap_or_default().restored
    }

    /// Takes the status that an earlier process had this long ago, unless a peer was faster.
    pub(crate) fn load(&mut self, mut status: BackupStatus, age_ms: u64, now: Millis) {
        if self.status(now).is_none() {
            add_age(&mut status, age_ms);
            (self.status, self.aged_at) = (status, now);
        }
    }

    /// Takes the new revisions of a peer's status.
    pub(crate) fn adopt(&mut self, peer: BackupStatus, now: Millis) {
        self.edit(peer.cluster, now, |status| {
            status.restored = status.restored.max(peer.restored);
            for other in peer.repositories {
                match find(status, &other.report) {
                    Some(known) if known.revision >= other.revision => {}
                    Some(known) => *known = other,
                    None => status.repositories.push(other),
                }
            }
        });
    }

    /// Records the report of a command. `point_ms` is the time of its latest point without a mark,
    /// or 0, and `wall_ms` is the wall clock.
    pub(crate) fn report(
        &mut self,
        cluster: ClusterId,
        mut report: RepositoryReport,
        (point_ms, wall_ms): (u64, u64),
        now: Millis,
    ) {
        let location_bytes = report.location.floor_char_boundary(LOCATION_BYTES_MAX);
        report.location.truncate(location_bytes);
        let has_point = (1..=wall_ms + AHEAD_MAX_MS).contains(&point_ms);
        let mut point_age_ms = has_point.then(|| wall_ms.saturating_sub(point_ms));
        self.edit(cluster, now, |status| {
            forget_where(status, |known| is_replaced_by(known, &report));
            let mut revision = 0;
            if let Some(known) = find(status, &report) {
                revision = known.revision.saturating_add(1);
                report.is_service |= known.report.is_service && !known.is_forgotten;
                // The command may not have reached the repository yet.
                if report.problem == Some(RepositoryProblem::Failing) {
                    point_age_ms = point_age_ms.or(known.present_point_age_ms());
                }
            }
            status
                .repositories
                .retain(|known| !is_same(&known.report, &report));
            status.repositories.push(RepositoryStatus {
                report,
                revision,
                age_ms: 0,
                point_age_ms,
                is_forgotten: false,
            });
        });
    }

    /// Stops tracking a repository, until a command reports it again.
    pub(crate) fn forget(&mut self, repository: &RepositoryReport, now: Millis) {
        self.edit(self.cluster, now, |status| {
            forget_where(status, |known| is_same(known, repository));
        });
    }

    /// Records the beginning or the end of a restore, or that held work has resumed.
    pub(crate) fn set_restored(
        &mut self,
        from_cluster: Option<u64>,
        has_held_work: bool,
        now: Millis,
    ) {
        self.edit(self.cluster, now, |status| {
            let before = status.restored;
            let mut next = RestoredData {
                from_cluster: from_cluster.unwrap_or(before.from_cluster),
                has_held_work,
                ..before
            };
            next.revision = before.revision.saturating_add(u64::from(next != before));
            status.restored = next;
        });
    }

    /// Changes the status, unless the change is about another cluster.
    fn edit(&mut self, cluster: ClusterId, now: Millis, change: impl FnOnce(&mut BackupStatus)) {
        if cluster != self.cluster {
            return;
        }
        self.status = self.status(now).unwrap_or_default();
        (self.status.cluster, self.aged_at) = (cluster, now);
        change(&mut self.status);
        let repositories = &mut self.status.repositories;
        repositories
            .sort_by_key(|known| (known.is_forgotten, !known.report.is_service, known.age_ms));
        repositories.truncate(REPOSITORIES_MAX);
    }
}

fn add_age(status: &mut BackupStatus, elapsed_ms: u64) {
    for known in &mut status.repositories {
        known.age_ms = known.age_ms.saturating_add(elapsed_ms);
    }
}

fn find<'a>(
    status: &'a mut BackupStatus,
    report: &RepositoryReport,
) -> Option<&'a mut RepositoryStatus> {
    let mut repositories = status.repositories.iter_mut();
    repositories.find(|known| is_same(&known.report, report))
}

fn forget_where(status: &mut BackupStatus, matches: impl Fn(&RepositoryReport) -> bool) {
    for known in &mut status.repositories {
        if !known.is_forgotten && matches(&known.report) {
            known.is_forgotten = true;
            known.revision = known.revision.saturating_add(1);
        }
    }
}

fn is_same(one: &RepositoryReport, other: &RepositoryReport) -> bool {
    one.id == other.id && one.location == other.location
}

/// Whether a report shows that a known repository has got its id, or that another has taken its
/// place. A command of 0.2.19 reports no location.
fn is_replaced_by(known: &RepositoryReport, report: &RepositoryReport) -> bool {
    let replaces = match known.id {
        0 => known.location == report.location || known.location.is_empty(),
        _ => known.place == report.place && report.problem.is_none(),
    };
    replaces && report.id != 0 && !is_same(known, report)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId(1);
    const WALL_MS: u64 = 1_000_000;

    fn tracker() -> BackupTracker {
        let mut tracker = BackupTracker::default();
        tracker.set_cluster(OURS);
        tracker
    }

    fn repository(id: u64, place: u64) -> RepositoryReport {
        RepositoryReport {
            id,
            location: "/backup".to_owned(),
            place,
            ..RepositoryReport::default()
        }
    }

    fn ages(tracker: &BackupTracker, now_ms: u64) -> Vec<(u64, Option<u64>)> {
        let repositories = tracker.repositories(Millis(now_ms)).into_iter();
        let age = |known: RepositoryStatus| (known.report.id, known.present_point_age_ms());
        let mut ages: Vec<_> = repositories.map(age).collect();
        ages.sort_unstable();
        ages
    }

    #[test]
    fn each_repository_has_its_own_age_on_each_node_until_it_is_forgotten() {
        let (mut one, mut other) = (tracker(), tracker());
        one.report(OURS, repository(1, 1), (WALL_MS - 50, WALL_MS), Millis(0));
        other.report(OURS, repository(2, 2), (WALL_MS, WALL_MS), Millis(100));
        let echo = one.status(Millis(0)).unwrap();
        other.adopt(one.status(Millis(100)).unwrap(), Millis(100));
        one.adopt(other.status(Millis(100)).unwrap(), Millis(100));
        one.adopt(echo.clone(), Millis(100));
        one.report(
            ClusterId(2),
            repository(3, 3),
            (WALL_MS, WALL_MS),
            Millis(100),
        );
        for node in [&one, &other] {
            assert_eq!(ages(node, 200), [(1, Some(250)), (2, Some(100))]);
        }

        one.forget(&repository(1, 1), Millis(200));
        other.adopt(one.status(Millis(200)).unwrap(), Millis(200));
        other.adopt(echo, Millis(200));
        assert_eq!(ages(&other, 200), [(2, Some(100))]);
    }

    #[test]
    fn a_failure_keeps_the_age_and_a_repository_that_is_gone_has_none() {
        let mut tracker = tracker();
        let with = |problem| RepositoryReport {
            problem: Some(problem),
            ..repository(1, 1)
        };
        tracker.report(OURS, repository(0, 1), (2 * WALL_MS, WALL_MS), Millis(0));
        assert_eq!(ages(&tracker, 0), [(0, None)], "a clock is ahead");
        tracker.report(OURS, repository(1, 1), (WALL_MS, WALL_MS), Millis(0));
        tracker.report(
            OURS,
            with(RepositoryProblem::Failing),
            (0, WALL_MS),
            Millis(70),
        );
        assert_eq!(ages(&tracker, 100), [(1, Some(100))]);
        tracker.report(
            OURS,
            with(RepositoryProblem::Gone),
            (0, WALL_MS),
            Millis(100),
        );
        assert_eq!(ages(&tracker, 100), [(1, None)]);
        tracker.report(OURS, repository(2, 1), (WALL_MS, WALL_MS), Millis(100));
        assert_eq!(ages(&tracker, 100), [(2, Some(0))]);
    }

    #[test]
    fn a_loaded_status_counts_only_in_its_cluster() {
        let mut before = tracker();
        before.report(OURS, repository(1, 1), (WALL_MS, WALL_MS), Millis(0));
        let mut restarted = BackupTracker::default();
        restarted.load(before.status(Millis(10)).unwrap(), 500, Millis(0));
        restarted.set_cluster(ClusterId(2));
        assert_eq!(restarted.status(Millis(0)), None);
        restarted.set_cluster(OURS);
        assert_eq!(ages(&restarted, 0), [(1, Some(510))]);
    }

    #[test]
    fn single_points_in_many_repositories_displace_no_service() {
        let mut tracker = tracker();
        for id in 1..100 {
            let report = RepositoryReport {
                is_service: id == 1,
                ..repository(id, id)
            };
            tracker.report(OURS, report, (WALL_MS, WALL_MS), Millis(id));
        }
        let ages = ages(&tracker, 100);
        assert_eq!((ages.len(), ages[0].0), (REPOSITORIES_MAX, 1));
    }
}

//! The causes of the alarms about backups and restores.

use std::time::Duration;

use crate::protocol::load::{RepositoryProblem, RepositoryStatus};
use crate::runtime::shared::Shared;
use crate::util::advice::Finding;
use crate::util::clock;
use crate::util::sync::lock;

/// A service counts as stopped after this time without a report. It reports four times a minute.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// The finding about the first repository that gets no usable point.
pub(super) fn failing(shared: &Shared) -> Option<Finding> {
    let repositories = lock(&shared.stats.backup_status).repositories(shared.lease.now());
    repositories.iter().find_map(finding)
}

/// The finding, if this node is the home of actors that no running import will resume.
pub(super) fn import_paused(shared: &Shared) -> Option<Finding> {
    let paused = shared.paused_actors();
    if paused == 0 || shared.stats.imports.is_any_running(shared.lease.now()) {
        return None;
    }
    let work = format!("the timers, sends and jobs of {paused} actors on this node are paused");
    Some(
        if lock(&shared.stats.backup_status).restored().has_held_work {
            Finding::new(
                format!("{work}, since they were restored from another cluster"),
                "unless this cluster is a copy, start them with 'cluster resume-import'",
            )
        } else {
            Finding::new(
                format!("an import has not ended, so {work}"),
                "repeat the import; if you cannot, run 'cluster resume-import'",
            )
        },
    )
}

fn finding(status: &RepositoryStatus) -> Option<Finding> {
    let location = &status.report.location;
    let begin_anew = format!("run 'backup create {location} --begin-anew'");
    let see_log = "the output of its 'backup create' says why";
    Some(match status.report.problem {
        _ if status.report.is_service && status.age_ms > clock::ms_of(SILENCE_MAX) => Finding::new(
            format!("the backup to {location} has stopped"),
            format!("start its service; if it has ended for good, run 'backup forget {location}'"),
        ),
        Some(RepositoryProblem::Gone) => Finding::new(
            format!("the restore points in {location} are gone"),
            format!("mount or repair that repository; if it is lost, {begin_anew}"),
        ),
        Some(RepositoryProblem::OtherCluster) => Finding::new(
            format!("this cluster is not backed up, since {location} has the points of another"),
            format!(
                "if it has lost its actors, stop the clients, and run 'backup restore {location}'; otherwise {begin_anew}"
            ),
        ),
        Some(RepositoryProblem::Failing) => {
            Finding::new(format!("no restore point reaches {location}"), see_log)
        }
        Some(RepositoryProblem::Marked) => Finding::new(
            format!("the latest restore point in {location} may lack data"),
            see_log,
        ),
        None => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_service_is_missed_after_five_minutes() {
        let is_missed = |is_service, age_ms| {
            let mut status = RepositoryStatus {
                age_ms,
                ..RepositoryStatus::default()
            };
            status.report.is_service = is_service;
            finding(&status).is_some_and(|finding| finding.step.contains("backup forget"))
        };
        assert!(is_missed(true, 300_001));
        assert!(!is_missed(true, 300_000) && !is_missed(false, 300_001));
    }
}

//! Bounds the waits of one step of an erasure, and reports them.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::names;
use crate::info;
use crate::protocol::membership::Status;
use crate::protocol::types::NodeId;
use crate::util::sync::lock;

use crate::runtime::shared::Shared;

/// Why a node that shuts down ends its step.
pub(super) const STOPPING: &str = "the node is stopping; wait until it is back";

/// A step fails after so long without progress. Tombstones need up to three grace periods.
const STALLED_AFTER: Duration = Duration::from_secs(30 * 60);

/// How many reports a step remembers. One that is stuck may alternate between some.
const REPORTS_MAX: usize = 16;

/// A pause is this fraction of the step's time so far, within these limits.
const PAUSE_SHARE: u32 = 8;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The waits of one step on one member.
pub(super) struct StepWaiter<'a> {
    shared: &'a Shared,
    members: &'a [NodeId],
    began: Instant,
    /// The latest different reports. Only a new one counts as progress.
    reports: VecDeque<String>,
    progressed_at: Instant,
}

impl<'a> StepWaiter<'a> {
    pub(super) fn new(shared: &'a Shared, members: &'a [NodeId]) -> Self {
        Self {
            shared,
            members,
            began: Instant::now(),
            reports: VecDeque::new(),
            progressed_at: Instant::now(),
        }
    }

    /// Tells the operator what the step does.
    ///
    /// # Errors
    /// The members have changed, or the step has stalled.
    pub(super) fn report(&mut self, report: String) -> Result<(), String> {
        check_cluster(self.shared, self.members)?;
        if !self.reports.contains(&report) {
            self.reports.truncate(REPORTS_MAX - 1);
            self.reports.push_front(report.clone());
            self.progressed_at = Instant::now();
        } else if self.progressed_at.elapsed() >= STALLED_AFTER {
            let minutes = STALLED_AFTER.as_secs() / 60;
            return Err(format!(
                "no progress for {minutes} minutes: it {report}; fix that"
            ));
        }
        *lock(&self.shared.erasure.progress) = Some(report);
        Ok(())
    }

    /// Records progress that no report shows.
    pub(super) fn record_progress(&mut self) {
        self.progressed_at = Instant::now();
    }

    /// [Reports](Self::report), and sleeps until the next look.
    pub(super) async fn pause(&mut self, report: String) -> Result<(), String> {
        self.report(report)?;
        sleep((self.began.elapsed() / PAUSE_SHARE).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        Ok(())
    }

    /// Waits until all copies are in place.
    pub(super) async fn await_barrier(&mut self) -> Result<(), String> {
        while self.shared.members.info().status != Status::Serving {
            let report = "waits until all copies are in place (see 'view')";
            self.pause(report.to_owned()).await?;
        }
        check_cluster(self.shared, self.members)
    }
}

impl Drop for StepWaiter<'_> {
    fn drop(&mut self) {
        *lock(&self.shared.erasure.progress) = None;
    }
}

/// Checks that exactly these are the `members`, and that there is no outage.
pub(super) fn check_cluster(shared: &Shared, members: &[NodeId]) -> Result<(), String> {
    let current = &shared.members.conditions().members;
    let view = shared.members.info();
    let missing = view.missing_nodes();
    let gone = members.iter().filter(|member| !current.contains(member));
    let gone = names(gone.map(|member| &member.name).chain(&view.leaving));
    if !missing.is_empty() {
        Err(info::outage(&missing).to_string())
    } else if !gone.is_empty() {
        Err(format!(
            "these nodes have left or restarted: {gone}; wait until they are back"
        ))
    } else if current != members {
        Err("a node has joined; wait until all nodes have started".to_owned())
    } else {
        Ok(())
    }
}

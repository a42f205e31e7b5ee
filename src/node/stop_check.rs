//! Checks whether a given member may stop, with both the data and the service safe.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use super::alarms::members;
use crate::error::Failure;
use crate::info::ViewInfo;
use crate::log::one_line;
use crate::protocol::types::NodeName;
use crate::vitals::AlarmKind;

/// The timeout for a member's vitals, and the least timeout for the disks.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The pause between two checks.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// How many members are asked at a time. Each takes a connection.
const ASKED_MAX: usize = 32;

/// The alarms of a member that cannot take over the share of another.
const NO_HEADROOM: [AlarmKind; 3] = [
    AlarmKind::NoFailoverRoom,
    AlarmKind::MemoryFull,
    AlarmKind::DiskFull,
];

/// Why [`Node::ok_to_stop`] has failed. The check changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StopCheckError {
    /// No node has that name, or several have.
    #[error(transparent)]
    Name(#[from] Failure),
    /// The node must keep running.
    #[error("do not stop {node} now: {reason}")]
    #[non_exhaustive]
    NotSafe {
        /// The node in question.
        node: NodeName,
        /// The cause and the advice. The text is for people, and may change.
        reason: String,
    },
}

impl Node {
    /// Waits until `node` (a short or full name) may stop without harm to the data or the service.
    /// Any member can answer for any other. These are the conditions:
    ///
    /// - All copies are in place and on disk, as for [`wait_safe`](Self::wait_safe). Only the disk
    ///   of `node` itself may have failed.
    /// - The other members are enough for each actor and its backups, and host all actor types.
    /// - Each of them answers now, is not leaving, and has the memory and the disk space to take
    ///   over.
    ///
    /// The check runs at least once, so it can exceed `max_wait` by some seconds. It reserves
    /// nothing: stop one node at a time.
    ///
    /// # Errors
    /// See [`StopCheckError`].
    #[doc(alias = "rolling restart")]
    pub async fn ok_to_stop(&self, node: &str, max_wait: Duration) -> Result<(), StopCheckError> {
        let began = Instant::now();
        loop {
            let view = self.view();
            let node = self.full_name(node, &view.members)?;
            let serves_all = view.status.answers() && view.missing_nodes().is_empty();
            if serves_all && !view.members.contains(&node) {
                let mut missing = self.missing_members().into_iter();
                return match missing.any(|member| member.node == node.as_str()) {
                    true => Ok(()),
                    false => Err(Failure::Unknown(node).into()),
                };
            }
            let flush_max = max_wait.saturating_sub(began.elapsed()).max(ANSWER_MAX);
            let Err(reason) = Box::pin(self.check_stop(&node, &view, flush_max)).await else {
                return Ok(());
            };
            if began.elapsed() >= max_wait || self.is_leaving() {
                return Err(StopCheckError::NotSafe { node, reason });
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// The warning that goes with a successful [`wait_safe`](Self::wait_safe), if the next stop
    /// could end the service.
    pub(super) fn stop_warning(&self) -> Option<String> {
        self.shared.net()?;
        let view = self.view();
        let last_host = || {
            view.members
                .iter()
                .find_map(|member| last_host(&view, member))
        };
        let reason = self
            .too_few(&view)
            .or_else(|| members::missing(&self.shared, &view))
            .or_else(last_host)?;
        Some(format!(
            "the data is safe, but {reason}; ask 'node ok-to-stop NODE' before you stop a node"
        ))
    }

    async fn check_stop(
        &self,
        node: &NodeName,
        view: &ViewInfo,
        flush_max: Duration,
    ) -> Result<(), String> {
        self.check_others(node, view).await?;
        if !self.flush(flush_max).await {
            return Err(
                "the disks lack the latest changes; look for a slow disk in 'view', and ask again"
                    .to_owned(),
            );
        }
        // A member may have failed while the disks wrote.
        self.check_others(node, view).await
    }

    /// Checks that the members of `view` can go on without `node`.
    async fn check_others(&self, node: &NodeName, view: &ViewInfo) -> Result<(), String> {
        if let Some(reason) = self.unsafe_reason(Some(node)) {
            return Err(format!("{reason}; see 'alarms', and ask again"));
        }
        if let Some(reason) = self.too_few(view).or_else(|| last_host(view, node)) {
            return Err(reason);
        }
        let others = Vec::from_iter(view.members.iter().filter(|member| *member != node));
        for batch in others.chunks(ASKED_MAX) {
            let checks = Vec::from_iter(batch.iter().map(|member| self.check_member(member, view)));
            try_join_all(checks).await?;
        }
        Ok(())
    }

    /// Checks that `member` can take over now. The view still has a member that has just died.
    async fn check_member(&self, member: &NodeName, view: &ViewInfo) -> Result<(), String> {
        let Ok(Some(vitals)) = timeout(ANSWER_MAX, self.vitals_of(member)).await else {
            return Err(format!(
                "{member} does not answer; see whether it runs and can be reached, and ask again"
            ));
        };
        if !vitals.is_ready {
            return Err(format!(
                "{member} is leaving, or does not serve; ask again when it has left or serves"
            ));
        }
        if vitals.epoch != view.epoch.0 {
            return Err("the view changes; ask again".to_owned());
        }
        match vitals
            .alarms
            .iter()
            .find(|alarm| NO_HEADROOM.contains(&alarm.kind))
        {
            Some(alarm) => Err(format!(
                "{member} has the alarm {}: {}",
                alarm.kind.name(),
                one_line(&alarm.text)
            )),
            None => Ok(()),
        }
    }

    /// The reason and the advice, if the cluster can spare no member.
    fn too_few(&self, view: &ViewInfo) -> Option<String> {
        let needed = self.shared.stats.backups.load(Relaxed) + 1;
        let remaining = view.members.len() as u64 - 1;
        (remaining < needed).then(|| {
            let remedy = match self.missing_members().first() {
                Some(member) => format!("start {}, which is missing, or add a node", member.node),
                None => "add a node".to_owned(),
            };
            format!("the cluster needs {needed} nodes to serve with its backups, and a stop would leave {remaining}; first {remedy}")
        })
    }
}

/// The reason and the advice, if only `node` hosts some actor type.
fn last_host(view: &ViewInfo, node: &NodeName) -> Option<String> {
    let mut types = view.hosts.iter();
    let (actor_type, _) = types.find(|(_, hosts)| hosts.iter().eq([node]))?;
    Some(format!(
        "only {node} hosts the type '{}'; first start another node that hosts it",
        one_line(actor_type)
    ))
}

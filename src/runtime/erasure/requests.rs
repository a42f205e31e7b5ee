//! The requests of an erasure between members. They travel as commands of a remote shell, each on
//! a connection of its own, so a step may take any time.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::admin::{Answer, Question};
use crate::export;
use crate::protocol::engine::RefreshedRecord;
use crate::protocol::types::{NodeId, NodeName};

use crate::runtime::remote_command;
use crate::runtime::shared::Shared;

/// The beginning of the command. The encoded request follows.
const PREFIX: &str = "statekeeper:erasure ";

/// How often a request is repeated whose connection has failed, and the pause before that. Each
/// request is idempotent.
const RETRIES_MAX: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A request to one member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ErasureRequest {
    /// Take this step, and fail if these are not the members.
    Step(ErasureStep, Vec<NodeId>),
    /// Say what the current step does.
    Progress,
    /// List the nodes that are not members, and may return.
    Absent,
    /// Replace the older records of these keys.
    Refresh(Vec<RefreshedRecord>),
}

/// A step that all members take at the same time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum ErasureStep {
    Rewrite,
    Sends,
    SendsOfPages,
    Replies,
    Passivations,
    OutdatedRecords,
    Tombstones,
    ListOldFiles,
    /// Crash files from after this Unix time stay.
    DeleteOldFiles(u64),
}

impl ErasureRequest {
    /// The request in a command. None for any other command.
    pub(super) fn of(question: &Question) -> Option<Result<Self, String>> {
        let Question::Run { line, .. } = question else {
            return None;
        };
        line.strip_prefix(PREFIX).map(export::decode)
    }

    /// Sends the request to another member, and waits for its answer.
    pub(super) async fn send_to(&self, shared: &Shared, member: &NodeName) -> Answer {
        let line = format!("{PREFIX}{}", export::encode(self));
        let mut retries = 0..RETRIES_MAX;
        loop {
            let reason = match remote_command::run(shared, member, line.clone()).await {
                Ok(answer) => return answer,
                Err(reason) => reason,
            };
            if retries.next().is_none() {
                return Err(format!(
                    "it does not answer ({reason}); wait until it is back"
                ));
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

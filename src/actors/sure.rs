//! The client's side of an answer that waits for the disks: `protocol/disks/sure.rs` has the rule.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::clock;
use crate::error::{CallError, DiskError};
use crate::log::unlinked::{self, Why};
use crate::protocol::disks::Standing;
use crate::protocol::types::{Epoch, NodeName};

use super::messages::{ToDisks, ToMembers};
use super::shared::Shared;

/// Checks that all disks can take an answer, before its call is made. Returns the epoch of that moment.
///
/// # Errors
/// The call must not be made.
pub(crate) fn begin(shared: &Shared) -> Result<Epoch, CallError> {
    let standings = shared.standings.borrow();
    let (epoch, standings) = &*standings;
    let names = |is_it: fn(&Standing) -> bool| -> Vec<NodeName> {
        let named = standings.iter().filter(|standing| is_it(standing));
        named.map(|standing| standing.node.clone()).collect()
    };
    let (mut without, given_up) = (names(|it| it.behind.is_none()), names(|it| it.is_given_up));
    if shared.writer().is_none() && without.is_empty() {
        without.push(shared.name.clone());
    }
    if !without.is_empty() {
        let why = DiskError::NoDisk(without);
        return Err(CallError::Failed(format!(
            "its answer must be on disk, and {why}"
        )));
    }
    if !given_up.is_empty() {
        for node in &given_up {
            unlinked::note_wait(shared.name.as_str(), node.as_str(), Why::DiskGivenUp);
        }
        return Err(CallError::Suspended(given_up));
    }
    match standings.is_empty() {
        true => Err(CallError::Suspended(
            shared.info.borrow().waiting_for.clone(),
        )),
        false => Ok(*epoch),
    }
}

/// Waits until the answer to a call that was made in the epoch `since` is on all disks.
pub(crate) fn wait(
    shared: &Shared,
    since: Epoch,
    patience: Duration,
) -> BoxFuture<'static, Result<(), CallError>> {
    let (port, on_disk) = oneshot::channel();
    shared
        .members
        .push(ToMembers::Disk(ToDisks::Sure { since, port }));
    Box::pin(async move {
        match timeout(patience, on_disk).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false) | Err(_)) => Err(CallError::Lost),
            Err(_) => Err(CallError::Unknown {
                timeout_ms: clock::ms_of(patience),
            }),
        }
    })
}

//! The client's side of a durable call, whose reply waits for fsync on all members. The rule is in
//! `protocol/src/durability/durable_replies.rs`.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::error::{CallError, DiskError};
use crate::log::unlinked::{self, Why};
use crate::protocol::durability::DiskStatus;
use crate::protocol::types::{Epoch, NodeName};
use crate::util::clock;

use crate::runtime::inbox::messages::{ToDisks, ToMembers};
use crate::runtime::shared::Shared;

/// Checks that each member has a disk, and that none is given up.
pub(crate) fn check_disks(shared: &Shared) -> Result<(), DiskError> {
    let names = |is_it: fn(&DiskStatus) -> bool| -> Vec<NodeName> {
        let statuses = shared.standings.borrow();
        let named = statuses.1.iter().filter(|status| is_it(status));
        named.map(|status| status.node.clone()).collect()
    };
    let (without, given_up) = (names(|it| it.behind.is_none()), names(|it| it.is_given_up));
    if !without.is_empty() {
        Err(DiskError::NoDisk(without))
    } else if shared.writer().is_none() {
        // No disk status is published if no member has a disk, or if this node is not a member yet.
        let mut members = shared.info.borrow().members.clone();
        members.extend(members.is_empty().then(|| shared.name.clone()));
        Err(DiskError::NoDisk(members))
    } else if !given_up.is_empty() {
        Err(DiskError::GivenUp(given_up))
    } else {
        Ok(())
    }
}

/// Checks, before a durable call is made, that all disks accept writes. Returns the current epoch.
///
/// # Errors
/// A disk is missing or given up, or the node is not serving. The call must not be made.
pub(crate) fn begin(shared: &Shared) -> Result<Epoch, CallError> {
    check_disks(shared).map_err(|why| match why {
        DiskError::GivenUp(nodes) => {
            for node in &nodes {
                unlinked::record_wait(shared.name.as_str(), node.as_str(), Why::DiskGivenUp);
            }
            CallError::Suspended(nodes)
        }
        why => CallError::Failed(format!("its answer must be on disk, and {why}")),
    })?;
    match &*shared.standings.borrow() {
        (epoch, statuses) if !statuses.is_empty() => Ok(*epoch),
        _ => Err(CallError::Suspended(
            shared.info.borrow().waiting_for.clone(),
        )),
    }
}

/// Waits until the result of a call that was made in the epoch `since` is durable on all disks.
pub(crate) fn wait(
    shared: &Shared,
    since: Epoch,
    max_wait: Duration,
) -> BoxFuture<'static, Result<(), CallError>> {
    let (reply_tx, on_disk) = oneshot::channel();
    shared
        .members
        .push(ToMembers::Disk(ToDisks::Durable { since, reply_tx }));
    Box::pin(async move {
        match timeout(max_wait, on_disk).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false) | Err(_)) => Err(CallError::Lost),
            Err(_) => Err(CallError::Unknown {
                timeout_ms: clock::ms_of(max_wait),
            }),
        }
    })
}

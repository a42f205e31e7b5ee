//! The client's side of a durable call, whose reply waits for fsync on all members. The rule is in
//! `protocol/src/durability/durable_replies.rs`.

use std::time::Duration;

use tokio::time::timeout;

use crate::call::Confirmation;
use crate::error::{CallError, DiskError};
use crate::log::unlinked::{self, Why};
use crate::protocol::types::Epoch;
use crate::util::clock;

use crate::runtime::inbox::messages::{ToDisks, ToMembers};
use crate::runtime::shared::Shared;

/// Checks that each member has a disk, and that none is marked failed.
pub(crate) fn check_disks(shared: &Shared) -> Result<(), DiskError> {
    let without = shared.disk.members(|it| it.behind.is_none());
    let failed = shared.disk.members(|it| it.is_failed);
    if !without.is_empty() {
        Err(DiskError::NoDisk(without))
    } else if shared.disk.writer().is_none() {
        // No disk status is published if no member has a disk, or if this node is not a member yet.
        let mut members = shared.members.info().members.clone();
        members.extend(members.is_empty().then(|| shared.name.clone()));
        Err(DiskError::NoDisk(members))
    } else if !failed.is_empty() {
        Err(DiskError::GivenUp(failed))
    } else {
        Ok(())
    }
}

/// Checks, before a durable call is made, that all disks accept writes. Returns the current epoch.
///
/// # Errors
/// A disk is missing or marked failed, or the node is not serving. The call must not be made.
pub(crate) fn begin(shared: &Shared) -> Result<Epoch, CallError> {
    check_disks(shared).map_err(|why| match why {
        DiskError::GivenUp(nodes) => {
            for node in &nodes {
                unlinked::record_wait(shared.name.as_str(), node.as_str(), Why::DiskFailed);
            }
            CallError::Suspended(nodes)
        }
        why => CallError::Failed(format!("its answer must be on disk, and {why}")),
    })?;
    let not_serving = || CallError::Suspended(shared.members.info().waiting_for.clone());
    shared.disk.epoch().ok_or_else(not_serving)
}

/// Waits until the result of a call that was made in the epoch `since` is durable on all disks.
pub(crate) fn wait(shared: &Shared, since: Epoch, max_wait: Duration) -> Confirmation {
    let durable = |reply_tx| ToMembers::Disk(ToDisks::Durable { since, reply_tx });
    let on_disk = shared.members.ask(durable);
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

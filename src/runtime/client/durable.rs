//! The client's side of a durable call, whose reply waits for fsync. The rules are in
//! `protocol/src/durability/since.rs`.

use std::time::Duration;

use tokio::time::timeout;

use crate::call::Confirmation;
use crate::error::{CallError, DiskError};
use crate::protocol::types::{DurableSince, Epoch};
use crate::util::clock;

use crate::runtime::inbox::messages::{ToDisks, ToMembers};
use crate::runtime::shared::Shared;

/// Checks that each member has a disk, and that none is marked failed.
pub(crate) fn check_disks(shared: &Shared) -> Result<(), DiskError> {
    let without = shared.disk.members(|it| it.behind.is_none());
    let failed = shared.disk.failed();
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

/// How a durable call begins now, without any check.
pub(crate) fn since(shared: &Shared) -> DurableSince {
    let conditions = shared.members.conditions();
    let (epoch, disks) = &*shared.disk.progress();
    let disks = if *epoch == conditions.epoch {
        &disks[..]
    } else {
        &[]
    };
    DurableSince::of(&conditions, disks)
}

/// Begins a durable call. If it needs a sync round, this checks that all disks accept writes.
/// Otherwise the owner checks the disks of its actor.
///
/// # Errors
/// The call must not be made: see [`begin_sync_round`].
pub(crate) fn begin(shared: &Shared) -> Result<DurableSince, CallError> {
    let since = since(shared);
    match since.is_by_copies {
        true => Ok(since),
        false => begin_sync_round(shared).map(DurableSince::by_sync_round),
    }
}

/// Checks that all disks accept writes, and returns the current epoch.
///
/// # Errors
/// A disk is missing or marked failed, or the node is not serving.
pub(crate) fn begin_sync_round(shared: &Shared) -> Result<Epoch, CallError> {
    check_disks(shared).map_err(|why| match why {
        DiskError::GivenUp(nodes) => CallError::DiskFailed(nodes),
        why => CallError::Invalid(format!("its answer must be on disk, and {why}")),
    })?;
    let not_serving = || CallError::Suspended(shared.members.info().waiting_for.clone());
    shared.disk.epoch().ok_or_else(not_serving)
}

/// Waits until the reply to a durable call is durable, if it is not yet.
pub(crate) fn wait(shared: &Shared, since: DurableSince, max_wait: Duration) -> Confirmation {
    match since.needs_sync_round(&shared.members.conditions()) {
        true => sync_round(shared, since.epoch, max_wait),
        false => Box::pin(async { Ok(()) }),
    }
}

/// Waits until all disks have the results of the calls that were made since that epoch.
pub(crate) fn sync_round(shared: &Shared, since: Epoch, max_wait: Duration) -> Confirmation {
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

//! Answers the requests of an erasure on one member.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::node::admin::question::Answer;
use crate::protocol::types::NodeId;
use crate::util::sync::lock;

use super::waiter::{STOPPING, StepWaiter};
use super::{files, items, outdated, replies};
use crate::node::admin::requests::peers::{ErasureRequest, ErasureStep};
use crate::runtime::inbox::messages::ToMembers;
use crate::runtime::shared::Shared;

/// Carries out a request, unless this node begins to leave.
pub(crate) fn serve(shared: &Arc<Shared>, request: ErasureRequest) -> BoxFuture<'_, Answer> {
    let served = async {
        match request {
            ErasureRequest::Step(step, members) => take_step(shared, step, &members).await,
            ErasureRequest::Progress => Ok(Vec::from_iter(lock(&shared.erasure.progress).clone())),
            ErasureRequest::Absent => absent(shared).await,
            ErasureRequest::Refresh(records) => outdated::refresh(shared, records).await,
        }
    };
    Box::pin(async {
        tokio::select! {
            answer = served => answer,
            () = shared.this_node.leave.wait() => Err(STOPPING.to_owned()),
        }
    })
}

async fn take_step(shared: &Arc<Shared>, step: ErasureStep, members: &[NodeId]) -> Answer {
    let waiter = &mut StepWaiter::new(shared, members);
    // Only a complete barrier drops the surplus records, which may be of any age.
    waiter.await_barrier().await?;
    let mut lines = Vec::new();
    match step {
        ErasureStep::Rewrite => files::rewrite(shared, waiter).await?,
        ErasureStep::Sends => items::await_end(shared, waiter, items::SENDS).await?,
        ErasureStep::SendsOfPages => {
            items::await_end(shared, waiter, items::SENDS_OF_PAGES).await?
        }
        ErasureStep::Replies => replies::evict_replies(shared, waiter).await?,
        ErasureStep::Passivations => items::await_end(shared, waiter, items::PASSIVATIONS).await?,
        ErasureStep::OutdatedRecords => outdated::refresh_holders(shared, waiter).await?,
        ErasureStep::Tombstones if members.len() == 1 => {
            items::await_end(shared, waiter, items::TOMBSTONES_OF_SOLE_MEMBER).await?
        }
        ErasureStep::Tombstones => items::await_end(shared, waiter, items::TOMBSTONES).await?,
        ErasureStep::ListOldFiles => lines = files::list_old(shared).await?,
        ErasureStep::DeleteOldFiles(until_ms) => {
            lines = files::delete_old(shared, waiter, until_ms).await?
        }
    }
    waiter.await_barrier().await.map(|()| lines)
}

async fn absent(shared: &Shared) -> Answer {
    // A solo node has no membership that could answer.
    if shared.net().is_none() {
        return Ok(Vec::new());
    }
    let absent = shared.members.ask(ToMembers::Absent).await;
    let absent = absent.map_err(|_| STOPPING)?;
    Ok(absent.iter().map(ToString::to_string).collect())
}

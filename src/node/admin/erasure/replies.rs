//! The step of an erasure that evicts stored replies. The home of each key asks its actor.
//! `protocol/src/dedup/erasure.rs` has the rule.

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::call::{self, Maintenance};
use crate::error::CallError;
use crate::protocol::engine::{Engine, SLOT_BYTES};
use crate::protocol::snapshot;
use crate::protocol::types::{Key, RequestId};

use super::items::ItemSearch;
use super::waiter::StepWaiter;
use super::walk::{RecordWalk, query};
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shared::Shared;

/// How many actors evict their replies at a time.
const EVICTIONS_AT_ONCE: usize = 4;

const REPLIES: ItemSearch<RequestId> = ItemSearch {
    name: "stored replies",
    selects: |engine, slot| engine.is_home(&slot.key),
    items: |_, snapshot| {
        // Skip `()`, which has no data. An eviction itself replies with it, so each erasure would
        // otherwise leave work for the next.
        let replies = snapshot::replies(snapshot).filter(|(_, reply)| !call::is_unit(reply));
        let ids = replies.map(|(id, _)| id);
        ids.chain(snapshot::given_replies(snapshot)).collect()
    },
};

/// Evicts the replies that the records have now, after their grace period. If their ids do not fit
/// into their share of the memory, this takes several periods.
pub(super) async fn evict_replies(
    shared: &Shared,
    waiter: &mut StepWaiter<'_>,
) -> Result<(), String> {
    let mut walk = RecordWalk::of_all(shared).await?;
    while walk.len() > 0 {
        waiter.report(format!(
            "searches {} records for {}",
            walk.len(),
            REPLIES.name
        ))?;
        let mut actors = Vec::new();
        let mut bytes = 0;
        while bytes < shared.memory().for_erasure()
            && let Some(found) = REPLIES.next(shared, waiter, &mut walk).await?
        {
            for (key, ids) in found {
                bytes += SLOT_BYTES + size_of_val(&ids[..]);
                actors.push((key, ids));
            }
        }
        let due = Instant::now() + shared.erasure.grace_period();
        while !actors.is_empty() && Instant::now() < due {
            let count = actors.len();
            let seconds = (due - Instant::now()).as_secs();
            let report = format!(
                "waits {seconds} s more, since clients may still retry; actors with stored replies: {count}"
            );
            waiter.pause(report).await?;
        }
        evict_all(shared, waiter, actors).await?;
    }
    Ok(())
}

/// Has each of these actors evict those replies. An actor that fails holds up no other.
async fn evict_all(
    shared: &Shared,
    waiter: &mut StepWaiter<'_>,
    mut actors: Vec<(Key, Vec<RequestId>)>,
) -> Result<(), String> {
    loop {
        let mut failed = Vec::new();
        let mut first_failure = None;
        let mut left = actors.len();
        for batch in actors.chunks(EVICTIONS_AT_ONCE) {
            let evictions = batch.iter().map(|(key, ids)| evict(shared, key, ids));
            for (actor, result) in batch.iter().zip(join_all(evictions).await) {
                if let Err(error) = result {
                    first_failure.get_or_insert_with(|| (shared.logged_label(&actor.0), error));
                    failed.push(actor.clone());
                } else {
                    left -= 1;
                    waiter.report(format!("evicts stored replies; actors left: {left}"))?;
                }
            }
        }
        let Some((actor, error)) = first_failure else {
            return Ok(());
        };
        let report = format!("cannot evict the stored replies of {actor}: {error}");
        waiter.pause(report).await?;
        actors = failed;
    }
}

/// Has an actor whose home is this node evict these replies. A passivated one stays passivated.
async fn evict(shared: &Shared, key: &Key, ids: &[RequestId]) -> Result<(), CallError> {
    let shard = shard_of(key.borrowed());
    let asked = key.clone();
    let is_active = move |engine: &Engine| match engine.record(&asked) {
        Some((.., owner, _)) => Some(owner.is_some()),
        None => engine.owns(&asked).map(|_| true),
    };
    let is_active = query(shared, shard, is_active).await;
    // A request would bring back the key of a tombstone that was dropped meanwhile.
    let Some(is_active) = is_active.map_err(|_| CallError::Leaving)? else {
        return Ok(());
    };
    let request = Maintenance::EvictReplies(ids.to_vec()).request();
    let asked = shared
        .this_node
        .transport
        .ask(key.borrowed(), request.write_behind(), None)?;
    call::read_outcome(&asked.outcome().await?)?;
    if !is_active {
        shared.shards[shard]
            .inbox
            .push(ToShard::Passivate(key.clone()));
    }
    Ok(())
}

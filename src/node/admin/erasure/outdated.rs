//! The step of an erasure that replaces the outdated records of active actors.
//! `protocol/src/engine/replication/refresh.rs` has the rule.

use std::collections::BTreeMap;

use crate::node::admin::question::Answer;
use crate::protocol::engine::{Engine, RefreshedRecord, SLOT_BYTES, SlotInfo};
use crate::protocol::types::{Key, NodeName};

use super::requests::send;
use super::waiter::StepWaiter;
use super::walk::{RecordWalk, query};
use crate::node::admin::requests::peers::ErasureRequest;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shared::Shared;

/// Records are sent to their holders as soon as they have this many bytes.
const REFRESHED_BYTES: usize = 512 * 1024;

/// Gives each holder that is no keeper the current version of this node's active actors, and waits
/// until the holders have the actors that were passivated here.
pub(super) async fn refresh_holders(
    shared: &Shared,
    waiter: &mut StepWaiter<'_>,
) -> Result<(), String> {
    let mut walk = RecordWalk::of_all(shared).await?;
    loop {
        let mut next_walk = RecordWalk::default();
        let mut reason = "their copies are on their way".to_owned();
        let mut by_holder = BTreeMap::<NodeName, Vec<RefreshedRecord>>::new();
        let mut bytes = 0;
        while let Some(found) = walk.next(shared, outdated_copy).await? {
            for copy in found {
                match copy {
                    OutdatedCopy::UnderReplicated(key) => next_walk.push(&key),
                    OutdatedCopy::On(holder, record) => {
                        bytes += SLOT_BYTES + record.data.len();
                        by_holder.entry(holder).or_default().push(record);
                    }
                }
            }
            if bytes < REFRESHED_BYTES && walk.len() > 0 {
                continue;
            }
            bytes = 0;
            for (holder, records) in std::mem::take(&mut by_holder) {
                let records = backed_up(shared, waiter, records, &mut next_walk).await?;
                let keys = Vec::from_iter(records.iter().map(|record| record.key.clone()));
                let request = ErasureRequest::Refresh(records);
                if let Err(error) = send(shared, &holder, request).await {
                    reason = format!("{holder}: {error}");
                    keys.iter().for_each(|key| next_walk.push(key));
                }
            }
        }
        walk = next_walk;
        let count @ 1.. = walk.len() else {
            return Ok(());
        };
        let report = format!("waits until outdated records are replaced: {count} ({reason})");
        waiter.pause(report).await?;
    }
}

/// A record of which another node may have an older version.
enum OutdatedCopy {
    /// A repair or a passivation is sending the record.
    UnderReplicated(Key),
    /// This holder needs the record.
    On(NodeName, RefreshedRecord),
}

fn outdated_copy(engine: &Engine, slot: SlotInfo<'_>) -> Option<OutdatedCopy> {
    if slot.is_under_replicated {
        return Some(OutdatedCopy::UnderReplicated(slot.key));
    }
    let holder = engine.outdated_holder(&slot.key)?.name.clone();
    let (gen_, ver, data) = engine.owned_state(&slot.key)?;
    let record = RefreshedRecord {
        epoch: engine.epoch(),
        key: slot.key,
        gen_,
        ver,
        data: data.clone(),
    };
    Some(OutdatedCopy::On(holder, record))
}

/// Waits until the keepers have these versions, since no other holder may be ahead of them. The
/// actors that this node no longer owns go to `next_walk` instead.
async fn backed_up(
    shared: &Shared,
    waiter: &mut StepWaiter<'_>,
    mut records: Vec<RefreshedRecord>,
    next_walk: &mut RecordWalk,
) -> Result<Vec<RefreshedRecord>, String> {
    let mut ready = Vec::new();
    while let Some(record) = records.pop() {
        let key = record.key.clone();
        let gen_ = record.gen_;
        let shard = shard_of(key.borrowed());
        match query(shared, shard, move |engine| engine.backed_up(&key, gen_)).await? {
            None => next_walk.push(&record.key),
            Some(ver) if ver >= record.ver => ready.push(record),
            Some(_) => {
                let actor = shared.logged_label(&record.key);
                waiter
                    .pause(format!("waits for the keepers of {actor}"))
                    .await?;
                records.push(record);
            }
        }
    }
    Ok(ready)
}

/// Replaces the older records of this node by these.
pub(super) async fn refresh(shared: &Shared, records: Vec<RefreshedRecord>) -> Answer {
    for record in records {
        let key = record.key.clone();
        let version = (record.gen_, record.ver);
        let shard = shard_of(key.borrowed());
        shared.shards[shard]
            .inbox
            .push(ToShard::Refresh(Box::new(record)));
        let is_outdated = move |engine: &Engine| {
            let stored = engine.record(&key);
            stored.is_some_and(|(gen_, ver, ..)| (gen_, ver) < version)
        };
        if query(shared, shard, is_outdated).await? {
            return Err("its memory is short, or the view changes".to_owned());
        }
    }
    Ok(Vec::new())
}

//! Describes an actor from its copies. Each node reads its own from its shard or its disk, so the
//! actor is neither activated nor asked.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::inspect::work::{JobInfo, WaitingSends};
use crate::inspect::{
    ActorDetails, ActorPendingReply, ActorResidency, ActorTable, ActorTimer, LISTED_MAX, Listing,
    OnNode, RunningHandler, UnansweredNode,
};
use crate::node::{jobs, sends};
use crate::protocol::blob::Blob;
use crate::protocol::engine::Engine;
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::jobs::StoredJob;
use crate::protocol::sends::{QueuedSend, WaitingPair};
use crate::protocol::snapshot::{self, Snapshot, SnapshotContent};
use crate::protocol::stub;
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::{Key, NodeName};
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::dead_letters::describe;
use crate::runtime::jobs::tasks::JobStatus;
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shared::Shared;
use crate::saved::name_of;
use crate::util::clock::now_ms;
use crate::util::sync::lock;

/// One node's copy of an actor.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InspectedCopy {
    generation: u64,
    /// Why the timers, jobs, sends and tables are unknown.
    error: Option<String>,
    pub(super) details: ActorDetails,
}

/// This node's copy, if it has one.
pub(super) async fn local_copy(shared: &Shared, key: Key) -> Option<InspectedCopy> {
    let shard = &shared.shards[shard_of(key.borrowed())];
    let wanted = key.clone();
    let name = shared.name.clone();
    let read = move |engine: &Engine| read_record(engine, &wanted, name);
    let (mut copy, data) = shard.query(read).await??;
    let resident = shard.residents.get(key.borrowed());
    // The first handler of an actor runs before it has a state.
    let has_work = resident.as_ref().is_some_and(|actor| actor.has_work());
    copy.details = ActorDetails {
        residency: match copy.details.owner {
            Some(_) => ActorResidency::Active,
            None if stub::is_stub(&data) => ActorResidency::Offloaded,
            None => ActorResidency::Passivated,
        },
        size_bytes: stub::snapshot_len(&data) as u64,
        state_bytes: stub::state_len(&data) as u64,
        queue: resident.as_ref().map_or(0, |actor| actor.queue_len()) as u64,
        running: resident.and_then(|actor| running_handler(shared, actor.instance())),
        ..copy.details
    };
    copy.error = add_work(shared, &key, &data, &mut copy.details).await.err();
    let is_empty = copy.details.sends.is_empty() && copy.details.dead_letters.is_empty();
    if snapshot::is_stateless(&data) && is_empty && !has_work {
        copy.details.residency = ActorResidency::Absent;
    }
    Some(copy)
}

/// Takes the owner's copy, or else the latest one.
pub(super) fn merge(replies: Listing<OnNode<Option<InspectedCopy>>>) -> ActorDetails {
    let mut unanswered = replies.unanswered;
    let replies = replies.items.into_iter();
    let mut copies = Vec::from_iter(replies.filter_map(|row| Some((row.node, row.item?))));
    for (node, copy) in &copies {
        unanswered.extend(copy.error.as_ref().map(|error| UnansweredNode {
            node: node.clone(),
            reason: format!("it has a copy, but {error}"),
        }));
    }
    let latest = copies.iter().max_by_key(|(node, copy)| {
        let is_owner = copy.details.owner.as_ref() == Some(node);
        let is_in_memory = copy.details.residency != ActorResidency::Offloaded;
        let is_read = copy.error.is_none();
        (
            copy.generation,
            is_owner,
            copy.details.version,
            is_read,
            is_in_memory,
        )
    });
    let latest = latest.map(|(_, copy)| copy.details.clone());
    let mut details = ActorDetails::default();
    if let Some(latest) = latest.filter(|latest| latest.residency != ActorResidency::Absent) {
        details = latest;
        // Only an owner knows its keepers.
        if details.keepers.is_empty() {
            copies.retain(|(node, copy)| {
                copy.details.version == details.version && Some(node) != details.owner.as_ref()
            });
            details.keepers = copies.into_iter().map(|(node, _)| node).collect();
        }
    }
    details.unanswered = unanswered;
    details
}

/// The version and the nodes of a record on the node `me`, and its bytes.
fn read_record(engine: &Engine, key: &Key, me: NodeName) -> Option<(InspectedCopy, Blob)> {
    let (generation, version, data, owner) = match engine.owned_state(key) {
        Some((generation, version, data)) => (generation, version, data.clone(), Some(me)),
        None => {
            let (generation, version, data, owner, _) = engine.record(key)?;
            let owner = owner.map(|id| id.name.clone());
            (generation, version, Blob::from(data), owner)
        }
    };
    let keepers = engine.keepers_of(key).into_iter().flatten();
    let copy = InspectedCopy {
        generation: generation.0,
        error: None,
        details: ActorDetails {
            owner,
            keepers: keepers.map(|id| id.name.clone()).collect(),
            version,
            ..ActorDetails::default()
        },
    };
    Some((copy, data))
}

fn running_handler(shared: &Shared, actor: &Instance) -> Option<RunningHandler> {
    let method = actor.usage.running()?;
    let methods = actor.usage.meter.as_ref()?.names;
    let suspended = shared.this_node.suspensions.older_than(Duration::ZERO);
    let suspension = suspended.iter().find(|handler| handler.key == actor.key);
    Some(RunningHandler {
        method: methods.contains(&method).then(|| method.to_owned()),
        since_ms: suspension.map(|handler| handler.since_ms),
    })
}

/// Adds the timers, jobs, sends, dead letters, pending replies and tables of a record.
async fn add_work(
    shared: &Shared,
    key: &Key,
    record: &[u8],
    details: &mut ActorDetails,
) -> Result<(), String> {
    let snapshot = match record {
        [] => return Ok(()),
        _ if stub::is_stub(record) => Snapshot::decode(&shared.disk.load(record).await?)?,
        _ => Snapshot::decode(record)?,
    };
    let mut timers = snapshot.named_timers;
    if let SnapshotContent::Timed(unnamed, _) = snapshot.content {
        timers.push(unnamed);
    }
    timers.retain(|timer| timer.name != EXPIRY_TIMER);
    timers.sort_by_key(StoredTimer::time);
    let meter = shared.hosted(key.kind()).meter();
    details.timers.extend(timers.iter().map(|timer| ActorTimer {
        name: timer.name.to_string(),
        method: meter.method_of(&timer.call).map(str::to_owned),
        due_ms: timer.time(),
        every_ms: (timer.every > 0).then_some(timer.every),
    }));
    details
        .tables
        .extend(snapshot.tables.iter().map(|table| ActorTable {
            name: table.name.to_string(),
            rows: table.size.rows,
            size_bytes: table.size.counted_bytes(),
            journal_bytes: table.journal.bytes(),
        }));
    let jobs = snapshot.jobs.0.iter();
    details.jobs = jobs.map(|job| job_info(shared, key, job)).collect();
    let letters = Listing::of(snapshot.dead_letters.0).truncated(LISTED_MAX);
    let names = shared.type_names();
    let describe = |letter| describe(key, letter, |key| name_of(key.kind(), &names));
    details.dead_letters = letters.items.iter().map(describe).collect();
    details.dead_letters_omitted = letters.omitted;
    let later_replies = snapshot.later_replies.0.iter();
    let pending = later_replies.filter(|reply| reply.is_pending(now_ms()));
    let pending = pending.map(|reply| ActorPendingReply {
        method: (!reply.method.is_empty()).then(|| reply.method.to_string()),
        deadline_ms: reply.deadline_ms,
    });
    let pending = Listing::of(pending.collect()).truncated(LISTED_MAX);
    details.pending_replies = pending.items;
    details.pending_replies_omitted = pending.omitted;
    if let Some(send_state) = snapshot.send_state {
        let sends =
            Listing::of(waiting_sends(shared, key, &send_state.outbox)).truncated(LISTED_MAX);
        details.sends = sends.items;
        details.sends_omitted = sends.omitted;
    }
    Ok(())
}

fn job_info(shared: &Shared, key: &Key, job: &StoredJob) -> JobInfo {
    let status = match shared.jobs().task(key, job.id) {
        Some(task) => lock(&task.status).clone(),
        None => JobStatus::of(job, job.runner.is_none().then_some("its next attempt")),
    };
    jobs::describe(shared, key, status)
}

/// Groups an outbox by receiver, with the reasons that this node's courier knows.
fn waiting_sends(shared: &Shared, key: &Key, outbox: &[QueuedSend]) -> Vec<WaitingSends> {
    let mut reported = sends::report(shared, usize::MAX).pairs;
    reported.retain(|pair| pair.from == *key);
    let mut reasons = BTreeMap::from_iter(reported.into_iter().map(|pair| (pair.to, pair.reason)));
    let mut pairs = BTreeMap::new();
    for send in outbox {
        let pair = pairs.entry(&send.to).or_insert_with(|| WaitingPair {
            from: key.clone(),
            to: send.to.clone(),
            count: 0,
            since_ms: send.made_ms,
            reason: reasons.remove(&send.to).flatten(),
        });
        pair.count += 1;
    }
    let mut waiting = Vec::from_iter(pairs.values().map(sends::describer(shared)));
    waiting.sort_by_key(|pair| pair.since);
    waiting
}

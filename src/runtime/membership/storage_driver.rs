//! The storage driver: executes the effects of the durability rules, and batches the calls that
//! wait for fsync. It runs inside the membership's ractor actor, or inside that of a solo node.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::oneshot;

use crate::error;
use crate::error::Stopped;
use crate::log::{info, one_line, unlinked, warn};
use crate::protocol::SHARDS;
use crate::protocol::durability::{DiskStatus, Effect, Input, StoreLastWrite};
use crate::protocol::engine::RecoveredRecords;
use crate::protocol::types::{ActorKind, Epoch, NodeId};
use crate::protocol::view::{Restored, View};
use crate::util::clock::Utc;
use crate::util::sync::lock;

use crate::runtime::disk_writer::{DiskWriter, WriterCommand};
use crate::runtime::inbox::messages::{Loaded, ToDisks, ToMembers, ToShard};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::report::old_stores;
use crate::runtime::shared::Shared;

/// Holds the recovered records and the pending durable calls. Each reply sender belongs to a client
/// whose call was admitted, and is dropped when that client has stopped waiting.
#[derive(Default)]
pub(super) struct StorageDriver {
    /// The records read from this node's disk, while its view waits for stores.
    loaded: Option<Box<Loaded>>,
    /// The old stores that were present during the last wait for stores.
    pub(super) old_stores: Vec<(StoreLastWrite, NodeId)>,
    /// The clients of the batch that is being made durable. None if no batch is in progress.
    in_flight: Option<Vec<oneshot::Sender<bool>>>,
    /// The epoch of their calls.
    in_flight_since: Epoch,
    /// The clients that have arrived since, each with the epoch of its call.
    waiting: Vec<(Epoch, oneshot::Sender<bool>)>,
}

impl StorageDriver {
    /// Handles a message. Returns the input for the durability rules, if one results at once.
    pub(super) fn take(&mut self, shared: &Shared, item: ToDisks) -> Option<Input> {
        match item {
            ToDisks::Input(input) => Some(input),
            ToDisks::Loaded(loaded) => {
                let found = loaded
                    .as_ref()
                    .map(|it| Box::new(it.contents.found.clone()));
                self.loaded = loaded;
                Some(Input::Read(found))
            }
            ToDisks::TooLarge(reason) => {
                shared.lifecycle.fail(Stopped::TooLittleMemory(reason));
                None
            }
            ToDisks::Durable { since, reply_tx } => {
                self.waiting.push((since, reply_tx));
                None
            }
        }
    }

    /// Lets the calls of the installed epoch pass older ones, which wait for the end of the repair.
    pub(super) fn prefer_epoch(&mut self, epoch: Epoch) {
        let Some(first) = self.waiting.iter().position(|(since, _)| *since == epoch) else {
            return;
        };
        self.waiting[..=first].rotate_right(1);
        let since = self.in_flight_since;
        if let Some(older) = self.in_flight.take_if(|_| since != epoch) {
            self.waiting
                .extend(older.into_iter().map(|reply_tx| (since, reply_tx)));
        }
    }

    /// Returns one input for all waiting clients of one epoch (group commit), unless an earlier
    /// batch is in progress.
    pub(super) fn next_durable_batch(&mut self) -> Option<Input> {
        // After a view change the rules wait for the barrier, which a degraded cluster does not
        // complete. Later calls need not wait for that barrier, so drop a batch that all its
        // clients have abandoned.
        let are_gone =
            |reply_txs: &mut Vec<oneshot::Sender<bool>>| reply_txs.iter().all(|it| it.is_closed());
        if self.in_flight.take_if(are_gone).is_some() {
            self.waiting.retain(|(_, reply_tx)| !reply_tx.is_closed());
        }
        if self.in_flight.is_some() {
            if self
                .waiting
                .first()
                .is_some_and(|(_, reply_tx)| reply_tx.is_closed())
            {
                self.waiting.retain(|(_, reply_tx)| !reply_tx.is_closed());
            }
            return None;
        }
        // A call from before a loss or a recovery fails its batch, so epochs do not share one.
        let since = self.waiting.first()?.0;
        let batch = self.waiting.extract_if(.., |(epoch, _)| *epoch == since);
        self.in_flight = Some(batch.map(|(_, reply_tx)| reply_tx).collect());
        self.in_flight_since = since;
        Some(Input::Durable { since })
    }

    /// Executes an effect. `view` is the node's latest view.
    pub(super) fn carry_out(&mut self, shared: &Shared, view: &View, effect: Effect) {
        let order = match effect {
            Effect::Read => WriterCommand::Read,
            Effect::Clear {
                manifest,
                sets_aside,
            } => {
                // A recovery from the stores has read the previous ones already.
                if let Some(writer) = shared.disk.writer()
                    && !sets_aside
                    && self.loaded.is_none()
                {
                    shared.for_all_shards(|| ToShard::AwaitCache);
                    writer.send(WriterCommand::LoadCache);
                }
                WriterCommand::Clear {
                    manifest,
                    sets_aside,
                }
            }
            Effect::Checkpoint(checkpoint) => WriterCommand::Checkpoint(checkpoint),
            Effect::Restore {
                has_disk,
                has_previous,
                has_memory,
                off_disk,
            } => {
                let mut loaded = self.loaded.take();
                let empty = || vec![RecoveredRecords::default(); SHARDS];
                let previous = loaded.as_mut().filter(|_| has_previous);
                let previous = previous.map_or_else(empty, |it| take(&mut it.previous));
                let loaded = loaded.filter(|_| has_disk);
                if let Some(restored) = view.restored() {
                    log_restored(shared, restored, loaded.as_deref(), has_memory);
                    report_old_stores(shared, restored, take(&mut self.old_stores));
                }
                loaded.iter().for_each(|it| log_unhosted(shared, view, it));
                let recovered_by_shard = loaded.map_or_else(empty, |it| it.recovered);
                for ((shard, recovered), previous) in
                    shared.shards.iter().zip(recovered_by_shard).zip(previous)
                {
                    // Merge last. Removing an off-disk key after the merge would write its name to
                    // the disk.
                    let mut recovered = Box::new(recovered.for_shard(&off_disk, has_memory));
                    recovered.merge(previous.for_shard(&off_disk, has_memory));
                    shard.inbox.push(ToShard::Restore(recovered));
                }
                return;
            }
            Effect::Stalled => {
                let writer = shared.disk.writer();
                return writer.into_iter().for_each(DiskWriter::mark_stalled);
            }
            Effect::Recorded(epoch) => return shared.for_all_shards(|| ToShard::Recorded(epoch)),
            Effect::Purged(epoch) => return shared.for_all_shards(|| ToShard::Purged(epoch)),
            Effect::Durable(is_on_disk) => {
                for reply_tx in self.in_flight.take().into_iter().flatten() {
                    // The client may have stopped waiting.
                    let _ = reply_tx.send(is_on_disk);
                }
                return;
            }
            Effect::AwaitDrained => {
                let quiet = shared.ask_all_shards(ToShard::Mute);
                let members = Arc::clone(&shared.members.inbox);
                tokio::spawn(async move {
                    quiet.await;
                    members.push(ToMembers::Disk(ToDisks::Input(Input::Drained)));
                });
                return;
            }
            Effect::End(ending) => return shared.lifecycle.set_shutdown_mode(ending),
        };
        if let Some(writer) = shared.disk.writer() {
            writer.send(order);
        }
    }

    /// Drops the recovered records, because the incarnation that read them has ended, and tells the
    /// writer.
    pub(super) fn end_incarnation(&mut self, shared: &Shared) {
        drop(take(&mut self.loaded));
        if let Some(writer) = shared.disk.writer() {
            writer.send(WriterCommand::Detach);
        }
    }
}

/// Publishes the status of all disks in `epoch`. Logs when a disk is marked failed, and when it has
/// caught up again.
pub(super) fn publish(shared: &Shared, epoch: Epoch, statuses: Vec<DiskStatus>) {
    if statuses.is_empty() && shared.disk.epoch().is_none() {
        return;
    }
    // The shards come first, so that they refuse the writes of whoever sees a failed disk.
    let failed = statuses.iter().filter(|it| it.is_failed);
    let failed = Vec::from_iter(failed.map(|it| it.node.clone()));
    if failed != shared.disk.failed() {
        for shard in &shared.shards {
            shard.has_failed_disks.store(!failed.is_empty(), Relaxed);
            shard.inbox.push(ToShard::FailedDisks(failed.clone()));
        }
    }
    let before = shared.disk.publish(epoch, statuses.clone());
    for DiskStatus {
        node, is_failed, ..
    } in &statuses
    {
        let was_marked_failed = before.iter().any(|it| it.node == *node && it.is_failed);
        match (was_marked_failed, is_failed) {
            (false, true) => {
                warn!(target: TARGET, node = %shared.name, "the disk of {node} has accepted no writes for 10 s, and its log says why: no write that needs it is accepted, and {node} steps out if the others can take over; after a full shutdown, {node} counts as missing unless it has caught up")
            }
            (true, false) => {
                unlinked::end_wait(shared.name.as_str(), node.as_str());
                info!(target: TARGET, node = %shared.name, "the disk of {node} counts again");
            }
            (false, false) | (true, true) => {}
        }
    }
}

/// Logs that the cluster has recovered from its disks, and whether changes may be missing.
fn log_restored(shared: &Shared, restored: &Restored, loaded: Option<&Loaded>, has_memory: bool) {
    let names = |ids: &[NodeId]| error::names(ids.iter().map(|id| &id.name));
    let mut text = format!(
        "back from disks in epoch {} (the epoch jumps ahead, so that no version is used twice)",
        restored.epoch
    );
    let is_missing = |id: &NodeId| restored.missing.iter().any(|it| it.name == id.name);
    let from = Vec::from_iter(restored.disks.iter().filter(|id| !is_missing(id)).cloned());
    if !from.is_empty() {
        text += &format!(": from {}", names(&from));
    }
    if !restored.missing.is_empty() {
        text += &format!("; without {}", names(&restored.missing));
    }
    let Some(Loaded {
        contents, actors, ..
    }) = loaded.filter(|_| !has_memory)
    else {
        let own = match has_memory {
            true if restored.is_lossy => {
                "this node has not stopped, but has only some of the actors"
            }
            true => {
                "this node has not stopped; of those that have, write-behind changes may be missing"
            }
            false => "this node brings nothing",
        };
        return warn!(target: TARGET, node = %shared.name, "{text}; {own}");
    };
    let actors: u64 = actors.values().sum();
    text += &format!("; this node has read {actors} actors");
    match contents.written_ms.filter(|_| !contents.was_closed) {
        None => {
            info!(target: TARGET, node = %shared.name, "{text}, and had written everything when it stopped")
        }
        Some(ms) => {
            warn!(target: TARGET, node = %shared.name, "{text}, and did not shut down cleanly: its disk was last written at {}, and later write-behind changes may be missing", Utc(ms))
        }
    }
}

/// Logs which of these old stores a recovery with a possible loss has used, and keeps the warning
/// for the alarm.
fn report_old_stores(
    shared: &Shared,
    restored: &Restored,
    mut stores: Vec<(StoreLastWrite, NodeId)>,
) {
    stores.retain(|(_, node)| restored.disks.contains(node) && !restored.memories.contains(node));
    if let Some(warning) = old_stores::warning(&stores).filter(|_| restored.is_lossy) {
        warn!(target: TARGET, node = %shared.name, "{warning}");
        *lock(&shared.stats.old_stores) = Some((restored.epoch, warning));
    }
}

/// Logs, for each actor type that no member hosts, how many actors of it this node has read.
fn log_unhosted(shared: &Shared, view: &View, loaded: &Loaded) {
    let types = loaded.contents.found.manifest.types.iter();
    let names: BTreeMap<ActorKind, &str> =
        types.map(|name| (ActorKind::of(name), &**name)).collect();
    for (kind, count) in &loaded.actors {
        if *count > 0 && !view.members.iter().any(|member| member.hosts.has(*kind)) {
            let hash = format!("#{:08x}", kind.0);
            let name = one_line(names.get(kind).copied().unwrap_or(&hash));
            warn!(target: TARGET, node = %shared.name, "no member hosts the type '{name}': this node keeps {count} actors of it, and 'cluster export' writes them");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_of_the_installed_epoch_passes_a_batch_that_waits_for_the_repair() {
        let mut driver = StorageDriver::default();
        let mut clients = Vec::new();
        for epoch in [Epoch(4), Epoch(5)] {
            let (reply_tx, client) = oneshot::channel();
            clients.push(client);
            driver.waiting.push((epoch, reply_tx));
            driver.prefer_epoch(Epoch(5));
            let input = driver.next_durable_batch();
            assert!(matches!(input, Some(Input::Durable { since }) if since == epoch));
        }
        assert!(matches!(driver.waiting[..], [(Epoch(4), _)]));
    }

    #[test]
    fn calls_of_different_epochs_share_no_batch() {
        let mut driver = StorageDriver {
            waiting: [9, 4, 9]
                .map(|epoch| (Epoch(epoch), oneshot::channel().0))
                .into(),
            ..StorageDriver::default()
        };
        for (epoch, count) in [(9, 2), (4, 1)] {
            let input = driver.next_durable_batch();
            assert!(matches!(input, Some(Input::Durable { since }) if since == Epoch(epoch)));
            assert_eq!(
                driver.in_flight.take().map(|batch| batch.len()),
                Some(count)
            );
        }
    }
}

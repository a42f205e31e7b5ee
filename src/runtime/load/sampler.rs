//! Samples the load of the node periodically: sums the counters of all shards, and feeds the result
//! to memory admission control and the rebalancer. It also drives the export pause, which shares
//! the pings with them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use crate::error::DiskError;
use crate::protocol::codec::is_default;
use crate::protocol::engine::OffloadCounts;
use crate::protocol::load::{LostMembers, NodeLoad};
use crate::protocol::membership::Status;
use crate::protocol::types::{ActorKind, NodeId};
use crate::protocol::view::View;
use crate::util::sync::lock;
use crate::vitals::AlarmKind;

use super::heap::HeapTrimmer;
use super::job_mover::move_waiting_jobs;
use super::memory::MemoryCounts;
use super::rebalancer::MoveProgress;
use crate::runtime::client::durable;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::shared::Shared;

/// The alarms of a member for which no other steps out.
const NO_CAPACITY: [AlarmKind; 4] = [
    AlarmKind::NoFailoverRoom,
    AlarmKind::MemoryFull,
    AlarmKind::DiskFull,
    AlarmKind::DiskNearLimit,
];

/// The sampler.
#[derive(Default)]
pub(crate) struct LoadSampler {
    /// The task that drops surplus records, while one is running.
    dropping: Option<JoinHandle<()>>,
    heap: HeapTrimmer,
}

impl LoadSampler {
    /// Takes a sample. The shards read the result on their next tick.
    pub(crate) fn tick(&mut self, shared: &Arc<Shared>) {
        let (me, status) = (shared.me(), shared.members.info().status);
        let mut counts = MemoryCounts::default();
        let mut busy = BTreeMap::<ActorKind, u64>::new();
        let mut largest = BTreeMap::<ActorKind, usize>::new();
        let mut moves = 0;
        let mut aborts = 0;
        let mut scans = (u64::MAX, 0);
        for shard in &shared.shards {
            let (holdings, actors) = (*lock(&shard.holdings), lock(&shard.actors));
            counts.stored += shard.stored_bytes.load(Relaxed) as u64;
            counts.active += shard.active_bytes.load(Relaxed) as u64;
            counts.waiting += shard.load.bytes() as u64;
            counts.records += holdings.total() as u64;
            for &(kind, bytes) in &actors.largest {
                counts.largest_state = counts.largest_state.max(bytes as u64);
                let of_type = largest.entry(kind).or_default();
                *of_type = bytes.max(*of_type);
            }
            counts.largest_record = counts.largest_record.max(actors.largest_record as u64);
            for (kind, count) in &actors.busy {
                *busy.entry(*kind).or_default() += count;
            }
            moves += actors.moves;
            aborts += actors.aborts;
            scans = (scans.0.min(actors.scans), scans.1.max(actors.scans));
        }
        let memory = shared.memory();
        let disks = shared.disk.progress().1.clone();
        let offload = shared.offload_counts();
        counts.offloaded = offload.bytes;
        counts.stubs = offload.records;
        counts.offloadable = shared.can_offload().then_some(offload.offloadable_bytes);
        memory.sample(&me, counts, status == Status::Syncing, &disks);
        let lease = Duration::from_millis(shared.config.timings.lease.0);
        if let Some(reusable) = self.heap.sample(&memory.usage(), lease) {
            memory.correct_gauge(reusable);
        }
        shared
            .jobs()
            .permits
            .set_bytes_max(memory.for_running_jobs());
        memory
            .tables
            .tick(memory.for_tables(), shared.config.idle, Instant::now());
        memory
            .waiting_pages
            .set_bytes_max(memory.for_waiting_pages());
        let feeds = &shared.subscriptions.feeds;
        feeds.bytes_max.store(memory.for_feeds(), Relaxed);
        feeds.reads.bytes_max.store(memory.for_clients(), Relaxed);
        let budget = memory.budget().filter(|_| memory.is_any_member_short());
        shared
            .large_calls
            .set(largest, budget, memory.for_clients());
        if let Some(net) = shared.net() {
            net.set_link_bytes_max(memory.for_link());
        }
        let short = memory
            .limits()
            .map(|it| it.headroom.short)
            .unwrap_or_default();
        let is_available = status == Status::Serving && !shared.lifecycle.is_draining();
        let progress = MoveProgress {
            moves,
            aborts,
            scans,
        };
        let counted = (busy.into_iter().collect(), progress);
        let (now, jobs) = (Instant::now(), shared.jobs().permits.load());
        let targets = {
            let mut rebalancer = lock(&shared.rebalancer);
            rebalancer.tick((&me, now), is_available, counted, &short);
            rebalancer.tick_jobs(now, jobs, &short)
        };
        if !targets.is_empty() {
            move_waiting_jobs(shared, &targets);
        }
        shared.sends.change_pause(|it| it.tick(shared.lease.now()));
        let needs_headroom = status == Status::Syncing && memory.usage().refuses_copies;
        if needs_headroom && self.dropping.as_ref().is_none_or(JoinHandle::is_finished) {
            self.dropping = Some(tokio::spawn(drop_surplus(Arc::clone(shared))));
        }
    }
}

impl Shared {
    /// The counts of offloaded and offloadable records, summed over the shards.
    pub(crate) fn offload_counts(&self) -> OffloadCounts {
        let of_shards = self.shards.iter().map(|it| lock(&it.actors).offload);
        of_shards.fold(OffloadCounts::default(), |all, it| OffloadCounts {
            records: all.records + it.records,
            bytes: all.bytes + it.bytes,
            damaged: all.damaged + it.damaged,
            offloadable_bytes: all.offloadable_bytes + it.offloadable_bytes,
        })
    }

    /// Whether this node has a working disk with capacity.
    fn can_offload(&self) -> bool {
        let has_capacity = self.disk.writer().is_some_and(|writer| {
            let status = writer.values();
            status.capacity != Some(0) && status.error.is_none() && writer.trouble().is_none()
        });
        has_capacity && !self.has_failed_disk()
    }

    /// The load that this node reports in a ping.
    pub(crate) fn load(&self, lost: &LostMembers) -> NodeLoad {
        let stalled_rebalance = lock(&self.rebalancer).stalled_request();
        let is_full = lock(&self.stats.alarms)
            .iter()
            .any(|alarm| NO_CAPACITY.contains(&alarm.kind));
        NodeLoad {
            memory: self.memory().usage(),
            actors: lock(&self.rebalancer).own().clone(),
            pause: Some(self.sends.watch_export_pause().borrow().report())
                .filter(|it| !is_default(it)),
            import_ms: self.stats.imports.report_ms(self.lease.now()),
            stalled_rebalance,
            lost: (lost.revision > 0).then(|| lost.clone()),
            restore_point: None,
            lacks_capacity: is_full || self.lifecycle.is_draining(),
            backups: lock(&self.stats.backup_status).status(self.lease.now()),
        }
    }

    /// Records the load that a peer has reported.
    pub(crate) fn record_peer_load(&self, from: &NodeId, load: NodeLoad) {
        let (now, pause) = (self.lease.now(), load.pause.unwrap_or_default());
        self.memory().record_peer_usage(from, load.memory);
        self.stats.imports.record_peer(load.import_ms, now);
        if let Some(status) = load.backups {
            lock(&self.stats.backup_status).adopt(status, now);
        }
        let is_stopping = load.lacks_capacity && !load.actors.is_available;
        lock(&self.rebalancer).record_peer_activity(from, load.actors, load.stalled_rebalance);
        lock(&self.rebalancer).record_peer_stopping(from, is_stopping);
        self.sends.change_pause(|it| it.record(from, &pause));
    }

    /// Passes the members of a view to memory admission control, the rebalancer and the export
    /// pause.
    pub(crate) fn set_members(&self, view: &View) {
        self.memory().install(&self.me(), view);
        lock(&self.rebalancer).install(view);
        lock(&self.stats.backup_status).set_cluster(view.backup_id());
        self.sends.change_pause(|it| it.install(&self.me(), view));
    }
}

/// Lets the shards drop the surplus records that they found last time, once those records are
/// durable on their new holders.
async fn drop_surplus(shared: Arc<Shared>) {
    // Unless all members have disks, nothing is durable anyway.
    if !matches!(durable::check_disks(&shared), Err(DiskError::NoDisk(_))) {
        let Ok(since) = durable::begin_sync_round(&shared) else {
            return;
        };
        let mut views = shared.members.watch();
        let is_durable = tokio::select! {
            written = durable::sync_round(&shared, since, shared.config.call_timeout) => written.is_ok(),
            _ = views.wait_for(|view| view.epoch != since) => false,
        };
        if !is_durable {
            return;
        }
    }
    shared.ask_all_shards(ToShard::DropSurplus).await;
}

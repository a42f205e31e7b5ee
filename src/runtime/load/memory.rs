//! Memory admission control: measures the node's memory, and admits or refuses the writes of its
//! actors. `protocol/src/memory.rs` has the rule.
//!
//! ```text
//!   resident size, shard counters ── each tick ──▶ memory ◀── pings of the members
//!                                                    │──▶ admits or refuses a write
//!                                                    └──▶ limits for each shard
//! ```

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use crate::call::tables::{TABLES_BYTES_MAX, TableCache, TableLimits};
use crate::config::{self, memory::RssReader};
use crate::protocol::SHARDS;
use crate::protocol::durability::DiskStatus;
use crate::protocol::engine::{Headroom, WorkClass};
use crate::protocol::memory::{Gauge, MemoryLedger, NoHeadroom, PASSIVATE, Usage, WriteCost};
use crate::protocol::shard::FRAME_BYTES;
use crate::protocol::types::{Key, NodeId, NodeName};
use crate::protocol::view::View;
use crate::util::sync::lock;

use super::budget::{Budget, CurrentBudget, advise_allocator};
use super::cgroup;
use crate::runtime::sends::waiting_pages::WaitingPages;

/// The margin per record: for a table that doubles, the lists of a new view, and the entry
/// that a read leaves in its dedup window.
const MARGIN_PER_RECORD: u64 = 80;

/// Extra headroom per record that growing writes must leave free, so that after such reads all
/// copies still fit on the same number of nodes.
const WINDOW_PER_RECORD: u64 = 64;

/// This many copies of the largest record may be in buffers at once. They count for at most this
/// percentage of the budget.
const BUFFERED_RECORDS: u64 = 12;
const BUFFERED_PERCENT_MAX: u64 = 30;

/// A waiting call takes up to this multiple of its size, once it is deserialized and its result is
/// serialized.
const WAITING_FACTOR: u64 = 3;

/// This many bytes of calls may always wait in a shard.
const WAITING_MIN: usize = 256 * 1024;

/// The percentage of the budget for the dropped records that a shard keeps for a failed disk.
const DROPPED_PERCENT: u64 = 1;

/// The courier works on sends of at most this fraction of the budget at once. Each is in up to five
/// buffers meanwhile.
const COURIER_SHARE: u64 = 64;

/// The pages that wait in a node's outboxes take about this fraction of the smallest budget, with
/// their replicas. A large outbox also raises the margin, by [`BUFFERED_RECORDS`] times its size.
const WAITING_PAGES_SHARE: u64 = 16;

/// The offloaded records to which it delivers at once take about this fraction.
const RECEIVERS_SHARE: u64 = 16;

/// While members have stubs, the records of actors with running jobs take at most this fraction of
/// the budget.
const RUNNING_JOBS_SHARE: u64 = 8;

/// The pages of all members for one step of an export take at most this fraction of the budget.
/// The share is small, since an export copies each page several times.
const EXPORT_SHARE: u64 = 256;

/// The buffers of the latest events take at most this fraction of the budget.
const FEEDS_SHARE: u64 = 64;

/// The fraction of the budget for the ids of the replies that an erasure waits for.
const ERASURE_SHARE: u64 = 32;

/// The queues of all links take at most this fraction of the budget in each direction. Each may
/// always take a frame.
const LINKS_SHARE: u64 = 32;

/// The store fsyncs when its dirty pages take this fraction of the budget.
const DIRTY_PAGES_SHARE: u64 = 32;

/// The records that the shards offload at once take at most this fraction of the budget. One write
/// has at most so many bytes, since each commit waits for it.
const OFFLOAD_SHARE: u64 = 32;
const OFFLOADED_AT_ONCE_MAX: usize = 256 << 10;

/// Each kind of buffer for clients may always take this fraction of the budget.
const CLIENTS_SHARE: u64 = 16;

/// The keys and rows of one actor's tables take at most this fraction of the smallest budget.
/// Loaded, the smallest rows take three times as much, which still fits into a full node.
const ACTOR_TABLES_SHARE: u64 = 32;

/// Loaded tables may take this multiple of that limit, so that one large actor can call another.
const LOADED_TABLES_FACTOR: u64 = 6;

/// The load of a table may take the process to this percentage of the budget. So the rows of a full
/// cluster can still be read and removed.
const TABLE_LOADS_PERCENT: u64 = 92;

/// Small loads may take this further fraction of the budget.
const SMALL_LOADS_SHARE: u64 = 32;

/// The memory that the shards of a node count, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryCounts {
    pub(crate) stored: u64,
    pub(crate) active: u64,
    pub(crate) waiting: u64,
    pub(crate) largest_state: u64,
    pub(crate) largest_record: u64,
    /// See [`Usage::offloadable`] and [`Usage::offloaded`].
    pub(crate) offloadable: Option<u64>,
    pub(crate) offloaded: u64,
    /// Numbers of records, not bytes.
    pub(crate) records: u64,
    pub(crate) stubs: u64,
}

/// The memory limits of one shard until the next sample.
#[derive(Clone, Debug)]
pub(crate) struct MemoryLimits {
    pub(crate) headroom: Headroom,
    /// The most bytes of active actors.
    pub(crate) active: usize,
    /// The most bytes of waiting calls.
    pub(crate) waiting: usize,
    /// The bytes to offload, and the most for one write.
    pub(crate) to_offload: usize,
    pub(crate) offloaded_at_once: usize,
}

/// The memory accounting of one node.
#[derive(Default)]
pub(crate) struct NodeMemory {
    pub(crate) tables: Arc<TableCache>,
    pub(crate) waiting_pages: WaitingPages,
    state: Mutex<MemoryState>,
    is_degraded: AtomicBool,
    is_any_member_short: AtomicBool,
    is_exhausted: AtomicBool,
    has_offloading_stopped: AtomicBool,
    refused: AtomicU64,
    largest_state: AtomicU64,
    mean_offloaded_bytes: AtomicU64,
}

#[derive(Default)]
struct MemoryState {
    budget: CurrentBudget,
    process: Option<RssReader>,
    gauge: Gauge,
    ledger: MemoryLedger,
    /// How many keepers an actor has.
    backups: u64,
    limits: Option<MemoryLimits>,
}

impl MemoryState {
    fn smallest_budget(&self) -> u64 {
        let budgets = self.ledger.peers().map(|(_, usage)| usage.budget);
        budgets.fold(self.ledger.own().budget, u64::min)
    }

    fn charged(&self) -> Option<u64> {
        Some(self.process.as_ref()?.bytes()? + self.budget.beside_process())
    }
}

impl NodeMemory {
    /// Sets the budget, before the first sample.
    pub(crate) fn set_budget(&self, node: &NodeName, budget: Budget) {
        let mut state = lock(&self.state);
        state.process = RssReader::open().filter(|_| !budget.ignores_process);
        state.budget.configured = budget;
        state.budget.set_limit(node, config::memory::budget());
        if !budget.ignores_process {
            advise_allocator(node);
        }
    }

    /// The budget in bytes. None if there is no limit.
    pub(crate) fn budget(&self) -> Option<u64> {
        lock(&self.state).budget.bytes()
    }

    /// The limit of the container or the machine. None if it is unknown.
    pub(crate) fn limit(&self) -> Option<u64> {
        lock(&self.state).budget.limit
    }

    /// How many bytes of sends the courier may work on at once.
    pub(crate) fn for_courier(&self) -> usize {
        self.share(COURIER_SHARE)
    }

    /// How many bytes of pages may wait in the outboxes of this node's actors.
    pub(crate) fn for_waiting_pages(&self) -> usize {
        let state = lock(&self.state);
        let bytes = state.smallest_budget() / WAITING_PAGES_SHARE / (state.backups + 1);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// To how many offloaded actors the courier may deliver at once. None if no member has any.
    pub(crate) fn receivers_max(&self) -> Option<usize> {
        let bytes = self.mean_offloaded_bytes.load(Relaxed).max(1) as usize;
        self.has_stubs()
            .then(|| self.share(RECEIVERS_SHARE) / bytes)
    }

    /// How many bytes the records of actors with running jobs may take. Without stubs, they would
    /// be in memory anyway.
    pub(crate) fn for_running_jobs(&self) -> usize {
        match self.has_stubs() {
            true => self.share(RUNNING_JOBS_SHARE),
            false => usize::MAX,
        }
    }

    /// Whether any member has offloaded records.
    fn has_stubs(&self) -> bool {
        lock(&self.state)
            .limits
            .as_ref()
            .is_some_and(|limits| limits.headroom.has_stubs())
    }

    /// How many bytes the feeds of all actors may buffer.
    pub(crate) fn for_feeds(&self) -> usize {
        self.share(FEEDS_SHARE)
    }

    /// How many bytes an erasure may take for the ids of replies.
    pub(crate) fn for_erasure(&self) -> usize {
        self.share(ERASURE_SHARE)
    }

    /// How many bytes the store may write between two fsyncs.
    pub(crate) fn for_dirty_pages(&self) -> usize {
        self.share(DIRTY_PAGES_SHARE)
    }

    /// How many bytes each link may queue in each direction.
    pub(crate) fn for_link(&self) -> usize {
        let peers = lock(&self.state).ledger.peers().count().max(1);
        FRAME_BYTES.max(self.share(LINKS_SHARE) / peers)
    }

    /// The limit of each kind of buffer for clients: reads in progress, HTTP bodies, and responses
    /// that are not read. A node with free memory gives each up to a third of it.
    pub(crate) fn for_clients(&self) -> usize {
        let usage = self.usage();
        let free = usage.watermark(PASSIVATE).saturating_sub(usage.resident);
        let third = usize::try_from(free / 3).unwrap_or(usize::MAX);
        third.max(self.share(CLIENTS_SHARE))
    }

    /// The limits of the loaded tables.
    pub(crate) fn for_tables(&self) -> TableLimits {
        let loaded = self.tables.bytes() as u64;
        let state = lock(&self.state);
        let own = state.ledger.own();
        let of_actor = state.smallest_budget() / ACTOR_TABLES_SHARE;
        let of_actor = of_actor.min(TABLES_BYTES_MAX as u64);
        let alone = own
            .watermark(TABLE_LOADS_PERCENT)
            .saturating_sub(own.used.saturating_sub(loaded));
        let share = tables_share(&own);
        let capacity = share.max(of_actor * LOADED_TABLES_FACTOR).min(alone);
        let small_loads = own.budget / SMALL_LOADS_SHARE;
        let [share, capacity, alone, small_loads] = [share, capacity, alone, small_loads]
            .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        TableLimits {
            share,
            capacity,
            alone,
            small_loads,
            of_actor,
        }
    }

    /// Divides the budget by `fraction`. Without a budget, there is no limit.
    fn share(&self, fraction: u64) -> usize {
        let bytes = self.budget().map(|it| usize::try_from(it / fraction));
        bytes.and_then(Result::ok).unwrap_or(usize::MAX)
    }

    /// The resident size of the process right now. None if it is not measured.
    pub(crate) fn resident(&self) -> Option<u64> {
        lock(&self.state).process.as_ref()?.bytes()
    }

    /// The resident size, plus what counts against the budget beside the process.
    pub(crate) fn charged(&self) -> Option<u64> {
        lock(&self.state).charged()
    }

    /// The size of the largest state on this node, as of the latest sample.
    pub(crate) fn largest_state(&self) -> usize {
        self.largest_state.load(Relaxed) as usize
    }

    /// The last known memory use of all members.
    pub(crate) fn ledger(&self) -> MemoryLedger {
        lock(&self.state).ledger.clone()
    }

    /// The latest sample of this node.
    pub(crate) fn usage(&self) -> Usage {
        lock(&self.state).ledger.own()
    }

    /// The memory of child processes, tmpfs and sockets that counts against the budget.
    pub(crate) fn cgroup_charges(&self) -> u64 {
        lock(&self.state).budget.cgroup_charges
    }

    /// How many writes this node has refused for lack of headroom.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }

    /// Counts such a write.
    pub(crate) fn count_refusal(&self) {
        self.refused.fetch_add(1, Relaxed);
    }

    pub(crate) fn install(&self, me: &NodeId, view: &View) {
        let mut state = lock(&self.state);
        state.ledger.install(me, view);
        state.backups = view.cluster_config.backups;
    }

    pub(crate) fn on_synced(&self) {
        lock(&self.state).ledger.on_synced();
    }

    pub(crate) fn record_peer_usage(&self, from: &NodeId, usage: Usage) {
        lock(&self.state).ledger.on_report(from, usage);
    }

    /// Measures the process, and renews this node's credit and the limits of its shards.
    /// `is_syncing` is whether copies are missing.
    pub(crate) fn sample(
        &self,
        me: &NodeId,
        counts: MemoryCounts,
        is_syncing: bool,
        disks: &[DiskStatus],
    ) {
        let is_due = lock(&self.state).budget.is_due();
        // Writes wait for the lock, so the files are read without it.
        let limit = is_due.then(config::memory::budget).flatten();
        let follows_limit = is_due && lock(&self.state).budget.configured.bytes.is_none();
        let charges = follows_limit.then(cgroup::charges).and_then(Result::ok);
        let tables = self.tables.bytes() as u64;
        let state = &mut *lock(&self.state);
        let charges = charges.unwrap_or(state.budget.cgroup_charges);
        state.budget.cgroup_charges = charges;
        self.largest_state.store(counts.largest_state, Relaxed);
        self.mean_offloaded_bytes
            .store(counts.offloaded / counts.stubs.max(1), Relaxed);
        let counted = counts.stored + counts.active + tables;
        let active_tables = tables.min(tables_share(&state.ledger.own()));
        let resident = state.charged().unwrap_or(counted + counts.waiting);
        let budget = state.budget.bytes().unwrap_or(u64::MAX);
        let [of_states, buffers] = [counts.largest_state, counts.largest_record]
            .map(|it| (it * BUFFERED_RECORDS).min(budget / 100 * BUFFERED_PERCENT_MAX));
        // The margin for a large outbox must not keep its pages from being archived.
        let for_growth = counts.records * WINDOW_PER_RECORD + buffers.saturating_sub(of_states);
        state.ledger.sample(Usage {
            budget,
            resident,
            // The gauge would take the end of a child for memory that the allocator has returned.
            used: state
                .gauge
                .sample(resident.saturating_sub(charges), counted)
                + charges,
            active: counts.active + active_tables,
            stored: counts.stored,
            margin: counts.records * MARGIN_PER_RECORD + of_states + for_growth,
            for_growth,
            offloadable: counts.offloadable,
            offloaded: counts.offloaded,
            reserves_for_failover: state.budget.configured.reserves_for_failover,
            ..Usage::default()
        });
        let (own, mut headroom) = (state.ledger.own(), state.ledger.headroom(me));
        if is_due {
            state.budget.set_limit(&me.name, limit);
            state.budget.check_allocator(&me.name, &own);
        }
        let mut failed = disks.iter().filter(|it| it.is_failed).peekable();
        let for_dropped = usize::try_from(own.watermark(DROPPED_PERCENT)).ok();
        headroom.for_retained = for_dropped.filter(|_| failed.peek().is_some());
        headroom.for_final_versions = for_dropped.filter(|_| failed.any(|it| it.node == me.name));
        let members = state.ledger.peers().count() as u64 + 1;
        headroom.for_page = usize::try_from(budget / EXPORT_SHARE / members).ok();
        self.is_any_member_short.store(
            !headroom.short.is_empty() || !headroom.full.is_empty(),
            Relaxed,
        );
        let lacks_copies = is_syncing && !headroom.full.is_empty();
        self.is_degraded.store(lacks_copies, Relaxed);
        self.is_exhausted
            .store(state.ledger.is_exhausted(), Relaxed);
        self.has_offloading_stopped
            .store(state.ledger.has_offloading_stopped(), Relaxed);
        let share = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX) / SHARDS;
        let waiting = own.hard_headroom() / WAITING_FACTOR + counts.waiting;
        let active_max = state.ledger.active_max();
        state.limits = Some(MemoryLimits {
            headroom,
            active: share(active_max.saturating_sub(active_tables).max(active_max / 4)),
            waiting: share(waiting).max(WAITING_MIN),
            to_offload: share(own.to_offload()),
            offloaded_at_once: share(budget / OFFLOAD_SHARE).min(OFFLOADED_AT_ONCE_MAX),
        });
    }

    /// Takes the free resident bytes that a sweep of the heap has measured.
    pub(super) fn correct_gauge(&self, reusable: u64) {
        lock(&self.state).gauge.correct(reusable);
    }

    /// The limits of a shard. None before the first sample.
    pub(crate) fn limits(&self) -> Option<MemoryLimits> {
        lock(&self.state).limits.clone()
    }

    /// The sorted names of the members that have no memory for further copies.
    pub(crate) fn refusing(&self, me: &NodeId) -> BTreeSet<NodeName> {
        let headroom = lock(&self.state).ledger.headroom(me);
        headroom.refusing.into_iter().map(|id| id.name).collect()
    }

    /// Whether a member refuses copies.
    pub(crate) fn is_refused_anywhere(&self) -> bool {
        let state = lock(&self.state);
        state
            .limits
            .as_ref()
            .is_some_and(|it| !it.headroom.refusing.is_empty())
    }

    /// Whether copies are missing while a member is full. Any write may then need headroom for a
    /// whole copy.
    pub(crate) fn is_degraded(&self) -> bool {
        self.is_degraded.load(Relaxed)
    }

    /// Whether any member is short of memory, or full.
    pub(crate) fn is_any_member_short(&self) -> bool {
        self.is_any_member_short.load(Relaxed)
    }

    /// Whether a member has no headroom even for the dedup windows to grow.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }

    /// See [`MemoryLedger::has_offloading_stopped`].
    pub(crate) fn has_offloading_stopped(&self) -> bool {
        self.has_offloading_stopped.load(Relaxed)
    }

    /// Takes the credit for a write that grows the copies of `key`.
    ///
    /// # Errors
    /// The write must be refused.
    pub(crate) fn admit(
        &self,
        key: &Key,
        cost: WriteCost,
        class: WorkClass,
    ) -> Result<(), NoHeadroom> {
        lock(&self.state).ledger.admit_write(key, cost, class)
    }
}

/// The memory of loaded tables that counts like that of active actors: three quarters of their
/// limit. The rest of the tables is in use, and so counts like the application's own memory.
fn tables_share(usage: &Usage) -> u64 {
    usage.active_max() / 4 * 3
}

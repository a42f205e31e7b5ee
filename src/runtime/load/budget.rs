//! The memory budget of a node. It follows the limit of the container, unless it was set.

use tokio::runtime::Handle;

use crate::config::memory::Mib;
use crate::log::{info, warn};
use crate::protocol::memory::{GROW, Usage};
use crate::protocol::types::NodeName;

use super::glibc;
use crate::runtime::report::cluster_log::TARGET;

/// The limit is read again after so many samples: once a second.
const READ_EVERY: u64 = 10;

/// From this percentage of the budget on, memory that the node cannot account for is reported.
const UNEXPLAINED_PERCENT: u64 = 30;

/// More worker threads than this are likely to wait for the lock of glibc's heap.
const GLIBC_THREADS_MAX: usize = 4;

/// The memory of a container beside its node's process: the init process, the guardian, and the
/// kernel's tables.
const BESIDE_PROCESS: u64 = 6 << 20;

/// How much memory a node may take, as it was configured.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget {
    /// None: the limit of the container or the machine applies.
    pub(crate) bytes: Option<u64>,
    /// Whether the cluster keeps headroom for a failover.
    pub(crate) reserves_for_failover: bool,
    /// Whether to use only the node's own counters and ignore the resident size, because other
    /// nodes of a test share the process.
    pub(crate) ignores_process: bool,
}

/// A budget, with the current limit.
#[derive(Debug, Default)]
pub(super) struct CurrentBudget {
    pub(super) configured: Budget,
    /// The limit of the container or the machine. None if it is unknown.
    pub(super) limit: Option<u64>,
    /// The latest result of `cgroup::charges`. It stays 0 with a configured budget.
    pub(super) cgroup_charges: u64,
    samples: u64,
    has_warned_of_allocator: bool,
}

impl CurrentBudget {
    /// None if there is no limit.
    pub(super) fn bytes(&self) -> Option<u64> {
        self.configured.bytes.or(self.limit)
    }

    /// The bytes outside the process that count against the budget. A configured budget is for the
    /// process alone.
    pub(super) fn beside_process(&self) -> u64 {
        self.configured.bytes.map_or(BESIDE_PROCESS, |_| 0) + self.cgroup_charges
    }

    /// Counts a sample, and returns whether the limit should be read again.
    pub(super) fn is_due(&mut self) -> bool {
        self.samples += 1;
        !self.configured.ignores_process && self.samples.is_multiple_of(READ_EVERY)
    }

    /// Adopts a limit, and logs what a new one means. If none could be read, the last one stays.
    pub(super) fn set_limit(&mut self, node: &NodeName, limit: Option<u64>) {
        let Some(limit) = limit.filter(|it| Some(*it) != self.limit) else {
            return;
        };
        match (self.configured.bytes, self.limit.replace(limit)) {
            (Some(budget), _) if budget > limit => {
                let (budget, limit) = (Mib(budget), Mib(limit));
                warn!(target: TARGET, %node, "the memory budget of {budget} is above the {limit} of this container or machine, so the kernel may kill the node before it refuses writes; lower or omit --memory-max (NodeBuilder::memory_max)");
            }
            (None, Some(before)) => {
                let (before, limit) = (Mib(before), Mib(limit));
                info!(target: TARGET, %node, "the memory limit has changed from {before} to {limit}, and the budget with it");
            }
            (Some(_), _) | (None, None) => {}
        }
    }

    /// Warns once if glibc's arenas may be filling the budget.
    pub(super) fn check_allocator(&mut self, node: &NodeName, usage: &Usage) {
        let unexplained = unexplained_bytes(usage).saturating_sub(self.cgroup_charges);
        if cfg!(target_env = "gnu")
            && !self.has_warned_of_allocator
            && usage.resident >= usage.watermark(GROW)
            && unexplained >= usage.watermark(UNEXPLAINED_PERCENT)
            && !*glibc::HAS_ONE_ARENA
        {
            self.has_warned_of_allocator = true;
            let (resident, unexplained) = (Mib(usage.resident), Mib(unexplained));
            warn!(target: TARGET, %node, "this process takes {resident}, of which {unexplained} belong to no actor; the allocator keeps freed memory for each thread, and can exceed the budget; start the program with MALLOC_ARENA_MAX=1, and for mimalloc also with MIMALLOC_PAGE_RECLAIM_ON_FREE=-1");
        }
    }
}

/// Advises mimalloc if many threads allocate from one arena of glibc.
pub(super) fn advise_allocator(node: &NodeName) {
    let threads = Handle::try_current().map_or(0, |runtime| runtime.metrics().num_workers());
    if threads > GLIBC_THREADS_MAX && *glibc::HAS_ONE_ARENA && glibc::is_global_allocator() {
        warn!(target: TARGET, %node, "{threads} threads share the lock of the system allocator, which can limit their throughput; build the program with statekeeper's feature mimalloc");
    }
}

/// The resident memory that belongs to no actor.
pub(super) fn unexplained_bytes(usage: &Usage) -> u64 {
    usage.resident.saturating_sub(usage.stored + usage.active)
}

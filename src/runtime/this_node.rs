//! The state that the actors, the jobs and the shards of a real or simulated node share.

use std::path::PathBuf;
use std::sync::Arc;

use crate::call::CallTransport;
use crate::call::key_privacy::KeyPolicy;
use crate::call::method_meter::TypeMeters;
use crate::call::unreadable::UnreadableItems;
use crate::error::CallError;
use crate::log::throttle::Throttle;
use crate::log::warn;
use crate::protocol::types::NodeName;

use super::actor::compute::ComputePool;
use super::actor::poison::attempts::NodeAttempts;
use super::actor::suspensions::Suspensions;
use super::client::deadlock::OpenCalls;
use super::jobs::tasks::NodeJobs;
use super::lifecycle::LeaveSignal;
use super::load::memory::NodeMemory;

/// The node, as its actors see it.
pub(crate) struct ThisNode {
    /// Its name, for reports.
    pub(crate) name: NodeName,
    /// The transport for calls to other actors.
    pub(crate) transport: Arc<dyn CallTransport>,
    /// The data directory, which holds the crash files. None if they are forbidden.
    pub(crate) data: Option<PathBuf>,
    /// See [`Config::crash_files`](crate::config::Config::crash_files).
    pub(crate) saves_crashes: bool,
    /// The release of the application.
    pub(crate) release: String,
    /// The calls that its handlers wait for.
    pub(crate) open_calls: OpenCalls,
    pub(crate) suspensions: Suspensions,
    pub(crate) compute: Arc<ComputePool>,
    pub(crate) attempts: Arc<NodeAttempts>,
    pub(crate) throttles: Throttles,
    pub(crate) meters: TypeMeters,
    pub(crate) key_policy: KeyPolicy,
    pub(crate) memory: NodeMemory,
    pub(crate) jobs: Arc<NodeJobs>,
    pub(crate) unreadable: Arc<UnreadableItems>,
    pub(crate) leave: LeaveSignal,
}

impl ThisNode {
    /// A node that writes no crash files, and never leaves.
    pub(crate) fn new(name: NodeName, transport: Arc<dyn CallTransport>) -> Self {
        Self {
            name,
            transport,
            data: None,
            saves_crashes: false,
            release: String::new(),
            open_calls: OpenCalls::default(),
            suspensions: Suspensions::default(),
            compute: Arc::new(ComputePool::new()),
            attempts: Arc::default(),
            throttles: Throttles::default(),
            meters: TypeMeters::default(),
            key_policy: KeyPolicy::default(),
            memory: NodeMemory::default(),
            jobs: Arc::default(),
            unreadable: Arc::default(),
            leave: LeaveSignal::default(),
        }
    }

    /// Counts and logs a call that is refused with [`CallError::Full`].
    pub(super) fn report_refusal(&self) {
        self.memory.count_refusal();
        if let Some(suppressed) = self.throttles.refused.pass() {
            warn!(node = %self.name, suppressed, "{}", CallError::Full);
        }
    }
}

/// Rate limits for log lines that clients can trigger at will. Each is logged at most once a
/// second.
#[derive(Default)]
pub(crate) struct Throttles {
    /// Calls that panicked.
    pub(crate) crashes: Throttle,
    /// Crash files, with which a panic can be replayed.
    pub(super) files: Throttle,
    /// Calls that had the id of another call.
    pub(crate) reused_ids: Throttle,
    /// Calls whose actor had no capacity for their id.
    pub(super) full_id_windows: Throttle,
    /// Casts that failed.
    pub(super) casts: Throttle,
    /// Sends that did not fit into their outbox.
    pub(super) sends: Throttle,
    /// Work that has failed with nobody to tell.
    pub(super) dead_letters: Throttle,
    /// Dead letters that are discarded.
    pub(super) discards: Throttle,
    /// New actors and writes that were refused for lack of capacity.
    refused: Throttle,
}

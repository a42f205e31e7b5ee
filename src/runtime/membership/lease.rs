//! The node's lease, shared without locks with all shards and actors: the view that it belongs to,
//! and when it expires.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::protocol::types::{ClusterId, Epoch, Millis};
use crate::protocol::view::View;

/// A monotonic clock that keeps counting while the machine is suspended, because the other nodes
/// keep running and the lease must expire meanwhile. The clock of [`std::time::Instant`] stops.
#[cfg(target_os = "linux")]
const UPTIME: ClockId = ClockId::Boottime;
/// The same. On macOS, the POSIX monotonic clock does not stop.
#[cfg(not(target_os = "linux"))]
const UPTIME: ClockId = ClockId::Monotonic;

/// The node's clock and lease. Only the membership writes the lease.
#[derive(Debug)]
pub(crate) struct SharedLease {
    /// The node's clock counts from here.
    start: Duration,
    /// How long the machine was suspended, in milliseconds; set by tests.
    #[cfg(test)]
    pub(crate) suspended: AtomicU64,
    until: AtomicU64,
    cluster: AtomicU64,
    epoch: AtomicU64,
}

impl SharedLease {
    pub(crate) fn new() -> Self {
        Self {
            start: uptime(),
            #[cfg(test)]
            suspended: AtomicU64::new(0),
            until: AtomicU64::new(0),
            cluster: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
        }
    }

    /// The node's clock.
    pub(crate) fn now(&self) -> Millis {
        let passed = uptime().saturating_sub(self.start);
        #[cfg(test)]
        let passed = passed + Duration::from_millis(self.suspended.load(SeqCst));
        Millis(u64::try_from(passed.as_millis()).unwrap_or(u64::MAX))
    }

    /// Whether this node may answer as a member of exactly this view. A lease of a later view or
    /// incarnation does not count: a caller that has not installed that view yet may hold actors
    /// that other nodes now own.
    pub(crate) fn is_valid(&self, cluster: ClusterId, epoch: Epoch) -> bool {
        // Check the view before and after, so that the expiry read in between belongs to this view.
        // (While `set` changes the view, the expiry is 0, and an earlier view never returns.)
        self.is_of(cluster, epoch)
            && self.now().0 < self.until.load(SeqCst)
            && self.is_of(cluster, epoch)
    }

    /// Whether this node may answer as a member of that view.
    pub(crate) fn is_valid_in(&self, view: &View) -> bool {
        self.is_valid(view.cluster, view.epoch)
    }

    pub(crate) fn set(&self, view: &View, until: Millis) {
        if !self.is_of(view.cluster, view.epoch) {
            // Reset the expiry first, so that it never applies to the new view.
            self.until.store(0, SeqCst);
            self.cluster.store(view.cluster.0, SeqCst);
            self.epoch.store(view.epoch.0, SeqCst);
        }
        self.until.store(until.0, SeqCst);
    }

    /// The time until the lease expires.
    pub(crate) fn left(&self) -> Duration {
        Duration::from_millis(self.until.load(SeqCst).saturating_sub(self.now().0))
    }

    pub(crate) fn end(&self) {
        self.until.store(0, SeqCst);
    }

    fn is_of(&self, cluster: ClusterId, epoch: Epoch) -> bool {
        self.cluster.load(SeqCst) == cluster.0 && self.epoch.load(SeqCst) == epoch.0
    }
}

/// How long the machine has been up.
fn uptime() -> Duration {
    clock_gettime(UPTIME).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::{Member, NodeId};

    #[test]
    fn a_lease_is_of_one_view() {
        let member = Member::new(NodeId::new("a@h", 1), "h:1");
        let lease = SharedLease::new();
        let before = View::alone(ClusterId(7), member);
        let after = before.next(&[], None, &[]);
        let far = Millis(u64::MAX);
        lease.set(&before, far);
        assert!(lease.is_valid_in(&before) && !lease.is_valid_in(&after));
        lease.set(&after, far);
        assert!(!lease.is_valid_in(&before) && lease.is_valid_in(&after));
        lease.set(&after, Millis(0));
        assert!(!lease.is_valid_in(&after));
    }

    #[test]
    fn a_lease_runs_out_while_the_machine_is_suspended() {
        let member = Member::new(NodeId::new("a@h", 1), "h:1");
        let (lease, view) = (SharedLease::new(), View::alone(ClusterId(7), member));
        lease.set(&view, lease.now() + Millis(60_000));
        assert!(lease.is_valid_in(&view));
        lease.suspended.store(60_000, SeqCst);
        assert!(!lease.is_valid_in(&view));
    }
}

//! Rebalances actors on request, and waits for the result.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::runtime::load::rebalancer::RebalanceStatus;
use crate::runtime::shared::Shared;
use crate::util::sync::lock;

use super::Node;

/// The timeout of a rebalancing request.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The timeout while the cluster is in a state in which no actor can move.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(15);

/// The polling interval for the members' reports.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of [`Node::rebalance`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Rebalanced {
    /// How many actors have moved, on all members together.
    pub moved: u64,
}

/// Why [`Node::rebalance`] has not finished. No state has changed, and the actors that have moved
/// stay where they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RebalanceError {
    /// A member is not serving, is leaving, or lacks copies.
    #[error(
        "actors move only while all members serve and all copies are in place; see 'view', and ask again after 'wait_safe'"
    )]
    Unavailable,
    /// Actors were still moving after five minutes.
    #[error("actors were still moving after five minutes; ask again to move the rest")]
    TimedOut,
    /// The moves of some actors have timed out for ten seconds. The cluster may still be uneven.
    #[error(
        "some actors have stayed, because their calls did not finish in time for a move; see 'handler list', and ask again when they have"
    )]
    Stalled,
}

/// Ends a request when it is dropped, even if the caller stops waiting.
struct RebalanceGuard<'a>(&'a Shared);

impl Drop for RebalanceGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.rebalancer).end_request();
    }
}

impl Node {
    /// Rebalances the actors that are active now, on all members, and waits until none of them is
    /// left to move: see [placement](crate::guide::nodes#placement).
    ///
    /// It waits neither for a stable membership nor for sustained traffic, and works even if
    /// automatic [rebalancing is off](crate::NodeBuilder::never_rebalance). It takes at least two
    /// seconds, and at most five minutes. It fails after 15 seconds without all replicas in place.
    ///
    /// On overloaded nodes, whose reports are late, it can move too many actors. So it can if a
    /// node fails meanwhile. Repeat it once the moved actors have had 32 calls.
    ///
    /// # Which actors move
    /// These rules apply in this order, also to automatic rebalancing:
    ///
    /// 1. No actor moves to a node that is short of memory.
    /// 2. An actor whose jobs have waited half a second moves to a node where they can run, or
    ///    whose queue is less than half as long. It stays if one of its jobs runs.
    /// 3. An actor without jobs moves to the node that makes more than eight of nine of its calls.
    ///    It then stays, whatever the load, unless that share falls to about three of four.
    /// 4. When a node is 10 % off its share of a type's busy actors, those with mixed callers or
    ///    only timers move, until all hosts are within 2 %. An actor is busy for 30 seconds after
    ///    each call but its first, and while it has a job. All busy actors count the same.
    ///
    /// A move restarts running jobs, so their actor moves last, and only on request unless it has
    /// mixed callers. An actor stays if it has 1 MiB of loaded table rows, or if its current calls
    /// take over 0.3 seconds to finish. New calls wait for those, and for a few round trips. A node
    /// moves at most 1,600 actors or 26 MB a second.
    ///
    /// Automatic moves need the same pattern of callers for ten seconds. They pause while a node
    /// drains, and while the members differ in their release of statekeeper or in
    /// [`Config::release`](crate::config::Config::release).
    ///
    /// # Errors
    /// See [`RebalanceError`].
    pub async fn rebalance(&self) -> Result<Rebalanced, RebalanceError> {
        let rebalancer = &self.shared.rebalancer;
        if self.shared.net().is_none() {
            return Ok(Rebalanced { moved: 0 });
        }
        let number = lock(rebalancer).begin_request();
        let _guard = RebalanceGuard(&self.shared);
        let (began, before) = (Instant::now(), lock(rebalancer).moves());
        let mut available_at = began;
        loop {
            let answer = lock(rebalancer).status(number);
            match answer {
                RebalanceStatus::Done => break,
                RebalanceStatus::Stalled => return Err(RebalanceError::Stalled),
                _ if self.is_leaving() || available_at.elapsed() > UNAVAILABLE_MAX => {
                    return Err(RebalanceError::Unavailable);
                }
                _ if began.elapsed() > TIMEOUT => return Err(RebalanceError::TimedOut),
                RebalanceStatus::UnderWay => available_at = Instant::now(),
                RebalanceStatus::Unavailable => {}
            }
            sleep(POLL_INTERVAL).await;
        }
        let after = lock(rebalancer).moves();
        let since = |(id, moves): (_, &u64)| moves.saturating_sub(*before.get(id).unwrap_or(&0));
        let moved = after.iter().map(since).fold(0, u64::saturating_add);
        Ok(Rebalanced { moved })
    }
}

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
    /// No longer returned: every release that can be a member moves actors.
    #[error("no actor has moved: a member runs an older release; upgrade it, and ask again")]
    OlderRelease,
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
    /// left to move: see [placement](crate::guide::placement).
    ///
    /// It waits neither for a stable membership nor for sustained traffic, and works even if
    /// automatic [rebalancing is off](crate::NodeBuilder::never_rebalance). It takes at least two
    /// seconds, and at most five minutes.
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

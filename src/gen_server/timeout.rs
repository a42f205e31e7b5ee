//! A timeout on the clock of the node, which is virtual in a simulation.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::call::CallTransport;

use super::{Context, GenServer};

/// The error of [`Context::timeout`] and [`JobContext::timeout`](crate::JobContext::timeout). The
/// future was dropped, and may or may not have had its effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("timed out after {limit:?}; the outcome is unknown")]
#[non_exhaustive]
pub struct TimedOut {
    /// The time that has passed.
    pub limit: Duration,
}

impl<G: GenServer> Context<G> {
    /// Awaits `future` for at most `limit`. Unlike tokio's `timeout`, this also works in a
    /// [simulation](crate::testing::Simulation).
    ///
    /// # Errors
    /// The time has passed. A call to another actor may still be carried out.
    pub async fn timeout<F: IntoFuture>(
        &self,
        limit: Duration,
        future: F,
    ) -> Result<F::Output, TimedOut> {
        within(&**self.transport(), limit, future).await
    }
}

pub(super) async fn within<F: IntoFuture>(
    transport: &dyn CallTransport,
    limit: Duration,
    future: F,
) -> Result<F::Output, TimedOut> {
    match select(pin!(future.into_future()), transport.sleep(limit)).await {
        Either::Left((output, _)) => Ok(output),
        Either::Right(_) => Err(TimedOut { limit }),
    }
}

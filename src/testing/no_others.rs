//! A stub environment for an actor that is tested in isolation.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::call::{CallTransport, StartedCall, Version};
use crate::error::CallError;
use crate::protocol::engine::Request;
use crate::protocol::types::KeyRef;

/// Calls to other actors fail, and the clock stands still.
pub(super) struct NoOthers {
    pub(super) now_ms: u64,
}

impl CallTransport for NoOthers {
    /// True, so that callers do not retry.
    fn is_leaving(&self) -> bool {
        true
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn backed_up(
        &self,
        _: KeyRef<'_>,
        _: Version,
        _: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        Box::pin(async { Ok(()) })
    }

    fn ask(
        &self,
        _: KeyRef<'_>,
        _: Request,
        _: Option<Duration>,
    ) -> Result<StartedCall, CallError> {
        Err(CallError::NotHosted)
    }

    fn versions(&self, _: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        Err(CallError::NotHosted)
    }
}

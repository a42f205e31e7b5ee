//! The table of a node's suspended handlers. A handler enters it when it first suspends, so one
//! that never does takes no lock and reads no clock. An actor has at most one entry.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use slab::Slab;

use crate::protocol::types::Key;
use crate::trace::variants::VariantOf;
use crate::util::clock;
use crate::util::sync::lock;

/// The suspended handlers of one node.
#[derive(Default)]
pub(crate) struct Suspensions(Mutex<Slab<Suspension>>);

/// A handler that has suspended, and has not ended yet.
#[derive(Clone)]
pub(crate) struct Suspension {
    /// The name of the actor type.
    pub(crate) kind: &'static str,
    pub(crate) key: Key,
    /// The variant of the call, if the call is an enum.
    pub(crate) call: Option<&'static str>,
    /// When the handler first suspended, by the monotonic clock and as Unix time.
    pub(crate) since: Instant,
    pub(crate) since_ms: u64,
}

/// Keeps a handler in the table until this is dropped.
struct SuspensionGuard<'a>(&'a Suspensions, usize);

impl Drop for SuspensionGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).remove(self.1);
    }
}

impl Suspensions {
    /// Runs the handler of a serialized call, and lists it from its first suspension on. The caller
    /// pins the handler, so that it is not stored twice.
    pub(crate) fn track<T>(
        &self,
        (kind, variant_of): (&'static str, VariantOf),
        key: &Key,
        call: &[u8],
        mut handler: Pin<&mut (dyn Future<Output = T> + Send)>,
    ) -> impl Future<Output = T> {
        let mut guard = None;
        poll_fn(move |cx| {
            let polled = handler.as_mut().poll(cx);
            if polled.is_pending() && guard.is_none() {
                guard = Some(self.enter(kind, key, variant_of(call)));
            }
            polled
        })
    }

    /// The handlers that have run for `age` or longer, the oldest first.
    pub(crate) fn older_than(&self, age: Duration) -> Vec<Suspension> {
        let now = Instant::now();
        let is_old = |it: &&Suspension| now.saturating_duration_since(it.since) >= age;
        let mut old = Vec::from_iter(
            lock(&self.0)
                .iter()
                .map(|(_, it)| it)
                .filter(is_old)
                .cloned(),
        );
        old.sort_unstable_by_key(|it| it.since);
        old
    }

    fn enter(
        &self,
        kind: &'static str,
        key: &Key,
        call: Option<&'static str>,
    ) -> SuspensionGuard<'_> {
        let suspension = Suspension {
            kind,
            key: key.clone(),
            call,
            since: Instant::now(),
            since_ms: clock::now_ms(),
        };
        SuspensionGuard(self, lock(&self.0).insert(suspension))
    }
}

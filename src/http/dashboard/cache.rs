//! Caches data about the cluster, since each refresh costs a connection to every member.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// One value with a time to live. Concurrent requests wait for the same refresh.
pub(super) struct TtlCache<T> {
    ttl: Duration,
    last: Mutex<Option<(Instant, T)>>,
}

impl<T: Clone> TtlCache<T> {
    pub(super) fn new(ttl: Duration) -> Self {
        let last = Mutex::default();
        Self { ttl, last }
    }

    /// Awaits `refresh` only if the value has expired.
    pub(super) async fn get(&self, refresh: impl Future<Output = T>) -> T {
        let mut last = self.last.lock().await;
        if let Some((made, value)) = &*last
            && made.elapsed() <= self.ttl
        {
            return value.clone();
        }
        let value = refresh.await;
        *last = Some((Instant::now(), value.clone()));
        value
    }
}

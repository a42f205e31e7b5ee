//! A watchdog that logs when the threads of this process stall. A stall has the same symptoms as a
//! network partition: the peers do not hear this node, and it does not hear them.
//!
//! A dedicated thread counts *beats*. The runtime feeds the watchdog on each tick of the
//! membership. If it does not, something is blocking all threads of the runtime. If the beats
//! themselves are late, the whole process was paused.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::repeats::Repeats;
use super::warn;
use crate::util::sync::lock;

/// The time between two beats.
const BEAT: Duration = Duration::from_millis(250);
/// A stall of this many beats is logged. Peers suspect a silent node after twice this time.
const STALL_BEATS: u64 = 4;

/// Rate limits the warnings about blocking handlers.
static HANDLERS: Repeats = Repeats::new();
/// The number of beats so far.
static BEATS: AtomicU64 = AtomicU64::new(0);
/// The last beat at which the runtime fed the watchdog.
static ALIVE: AtomicU64 = AtomicU64::new(0);

/// The watchdog thread, shared by all nodes of this process. It ends when this is dropped.
pub(crate) struct Watchdog {
    _ends: Sender<()>,
}

/// The watchdog, as long as a node holds it.
static WATCHDOG: Mutex<Weak<Watchdog>> = Mutex::new(Weak::new());

impl Watchdog {
    /// Starts the thread, unless it runs already. Its log lines carry the name of the first node.
    pub(crate) fn start(node: String) -> Arc<Self> {
        let mut watch = lock(&WATCHDOG);
        watch.upgrade().unwrap_or_else(|| {
            let started = Arc::new(Self::begin(node));
            *watch = Arc::downgrade(&started);
            started
        })
    }

    fn begin(node: String) -> Self {
        let (ends, ended) = channel();
        feed_watchdog();
        let work = move || {
            let mut last = Instant::now();
            let mut blocked = None;
            while ended.recv_timeout(BEAT) == Err(RecvTimeoutError::Timeout) {
                let gap = last.elapsed();
                last = Instant::now();
                if gap >= BEAT * STALL_BEATS as u32 {
                    let seconds = gap.as_secs_f32();
                    warn!(%node, "this process did not run for {seconds:.1} s: it was stopped, or its machine had no time for it");
                    feed_watchdog();
                }
                let silence = BEATS.fetch_add(1, Relaxed) + 1 - ALIVE.load(Relaxed);
                blocked = match (blocked, silence >= STALL_BEATS) {
                    (None, true) => {
                        warn!(%node, "the threads of this node do not run: a handler that computes or sleeps may block them, or the machine is too busy");
                        Some(last - BEAT * STALL_BEATS as u32)
                    }
                    (Some(since), false) => {
                        let seconds = since.elapsed().as_secs_f32();
                        warn!(%node, "the threads of this node run again, after {seconds:.1} s; if others took it for lost, this is why");
                        None
                    }
                    (blocked, _) => blocked,
                };
            }
        };
        // If the thread cannot start, stalls are not logged.
        let _ = thread::Builder::new().name("watch".to_owned()).spawn(work);
        Self { _ends: ends }
    }
}

/// Records that the runtime is making progress.
pub(crate) fn feed_watchdog() {
    ALIVE.store(BEATS.load(Relaxed), Relaxed);
}

/// Runs a handler of that actor type, and logs a warning if it blocks its thread. The caller pins
/// the handler: an `async fn` would store it twice, and copy it for each call.
pub(crate) fn timed<T>(
    node: &str,
    actor_type: &str,
    mut handler: Pin<&mut (dyn Future<Output = T> + Send)>,
) -> impl Future<Output = T> {
    poll_fn(move |cx| {
        let begun = BEATS.load(Relaxed);
        let polled = handler.as_mut().poll(cx);
        let beats = BEATS.load(Relaxed) - begun;
        if beats >= STALL_BEATS
            && let Some(suppressed) = HANDLERS.pass(actor_type)
        {
            let seconds = (BEAT * beats as u32).as_secs_f32();
            warn!(%node, suppressed, "a handler of '{actor_type}' blocked its thread for {seconds:.0} s: 'tokio::task::spawn_blocking' is for such work");
        }
        polled
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn a_handler_that_blocks_is_named() {
        let quick = pin!(async { 5 });
        assert_eq!(timed("a@h", "quick actor", quick).await, 5);
        assert_eq!(
            HANDLERS.pass("quick actor"),
            Some(0),
            "nothing was said of it"
        );
        let slow = pin!(async { BEATS.fetch_add(STALL_BEATS, Relaxed) });
        timed("a@h", "slow actor", slow).await;
        assert_eq!(HANDLERS.pass("slow actor"), None, "the log has it already");
    }
}

//! Fault isolation for user code that panics or blocks: [`contained`] turns a panic into a report,
//! and [`discard`] runs destructors on a dedicated thread.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::mem::needs_drop;
use std::panic;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SendError, Sender, channel};
use std::sync::{Once, OnceLock};
use std::thread;

use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::call;
use crate::util::panics::caught;

/// The bound of the destructor queue. Beyond it, [`discard`] runs the destructor inline
/// (backpressure).
const DISCARDED_MAX: usize = 1_000_000;

thread_local! {
    static CONTAINED: Cell<Contained> = const { Cell::new(Contained::No) };
    /// Whether this thread is running a destructor of user code.
    static DROPS: Cell<bool> = const { Cell::new(false) };
    /// The report of the last contained panic.
    static REPORT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Whether this thread is inside [`contained`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contained {
    No,
    Yes,
    /// Yes, and there was a panic.
    Panicked,
}

/// Runs a future, and turns a panic into a report with the source location. `of` is the key hash of
/// the actor whose handler the future runs.
pub(crate) async fn contained<T>(
    of: Option<u64>,
    future: Pin<&mut impl Future<Output = T>>,
) -> Result<T, String> {
    install_hook();
    let mut future = AssertUnwindSafe(future).catch_unwind();
    poll_fn(move |cx| {
        CONTAINED.set(Contained::Yes);
        let before = call::set_running(of);
        let polled = future.poll_unpin(cx);
        call::set_running(before);
        let report = match CONTAINED.replace(Contained::No) {
            Contained::Panicked => REPORT.take(),
            Contained::Yes | Contained::No => None,
        };
        polled.map(|done| {
            done.map_err(|payload| {
                // There is no report if the application has replaced our hook.
                let report = report.unwrap_or_else(|| message(&*payload));
                discard(payload);
                report
            })
        })
    })
    .await
}

/// Whether user code is running on this thread. If so, no other user code may run nested in it.
pub(crate) fn is_inside() -> bool {
    CONTAINED.get() != Contained::No
}

/// Drops a value whose destructor is user code, on a dedicated thread. The destructor may block,
/// while the caller may hold a lock or be the task that reads from a peer.
pub(crate) fn discard<T: Send + 'static>(value: T) {
    if needs_drop::<T>() {
        discard_boxed(Box::new(value));
    }
}

/// Like [`discard`], for a value that has a destructor.
pub(super) fn discard_boxed(value: Box<dyn Send>) {
    static DISCARDED: OnceLock<Sender<Discarded>> = OnceLock::new();
    let discarded = Discarded {
        value,
        runtime: Handle::try_current().ok(),
    };
    let waiting = COUNT.fetch_add(1, Ordering::Relaxed);
    if waiting >= DISCARDED_MAX || DROPS.get() {
        return discarded.drop_now();
    }
    let thread = DISCARDED.get_or_init(start_dropping);
    if let Err(SendError(discarded)) = thread.send(discarded) {
        // The thread could not be started.
        discarded.drop_now();
    }
}

/// Waits until all values discarded so far have been dropped.
pub(crate) async fn all_dropped() {
    let (last, dropped) = oneshot::channel::<()>();
    discard(last);
    // This ends when `last` is dropped.
    let _ = dropped.await;
}

/// How many discarded values are not dropped yet.
static COUNT: AtomicUsize = AtomicUsize::new(0);

struct Discarded {
    value: Box<dyn Send>,
    /// The runtime in which the destructor can spawn tasks, as handlers can.
    runtime: Option<Handle>,
}

impl Discarded {
    fn drop_now(self) {
        let _inside = self.runtime.as_ref().map(Handle::enter);
        let before = DROPS.replace(true);
        // The hook has already reported any panic.
        caught(|| drop(self.value));
        DROPS.set(before);
        COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

fn start_dropping() -> Sender<Discarded> {
    let (sender, discarded) = channel::<Discarded>();
    let drop_all = || discarded.into_iter().for_each(Discarded::drop_now);
    // If the thread fails to start, `discard` finds the channel closed.
    let _ = thread::Builder::new()
        .name("destructors".to_owned())
        .spawn(drop_all);
    sender
}

/// Installs a panic hook that captures the panics of actors for their reports, and passes all
/// others to the previous hook.
fn install_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if is_inside() {
                CONTAINED.set(Contained::Panicked);
                let place = info.location();
                let place = place.map(|l| format!(" ({}:{})", l.file(), l.line()));
                let report = message(info.payload()) + &place.unwrap_or_default();
                // This fails during thread exit, when the thread-locals are gone.
                let _ = REPORT.try_with(|place| place.replace(Some(report)));
            } else {
                previous(info);
            }
        }));
    });
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|s| (*s).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "it panicked".to_owned())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc::Receiver;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_a_report_with_its_place() {
        let report = contained(None, pin!(async { panic!("bad argument: {}", 7) })).await;
        let report: String = report
            .err()
            .unwrap_or_else(|| unreachable!("it panics"))
            .to_string();
        assert!(report.starts_with("bad argument: 7 (src"), "{report}");
        assert_eq!(contained(None, pin!(async { 5 })).await, Ok(5));
    }

    /// Its destructor blocks until the test releases it or drops the sender.
    struct BlocksOnDrop(Receiver<()>, Arc<AtomicBool>);

    impl Drop for BlocksOnDrop {
        fn drop(&mut self) {
            // Use a timeout, so that a failing test ends.
            let is_let_go = self.0.recv_timeout(Duration::from_secs(60)).is_ok();
            self.1.store(is_let_go, Ordering::SeqCst);
        }
    }

    #[tokio::test]
    async fn nobody_waits_for_a_destructor_of_the_users() {
        let (let_go, held) = channel();
        let was_let_go = Arc::new(AtomicBool::new(false));
        discard(BlocksOnDrop(held, Arc::clone(&was_let_go)));
        let_go.send(()).unwrap();
        all_dropped().await;
        assert!(was_let_go.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn a_destructor_that_panics_does_not_keep_others_from_being_run() {
        struct PanicsOnDrop;
        impl Drop for PanicsOnDrop {
            fn drop(&mut self) {
                panic!("a destructor of the user's");
            }
        }
        discard(PanicsOnDrop);
        all_dropped().await;
    }
}

//! Runs the destructors of user code on a dedicated thread, since they may block or take long.

use std::cell::Cell;
use std::mem::needs_drop;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SendError, Sender, channel};
use std::thread;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::panics::caught;

/// The bound of the destructor queue. Beyond it, [`discard`] runs the destructor inline
/// (backpressure).
const DISCARDED_MAX: usize = 1_000_000;

thread_local! {
    /// Whether this thread is running a destructor of user code.
    static DROPS: Cell<bool> = const { Cell::new(false) };
}

/// Drops a value whose destructor is user code, on a dedicated thread. The destructor may block,
/// while the caller may hold a lock or be the task that reads from a peer.
pub(crate) fn discard<T: Send + 'static>(value: T) {
    if needs_drop::<T>() {
        discard_boxed(Box::new(value));
    }
}

/// Like [`discard`], for a value that has a destructor.
pub(crate) fn discard_boxed(value: Box<dyn Send>) {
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc::Receiver;
    use std::time::Duration;

    use super::*;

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

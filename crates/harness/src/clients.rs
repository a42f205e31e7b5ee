//! The loop of all clients that call a cluster while a test injects faults.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use super::wait_until;

/// Keeps a group of clients calling, until the test is through or one of them panics.
#[derive(Debug, Default)]
pub struct ClientLoop {
    is_over: AtomicBool,
}

impl ClientLoop {
    /// Runs each client in a thread of its own while `steps` runs. Then stops the clients, and
    /// waits for them.
    pub fn run<T>(
        &self,
        clients: impl IntoIterator<Item = impl FnOnce() + Send>,
        steps: impl FnOnce() -> T,
    ) -> T {
        thread::scope(|scope| {
            // The clients must stop also if a step panics, because the scope waits for them.
            let _stop = StopOnDrop(self);
            for client in clients {
                scope.spawn(client);
            }
            steps()
        })
    }

    /// Makes one request after the other, until the loop is stopped. Each request returns the pause
    /// that follows it.
    pub fn repeat(&self, mut request: impl FnMut() -> Duration) {
        let _stop = StopOnDrop(self);
        while !self.is_over.load(Relaxed) {
            thread::sleep(request());
        }
    }

    /// Like [`wait_until`], but fails at once if a client has panicked.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        wait_until(what, || {
            assert!(!self.is_over.load(Relaxed), "a client has failed");
            condition()
        });
    }

    pub fn stop(&self) {
        self.is_over.store(true, Relaxed);
    }
}

struct StopOnDrop<'a>(&'a ClientLoop);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

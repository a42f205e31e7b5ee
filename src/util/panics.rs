//! Panic isolation. Application code runs inside a node: handlers, destructors, subscribers,
//! callbacks. A panic there fails the call that it belongs to, and does not affect the node.

use std::any::Any;
use std::mem::forget;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs application code. Returns None if it panics.
pub(crate) fn caught<T>(code: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(code))
        .map_err(drop_payload)
        .ok()
}

/// Drops a panic payload. Its destructor is application code, too.
fn drop_payload(payload: Box<dyn Any + Send>) {
    if let Err(next) = catch_unwind(AssertUnwindSafe(|| drop(payload))) {
        // The payload's destructor panicked with another payload. Leak that one, since this could
        // repeat forever.
        forget(next);
    }
}

#[cfg(test)]
mod tests {
    use std::panic::panic_any;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Panics when it is dropped, with another value like itself as the payload.
    struct Endless;

    static DROPPED: AtomicUsize = AtomicUsize::new(0);

    impl Drop for Endless {
        fn drop(&mut self) {
            DROPPED.fetch_add(1, Ordering::Relaxed);
            panic_any(Endless);
        }
    }

    #[test]
    fn a_panic_is_caught_with_all_that_it_throws() {
        assert_eq!(caught(|| 5), Some(5));
        assert_eq!(caught(|| panic_any(Endless)), None::<()>);
        assert_eq!(DROPPED.load(Ordering::Relaxed), 1);
    }

    /// Runs application code when it is dropped.
    struct Late;

    impl Drop for Late {
        fn drop(&mut self) {
            assert_eq!(caught(|| panic!("again")), None::<()>);
        }
    }

    #[test]
    fn a_panic_is_caught_while_the_thread_unwinds_from_another_one() {
        let unwinds = || {
            let _late = Late;
            panic!("the first")
        };
        assert_eq!(caught(unwinds), None::<()>);
    }
}

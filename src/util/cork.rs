//! Corking: while a thread holds a [`Cork`], it defers its writes to sockets and its wake-ups of
//! the disk writer. So the frames of several shards share a packet, and their records an fsync. A
//! woken thread also finds no lock that its waker still holds.
//!
//! A cork must not be held across application code, which may block.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::sync::Arc;

/// Output that a cork can hold back.
pub(crate) trait Corked {
    /// Does the deferred work. `has_others`: other tasks are about to add to it.
    fn uncork(&self, has_others: bool);
}

/// The corks of one thread.
#[derive(Default)]
struct ThreadCorks {
    depth: usize,
    deferred: Vec<Arc<dyn Corked>>,
}

thread_local! {
    static CORKS: RefCell<ThreadCorks> = RefCell::default();
}

/// Defers output until the outermost cork of its thread is dropped.
#[derive(Debug)]
pub(crate) struct Cork {
    has_others: bool,
    _stays_on_its_thread: PhantomData<*const ()>,
}

impl Cork {
    pub(crate) fn new() -> Self {
        CORKS.with_borrow_mut(|corks| corks.depth += 1);
        Self {
            has_others: false,
            _stays_on_its_thread: PhantomData,
        }
    }

    /// Says that other tasks are about to add output. This counts only for the outermost cork.
    pub(crate) fn expect_others(&mut self) {
        self.has_others = true;
    }
}

impl Drop for Cork {
    fn drop(&mut self) {
        let is_outermost = CORKS.with_borrow_mut(|corks| {
            corks.depth -= 1;
            corks.depth == 0
        });
        while is_outermost && let Some(output) = CORKS.with_borrow_mut(|corks| corks.deferred.pop())
        {
            output.uncork(self.has_others);
        }
    }
}

/// Has the cork of this thread uncork `output` once, the latest first. Returns false if the thread
/// holds no cork.
pub(crate) fn defer(output: &Arc<impl Corked + 'static>) -> bool {
    CORKS.with_borrow_mut(|corks| {
        let is_same = |other| std::ptr::addr_eq(Arc::as_ptr(other), Arc::as_ptr(output));
        if corks.depth > 0 && !corks.deferred.iter().any(is_same) {
            corks.deferred.push(Arc::clone(output) as Arc<dyn Corked>);
        }
        corks.depth > 0
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    impl Corked for Mutex<Vec<bool>> {
        fn uncork(&self, has_others: bool) {
            self.lock().unwrap().push(has_others);
        }
    }

    #[test]
    fn only_the_outermost_cork_uncorks_and_does_so_once() {
        let output = Arc::new(Mutex::new(Vec::new()));
        assert!(!defer(&output));
        let outer = Cork::new();
        let mut inner = Cork::new();
        inner.expect_others();
        assert!(defer(&output) && defer(&output));
        drop(inner);
        assert!(output.lock().unwrap().is_empty());
        drop(outer);
        assert_eq!(*output.lock().unwrap(), [false]);
    }
}

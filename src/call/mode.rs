//! The options that a call from outside the cluster brings to its handler.
//!
//! With a read-only call, the typed API keeps a grant for reads from changing any actor. The
//! handler of such a call passes the restriction on to its own calls. Its handles refuse casts,
//! deletions and the methods that take `&mut self`. They cannot tell whether the call of a
//! `GenServer` writes, so the actor also rolls back a read-only call that has changed anything.
//! `init` is exempt, since a read may create its actor.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

/// Why a write has failed.
pub(crate) const READ_ONLY_REFUSAL: &str = "a request that may only read has tried to change an actor; let its method take `&mut self`, or use POST with a grant for `Action::Write` of that method";

bitflags::bitflags! {
    /// The options of a call. Their bits cross the network.
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
    pub struct CallMode: u8 {
        /// The call may change no actor.
        const READ_ONLY = 1;
        /// If the call is a read, it does not store an actor that was absent.
        const NO_CREATE = 2;
        /// The call has the arguments of a client, including those that its node does not know. So
        /// the actor converts them if it must, and checks again that the call is public.
        const OF_CLIENT = 4;
        /// The client wants the reply as JSON.
        const JSON_REPLY = 8;
        /// The client's API ignores unknown arguments. Release 0.2.19 does not know this bit.
        const LENIENT = 16;
        /// The reply gets a mark if the handler has not asked for its caller, so that other callers
        /// may have it too. Release 0.2.19 does not know this bit.
        const MARKS_SHARED = 32;
    }
}

thread_local! {
    /// The mode of the running handler. Each poll sets it, since a handler may change its thread.
    static CURRENT: Cell<CallMode> = const { Cell::new(CallMode::empty()) };
}

/// Puts the earlier mode back, also after a panic.
struct ModeGuard(CallMode);

impl Drop for ModeGuard {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

impl CallMode {
    /// Runs a handler in this mode. It may call other actors through a node, which does not know
    /// its context.
    pub(crate) fn scope<F: Future>(
        self,
        mut handler: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let _guard = ModeGuard(CURRENT.replace(self));
            handler.as_mut().poll(cx)
        })
    }

    /// The mode of the handler that is running on this thread.
    #[inline]
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// The options that a handler passes on to its own calls.
    pub(crate) fn inherited(self) -> Self {
        self & (Self::READ_ONLY | Self::NO_CREATE)
    }
}

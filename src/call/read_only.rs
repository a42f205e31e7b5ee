//! Read-only calls, with which the typed API keeps a grant for reads from changing any actor.
//!
//! The handler of such a call passes the restriction on to its own calls. Its handles refuse casts,
//! deletions and the methods that take `&mut self`. They cannot tell whether the call of a
//! `GenServer` writes, so the actor also rolls back a read-only call that has changed anything.
//! `init` is exempt, since a read creates its actor.

/// Why a write has failed.
pub(crate) const REFUSAL: &str = "a request that may only read has tried to change an actor; let its method take `&mut self`, or use POST with a grant for `Action::Write` of that method";

tokio::task_local! {
    static IS_READ_ONLY: bool;
}

/// Runs a handler. It may call other actors through a node, which does not know its context.
pub(crate) fn scope<F: Future>(is_read_only: bool, handler: F) -> impl Future<Output = F::Output> {
    IS_READ_ONLY.scope(is_read_only, handler)
}

/// Whether the handler of a read-only call is running on this thread.
pub(crate) fn is_in_scope() -> bool {
    IS_READ_ONLY.try_with(bool::clone).unwrap_or(false)
}

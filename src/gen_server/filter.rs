//! The allowlist of the calls that clients outside the cluster may make.

use std::fmt;

/// Selects the calls of an actor type that are public: see
/// [`GenServer::PUBLIC_CALLS`](crate::GenServer::PUBLIC_CALLS).
#[doc(alias = "allowlist")]
pub struct CallFilter<C>(pub(crate) Option<fn(&C) -> bool>);

impl<C> CallFilter<C> {
    /// Every call is public, and so is deletion.
    pub const ALL: Self = Self(None);

    /// A call is public if `is_public` returns true for it. Deletion is not public.
    pub const fn only(is_public: fn(&C) -> bool) -> Self {
        Self(Some(is_public))
    }
}

impl<C> fmt::Debug for CallFilter<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            None => "CallFilter::ALL",
            Some(_) => "CallFilter::only(..)",
        })
    }
}

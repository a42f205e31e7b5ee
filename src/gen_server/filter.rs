//! The allowlist of the calls that clients outside the cluster may make.

use std::fmt;

/// Selects the calls of an actor type that are public: see
/// [`GenServer::PUBLIC_CALLS`](crate::GenServer::PUBLIC_CALLS).
#[doc(alias = "allowlist")]
pub struct CallFilter<C> {
    pub(crate) is_public: Option<fn(&C) -> bool>,
    /// The variants whose existence and arguments are no secret.
    pub(crate) variants: &'static [&'static str],
    /// False if the type has no `PUBLIC_CALLS`, and so cannot be exposed.
    is_stated: bool,
}

impl<C> CallFilter<C> {
    /// Every call is public, and so is deletion.
    pub const ALL: Self = Self {
        is_public: None,
        variants: &[],
        is_stated: true,
    };

    pub(super) const UNSTATED: Self = Self {
        is_stated: false,
        ..Self::ALL
    };

    /// Fails the build of a program that exposes this type, unless the type has chosen a filter.
    pub(crate) const fn assert_stated(self) {
        assert!(
            self.is_stated,
            "an exposed GenServer must say which calls clients may make; add `const PUBLIC_CALLS: CallFilter<Self::Call> = CallFilter::only(|call| ..);`, or `CallFilter::ALL` to allow every call and deletion"
        );
    }

    /// A call is public if `is_public` returns true for it. Deletion is not public.
    pub const fn only(is_public: fn(&C) -> bool) -> Self {
        Self {
            is_public: Some(is_public),
            ..Self::ALL
        }
    }

    /// Lets a client learn why its values do not fit a variant with one of these serialized names.
    /// Otherwise all refusals have one text, which reveals nothing of the other calls.
    #[must_use]
    pub const fn explaining(self, variants: &'static [&'static str]) -> Self {
        Self { variants, ..self }
    }
}

impl<C> fmt::Debug for CallFilter<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.is_public {
            None => "CallFilter::ALL",
            Some(_) => "CallFilter::only(..)",
        })
    }
}

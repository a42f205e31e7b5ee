//! The error of a change that exceeds a limit of its actor.

/// A limit is exceeded. The text names it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LimitError {
    /// A limit on bytes.
    #[error("{0}")]
    TooLarge(String),
    /// A limit on the number of timers or jobs.
    #[error("{0}")]
    TooMany(String),
}

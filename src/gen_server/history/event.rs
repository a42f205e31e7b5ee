//! What the readers of a history get: events, pages of them, and errors.

use std::time::SystemTime;

use crate::error::CallError;
use crate::protocol::history::{HistoryGap, Position};

/// An event of an actor's [history](crate::History).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Event<E> {
    /// Its position, which has its number. Resume after it to get the next event.
    pub position: Position,
    /// When it was emitted, by the clock of its actor's node.
    pub time: SystemTime,
    /// What the handler has emitted.
    pub value: E,
}

/// Consecutive events of a history.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EventPage<E> {
    /// The events, oldest first.
    pub events: Vec<Event<E>>,
    /// The position before the first of them. A stream from there begins with these events.
    pub start: Position,
    /// The position of the last of them, or `start` if there are none. Continue from there.
    pub end: Position,
}

/// Why a history cannot be read from a position. Nothing has changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The next events are no longer stored: retention has dropped them, or they were lost with
    /// their nodes.
    #[error("the events up to number {} are no longer stored; resume after {resume}", resume.number())]
    Dropped {
        /// The position after which events are stored again.
        resume: Position,
    },
    /// The position is not in the actor's history. A loss of data, a deletion or an import has
    /// taken that event back, and perhaps earlier ones. Or it is another actor's.
    ///
    /// Such a position can give [`Dropped`](Self::Dropped) instead, once retention has passed its
    /// number. That happens after a power loss, and in a history that was imported after all its
    /// events had expired, or that has an event of release 0.2.17 or earlier.
    #[error(
        "the position is not in the actor's history: that event was taken back, or the actor was deleted; discard the events that were read, and read again"
    )]
    Diverged,
    /// The event at this position cannot be deserialized.
    #[error("the event {position} cannot be read: {reason}; or resume after it")]
    Unreadable {
        /// Resume after this to skip the event.
        position: Position,
        /// The text is for people.
        reason: String,
    },
    /// The actor or a page did not answer.
    // A transparent error would hide its source, and a handler could not pass it on as temporary.
    #[error("{0}")]
    Call(#[from] CallError),
}

impl From<HistoryGap> for HistoryError {
    fn from(gap: HistoryGap) -> Self {
        match gap {
            HistoryGap::Dropped(resume) => Self::Dropped { resume },
            HistoryGap::Diverged => Self::Diverged,
        }
    }
}

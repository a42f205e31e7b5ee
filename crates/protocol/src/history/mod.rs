//! Histories: the numbered events of an actor. The recent ones are in its backup, and older ones in
//! *pages*, which are records of their own.
//!
//! ```text
//!   the actor's backup    floor │ segment │ segment │ recent pages │ end ◀── append
//!                                    │         │         │ a send archives a full page
//!   page records                 1  2  3    4  5  6   ◀──┘
//!                                ▲ a send deletes the pages of a segment
//! ```
//!
//! Rule: **History** (events).
//!
//! - *Events are atomic with their change*, since they are in the same version. They are read as a
//!   committed read, so no reader sees an event that a failover can take back.
//! - *A position means one event.* Each event has a random nonce, and is appended after exactly one
//!   other. So two histories that share a position share all events before it. A reader accepts
//!   events only if they follow its own position, as in Raft's consistency check. If a power loss,
//!   a deletion or an import has taken that position back, the check fails.
//! - *A position names its history.* The high bits of the first nonce are the *tag* of the history,
//!   and each later nonce inherits them. So a position of a deleted actor is recognised even when
//!   its successor has dropped the event with that number.
//! - *No event is ever out of reach.* The version that removes a page from the recent ones puts it
//!   into the outbox, where readers find it too. It leaves the outbox when its record is stable.
//! - *No page is left behind.* The version that drops a segment has the sends that delete its
//!   pages. The key of a page contains the random id of its segment, so no later page gets it.
//! - *The cost is constant.* A backup has about one page of events, and a bounded number of
//!   segments.
//!
//! | file | job |
//! | --- | --- |
//! | `page.rs` | positions, and the format of a page |
//! | `orders.rs` | the sends that store and delete pages |
//! | `retention.rs` | the limits of a history |
//! | `stored.rs` | what an actor stores: appends, retention and deletion |
//! | `query.rs` | what a record answers to a reader |
//! | `reader.rs` | follows a history from a position, across its records |

mod orders;
mod page;
mod query;
mod reader;
mod retention;
mod stored;
#[cfg(test)]
mod tests;

pub use orders::{PageOrder, PageRun, SegmentId};
pub use page::{HistoryPage, Position, PositionError, StoredEvent};
pub use query::{ArchivedRun, HistoryQuery, HistorySlice};
pub use reader::{HistoryGap, HistoryReader, ReadProgress};
pub use retention::Retention;
pub(crate) use stored::PageEnd;
pub use stored::{
    EVENT_BYTES_MAX, EXPIRY_TIMER, EditContext, HistoryEdit, NewEvent, PAGE_BYTES, Segment,
    StoredHistory,
};

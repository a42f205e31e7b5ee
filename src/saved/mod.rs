//! The form in which an actor leaves and enters a cluster: in an export, an import or a backup.
//! `tests/wire` pins its bytes, and `backup/format/` converts it to JSON.
//!
//! `actor.rs` has the whole actor. Its parts are in `timer.rs`, `sends.rs`, `job.rs`,
//! `dead_letter.rs`, `history.rs` and `table.rs`. `type_names.rs` names the type of a key.

mod actor;
mod dead_letter;
mod history;
mod job;
mod sends;
mod table;
mod timer;
mod type_names;

use serde::Serialize;

use crate::protocol::codec;

pub use crate::protocol::types::PAGE_TYPES;
pub use actor::{FENCED, Saved, SavedContent, SavedState};
pub use dead_letter::{SavedDeadLetter, SavedWork};
pub use history::{SavedEvent, SavedHistory, SavedSegment};
pub use job::SavedJob;
pub use sends::{SavedHighWaterMark, SavedSend, SavedSendState};
pub use table::SavedTable;
pub use timer::SavedTimer;
pub(crate) use type_names::{kind_of, name_of};

/// Serializes a value by position, such as the content of an actor.
pub(crate) fn serialize(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::write(message, &mut bytes).expect("our own messages can be serialized");
    bytes
}

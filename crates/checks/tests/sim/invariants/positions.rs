//! E1 of `docs/internals/ARCHITECTURE.md`: a position means one event, and a reader gets the event
//! that follows its position.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use statekeeper_protocol::history::Position;
use statekeeper_protocol::types::Key;

use super::Verdict;

/// The content of an event: its id, and that of the event before it, or 0.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct EventData {
    pub previous: u64,
    pub id: u64,
}

#[derive(Debug, Default)]
pub struct Positions {
    /// By actor and position: the event that was read there.
    events: HashMap<(usize, Position), u64>,
    /// All pages that were ever stored.
    pub pages: BTreeSet<Key>,
}

impl Positions {
    /// A reader gets an event. `seen` is its last one, unless it has skipped a gap.
    pub fn read(
        &mut self,
        account: usize,
        position: Position,
        EventData { previous, id }: EventData,
        seen: Option<u64>,
    ) -> Verdict {
        let first = *self.events.entry((account, position)).or_insert(id);
        if first != id {
            return Err(format!(
                "E1: position {position} of account {account} means the events {first} and {id}"
            ));
        }
        match seen.filter(|seen| *seen != previous) {
            Some(seen) => Err(format!(
                "E1: a reader of account {account} gets event {id} after {seen}, not after {previous}"
            )),
            None => Ok(()),
        }
    }
}

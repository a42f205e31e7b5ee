//! The chat rooms. A room is one actor that holds its latest lines.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

use super::services::{Analytics, Database, Log, Reporting};

/// How many lines a room keeps. The database keeps more.
const LINES_MAX: usize = 200;
/// How many line ids a room remembers, to deduplicate resent lines.
const IDS_MAX: usize = 2_000;
/// The longest line and the longest name, in characters.
const TEXT_MAX: usize = 500;
const NAME_MAX: usize = 40;

/// A room.
pub(crate) struct Room;

/// One line of a room.
#[derive(Clone, Serialize, Deserialize, PartialEq, Debug)]
pub(crate) struct Line {
    /// The line's sequence number in its room, from 1.
    pub(crate) number: u64,
    pub(crate) name: String,
    pub(crate) text: String,
}

/// The state of a room.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct Lines {
    last: u64,
    lines: VecDeque<Line>,
    ids: VecDeque<u64>,
}

/// The calls of a room.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// Posts a line. Idempotent: the same id posts once, however often it is sent.
    Say {
        id: u64,
        name: String,
        text: String,
        to: ReplyTo<Result<(), String>>,
    },
    /// The lines after that number.
    After(u64, ReplyTo<Vec<Line>>),
}

impl GenServer for Room {
    const NAME: &'static str = "chat.room";
    type State = Lines;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Lines, BoxError> {
        Ok(Lines::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        room: &mut Lines,
    ) -> Result<Answer, BoxError> {
        let (id, name, text, to) = match call {
            Call::Say { id, name, text, to } => (id, name, text, to),
            Call::After(number, to) => {
                let lines = room.lines.iter().filter(|line| line.number > number);
                return Ok(to.reply(&lines.cloned().collect())?.unchanged());
            }
        };
        if room.ids.contains(&id) {
            return to.reply(&Ok(()));
        }
        if text.is_empty() || text.chars().count() > TEXT_MAX || name.chars().count() > NAME_MAX {
            return to.refuse("a line has 1 to 500 characters, and a name up to 40".into());
        }
        room.last += 1;
        let number = room.last;
        let line = Line { number, name, text };
        // These casts are sent once the line is backed up.
        cx.server::<Log>("all")
            .cast(format!("{}: {}", cx.key(), line.name))?;
        cx.server::<Database>(cx.key()).cast(line.clone().into())?;
        cx.server::<Analytics>("all")
            .cast(line.name.clone().into())?;
        cx.server::<Reporting>("all")
            .cast(line.name.clone().into())?;
        keep(&mut room.lines, line, LINES_MAX);
        keep(&mut room.ids, id, IDS_MAX);
        to.reply(&Ok(()))
    }
}

/// Appends an item, and drops the oldest if there are too many.
pub(crate) fn keep<T>(all: &mut VecDeque<T>, last: T, most: usize) {
    if all.len() == most {
        all.pop_front();
    }
    all.push_back(last);
}

//! The chat rooms. A room is one actor, and its lines are its events.

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, History, ReplyTo, Retention};

use super::services::{Analytics, Log, Reporting, Talk};

/// A room.
pub(crate) struct Room;

/// One line of a room.
#[derive(Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// Posts a line.
#[derive(Serialize, Deserialize)]
pub(crate) struct Say(pub(crate) Line, pub(crate) ReplyTo<Result<(), String>>);

impl History for Room {
    type Event = Line;
    const RETENTION: Retention = Retention::UNLIMITED.count(100_000);
}

impl GenServer for Room {
    const NAME: &'static str = "chat.room";
    type State = ();
    type Call = Say;

    async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        Say(line, to): Say,
        (): &mut (),
    ) -> Result<Answer, BoxError> {
        let Line { name, text } = &line;
        if text.is_empty() || text.chars().count() > 500 || name.chars().count() > 40 {
            return to.refuse("a line has 1 to 500 characters, and a name up to 40".into());
        }
        cx.emit(&line)?;
        // These casts are sent once the line is backed up.
        cx.server::<Log>("all")
            .cast(format!("{}: {name}", cx.key()))?;
        cx.server::<Analytics>("all")
            .cast(Talk::Said(name.clone()))?;
        cx.server::<Reporting>("all")
            .cast(Talk::Said(name.clone()))?;
        to.reply(&Ok(()))
    }
}

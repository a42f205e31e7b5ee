//! The chat rooms. A room is one actor, and its lines are its events.

use serde::{Deserialize, Serialize};
use statekeeper::{Context, Reply, Retention};

use super::services::{Analytics, Log, Reporting};

/// A room.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Room(());

/// One line of a room.
#[derive(Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) text: String,
}

#[statekeeper::actor(name = "chat.room", event = Line)]
impl Room {
    const RETENTION: Retention = Retention::UNLIMITED.count(100_000);

    /// Posts a line.
    pub(crate) fn say(&mut self, cx: &Context<Self>, line: Line) -> Reply<(), String> {
        if !(1..=500).contains(&line.text.chars().count()) || line.name.chars().count() > 40 {
            return Err("a line has 1 to 500 characters, and a name up to 40".into());
        }
        cx.emit(&line)?;
        // These casts are sent once the line is backed up.
        let (name, event) = (line.name.clone(), format!("{}: {}", cx.key(), line.name));
        cx.actor::<Log>("all").print(event).cast()?;
        cx.actor::<Analytics>("all").said(name).cast()?;
        Ok(cx.actor::<Reporting>("all").said(line.name).cast()?)
    }
}

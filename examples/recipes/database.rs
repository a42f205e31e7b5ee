// A player whose points are in a database as well.

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context};

#[derive(Serialize, Deserialize)]
pub struct Player(i64);

#[statekeeper::actor(name = "player", services = Table)]
impl Player {
    const ON_DISK: bool = false;

    fn init(cx: &Context<Self>, table: &Table) -> Result<Self, BoxError> {
        table.points(cx.key()).map(Self) // SELECT points FROM players WHERE name = …
    }

    pub fn reward(&mut self, cx: &Context<Self>, table: &Table, more: i64) -> Result<(), BoxError> {
        self.0 = self.0.checked_add(more).ok_or("too many points")?;
        // UPDATE players SET points = …, version = … WHERE name = … AND version <= …
        table.update(cx.key(), cx.version(), self.0)
    }
}

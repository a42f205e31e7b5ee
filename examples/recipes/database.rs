// A player whose points are in a database as well.

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

pub struct Player(pub Table);

#[derive(Serialize, Deserialize)]
pub struct Reward(pub i64, pub ReplyTo<i64>);

impl GenServer for Player {
    const NAME: &'static str = "player";
    const ON_DISK: bool = false;
    type State = i64;
    type Call = Reward;

    async fn init(&self, cx: &Context<Self>) -> Result<i64, BoxError> {
        self.0.points(cx.key()) // SELECT points FROM players WHERE name = …
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        Reward(more, to): Reward,
        points: &mut i64,
    ) -> Result<Answer, BoxError> {
        *points += more;
        // UPDATE players SET points = …, version = … WHERE name = … AND version <= …
        self.0.update(cx.key(), cx.version(), *points)?;
        to.reply(points)
    }
}

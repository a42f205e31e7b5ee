//! The player of the benches, and the same player as a plain ractor actor, which is the floor of
//! the comparison.

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use ractor_cluster::RactorMessage;
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

/// The actor type of the players. With `GUEST`, it is the same type under another name, so that a
/// node can host both, one of them with shared ractor actors.
pub struct Points<const GUEST: bool>;

pub type Player = Points<false>;
pub type Guest = Points<true>;

#[derive(Serialize, Deserialize)]
pub enum Call {
    Reward(i64, ReplyTo<i64>),
    Points(ReplyTo<i64>),
}

impl<const GUEST: bool> GenServer for Points<GUEST> {
    const NAME: &'static str = if GUEST { "guest" } else { "player" };
    const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
    type State = i64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        points: &mut i64,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Reward(amount, to) => {
                *points += amount;
                to.reply(points)
            }
            Call::Points(to) => to.reply(points),
        }
    }
}

/// The floor: the same player as a plain ractor actor.
pub struct Plain;

#[derive(RactorMessage)]
pub struct Reward(pub i64, pub RpcReplyPort<i64>);

impl Actor for Plain {
    type Msg = Reward;
    type State = i64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Reward>, (): ()) -> Result<i64, ActorProcessingErr> {
        Ok(0)
    }

    async fn handle(
        &self,
        _: ActorRef<Reward>,
        Reward(n, port): Reward,
        total: &mut i64,
    ) -> Result<(), ActorProcessingErr> {
        *total += n;
        Ok(port.send(*total)?)
    }
}

/// A name of 16 bytes.
pub fn name(kind: &str, number: usize) -> String {
    format!("{kind}{number:0width$}", width = 16 - kind.len())
}

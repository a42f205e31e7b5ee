//! The whole framework in one file: an actor type, a node, a cluster, calls by key.
//!
//! ```text
//! cargo run --example players -- one        # in one terminal
//! cargo run --example players -- two one    # in another: joins the first, rewards some players
//! ```

use std::error::Error;

use serde::{Deserialize, Serialize};

use statekeeper::{Answer, BoxError, CallError, Context, Epoch, GenServer, Node, ReplyTo};

/// The actor type: each player is one actor of it, unique in the cluster.
struct Player;

/// The state of a player. It is backed up on another node before every reply.
#[derive(Serialize, Deserialize)]
struct Points(i64);

/// The calls of a player.
#[derive(Serialize, Deserialize)]
enum Call {
    Reward(i64, ReplyTo<Result<i64, Robbery>>),
    Total(ReplyTo<i64>),
}

/// Why a player refuses a reward.
#[derive(Debug, Serialize, Deserialize)]
struct Robbery;

impl GenServer for Player {
    const NAME: &'static str = "example.player";
    type State = Points;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Points, BoxError> {
        Ok(Points(0))
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        points: &mut Points,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Reward(amount, to) if amount < 0 => to.refuse(Robbery),
            Call::Reward(amount, to) => {
                points.0 = points.0.saturating_add(amount);
                to.reply(&Ok(points.0))
            }
            Call::Total(to) => to.reply(&points.0),
        }
    }

    fn is_read(call: &Call) -> bool {
        matches!(call, Call::Total(_))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let name = args.next().ok_or("usage: players NAME [PEER]")?;

    let node = Node::builder(name).disk().register(Player).start().await?;
    println!("{} listens on {}", node.name(), node.addr());

    match args.next() {
        Some(peer) => {
            node.connect(&peer).await?;
            reward_players(&node).await?;
        }
        None => serve(&node).await,
    }

    // Hands everything over to the others: nothing is lost.
    node.leave().await?;
    Ok(())
}

/// Calls players by name, wherever they are.
async fn reward_players(node: &Node) -> Result<(), CallError> {
    for (player, amount) in [("alice", 5), ("bob", 7), ("alice", 2), ("bob", -1)] {
        let server = node.actor::<Player>(player);
        match server.call(|to| Call::Reward(amount, to)).await? {
            Ok(total) => println!("{player} has {total} points"),
            Err(Robbery) => println!("{player} is to be rewarded, not robbed"),
        }
    }

    let bob = node.actor::<Player>("bob");
    println!("bob still has {} points", bob.call(Call::Total).await?);

    if let Some(found) = node.whereis::<Player>("bob").await? {
        println!(
            "bob lives on {:?}, his points also on {:?}",
            found.node, found.keepers
        );
    }
    Ok(())
}

/// Serves until all other nodes have left the cluster.
async fn serve(node: &Node) {
    // Every membership change starts a new epoch. In the first one, no other node has joined yet.
    node.wait_for(|view| view.epoch > Epoch(1) && view.members.len() == 1)
        .await;
    println!("the others have left; what they had is here until this node ends, too");
}

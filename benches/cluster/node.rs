//! A statekeeper node with the players of all paths. Besides `measure`, it has these commands:
//!
//! ```text
//!   prepare INDEX  ->  ready                   creates the players that live on this node
//!   allocations    ->  how many there were so far, or null
//!   given          ->  [COUNT,...]             its rewards to the players whom all nodes call
//!   add GIVEN      ->  added                   adds the answer of another node to its own
//!   check          ->  right, or wrong REASON  compares each player's total with its rewards
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ractor::{Actor, ActorRef};
use smol_str::SmolStr;
use statekeeper::config::Config;
use statekeeper::{GenServer, Node};
use statekeeper_harness::bench::fleet::NODES;
use statekeeper_harness::bench::load::{PLAYERS, Workload, measure};
use statekeeper_harness::bench::node::{serve, unknown};
use statekeeper_harness::bench::player::{Call, Guest, Plain, Player, Reward, name};
use statekeeper_harness::bench::{Res, json};

use super::path::Path;
use super::profile::Profiles;
use crate::allocator;

struct Bench {
    node: Node,
    plain: Vec<ActorRef<Reward>>,
    /// Players that live on this node.
    local: Players,
    /// Players that live on this node, and share a few ractor actors.
    guests: Players,
    /// Players that are spread evenly over the three nodes.
    spread: Players,
    /// Like `spread`, with larger states.
    profiles: Players,
}

impl Bench {
    /// The rewards that this node has given to the players whom all nodes call.
    fn given(&self) -> impl Iterator<Item = &AtomicU64> {
        self.spread.given.iter().chain(&self.profiles.given)
    }

    async fn check(&self) -> Res<()> {
        self.local.check::<Player>(&self.node).await?;
        self.guests.check::<Guest>(&self.node).await?;
        self.profiles.check::<Profiles>(&self.node).await?;
        self.spread.check::<Player>(&self.node).await
    }
}

struct Players {
    /// Stored contiguously, since real clients have the keys of their players at hand.
    keys: Vec<SmolStr>,
    /// How many rewards of 1 each player got.
    given: Vec<AtomicU64>,
}

impl Players {
    fn new(kind: &str) -> Self {
        Self {
            keys: (0..PLAYERS)
                .map(|number| name(kind, number).into())
                .collect(),
            given: (0..PLAYERS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    async fn reward<G: PlayerType>(&self, node: &Node, at: usize) -> Res<()> {
        let player = node.actor::<G>(&self.keys[at]);
        player.call(|to| Call::Reward(1, to)).await?;
        self.given[at].fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn points<G: PlayerType>(&self, node: &Node, at: usize) -> Res<i64> {
        Ok(node.actor::<G>(&self.keys[at]).call(Call::Points).await?)
    }

    /// Checks every player's total: no reward is lost or duplicated.
    async fn check<G: PlayerType>(&self, node: &Node) -> Res<()> {
        for (at, given) in self.given.iter().enumerate() {
            let given = i64::try_from(given.load(Ordering::Relaxed))?;
            let points = self.points::<G>(node, at).await?;
            if points != given {
                let key = &self.keys[at];
                return Err(format!("{key} has {points} points, and was given {given}").into());
            }
        }
        Ok(())
    }
}

/// All actor types take the same calls.
trait PlayerType: GenServer<Call = Call> {}

impl<G: GenServer<Call = Call>> PlayerType for G {}

pub(crate) async fn run(name: &str, backups: usize) -> Res<()> {
    let mut config = Config::new(name);
    config.call_timeout = Duration::from_secs(60);
    config.backups = backups;
    let builder = Node::builder(config)
        .no_disk()
        .register(Player {})
        .register(Profiles);
    let node = builder.register_shared(Guest {}).start().await?;
    let mut bench = None;
    serve(&node, async |words| match *words {
        ["prepare", index] => {
            bench = Some(Arc::new(prepare(node.clone(), index.parse()?).await?));
            Ok("ready".into())
        }
        _ => answer(bench.clone().ok_or("no players")?, words).await,
    })
    .await
}

async fn answer(bench: Arc<Bench>, words: &[&str]) -> Res<String> {
    match *words {
        ["measure", path, in_flight, ms] => {
            let path = path.parse()?;
            json(&measure(in_flight.parse()?, ms.parse()?, Calls { bench, path }).await?)
        }
        ["allocations"] => json(&allocator::count()),
        ["given"] => json(&Vec::from_iter(bench.given())),
        ["add", given] => {
            for (own, count) in bench.given().zip(serde_json::from_str::<Vec<u64>>(given)?) {
                own.fetch_add(count, Ordering::Relaxed);
            }
            Ok("added".into())
        }
        ["check"] => Ok(match bench.check().await {
            Ok(()) => "right".into(),
            Err(reason) => format!("wrong {reason}"),
        }),
        _ => Err(unknown(words)),
    }
}

/// Creates the players that live on this node.
async fn prepare(node: Node, index: usize) -> Res<Bench> {
    let [local, guests, spread, profiles] =
        ["local", "guest", "spread", "profile"].map(Players::new);
    let mut plain = Vec::new();
    for at in (index..PLAYERS).step_by(NODES) {
        spread.points::<Player>(&node, at).await?;
        profiles.points::<Profiles>(&node, at).await?;
    }
    if index == 0 {
        for at in 0..PLAYERS {
            local.points::<Player>(&node, at).await?;
            guests.points::<Guest>(&node, at).await?;
            plain.push(Actor::spawn(None, Plain, ()).await?.0);
        }
    }
    Ok(Bench {
        node,
        plain,
        local,
        guests,
        spread,
        profiles,
    })
}

/// The calls of one path.
struct Calls {
    bench: Arc<Bench>,
    path: Path,
}

impl Workload for Calls {
    async fn request(&self, at: usize) -> Res<()> {
        let (bench, node) = (&*self.bench, &self.bench.node);
        match self.path {
            Path::Floor => _ = ractor::call!(bench.plain[at], |port| Reward(1, port))?,
            Path::Local | Path::LocalTwo => bench.local.reward::<Player>(node, at).await?,
            Path::Guests => bench.guests.reward::<Guest>(node, at).await?,
            Path::Spread | Path::SpreadThread | Path::Everywhere => {
                bench.spread.reward::<Player>(node, at).await?;
            }
            Path::Mixed if rand::random_ratio(1, 4) => {
                bench.profiles.reward::<Profiles>(node, at).await?;
            }
            Path::Mixed => _ = bench.profiles.points::<Profiles>(node, at).await?,
            Path::Reads => _ = bench.local.points::<Player>(node, at).await?,
            Path::GuestReads => _ = bench.guests.points::<Guest>(node, at).await?,
            Path::Naive | Path::Erlang | Path::ErlangBatched | Path::Redis => {
                return Err("that is a path of another system".into());
            }
        }
        Ok(())
    }
}

//! A statekeeper node in its own process. The first of the three nodes checks the totals.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ractor::{Actor, ActorRef};
use smol_str::SmolStr;
use statekeeper::config::Config;
use statekeeper::{GenServer, Node};

use crate::harness::Res;
use crate::harness::load::{Give, PLAYERS, closed_loop, order};
use crate::harness::player::{Call, Guest, Plain, Player, Reward, name};
use crate::harness::process::lines;
use crate::profile::Profiles;

/// How many nodes a cluster has.
pub(crate) const NODES: usize = 3;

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
        let player = node.server::<G>(&self.keys[at]);
        player.call(|to| Call::Reward(1, to)).await?;
        self.given[at].fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn points<G: PlayerType>(&self, node: &Node, at: usize) -> Res<i64> {
        Ok(node.server::<G>(&self.keys[at]).call(Call::Points).await?)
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

/// The kind of request that the clients make.
#[derive(Clone, Copy)]
enum Workload {
    Floor,
    Local,
    Guests,
    Spread,
    Mixed,
    Reads,
    GuestReads,
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "floor" => Ok(Self::Floor),
            "local" => Ok(Self::Local),
            "guests" => Ok(Self::Guests),
            "spread" => Ok(Self::Spread),
            "mixed" => Ok(Self::Mixed),
            "reads" => Ok(Self::Reads),
            "guest-reads" => Ok(Self::GuestReads),
            other => Err(format!("no such path: {other}")),
        }
    }
}

/// Runs the node `index` of its cluster, called `name`, until its input ends.
pub(crate) async fn run(name: &str, index: usize, backups: usize) -> Res<()> {
    let config = Config {
        call_timeout: Duration::from_secs(60),
        backups,
        ..Config::new(name)
    };
    let builder = Node::builder(config).register(Player {}).register(Profiles);
    let node = builder.register_shared(Guest {}).start().await?;
    println!("up");
    let mut lines = lines();
    let bench = loop {
        let line = lines.recv().await.ok_or("no order")?;
        match line.split_once(' ') {
            Some(("connect", peer)) => {
                node.connect(peer).await?;
                println!("connected");
            }
            _ => break Arc::new(prepare(node, index).await?),
        }
    };
    println!("ready");
    while let Some(line) = lines.recv().await {
        if line == "check" {
            let node = &bench.node;
            let checked = bench.local.check::<Player>(node).await;
            let checked = checked.and(bench.guests.check::<Guest>(node).await);
            let checked = checked.and(bench.profiles.check::<Profiles>(node).await);
            match checked.and(bench.spread.check::<Player>(node).await) {
                Ok(()) => println!("right"),
                Err(reason) => println!("wrong {reason}"),
            }
            continue;
        }
        if line == "given" {
            let counts = bench
                .given()
                .map(|it| it.load(Ordering::Relaxed).to_string());
            println!("{}", Vec::from_iter(counts).join(" "));
            continue;
        }
        if let Some(of_peer) = line.strip_prefix("given ") {
            for (own, count) in bench.given().zip(of_peer.split(' ')) {
                own.fetch_add(count.parse()?, Ordering::Relaxed);
            }
            println!("added");
            continue;
        }
        if line == "allocations" {
            println!("{}", crate::allocations::count());
            continue;
        }
        let (workload, in_flight, wait) = order(&line)?;
        let (bench, workload) = (bench.clone(), workload.parse()?);
        let sample = closed_loop(in_flight, wait, Arc::new(Clients { bench, workload }));
        println!("{}", sample.await?);
    }
    let _ = bench.node.leave().await;
    Ok(())
}

/// Creates the players that live on this node.
async fn prepare(node: Node, index: usize) -> Res<Bench> {
    node.wait_for(|view| view.members.len() == NODES).await;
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

struct Clients {
    bench: Arc<Bench>,
    workload: Workload,
}

impl Give for Clients {
    async fn give(&self, at: usize) -> Res<()> {
        let Bench {
            node,
            plain,
            local,
            guests,
            spread,
            profiles,
        } = &*self.bench;
        match self.workload {
            Workload::Floor => {
                ractor::call!(plain[at], |port| Reward(1, port))?;
            }
            Workload::Local => local.reward::<Player>(node, at).await?,
            Workload::Guests => guests.reward::<Guest>(node, at).await?,
            Workload::Spread => spread.reward::<Player>(node, at).await?,
            Workload::Mixed if rand::random_ratio(1, 4) => {
                profiles.reward::<Profiles>(node, at).await?
            }
            Workload::Mixed => {
                profiles.points::<Profiles>(node, at).await?;
            }
            Workload::Reads => {
                local.points::<Player>(node, at).await?;
            }
            Workload::GuestReads => {
                guests.points::<Guest>(node, at).await?;
            }
        }
        Ok(())
    }
}

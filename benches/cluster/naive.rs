//! The naive baseline, with ractor_cluster alone. Each player is a ractor actor. For each reward it
//! calls a keeper on the other node, and replies when that call returns. There are no views, leases
//! or request ids.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, pg};
use ractor_cluster::{IncomingEncryptionMode, NodeServer, RactorClusterMessage, client_connect};
use statekeeper_harness::bench::load::{PLAYERS, Workload, measure};
use statekeeper_harness::bench::node::{answer_lines, unknown};
use statekeeper_harness::bench::player::{Reward, name};
use statekeeper_harness::bench::{Res, json};

use crate::allocator;

/// The number of keepers on the other node. Each player uses one of them.
const KEEPERS: usize = 16;
const COOKIE: &str = "a benchmark on loopback";
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);

struct Keeper;

#[derive(RactorClusterMessage)]
enum Keep {
    #[rpc]
    Put(String, i64, RpcReplyPort<bool>),
    #[rpc]
    Get(String, RpcReplyPort<i64>),
}

impl Actor for Keeper {
    type Msg = Keep;
    type State = HashMap<String, i64>;
    type Arguments = ();

    async fn pre_start(
        &self,
        _: ActorRef<Keep>,
        (): (),
    ) -> Result<HashMap<String, i64>, ActorProcessingErr> {
        Ok(HashMap::new())
    }

    async fn handle(
        &self,
        _: ActorRef<Keep>,
        message: Keep,
        records: &mut HashMap<String, i64>,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Keep::Put(name, points, port) => {
                records.insert(name, points);
                Ok(port.send(true)?)
            }
            Keep::Get(name, port) => Ok(port.send(records.get(&name).copied().unwrap_or(0))?),
        }
    }
}

struct Player {
    name: String,
    keeper: ActorRef<Keep>,
}

impl Actor for Player {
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
        ractor::call!(self.keeper, Keep::Put, self.name.clone(), *total)?;
        Ok(port.send(*total)?)
    }
}

fn group(keeper: usize) -> String {
    format!("keeper{keeper}")
}

async fn server(name: &str, port: u16) -> Res<ActorRef<ractor_cluster::NodeServerMessage>> {
    let server = NodeServer::new(
        port,
        COOKIE.to_owned(),
        name.to_owned(),
        "localhost".to_owned(),
        Some(IncomingEncryptionMode::Raw),
        None,
    );
    let server = server.with_listen_addr("127.0.0.1".parse::<std::net::IpAddr>()?);
    Ok(Actor::spawn(None, server, ()).await?.0)
}

/// Runs the node of the keepers. It answers any line with its allocations.
pub(crate) async fn keepers(port: u16) -> Res<()> {
    server("keepers", port).await?;
    for keeper in 0..KEEPERS {
        let (actor, _) = Actor::spawn(None, Keeper, ()).await?;
        pg::join(group(keeper), vec![actor.get_cell()]);
    }
    answer_lines(async |_| json(&allocator::count())).await
}

/// Runs the node of the players, which also has the clients.
pub(crate) async fn owner(port: u16) -> Res<()> {
    let server = server("owner", 0).await?;
    client_connect(&server, ("127.0.0.1", port)).await?;
    let mut keepers: Vec<ActorRef<Keep>> = Vec::new();
    let found = async {
        while keepers.len() < KEEPERS {
            match pg::get_members(&group(keepers.len())).into_iter().next() {
                Some(cell) => keepers.push(cell.into()),
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::time::timeout(DISCOVERY_TIMEOUT, found).await?;
    let mut players = Vec::new();
    for number in 0..PLAYERS {
        let player = Player {
            name: name("naive", number),
            keeper: keepers[number % KEEPERS].clone(),
        };
        players.push(Actor::spawn(None, player, ()).await?.0);
    }
    let given = (0..PLAYERS).map(|_| AtomicI64::new(0)).collect();
    let players = Players {
        players: players.into(),
        given,
    };
    answer_lines(async |words| match *words {
        ["measure", _, in_flight, ms] => {
            json(&measure(in_flight.parse()?, ms.parse()?, players.clone()).await?)
        }
        ["allocations"] => json(&allocator::count()),
        ["check"] => check(&keepers, &players.given).await,
        _ => Err(unknown(words)),
    })
    .await
}

#[derive(Clone)]
struct Players {
    players: Arc<[ActorRef<Reward>]>,
    /// How many rewards of 1 each player got.
    given: Arc<[AtomicI64]>,
}

impl Workload for Players {
    async fn request(&self, at: usize) -> Res<()> {
        ractor::call!(self.players[at], |port| Reward(1, port))?;
        self.given[at].fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

async fn check(keepers: &[ActorRef<Keep>], given: &[AtomicI64]) -> Res<String> {
    for (number, given) in given.iter().enumerate() {
        let name = name("naive", number);
        let kept = ractor::call!(keepers[number % KEEPERS], Keep::Get, name.clone())?;
        let given = given.load(Ordering::Relaxed);
        if kept != given {
            return Ok(format!(
                "wrong {name} has {kept} points, and was given {given}"
            ));
        }
    }
    Ok("right".to_owned())
}

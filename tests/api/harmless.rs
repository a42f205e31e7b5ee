//! Harmless sends, timers and requests are not taken for poison messages. Real poison needs
//! processes: see `tests/system/processes/cluster/poison_messages.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo, Server};

use crate::support::slow::skip_at_quick_depth;
use crate::support::{WAIT_TIMEOUT, until};

type Res<T = ()> = Result<T, BoxError>;

/// An actor that counts. Its handlers share a gate with the test.
#[derive(Clone, Default)]
struct Counter(Arc<Gate>);

#[derive(Default)]
struct Gate {
    /// How many handlers have reached it.
    arrivals: AtomicUsize,
    is_open: AtomicBool,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Count(ReplyTo<()>),
    /// Sends the shop an order, which it confirms with a `Count`.
    Order(ReplyTo<()>),
    Take(String),
    /// Sends this actor a `Wait`.
    SendWait(String, ReplyTo<()>),
    /// Counts once the gate is open.
    Wait(ReplyTo<()>),
    /// Sets a timer for `Retry`.
    SetTimer(ReplyTo<()>),
    /// Counts if the gate is open, and otherwise fails with a temporary error.
    Retry,
}

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, count: &mut u64) -> Res<Answer> {
        let to = match call {
            Call::Count(to) => {
                *count += 1;
                to
            }
            Call::Order(to) => cx
                .send::<Self>("shop", Call::Take(cx.key().to_owned()))
                .map(|_| to)?,
            Call::Take(customer) => {
                cx.send::<Self>(&customer, Call::Count(ReplyTo::NOBODY))?;
                ReplyTo::NOBODY
            }
            Call::SendWait(key, to) => cx
                .send::<Self>(&key, Call::Wait(ReplyTo::NOBODY))
                .map(|_| to)?,
            Call::Wait(to) => {
                self.0.arrivals.fetch_add(1, SeqCst);
                while !self.0.is_open.load(SeqCst) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                *count += 1;
                to
            }
            Call::SetTimer(to) => cx.send_after(Duration::ZERO, Call::Retry).map(|_| to)?,
            Call::Retry => {
                self.0.arrivals.fetch_add(1, SeqCst);
                if !self.0.is_open.load(SeqCst) {
                    return Err(CallError::Overloaded.into());
                }
                *count += 1;
                ReplyTo::NOBODY
            }
        };
        to.reply(&())
    }
}

impl Gate {
    async fn has(&self, arrivals: usize) {
        let has = async || self.arrivals.load(SeqCst) >= arrivals;
        until("a handler reaches the gate", has).await;
    }
}

async fn cluster(nodes: usize, has_disks: bool) -> Res<(Cluster, Arc<Gate>)> {
    let counter = Counter::default();
    let gate = Arc::clone(&counter.0);
    let cluster = Cluster::start(nodes, move |mut config| {
        config.call_timeout = WAIT_TIMEOUT;
        let builder = Node::builder(config).register(counter.clone());
        if has_disks { builder.disk() } else { builder }
    });
    Ok((cluster.await?, gate))
}

fn actor(cluster: &Cluster, node: usize, key: &str) -> Server<Counter> {
    cluster.node(node).server(key).retry_for(WAIT_TIMEOUT)
}

/// The number of the node on which an actor runs, as node 0 sees it.
async fn owner(cluster: &Cluster, key: &str) -> Res<usize> {
    let found = cluster.node(0).whereis::<Counter>(key).await?;
    let owner = found.and_then(|it| it.node).ok_or("it is not active")?;
    let nodes = 0..cluster.node(0).view().members.len();
    Ok(nodes
        .into_iter()
        .find(|it| *cluster.node(*it).name() == owner)
        .ok_or("no such node")?)
}

/// Partitions a node until the others have evicted it.
async fn evict(cluster: &Cluster, node: usize) {
    let others = [(node + 1) % 3, (node + 2) % 3];
    others.iter().for_each(|other| cluster.cut(node, *other));
    let other = cluster.node(others[0]);
    other.wait_for(|view| view.members.len() == 2).await;
    cluster.heal();
}

async fn has_counted(cluster: &Cluster, keys: &[&str], expected: u64) {
    until("all is counted once", async || {
        let mut total = 0;
        for key in keys {
            total += actor(cluster, 0, key)
                .state()
                .await
                .ok()
                .flatten()
                .unwrap_or(0);
        }
        total == expected
    })
    .await;
}

#[tokio::test]
async fn sends_arrive_through_faults_in_quick_succession() -> Res {
    let (cluster, _) = cluster(3, true).await?;
    let customers = ["a", "b", "c", "d"];
    for round in 0..5 {
        for customer in customers.iter().cycle().take(8) {
            actor(&cluster, round % 3, customer)
                .sure()
                .call(Call::Order)
                .await?;
        }
        match round {
            0..3 => cluster.restart(round).await?,
            3 => {
                cluster.power_off().await;
                cluster.power_on().await?;
            }
            _ => evict(&cluster, 1).await,
        }
        cluster.ready().await?;
    }
    has_counted(&cluster, &customers, 40).await;
    Ok(())
}

#[tokio::test]
async fn a_send_survives_a_graceful_restart_of_its_sender_and_a_crash_in_its_handler() -> Res {
    let (cluster, gate) = cluster(3, false).await?;
    actor(&cluster, 1, "receiver").call(Call::Count).await?;
    let sender = actor(&cluster, 0, "sender");
    sender
        .call(|to| Call::SendWait("receiver".into(), to))
        .await?;
    gate.has(1).await;
    cluster.node(0).leave().await?;
    cluster.restart(0).await?;
    for arrivals in 2..=3 {
        cluster.ready().await?;
        cluster.restart(owner(&cluster, "receiver").await?).await?;
        gate.has(arrivals).await;
    }
    gate.is_open.store(true, SeqCst);
    has_counted(&cluster, &["receiver"], 2).await;
    Ok(())
}

/// A solo node has no peer that could witness its graceful shutdown.
#[tokio::test]
async fn a_slow_send_survives_any_number_of_graceful_restarts() -> Res {
    let (counter, data) = (Counter::default(), tempfile::tempdir()?);
    for arrivals in 1..=6 {
        let mut config = Config::new("solo");
        config.data = Some(data.path().to_owned());
        let builder = Node::builder(config).register(counter.clone());
        let node = builder.solo().disk().start().await?;
        let ann = node.server::<Counter>("ann").retry_for(WAIT_TIMEOUT);
        if arrivals == 1 {
            ann.call(|to| Call::SendWait("ann".into(), to)).await?;
        }
        counter.0.has(arrivals).await;
        if arrivals == 6 {
            counter.0.is_open.store(true, SeqCst);
            until("it counts", async || ann.state().await == Ok(Some(1))).await;
        }
        node.leave().await?;
        node.stopped().await;
    }
    Ok(())
}

#[tokio::test]
async fn a_send_whose_nodes_are_evicted_but_live_is_not_quarantined() -> Res {
    skip_at_quick_depth!();
    let (cluster, gate) = cluster(3, false).await?;
    actor(&cluster, 0, "ann")
        .call(|to| Call::SendWait("ann".into(), to))
        .await?;
    for arrivals in 1..=4 {
        gate.has(arrivals).await;
        cluster.ready().await?;
        evict(&cluster, owner(&cluster, "ann").await?).await;
        cluster.ready().await?;
    }
    gate.is_open.store(true, SeqCst);
    has_counted(&cluster, &["ann"], 1).await;
    Ok(())
}

#[tokio::test]
async fn a_timer_is_not_blamed_for_the_crashes_of_another_node() -> Res {
    let (cluster, gate) = cluster(3, false).await?;
    actor(&cluster, 0, "ann").call(Call::SetTimer).await?;
    for _ in 0..4 {
        gate.has(gate.arrivals.load(SeqCst) + 1).await;
        cluster.restart(2).await?;
        cluster.ready().await?;
    }
    gate.is_open.store(true, SeqCst);
    has_counted(&cluster, &["ann"], 1).await;
    Ok(())
}

/// Only the first request reaches its handler on the crashed nodes.
#[tokio::test]
async fn a_request_is_not_blamed_for_crashes_while_it_is_queued() -> Res {
    let counter = Counter::default();
    let gate = Arc::clone(&counter.0);
    let has_front = AtomicBool::new(false);
    let cluster = Cluster::start(4, move |mut config| {
        config.call_timeout = WAIT_TIMEOUT;
        match has_front.swap(true, SeqCst) {
            true => Node::builder(config).register(counter.clone()),
            false => Node::builder(config),
        }
    });
    let cluster = cluster.await?;
    let ann = cluster.node(0).server::<Counter>("ann");
    ann.call(Call::Count).await?;
    let queued = async {
        gate.has(1).await;
        ann.call(Call::Count).await
    };
    let crashes = async {
        for arrivals in 1..=3 {
            gate.has(arrivals).await;
            cluster.ready().await?;
            cluster.restart(owner(&cluster, "ann").await?).await?;
        }
        Res::Ok(())
    };
    let (running, queued, crashes) = tokio::join!(ann.call(Call::Wait), queued, crashes);
    crashes?;
    assert!(matches!(running, Err(CallError::Crashed(_))), "{running:?}");
    assert_eq!(queued, Ok(()));
    Ok(())
}

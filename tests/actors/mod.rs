//! The actors that the tests of the library share, and the helpers that run them.
//!
//! Each actor type instantiates the generic runtime again, which costs build time. So a test has a
//! type of its own only if that type is its subject: its constants, its serialization, or its name.

pub(crate) mod account;
pub(crate) mod auction;
pub(crate) mod counter;
pub(crate) mod exports;
pub(crate) mod gate;
pub(crate) mod own_process;
pub(crate) mod pages;
pub(crate) mod project;
pub(crate) mod text;

use std::time::Duration;

use statekeeper::config::{Config, Millis, Timings};
use statekeeper::testing::Cluster;
use statekeeper::{BoxError, CallError, GenServer, Node, NodeBuilder, Server, Whereis};
use statekeeper_harness::WAIT_TIMEOUT;
use tokio::time::{Instant, sleep};

pub(crate) type Res<T = ()> = Result<T, BoxError>;

/// Timings under which a node keeps its lease on a busy machine. A failover takes five seconds or
/// more.
pub(crate) const STEADY: Timings = Timings {
    heartbeat: Millis(150),
    lease: Millis(4_000),
    promise: Millis(5_000),
    suspicion: Millis(10_000),
    retry: Millis(100),
};

/// The default node of a test cluster. A plain call on it neither fails nor times out only because
/// the machine is busy.
pub(crate) fn steady(mut config: Config) -> NodeBuilder {
    config.timings = STEADY;
    config.call_timeout = WAIT_TIMEOUT;
    Node::builder(config).no_disk()
}

/// A node for a test of failure detection, with the timings of [`Cluster`]. A busy machine may
/// evict it, so the test must retry its calls.
pub(crate) fn with_short_leases(config: Config) -> NodeBuilder {
    Node::builder(config).no_disk()
}

/// Starts a solo node that hosts this actor type.
pub(crate) async fn solo<G: GenServer>(actor_type: G) -> Res<Node> {
    let builder = Node::builder("solo").no_disk().register(actor_type);
    Ok(builder.solo().start().await?)
}

/// Starts that many nodes, which all host this actor type.
pub(crate) async fn cluster<G: GenServer + Clone>(
    nodes: usize,
    actor_type: &G,
    builder: impl Fn(Config) -> NodeBuilder + Send + Sync + 'static,
) -> Res<Cluster> {
    let actor_type = actor_type.clone();
    let builder = move |config| builder(config).register(actor_type.clone());
    Cluster::start(nodes, builder).await
}

/// A handle that retries: on a busy machine, live nodes may be evicted too.
pub(crate) fn actor<G: GenServer>(node: &Node, key: &str) -> Server<G> {
    node.actor::<G>(key).retry_for(WAIT_TIMEOUT)
}

/// Repeats a read while its error is temporary. Any other error fails the test.
pub(crate) async fn retried<T>(read: impl AsyncFn() -> Result<T, CallError>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match read().await {
            Ok(value) => return value,
            Err(error) => assert!(error.is_temporary() && Instant::now() < deadline, "{error}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Like [`Node::whereis`], with retries.
pub(crate) async fn locate<G: GenServer>(node: &Node, key: &str) -> Option<Whereis> {
    retried(async || node.whereis::<G>(key).await).await
}

/// The number of the node on which an actor is active, as node 0 sees it.
pub(crate) async fn owner<G: GenServer>(cluster: &Cluster, key: &str) -> Option<usize> {
    let name = locate::<G>(&cluster.node(0), key).await?.node?;
    Some(number_of(name.as_str()))
}

/// The number of the node of a [`Cluster`] that has this name.
pub(crate) fn number_of(name: &str) -> usize {
    let number = name.strip_prefix("node").and_then(|it| it.split_once('@'));
    let number = number.and_then(|(number, _)| number.parse().ok());
    number.expect("the name of a node of a test cluster")
}

/// Simulates a power loss, and waits for the cold start.
pub(crate) async fn power_cycle(cluster: &Cluster) -> Res {
    cluster.power_off().await;
    cluster.power_on().await
}

/// Shuts down a cluster of three gracefully, and waits until each node has stopped.
pub(crate) async fn stop_all(cluster: &Cluster) -> Res {
    cluster.node(0).stop_all().await?;
    for node in 0..3 {
        cluster.node(node).stopped().await;
    }
    Ok(())
}

/// The same config, with this idle timeout.
pub(crate) fn with_idle(mut config: Config, idle: Duration) -> Config {
    config.idle = idle;
    config
}

//! Slow handlers, with dedicated and with shared ractor actors: a busy actor is not passivated,
//! calls behind it time out, and its node can still leave. Also actor types whose `init` refuses a
//! key.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, Node};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::actors::counter::Step::{Add, CallTo, Wait};
use crate::actors::counter::{Counter, add, run};
use crate::actors::{Res, STEADY, locate};

/// The idle timeout for passivation.
const IDLE: Duration = Duration::from_millis(200);

/// Two nodes, and a call whose handler waits at the gate on the first of them.
struct Scene {
    cluster: Cluster,
    counter: Counter,
    slow: JoinHandle<Result<u64, CallError>>,
}

impl Scene {
    /// An `idle` of zero disables passivation.
    async fn begin(is_shared: bool, call_timeout: Duration, idle: Duration) -> Res<Self> {
        let counter = Counter::default();
        let of_nodes = counter.clone();
        let cluster = Cluster::start(2, move |mut config| {
            (config.timings, config.call_timeout, config.idle) = (STEADY, call_timeout, idle);
            match is_shared {
                true => Node::builder(config).register_shared(of_nodes.clone()),
                false => Node::builder(config).register(of_nodes.clone()),
            }
        });
        let cluster = cluster.await?;
        let slow = cluster.node(0).actor::<Counter>("slow");
        // The first call creates the actor on this node. The next one usually goes to it directly.
        // It goes through the shard if the first one's task has not released the actor yet.
        assert_eq!(add(&slow.clone().timeout(WAIT_TIMEOUT), 5).await?, 5);
        // The call to the witness must succeed also while the node leaves.
        let steps = [Wait, CallTo("witness".into(), vec![Add(1)]), Add(1)];
        let slow = tokio::spawn(async move { run(&slow, steps).await });
        counter.gate.has(1).await;
        Ok(Self {
            cluster,
            counter,
            slow,
        })
    }

    async fn add(&self, key: &str, n: u64) -> Result<u64, CallError> {
        add(&self.cluster.node(0).actor::<Counter>(key), n).await
    }

    async fn is_active(&self, key: &str) -> bool {
        let here = self.cluster.node(0).local::<Counter>().await;
        here.expect("a list").iter().any(|it| it.key == key)
    }

    async fn wait_passivated(&self, key: &str) {
        until("it is passivated", async || !self.is_active(key).await).await;
    }
}

/// Runs a test with dedicated ractor actors, and then with shared ones.
async fn in_both_modes(test: impl AsyncFn(bool) -> Res) -> Res {
    for is_shared in [false, true] {
        timeout(WAIT_TIMEOUT, Box::pin(test(is_shared))).await??;
    }
    Ok(())
}

#[tokio::test]
async fn a_busy_actor_is_not_passivated() -> Res {
    in_both_modes(async |is_shared| {
        let mut scene = Scene::begin(is_shared, WAIT_TIMEOUT, IDLE).await?;
        // The passivation of another actor shows that the idle timeout has passed.
        assert_eq!(scene.add("idle", 1).await?, 1);
        scene.wait_passivated("idle").await;
        assert!(scene.is_active("slow").await, "it is at work");
        scene.counter.gate.open();
        assert_eq!((&mut scene.slow).await??, 6);
        assert_eq!(scene.counter.gate.arrivals(), 1, "handled once");
        scene.wait_passivated("slow").await;
        assert_eq!(scene.add("slow", 1).await?, 7);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn nobody_waits_for_ever_behind_a_slow_call() -> Res {
    in_both_modes(async |is_shared| {
        let mut scene = Scene::begin(is_shared, Duration::from_secs(1), Duration::ZERO).await?;
        let behind = (0..3).map(|_| scene.add("slow", 100));
        for answer in join_all(behind).await {
            let is_unknown = matches!(answer, Err(CallError::Unknown { .. }));
            assert!(is_unknown, "{answer:?}");
        }
        let slow = (&mut scene.slow).await?;
        assert!(matches!(slow, Err(CallError::Unknown { .. })));
        // These calls have unknown outcomes, and are still queued. The restarted actor handles each
        // of them once, before any new call.
        assert!(scene.cluster.node(0).kill::<Counter>("slow").await?);
        scene.counter.gate.open();
        let sum = loop {
            match scene.add("slow", 1).await {
                Err(CallError::Unknown { .. }) => {}
                sum => break sum?,
            }
        };
        // The slow call runs again if its shard has it. A direct call is dropped.
        let least = match scene.counter.gate.arrivals() {
            1 => 306,
            2 => 307,
            arrivals => panic!("the slow call began {arrivals} times"),
        };
        assert!((least..400).contains(&sum), "{sum}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_node_leaves_when_its_handlers_are_through() -> Res {
    in_both_modes(async |is_shared| {
        let scene = Scene::begin(is_shared, WAIT_TIMEOUT, Duration::ZERO).await?;
        let leaver = scene.cluster.node(0);
        let leave = tokio::spawn(async move { leaver.leave().await });
        // Meanwhile, new calls are refused at once.
        while !matches!(scene.add("other", 1).await, Err(CallError::Leaving)) {}
        scene.counter.gate.open();
        leave.await??;
        assert_eq!(scene.slow.await??, 6, "answered before the node left");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn an_actor_type_chooses_who_may_begin() -> Res {
    in_both_modes(async |is_shared| {
        let mut scene = Scene::begin(is_shared, WAIT_TIMEOUT, IDLE).await?;
        scene.counter.gate.open();
        assert_eq!((&mut scene.slow).await??, 6);
        scene.counter.refuses_new.store(true, SeqCst);
        let nobody = |name| Err(CallError::Failed(format!("{name} is nobody")));
        assert_eq!(scene.add("new", 1).await, nobody("new"));
        let node = scene.cluster.node(0);
        let is_gone = async || locate::<Counter>(&node, "new").await.is_none();
        until("it does not exist", is_gone).await;
        assert_eq!(scene.add("slow", 1).await, Ok(7), "who exists goes on");
        scene.wait_passivated("slow").await;
        assert_eq!(scene.add("slow", 1).await, Ok(8), "also after passivation");
        assert!(node.delete::<Counter>("slow").await?);
        assert!(!node.delete::<Counter>("slow").await?);
        assert_eq!(scene.add("slow", 1).await, nobody("slow"));
        Ok(())
    })
    .await
}

//! While no node is lost, no call fails, however many callers one actor has: each retransmission of
//! a node finds its reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use futures_util::future::try_join_all;
use statekeeper::Node;
use statekeeper::config::{Config, Millis, WAITING_BYTES_MIN};
use statekeeper::testing::Cluster;
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::counter::{Call, Counter, add};
use crate::actors::{Res, STEADY, cluster};

const KEY: &str = "hot";

/// Three nodes that evict nobody on a busy machine. The counter is active on node `owner`.
async fn start(owner: usize) -> Res<Cluster> {
    let builder = |mut config: Config| {
        config.call_timeout = WAIT_TIMEOUT;
        config.waiting_bytes_max = WAITING_BYTES_MIN;
        config.timings = STEADY;
        // A node suspends if a view change takes longer than its lease.
        (config.timings.lease, config.timings.promise) = (Millis(16_000), Millis(20_000));
        config.timings.suspicion = Millis(30_000);
        Node::builder(config).never_rebalance()
    };
    let cluster = cluster(3, &Counter::default(), builder).await?;
    add(&cluster.node(owner).actor::<Counter>(KEY), 0).await?;
    Ok(cluster)
}

/// Callers on the nodes 0 and 1, which call the counter in a closed loop.
#[derive(Default)]
struct Crowd {
    calls: AtomicU64,
    adds: AtomicU64,
    is_over: AtomicBool,
}

impl Crowd {
    /// Runs that many callers until `action` ends. Fails if a call fails, or if the total is wrong.
    /// A quarter of the callers read, and a quarter give ids.
    async fn around(
        cluster: &Cluster,
        (callers, len): (u64, usize),
        action: impl AsyncFnOnce(Arc<Self>) -> Res,
    ) -> Res {
        let crowd = Arc::new(Self::default());
        let caller = async |n: u64| {
            let counter = cluster.node(n as usize % 2).actor::<Counter>(KEY);
            let mut round = 0u64;
            while !crowd.is_over.load(Relaxed) {
                let (kind, add) = (n / 2 % 4, |to| Call::AddPadded(1, len, to));
                let (_, text) = match kind {
                    0 => counter.call(|to| Call::AddPadded(0, len, to)).await?,
                    1 => counter.clone().with_id((n, round)).call(add).await?,
                    _ => counter.call(add).await?,
                };
                assert_eq!(text.len(), len);
                round += 1;
                crowd.calls.fetch_add(1, Relaxed);
                crowd.adds.fetch_add((kind > 0).into(), Relaxed);
                // A local read need not suspend.
                tokio::task::yield_now().await;
            }
            Res::Ok(())
        };
        let action = async {
            action(Arc::clone(&crowd)).await?;
            crowd.is_over.store(true, Relaxed);
            Res::Ok(())
        };
        tokio::try_join!(try_join_all((0..callers).map(caller)), action)?;
        let counter = cluster.node(0).actor::<Counter>(KEY);
        assert_eq!(add(&counter, 0).await?, crowd.adds.load(Relaxed));
        Ok(())
    }

    /// Waits for that many further replies.
    async fn progress(&self, calls: u64) {
        let goal = self.calls.load(Relaxed) + calls;
        until("the calls go on", async || self.calls.load(Relaxed) >= goal).await;
    }
}

/// Restarts node 2 gracefully several times, while these callers call.
async fn restart_under_load(owner: usize, (callers, len): (u64, usize)) -> Res {
    let cluster = start(owner).await?;
    let restarts = async |crowd: Arc<Crowd>| {
        for _ in 0..4 {
            crowd.progress(callers).await;
            cluster.node(2).leave().await?;
            crowd.progress(callers).await;
            cluster.restart(2).await?;
        }
        Ok(())
    };
    Crowd::around(&cluster, (callers, len), restarts).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn graceful_restarts_of_a_third_node_fail_none_of_many_callers() -> Res {
    restart_under_load(0, (512, 0)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_graceful_restart_of_the_owner_fails_none_of_many_callers() -> Res {
    restart_under_load(2, (512, 0)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn graceful_restarts_lose_no_long_reply() -> Res {
    restart_under_load(2, (32, 70_000)).await
}

/// Each wave has several times the bytes that fill the reply cache. No further request follows that
/// could acknowledge them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_actor_continues_after_its_replies_have_filled_the_cache() -> Res {
    let cluster = start(0).await?;
    let counter = cluster.node(1).actor::<Counter>(KEY);
    for _ in 0..2 {
        let reads = (0..40).map(|_| counter.call(|to| Call::AddPadded(0, 1 << 20, to)));
        let replies = try_join_all(reads).await?;
        assert!(replies.iter().all(|(_, text)| text.len() == 1 << 20));
    }
    Ok(())
}

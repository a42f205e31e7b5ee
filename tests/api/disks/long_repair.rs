//! A failover whose repair cannot end, since no disk delivers its offloaded records. Only builds
//! with debug assertions can inject that.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, JobFailure, Node};
use statekeeper_harness::until;

use super::{flush, three_with_data, with_disk};
use crate::actors::counter::Step::{Add, SendTo};
use crate::actors::counter::{Counter, add, run};
use crate::actors::text::{Call, Text};
use crate::actors::{Res, actor, retried};

/// The share of each node is as large as its budget.
const BUDGET: u64 = 64 << 20;
const TEXTS: u64 = 1_000;
const BYTES: usize = 100_000;

static JOB_RUNS: AtomicUsize = AtomicUsize::new(0);

/// Counts the ticks of a timer, beside an endless job.
#[derive(Default, Serialize, Deserialize)]
struct Metronome(u64);

#[statekeeper::actor(name = "metronome")]
impl Metronome {
    fn tick(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        self.0 += 1;
        cx.timer("tick")
            .after(Duration::from_millis(200), cx.me().tick())?;
        Ok(())
    }

    fn begin(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.job("work").start(WorkJob {})?;
        Ok(())
    }

    #[job(result = ended)]
    async fn work() -> Result<(), BoxError> {
        JOB_RUNS.fetch_add(1, Relaxed);
        std::future::pending().await
    }

    fn ended(&mut self, _result: Result<(), JobFailure>) {}

    fn ticks(&self) -> u64 {
        self.0
    }
}

async fn ticks(node: &Node, key: &str) -> u64 {
    retried(async || node.actor::<Metronome>(key).ticks().await).await
}

#[tokio::test]
#[ignore = "slow"]
async fn timers_jobs_and_sends_do_not_wait_for_the_repair_of_offloaded_actors() -> Res {
    let (cluster, data) = three_with_data(|config| {
        let builder = with_disk(config).memory_max(BUDGET);
        builder.register(Text).register(Metronome::actor())
    })
    .await?;
    let node = cluster.node(0);
    // These come first, since a node that is short of memory leaves actors to their homes.
    node.actor::<Metronome>("survivor").tick().await?;
    cluster.node(2).actor::<Metronome>("moved").tick().await?;
    cluster.node(2).actor::<Metronome>("moved").begin().await?;
    let write = async |number: u64| {
        let text = actor::<Text>(&node, &number.to_string());
        text.call(|to| Call::Set('a', BYTES, to)).await
    };
    stream::iter(0..TEXTS)
        .map(write)
        .buffered(8)
        .try_collect::<()>()
        .await?;
    flush(&node).await?;
    until("the job runs", async || JOB_RUNS.load(Relaxed) > 0).await;

    let faults = ["node0", "node1"].map(|name| data.join(format!("{name}.disk/fault")));
    for fault in &faults {
        fs::write(fault, "no descriptors")?;
    }
    let runs = JOB_RUNS.load(Relaxed);
    cluster.kill(2).await;
    let send = SendTo("receiver".to_owned(), vec![Add(1)]);
    run(&actor::<Counter>(&node, "sender"), [send]).await?;
    until("the job runs again", async || JOB_RUNS.load(Relaxed) > runs).await;
    for key in ["survivor", "moved"] {
        let before = ticks(&node, key).await;
        until("the timer fires", async || {
            ticks(&node, key).await > before + 10
        })
        .await;
    }
    let receiver = actor::<Counter>(&node, "receiver");
    until("the send arrives", async || {
        add(&receiver, 0).await == Ok(1)
    })
    .await;

    // The refusal also shows that the repair has not ended.
    let texts = node.keys_with_prefix::<Text>("");
    assert_eq!(texts.count().await, Err(CallError::Repairing));
    // The reasons are global to the process, and other tests have a node of this name.
    until("the refusal names the repair", async || {
        texts
            .count()
            .await
            .is_err_and(|error| error.to_string().contains("offloaded actors"))
    })
    .await;
    faults.iter().try_for_each(fs::remove_file)?;
    assert_eq!(retried(async || texts.count().await).await, TEXTS);
    Ok(())
}

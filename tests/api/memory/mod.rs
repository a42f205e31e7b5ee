//! Clusters that run out of memory. Their nodes share this process, so each relies on its own
//! accounting. `benches/capacity` tests real limits.

mod backlog;
mod failover;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, CallError, Node, NodeBuilder, Outcome, Server};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use super::disks::{files_in, start_with_data};
use crate::actors::exports::command;
use crate::actors::text::{Call, Text, set, try_set};
use crate::actors::{Res, STEADY, number_of};

const BUDGET: u64 = 64 << 20;
/// The size of a state.
const BYTES: usize = 200_000;

fn limited(mut config: Config) -> NodeBuilder {
    config.timings = STEADY;
    Node::builder(config)
        .no_disk()
        .register(Text)
        .memory_max(BUDGET)
}

/// A limited node whose disk is too small for offloading, so that its memory fills.
fn with_small_disk(config: Config) -> NodeBuilder {
    limited(config).disk().disk_max(5 * BUDGET / 2)
}

fn text(node: &Node, number: usize) -> Server<Text> {
    node.actor::<Text>(&number.to_string())
}

async fn read(text: &Server<Text>) -> Res<(Option<char>, usize)> {
    let text = text.clone().retry_for(WAIT_TIMEOUT);
    Ok(text.call(Call::Measure).await?)
}

fn has_alarm(node: &Node, kind: AlarmKind) -> bool {
    node.alarms().iter().any(|alarm| alarm.kind == kind)
}

/// Creates texts through these nodes until twenty in a row are refused. Returns the numbers of the
/// stored texts, and of the refused ones.
async fn fill(nodes: &[Node]) -> (Vec<usize>, Vec<usize>) {
    let (mut stored, mut refused) = (Vec::new(), Vec::new());
    for number in 0.. {
        assert!(
            stored.len() * BYTES < nodes.len() * BUDGET as usize,
            "nothing is refused"
        );
        match try_set(&text(&nodes[number % nodes.len()], number), 'a', BYTES).await {
            Some(true) => stored.push(number),
            Some(false) => refused.push(number),
            None => {}
        }
        if stored.last().is_some_and(|last| number >= last + 20) {
            break;
        }
    }
    (stored, refused)
}

/// Reads all these texts through these nodes, and checks that no node exceeds its budget meanwhile.
async fn read_all(nodes: &[Node], numbers: &[usize]) -> Res {
    let read =
        |number: usize| async move { read(&text(&nodes[number % nodes.len()], number)).await };
    let mut texts = stream::iter(numbers.iter().copied()).map(read).buffered(8);
    while let Some(text) = texts.next().await {
        assert_eq!(text?, (Some('a'), BYTES));
        assert!(nodes.iter().all(|it| it.vitals().memory_used < BUDGET));
    }
    Ok(())
}

fn nodes(cluster: &Cluster, numbers: &[usize]) -> Vec<Node> {
    numbers.iter().map(|it| cluster.node(*it)).collect()
}

#[tokio::test]
async fn a_full_cluster_refuses_growth_and_nothing_else() -> Res {
    let cluster = Cluster::start(3, limited).await?;
    let nodes = nodes(&cluster, &[0, 1, 2]);
    let (stored, refused) = fill(&nodes).await;
    assert!(
        stored.len() * BYTES > BUDGET as usize * 9 / 10,
        "{}",
        stored.len()
    );
    let alarms = [
        AlarmKind::NoFailoverRoom,
        AlarmKind::MemoryHigh,
        AlarmKind::MemoryFull,
    ];
    let has_all = |node: &Node| alarms.iter().all(|it| has_alarm(node, *it));
    until("all alarms rise", async || nodes.iter().any(has_all)).await;
    until("a node without headroom forbids a stop", async || {
        let checks = nodes[..2]
            .iter()
            .map(|node| command(node, "node ok-to-stop"));
        let mut refusals = join_all(checks).await.into_iter().filter_map(Result::err);
        refusals.any(|refusal| refusal.contains("has the alarm"))
    })
    .await;
    let vitals = nodes[0].vitals();
    assert!(
        vitals.awake < stored.len() as u64 / 10,
        "actors are passivated first: {vitals:?}"
    );
    assert!(vitals.writes_refused > 0 && vitals.memory_max == Some(BUDGET));

    read_all(&nodes, &stored).await?;
    let absent = text(&nodes[0], *refused.last().ok_or("none was refused")?);
    assert_eq!(
        (absent.state().await?, absent.delete().await?),
        (None, false)
    );
    let (kept, deleted) = stored.split_at(stored.len() / 2);
    let mut numbers = kept.iter();
    // One node may have a little headroom left.
    let grown = loop {
        let grown = text(&nodes[1], *numbers.next().ok_or("all have grown")?);
        if set(&grown, 'b', BYTES + 1).await == Err(CallError::Full) {
            break grown;
        }
    };
    assert_eq!(
        read(&grown).await?,
        (Some('a'), BYTES),
        "a refused write leaves no trace"
    );
    set(&grown.clone().with_id("same size"), 'c', BYTES).await?;
    assert_eq!(read(&grown).await?, (Some('c'), BYTES));

    for number in deleted {
        assert!(text(&nodes[2], *number).delete().await?);
    }
    until("a state grows again", async || {
        set(&grown, 'd', 2 * BYTES).await.is_ok()
    })
    .await;
    until("the alarms end", async || {
        nodes.iter().all(|it| it.alarms().is_empty())
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_replies_to_reads_do_not_fill_a_full_cluster_further() -> Res {
    let cluster = Cluster::start(3, limited).await?;
    let nodes = nodes(&cluster, &[0, 1, 2]);
    let (stored, _) = fill(&nodes).await;
    for (round, node) in nodes.iter().enumerate() {
        for number in &stored {
            // Without a client id, only forwarded calls enter the dedup window.
            let retries = if round == 0 {
                WAIT_TIMEOUT
            } else {
                Duration::ZERO
            };
            let text = text(node, *number).retry_for(retries);
            assert_eq!(text.call(|to| Call::Quote(60_000, to)).await?.len(), 60_000);
        }
    }
    let most = nodes.iter().map(|it| it.vitals().memory_stored).max();
    assert!(most < Some(BUDGET / 100 * 82), "{most:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_to_a_full_keeper_is_not_done_and_a_timer_waits_for_headroom() -> Res {
    let sized = |config: Config| {
        let is_small = number_of(&config.name) == 1;
        limited(config).memory_max(if is_small { BUDGET } else { 16 * BUDGET })
    };
    let cluster = Cluster::start(2, sized).await?;
    let (owner, keeper) = (cluster.node(0), cluster.node(1));
    let (stored, refused) = fill(&[owner.clone(), owner.clone()]).await;
    assert!(keeper.vitals().memory_used < BUDGET);
    let first = text(&owner, stored[0]);
    let error = set(&first, 'b', 2 * BYTES)
        .await
        .expect_err("the keeper is full");
    assert_eq!(
        (&error, error.outcome()),
        (&CallError::Full, Outcome::NotDone)
    );

    // The shorter text frees memory for the timer.
    let double_later = |to| Call::DoubleLater(BYTES - 1_000, to);
    first.call(double_later).await?;
    let before = owner.vitals().writes_refused;
    until("the timer is refused twice", async || {
        owner.vitals().writes_refused >= before + 2
    })
    .await;
    assert_eq!(
        (read(&first).await?.1, first.timers().await?.len()),
        (BYTES - 1_000, 1)
    );
    for number in &stored[stored.len() / 2..] {
        text(&owner, *number).delete().await?;
    }
    until("the timer fires", async || {
        read(&first)
            .await
            .is_ok_and(|it| it.1 == 2 * (BYTES - 1_000))
    })
    .await;

    // After this restart, all remaining data comes from the keeper.
    cluster.restart(0).await?;
    assert!(!refused.is_empty());
    for number in refused {
        assert_eq!(text(&keeper, number).state().await?, None);
    }
    Ok(())
}

#[tokio::test]
#[cfg(target_os = "linux")]
#[ignore = "slow"]
async fn the_memory_of_the_program_counts_against_the_budget() -> Res {
    let own = std::hint::black_box(vec![1_u8; BUDGET as usize]);
    let node = limited(Config::new("crowded")).solo().start().await?;
    until("it is measured", async || {
        has_alarm(&node, AlarmKind::MemoryFull)
    })
    .await;
    assert_eq!(set(&text(&node, 1), 'a', 1).await, Err(CallError::Full));
    assert!(node.vitals().memory_used >= own.len() as u64);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_budget_too_small_for_any_node_is_refused() {
    let started = limited(Config::new("tiny"))
        .memory_max(BUDGET - 1)
        .solo()
        .start()
        .await;
    assert!(started.is_err_and(|it| it.to_string().contains("at least 64 MiB")));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cold_start_without_the_memory_for_its_records_says_what_it_needs_and_loses_nothing()
-> Res {
    let budget = Arc::new(AtomicU64::new(4 * BUDGET));
    let of_nodes = Arc::clone(&budget);
    let builder = move |config| with_small_disk(config).memory_max(of_nodes.load(Relaxed));
    let (cluster, data) = start_with_data(2, builder).await?;
    let stored = Vec::from_iter(0..BUDGET as usize / BYTES + 20);
    for number in &stored {
        set(&text(&cluster.node(0), *number), 'a', BYTES).await?;
    }
    // A cold start repeats an interrupted compaction, and these disks cannot hold a third copy.
    cluster.node(0).wait_safe(WAIT_TIMEOUT).await?;
    until("both logs are compacted", async || {
        let files = files_in(&data);
        !files.iter().any(|it| it.ends_with("0000000001.records"))
    })
    .await;
    cluster.node(0).stop_all().await?;
    cluster.power_off().await;

    budget.store(BUDGET, Relaxed);
    let reasons = async || {
        [
            cluster.node(0).stopped().await,
            cluster.node(1).stopped().await,
        ]
        .map(|it| it.to_string())
    };
    let are_refused = async || {
        reasons()
            .await
            .iter()
            .all(|it| it.contains("too little memory"))
    };
    // `power_on` returns when no node runs any more, or else waits for the nodes in vain.
    tokio::select! {
        () = until("both nodes stop", are_refused) => {}
        _ = cluster.power_on() => until("both nodes have stopped", are_refused).await,
    }
    let [said, _] = reasons().await;
    let mib_after = |words: &str| -> Res<u64> {
        let (_, tail) = said.split_once(words).ok_or(said.as_str())?;
        Ok(tail.split(' ').next().unwrap_or_default().parse()?)
    };
    let (least, advised) = (mib_after("needs about ")?, mib_after("start it with ")?);
    assert!((72..=80).contains(&least), "{said}");

    // With the minimum budget, the cluster serves although it is full. With the advised budget,
    // states can grow.
    for (mib, grows) in [(least, false), (advised, true)] {
        budget.store(mib << 20, Relaxed);
        cluster.power_on().await?;
        for number in &stored {
            assert_eq!(
                read(&text(&cluster.node(1), *number)).await?,
                (Some('a'), BYTES)
            );
        }
        assert_eq!(
            set(&text(&cluster.node(0), 0), 'a', BYTES + 1)
                .await
                .is_ok(),
            grows
        );
        cluster.node(0).stop_all().await?;
        cluster.power_off().await;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn alarms_rise_before_the_limits_of_a_state_of_actors_and_of_the_disk() -> Res {
    let builder = |mut config: Config| {
        (config.actors_max, config.timings) = (400, STEADY);
        let builder = Node::builder(config).register(Text);
        builder.disk().disk_max(4 << 20).write_behind()
    };
    let cluster = Cluster::start(2, builder).await?;
    let (node, keeper) = (cluster.node(0), cluster.node(1));
    let large = (3 << 20) + 300_000;
    set(&text(&node, 0), 'a', large).await?;
    for kind in [AlarmKind::StateNearLimit, AlarmKind::DiskNearLimit] {
        until(kind.name(), async || {
            has_alarm(&node, kind) && has_alarm(&keeper, kind)
        })
        .await;
    }
    let largest = keeper.vitals().largest_states;
    assert!(largest[0].server_type == "text" && largest[0].bytes.abs_diff(large as u64) < 16);
    text(&node, 0).delete().await?;
    until("the alarm ends", async || {
        !has_alarm(&node, AlarmKind::StateNearLimit)
    })
    .await;

    assert!(!has_alarm(&node, AlarmKind::ActorsNearLimit));
    for number in 1..=320 {
        set(&text(&node, number), 'a', 1).await?;
    }
    until("actors", async || {
        has_alarm(&node, AlarmKind::ActorsNearLimit)
    })
    .await;
    let alarms = node.alarms();
    assert!(alarms.iter().any(|it| it.text.contains("--actors-max")));
    Ok(())
}

//! What continues beside a slow handler: committed reads, and the other actors of a leaving node.
//! Also what operators see of that handler.

use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use futures_util::future::{try_join, try_join_all};
use statekeeper::config::Config;
use statekeeper::testing::Simulation;
use statekeeper::{AlarmKind, CallError, Node};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::counter::Step::{self, Add, After, AwaitActor, Ballast, Wait};
use crate::actors::counter::{self, Counter, run, script};
use crate::actors::own_process::{Log, alone};
use crate::actors::{Res, cluster, steady};

const SECOND: Duration = Duration::from_secs(1);

/// Adds 100, and waits at the gate. No log may show the values of the call.
fn buy() -> Vec<Step> {
    vec![Ballast("secret".to_owned()), Add(100), Wait]
}

async fn add(node: &Node, key: &str, n: u64) -> Result<u64, CallError> {
    counter::add(&node.actor::<Counter>(key), n).await
}

#[tokio::test]
async fn the_committed_state_is_read_on_each_node_while_a_handler_waits() -> Res {
    let counter = Counter::default();
    let cluster = cluster(3, &counter, steady).await?;
    let ann = |node| cluster.node(node).actor::<Counter>("ann");
    assert_eq!(ann(1).committed_state().await?, None);
    assert_eq!(
        cluster
            .node(0)
            .keys_with_prefix::<Counter>("")
            .count()
            .await?,
        0
    );
    add(&cluster.node(0), "ann", 5).await?;
    ann(0).cast(script(buy()))?;
    ann(0).cast(script([Add(1)]))?;
    counter.gate.has(1).await;
    for node in 0..3 {
        assert_eq!(ann(node).committed_state().await?, Some(5));
    }
    let in_order = ann(0).timeout(SECOND / 5).state().await;
    assert!(matches!(in_order, Err(CallError::Unknown { .. })));
    counter.gate.open();
    assert_eq!(ann(0).state().await?, Some(106));
    for node in 0..3 {
        assert_eq!(ann(node).committed_state().await?, Some(106));
    }
    assert!(ann(2).delete().await?);
    assert_eq!(ann(1).committed_state().await?, None);
    Ok(())
}

#[test]
fn a_simulation_reads_the_committed_state_under_faults_and_beside_a_handler() {
    let simulation = Simulation::new().register(Counter::default);
    simulation.run(0..20, async |sim| {
        let ann = || sim.actor::<Counter>("ann").retry_for(60 * SECOND);
        let write = async || {
            for _ in 0..20 {
                let sum = counter::add(&ann(), 1).await?;
                assert!(ann().committed_state().await? >= Some(sum));
            }
            Res::Ok(())
        };
        let read = async || {
            let mut seen = None;
            while seen < Some(20) {
                let state = ann().committed_state().await?;
                assert!(state >= seen, "a state that was read is never lost");
                seen = state;
            }
            Res::Ok(())
        };
        try_join(write(), read()).await?;

        sim.settle().await;
        ann().cast(script([Add(100), AwaitActor("signal".into())]))?;
        sim.sleep(SECOND).await;
        assert_eq!(ann().committed_state().await?, Some(20));
        let signal = sim.actor::<Counter>("signal");
        counter::add(&signal, 1).await?;
        assert_eq!(ann().state().await?, Some(120));
        Ok(())
    });
}

#[tokio::test]
async fn the_other_actors_of_a_leaving_node_move_while_a_handler_waits() -> Res {
    let counter = Counter::default();
    let cluster = cluster(3, &counter, steady).await?;
    let leaver = cluster.node(0);
    let keys = Vec::from_iter((0..24).map(|n| n.to_string()));
    for key in keys.iter().map(String::as_str).chain(["ann"]) {
        add(&leaver, key, 1).await?;
    }
    let ann = leaver.actor::<Counter>("ann");
    let purchase = tokio::spawn(async move { run(&ann, buy()).await });
    counter.gate.has(1).await;
    let leave = tokio::spawn({
        let leaver = leaver.clone();
        async move { leaver.leave().await }
    });
    while add(&leaver, "0", 0).await != Err(CallError::Leaving) {}

    let add_one = async |node, key| add(&cluster.node(node), key, 1).await;
    for (node, sum) in [(1, 2), (2, 3)] {
        let sums = try_join_all(keys.iter().map(|key| add_one(node, key))).await?;
        assert_eq!(sums, [sum; 24]);
    }
    for key in &keys {
        let place = cluster.node(1).whereis::<Counter>(key).await?;
        assert_ne!(place.and_then(|it| it.node).as_ref(), Some(leaver.name()));
    }
    let ann = cluster.node(1).actor::<Counter>("ann");
    assert_eq!(ann.committed_state().await?, Some(1));

    // The handler was not aborted, so nothing above has waited for the end of its grace period.
    counter.gate.open();
    assert_eq!(purchase.await?, Ok(101));
    leave.await??;
    assert_eq!(ann.state().await?, Some(101));
    assert_eq!(counter.gate.arrivals(), 1);
    Ok(())
}

/// The subscriber is global to its process, so the test re-executes itself.
#[test]
fn a_slow_timer_is_listed_raises_the_alarm_and_is_logged_once() {
    alone(async { slow_timer().await.expect("no step fails") });
}

async fn slow_timer() -> Res {
    let (log, counter) = (Log::default(), Counter::default());
    let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(log.clone()));
    subscriber.with_ansi(false).init();
    let mut config = Config::new("solo");
    config.call_timeout = SECOND;
    let builder = Node::builder(config).no_disk().register(counter.clone());
    let node = builder.solo().start().await?;
    let (ann, before) = (node.actor::<Counter>("ann"), SystemTime::now() - SECOND);
    let timer = After(Duration::ZERO, buy());
    run(&ann.clone().timeout(WAIT_TIMEOUT), [timer]).await?;

    let alarm = || {
        let mut alarms = node.alarms().into_iter();
        alarms.find(|it| it.kind == AlarmKind::SlowHandler)
    };
    until("the alarm is raised", async || alarm().is_some()).await;
    let [slow] = &node.slow_handlers()[..] else {
        panic!("one handler is slow");
    };
    let line = slow.to_string();
    assert!(
        line.starts_with("counter 'ann' is busy with Run since 2"),
        "{line}"
    );
    assert!((before..SystemTime::now()).contains(&slow.since));
    assert!(alarm().is_some_and(|it| it.text.contains(&line)));
    let listed = crate::actors::exports::command(&node, "handler list").await?;
    assert!(listed[1].contains("counter ann  Run"), "{listed:?}");

    // Meanwhile the timer fires again, and those calls time out too.
    let behind = ann.clone().timeout(3 * SECOND).state().await;
    assert!(matches!(behind, Err(CallError::Unknown { .. })));
    counter.gate.open();
    until("the alarm ends", async || alarm().is_none()).await;
    assert_eq!(node.slow_handlers(), []);
    assert_eq!(ann.timeout(WAIT_TIMEOUT).state().await?, Some(100));
    assert_eq!(log.lines_with("a call that nobody waits for"), [""; 0]);
    let logged = log.lines_with("a handler is slow");
    assert!(
        matches!(&logged[..], [it] if it.contains(&line.replace("ann", "sha256:49915e0d7d"))),
        "{logged:?}"
    );
    assert_eq!(log.lines_with("secret"), [""; 0]);
    Ok(())
}

//! Releases that raise the schema version of their states and events.

use statekeeper::testing::Cluster;
use statekeeper::{
    Answer, CallError, Context, GenServer, HistoryError, Position, StoredValue, UnreadableKind,
};
use statekeeper_harness::until;
use statekeeper_harness::wallet::{first, later};

use super::{First, Second, alarms_end, deploy, deposit, read, release, reported};
use crate::actors::exports::command;
use crate::actors::{Res, actor, owner, steady};

#[tokio::test]
async fn a_migrated_actor_runs_only_on_nodes_that_can_read_it_and_no_call_fails() -> Res {
    let cluster = Cluster::start(3, release(1)).await?;
    let keys = Vec::from_iter((0..12).map(|it| format!("wallet{it}")));
    for key in &keys {
        deposit(&cluster.node(0), key, 5).await?;
    }
    cluster.upgrade(0, release(2)).await?;
    cluster.upgrade(1, release(2)).await?;
    for key in &keys {
        assert_eq!(deposit(&cluster.node(0), key, 1).await?, 6);
    }
    let mut migrated = 0;
    for key in &keys {
        let state = cluster.node(2).actor::<First>(key).state().await;
        migrated += usize::from(state.is_err_and(|it| it == CallError::OtherRelease));
    }
    assert_eq!(migrated, keys.len(), "the old node gets a temporary error");

    // The old node is asked first, and would own the actors of the lost node.
    cluster.kill(0).await;
    cluster.ready().await?;
    for key in &keys {
        let wallet = cluster.node(2).actor::<First>(key);
        let call = |to| first::Call::Deposit { euros: 1, to };
        assert_eq!(wallet.call(call).await, Ok(7));
    }
    assert_eq!(cluster.node(1).local::<Second>().await?.len(), keys.len());
    assert!(cluster.node(2).unreadable().is_empty());
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn after_a_rollback_a_migrated_actor_waits_and_then_moves_to_the_first_upgraded_node() -> Res
{
    let cluster = Cluster::start(3, release(2)).await?;
    let ann = |node| cluster.node(node).actor::<First>("ann");
    let call = |to| first::Call::Deposit { euros: 5, to };
    assert_eq!(ann(0).with_id(1_u64).call(call).await, Ok(5));
    let slow = |to| later::Call::Mail { is_slow: true, to };
    actor::<Second>(&cluster.node(0), "ann").call(slow).await?;
    deposit(&cluster.node(0), "idle", 1).await?;
    deploy(&cluster, 1).await?;

    let retry = ann(1).with_id(1_u64).call(call).await;
    assert_eq!(retry, Ok(5), "a call that has run gets its reply");
    let error = ann(1).with_id(2_u64).call(call).await.unwrap_err();
    assert_eq!((error.http_status(), error), (503, CallError::OtherRelease));
    deposit(&cluster.node(1), "payer", 1).await?;
    let pay = |to| first::Call::Pay {
        payee: "ann".to_owned(),
        to,
    };
    actor::<First>(&cluster.node(1), "payer").call(pay).await?;
    for key in ["ann", "idle"] {
        let (_, item) = reported(&cluster, key, UnreadableKind::State).await;
        assert!(item.error.contains("it has version 1"), "{item}");
    }
    reported(&cluster, "ann", UnreadableKind::Send).await;
    let events = ann(1).events().after(Position::START, 9).await;
    assert!(matches!(events, Err(HistoryError::Unreadable { .. })));
    let (node, _) = reported(&cluster, "ann", UnreadableKind::Event).await;
    command(&node, "discard wallet ann event").await?;

    // The actor's job keeps it active on an old node, so only a move can help it.
    let waits_on = owner::<First>(&cluster, "ann").await.expect("it is active");
    let upgraded = (waits_on + 1) % 3;
    cluster.upgrade(upgraded, release(3)).await?;
    until("the send and the job continue", async || {
        let (cents, counts) = read(&cluster.node(upgraded), "ann").await;
        (cents, counts.mailed) == (600, 1)
    })
    .await;
    assert_eq!(ann(waits_on).with_id(2_u64).call(call).await, Ok(11));
    alarms_end(&cluster).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn states_and_events_are_migrated_when_read_and_a_command_rewrites_the_states() -> Res {
    let cluster = Cluster::start(3, release(1)).await?;
    for (key, euros) in [("ann", 5), ("bob", 7), ("cy", 1), ("rich", u64::MAX)] {
        deposit(&cluster.node(0), key, euros).await?;
    }
    cluster.upgrade(0, release(2)).await?;
    let node = cluster.node(0);
    let early = command(&node, "migrate wallet").await.unwrap_err();
    assert!(early.contains("finish the upgrade"), "{early}");
    for node in [1, 2] {
        cluster.upgrade(node, release(2)).await?;
    }
    assert_eq!(read(&node, "bob").await.0, 700);
    assert_eq!(deposit(&node, "ann", 2).await?, 7);
    let events = actor::<Second>(&node, "ann").events().last(9).await?.events;
    assert_eq!(Vec::from_iter(events.iter().map(|it| it.value)), [500, 200]);
    let versions = command(&node, "versions").await?;
    assert_eq!(versions, ["wallet version 0: 3", "wallet version 1: 1"]);

    let failed = command(&node, "migrate wallet").await.unwrap_err();
    assert!(failed.contains("migrated: 2, failed: 1"), "{failed}");
    let (lister, item) = reported(&cluster, "rich", UnreadableKind::State).await;
    assert!(
        item.error.contains("version 0 fails: too many euros"),
        "{item}"
    );
    assert!(command(&lister, "discard wallet bob state").await.is_err());
    let named = command(&lister, "discard wallet rich state mail1").await;
    assert!(named.is_err_and(|it| it.contains("has no name")));
    command(&lister, "discard wallet rich state").await?;
    assert_eq!(command(&node, "migrate wallet").await?, ["migrated: 0"]);
    assert_eq!(command(&node, "versions").await?, ["wallet version 1: 3"]);
    assert_eq!(read(&node, "bob").await.0, 700);
    alarms_end(&cluster).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_old_node_leaves_a_new_event_to_the_upgraded_ones() -> Res {
    let cluster = Cluster::start(3, release(1)).await?;
    cluster.upgrade(0, release(2)).await?;
    deposit(&cluster.node(0), "ann", 5).await?;
    let events = cluster.node(1).actor::<First>("ann").events();
    let later = Err(HistoryError::Call(CallError::OtherRelease));
    assert_eq!(events.last(1).await, later);
    Ok(())
}

/// A release whose migration panics for one euro, and makes too large a state of two.
struct Faulty;

impl GenServer for Faulty {
    const NAME: &'static str = "wallet";
    const VERSION: u32 = 1;
    type State = String;
    type Call = first::Call;

    fn migrate(_: u32, stored: StoredValue<'_>) -> Res<String> {
        let euros = stored.read::<first::Euros>()?.euros;
        assert!(euros > 1, "the migration has a bug");
        Ok("e".repeat(5 << 20))
    }

    async fn init(&self, _: &Context<Self>) -> Res<String> {
        Ok(String::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Self::Call,
        _: &mut String,
    ) -> Res<Answer> {
        let first::Call::Pay { payee, to } = call else {
            return Ok(Answer::NONE);
        };
        cx.send::<Self>(&payee, first::Call::Remind)?;
        to.reply(&0)
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_sends_to_an_actor_whose_migration_panics_or_is_too_large_wait_for_a_fix() -> Res {
    let cluster = Cluster::start(3, release(1)).await?;
    for (key, euros) in [("ann", 1), ("bob", 2)] {
        deposit(&cluster.node(0), key, euros).await?;
    }
    for node in 0..3 {
        cluster
            .upgrade(node, |it| steady(it).disk().register(Faulty))
            .await?;
    }
    let node = cluster.node(0);
    for key in ["ann", "bob"] {
        let pay = |to| first::Call::Pay {
            payee: key.to_owned(),
            to,
        };
        actor::<Faulty>(&node, "payer").call(pay).await?;
        reported(&cluster, key, UnreadableKind::Send).await;
    }
    let (_, item) = reported(&cluster, "ann", UnreadableKind::State).await;
    assert!(item.error.contains("it panics"), "{item}");
    let failed = command(&node, "migrate wallet").await.unwrap_err();
    assert!(failed.contains("migrated: 0, failed: 2"), "{failed}");

    deploy(&cluster, 1).await?;
    for key in ["ann", "bob"] {
        let is_delivered = async || read(&cluster.node(0), key).await.1.reminded == 1;
        until("the send is delivered", is_delivered).await;
    }
    Ok(())
}

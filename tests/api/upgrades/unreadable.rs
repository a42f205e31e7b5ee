//! Stored work that the running release cannot read: it waits, is reported, and can be discarded,
//! exported and imported.

use serde::{Deserialize, Serialize};
use serde_json::json;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, Context, GenServer, Node, ReplyTo, UnreadableKind};
use statekeeper_harness::until;
use statekeeper_harness::wallet::Counts;
use statekeeper_harness::wallet::first::Call;

use super::{First, alarms_end, deploy, deposit, read, release, reported};
use crate::actors::exports::{command, export};
use crate::actors::{Res, actor, number_of, solo, steady};

async fn call(node: &Node, key: &str, ask: impl FnOnce(ReplyTo<u64>) -> Call) -> Res {
    Ok(actor::<First>(node, key).call(ask).await.map(drop)?)
}

async fn has(node: &Node, key: &str, is_it: impl Fn(u64, Counts) -> bool) {
    until(&format!("{key} has its work done"), async || {
        let (cents, counts) = read(node, key).await;
        is_it(cents, counts)
    })
    .await;
}

/// The lines of an export of release 1, with work that release 2 cannot read. Ann has a due timer
/// and a job. The payer has two sends of `Remind` and a deposit for bob, and a deposit for cy.
fn old_work() -> String {
    let state = json!({"euros": 1, "counts": Counts::default()});
    let line = |key: &str| {
        let version = json!({"generation": 1, "number": 1});
        json!({"type": "wallet", "key": key, "version": version, "state": state})
    };
    let (mut ann, mut payer) = (line("ann"), line("payer"));
    let deposit = json!({"Deposit": {"euros": 1, "to": null}});
    ann["timers"] = json!([
        {"name": "due", "due_ms": 1, "call": "Remind"},
        {"name": "later", "due_ms": 2, "call": deposit},
    ]);
    let id = "0".repeat(32);
    ann["jobs"] =
        json!([{"name": "mail1", "type": "mail", "id": id, "started_ms": 1, "input": true}]);
    let sends = [
        ("bob", json!("Remind")),
        ("bob", json!("Remind")),
        ("bob", deposit.clone()),
        ("cy", deposit),
    ];
    let sends = (1..).zip(sends).map(|(number, (key, call))| {
        let or_else = json!({"call": "Refund"});
        json!({"type": "wallet", "key": key, "number": number, "made_ms": 1, "call": call, "or_else": or_else})
    });
    (payer["stream"], payer["sends"]) = (json!("0000000000000001"), sends.collect());
    format!("{ann}\n{payer}\n")
}

/// A cluster of release 2 with that work, once all of it that can be read is done.
async fn with_old_work() -> Res<Cluster> {
    let cluster = Cluster::start(3, release(2)).await?;
    let node = cluster.node(0);
    let counts = node.import(old_work().as_bytes()).await?;
    assert_eq!((counts.created, counts.unreadable), (2, 2));
    has(&node, "ann", |cents, _| cents == 200).await;
    has(&node, "cy", |cents, _| cents == 100).await;
    Ok(cluster)
}

#[tokio::test]
async fn an_unreadable_timer_send_and_job_are_reported_and_can_be_discarded() -> Res {
    let cluster = with_old_work().await?;
    for (key, kind, name, error) in [
        (
            "ann",
            UnreadableKind::Timer,
            "due",
            "unknown variant `Remind`",
        ),
        ("ann", UnreadableKind::Job, "mail1", "no job type 'mail'"),
        ("bob", UnreadableKind::Send, "Remind", "sent by 'payer'"),
    ] {
        let (node, item) = reported(&cluster, key, kind).await;
        assert_eq!((&*item.actor_type, &*item.name), ("wallet", name));
        assert!(item.error.contains(error), "{item}");
        let listed = command(&node, "unreadable list").await?;
        assert!(
            listed
                .iter()
                .any(|row| row.contains(name) && row.contains(error)),
            "{listed:?}"
        );
        assert!(node.vitals().unreadable > 0);
        assert_eq!(read(&node, "bob").await.0, 0, "the later send waits");

        let discard = |name| format!("discard wallet {key} {} {name}", kind.name());
        assert!(command(&node, &discard("other")).await.is_err());
        assert_eq!(command(&node, &discard(name)).await?, ["discarded"]);
    }
    let node = cluster.node(0);
    has(&node, "bob", |cents, _| cents == 100).await;
    has(&node, "payer", |_, counts| counts.refunded == 2).await;
    alarms_end(&cluster).await;
    let shown = command(&node, "actor show wallet ann").await?;
    assert!(!shown.contains(&"timers:".to_owned()), "{shown:?}");
    assert!(!export(&node).await?.contains("mail1"));
    assert_eq!(read(&node, "bob").await.1.reminded, 0);
    Ok(())
}

/// Bob has no state, so any node may activate it for the next delivery.
#[tokio::test]
#[ignore = "slow"]
async fn a_discarded_send_is_refused_also_on_another_node() -> Res {
    let cluster = with_old_work().await?;
    let (node, _) = reported(&cluster, "bob", UnreadableKind::Send).await;
    command(&node, "discard wallet bob send Remind").await?;
    cluster.restart(number_of(node.name().as_str())).await?;
    has(&cluster.node(0), "payer", |_, it| it.refunded == 2).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn unreadable_work_survives_an_export_and_continues_under_a_release_that_reads_it() -> Res {
    let lines = export(&with_old_work().await?.node(1)).await?;
    let cluster = Cluster::start(3, release(2)).await?;
    cluster.node(2).import(lines.as_bytes()).await?;
    reported(&cluster, "ann", UnreadableKind::Job).await;
    deploy(&cluster, 3).await?;
    has(&cluster.node(0), "ann", |_, counts| counts.mailed == 1).await;

    // Bob has no state yet, so release 1 can take its sends.
    deploy(&cluster, 1).await?;
    let node = cluster.node(0);
    has(&node, "bob", |cents, it| (cents, it.reminded) == (100, 2)).await;
    assert_eq!(read(&node, "payer").await.1.refunded, 0);
    // Ann's state is migrated. The release that imports it cannot read it either.
    let other = solo(statekeeper_harness::wallet::first::Wallet).await?;
    let counts = other.import(export(&node).await?.as_bytes()).await?;
    assert_eq!((counts.unreadable, read(&other, "ann").await.0), (2, 200));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_timer_waits_for_the_rollback_and_a_discarded_job_gets_its_failed_call() -> Res {
    let cluster = Cluster::start(3, release(1)).await?;
    let node = cluster.node(0);
    call(&node, "ann", |to| Call::Mail { is_slow: true, to }).await?;
    call(&node, "ann", |to| Call::RemindIn { ms: 3_600_000, to }).await?;
    assert!(
        command(&node, "discard wallet ann timer due")
            .await
            .is_err()
    );
    command(&node, "discard wallet ann job mail1").await?;
    has(&node, "ann", |_, it| (it.mailed, it.failed) == (0, 1)).await;

    let line = old_work()
        .replace("\"ann\"", "\"dee\"")
        .replace("later", "due2");
    let mut dee: serde_json::Value = serde_json::from_str(line.lines().next().unwrap_or(""))?;
    (dee["jobs"], dee["timers"]) = (json!([]), json!([dee["timers"][0]]));
    deploy(&cluster, 2).await?;
    cluster.node(0).import(dee.to_string().as_bytes()).await?;
    reported(&cluster, "dee", UnreadableKind::Timer).await;
    deploy(&cluster, 1).await?;
    has(&cluster.node(0), "dee", |_, it| it.reminded == 1).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_actors_of_a_removed_type_are_reported_kept_imported_and_deleted() -> Res {
    let cluster = Cluster::start(3, release(1)).await?;
    for key in ["ann", "bob"] {
        deposit(&cluster.node(0), key, 5).await?;
    }
    deploy(&cluster, 0).await?;
    let (node, item) = reported(&cluster, "ann", UnreadableKind::Type).await;
    assert_eq!(item.actor_type, "wallet");
    assert_eq!(node.names_of("wallet", "").count().await?, 2);
    let lines = export(&node).await?;
    for key in ["ann", "bob"] {
        let delete = format!("delete wallet {key}");
        assert_eq!(command(&node, &delete).await?, ["deleted"]);
        let again = command(&node, &delete).await.unwrap_err();
        assert!(again.contains("no actor type 'wallet'"), "{again}");
    }
    alarms_end(&cluster).await;

    let by_hand = r#"{"type": "wallet", "key": "cy", "state": 1}"#;
    let refused = node.import(by_hand.as_bytes()).await.unwrap_err();
    assert!(refused.to_string().contains("no node hosts"), "{refused}");
    let counts = node.import((lines + &old_work()).as_bytes()).await?;
    assert_eq!((counts.created, counts.unreadable), (3, 3));
    reported(&cluster, "bob", UnreadableKind::Send).await;
    cluster.upgrade(1, release(1)).await?;
    has(&cluster.node(1), "bob", |cents, _| cents == 600).await;
    assert_eq!(deposit(&cluster.node(0), "ann", 1).await?, 6);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_unreadable_or_else_call_waits_for_a_release_that_reads_it() -> Res {
    let cluster = Cluster::start(3, release(2)).await?;
    let lines = old_work().replace("Refund", "Remind");
    cluster.node(0).import(lines.as_bytes()).await?;
    let (node, _) = reported(&cluster, "bob", UnreadableKind::Send).await;
    command(&node, "discard wallet bob send Remind").await?;
    reported(&cluster, "payer", UnreadableKind::Send).await;
    has(&node, "bob", |cents, _| cents == 100).await;
    deploy(&cluster, 1).await?;
    has(&cluster.node(0), "payer", |_, it| it.reminded == 2).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_type_is_renamed_with_an_export_and_an_import() -> Res {
    let cluster = Cluster::start(3, |it| steady(it).disk().register(Hasty)).await?;
    let (node, call) = (cluster.node(0), |to| HastyCall::Try(0, to));
    actor::<Hasty>(&node, "ann").call(call).await?;
    let lines = export(&node).await?;
    command(&node, "delete hasty ann").await?;
    for node in 0..3 {
        cluster
            .upgrade(node, |it| steady(it).disk().register(Renamed))
            .await?;
    }
    let node = cluster.node(0);
    let lines = lines.replace(r#""type":"hasty""#, r#""type":"renamed""#);
    node.import(lines.as_bytes()).await?;
    assert_eq!(actor::<Renamed>(&node, "ann").state().await?, Some(()));
    assert_eq!(command(&node, "versions").await?, ["renamed version 0: 1"]);
    Ok(())
}

/// [`Hasty`] under another name.
struct Renamed;

impl GenServer for Renamed {
    const NAME: &'static str = "renamed";
    type State = ();
    type Call = ();

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(&self, _: &Context<Self>, (): (), (): &mut ()) -> Res<Answer> {
        Ok(Answer::NONE)
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn each_typed_value_of_a_line_is_converted_and_a_mistake_is_named() -> Res {
    let node = solo(statekeeper_harness::wallet::later::Wallet::<3>).await?;
    let lines = old_work()
        .replace(r#""euros":1"#, r#""euros":"1""#)
        .replace(r#""input":true"#, r#""input":"true""#)
        .replace("Remind", "Notify");
    assert_eq!(node.import(lines.as_bytes()).await?.unreadable, 0);
    has(&node, "ann", |cents, it| (cents, it.mailed) == (200, 1)).await;
    has(&node, "bob", |cents, _| cents == 100).await;

    let lines = export(&node)
        .await?
        .replace(r#""event":100"#, r#""event":"100""#);
    assert!(lines.contains(r#""event":"100""#), "{lines}");
    node.import_replacing(lines.as_bytes()).await?;
    let events = actor::<super::Second>(&node, "bob")
        .events()
        .last(1)
        .await?;
    assert_eq!(events.events[0].value, 100);

    let by_hand = old_work()
        .replace(r#""input":true"#, r#""input":5"#)
        .replace("Remind", "Notify");
    let by_hand = by_hand.replace(r#","version":{"generation":1,"number":1}"#, "");
    let error = node.import_replacing(by_hand.as_bytes()).await.unwrap_err();
    let reason = "line 1: not carried out: the job 'mail1' does not fit 'wallet': expected true or false, found 5";
    assert!(error.to_string().contains(reason), "{error}");
    Ok(())
}

/// Tries to store a call that no release can read.
struct Hasty;

#[derive(Serialize, Deserialize)]
enum HastyCall {
    Try(u8, ReplyTo<String>),
    Lossy {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    },
}

impl GenServer for Hasty {
    const NAME: &'static str = "hasty";
    type State = ();
    type Call = HastyCall;

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: HastyCall, (): &mut ()) -> Res<Answer> {
        let HastyCall::Try(way, to) = call else {
            return Ok(Answer::NONE);
        };
        let lossy = |items: &[u8]| HastyCall::Lossy {
            items: items.to_vec(),
        };
        let error = match way {
            0 => cx.send::<Self>("b", lossy(&[])).unwrap_err(),
            1 => cx
                .send::<Self>("b", lossy(&[1]))?
                .or_else(lossy(&[]))
                .unwrap_err(),
            _ => cx
                .send_after(std::time::Duration::ZERO, lossy(&[]))
                .unwrap_err(),
        };
        to.reply(&error.to_string())
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_send_or_a_timer_that_could_never_be_read_is_refused_at_once() -> Res {
    let hasty = solo(Hasty).await?;
    for way in 0..3 {
        let error = hasty.actor::<Hasty>("a");
        let error = error.call(|to| HastyCall::Try(way, to)).await?;
        assert!(error.contains("missing field `items`"), "{error}");
    }
    Ok(())
}

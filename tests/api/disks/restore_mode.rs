//! B2 on real nodes: restore mode refuses clients, ends old work, and outlasts a power loss.

use std::convert::Infallible;

use futures_util::StreamExt;
use futures_util::future::join_all;
use statekeeper::admin::requests::backup::{
    BackupReply, BackupRequest, ClusterDescription, SHARDS, VersionPage,
};
use statekeeper::admin::requests::transfer::{Imported, TransferReply, TransferRequest};
use statekeeper::saved::{Saved, SavedContent};
use statekeeper::{AlarmKind, Outcome};

use super::*;
use crate::actors::account::{self, Account};
use crate::actors::counter::Step::{Every, SendTo, Wait};
use crate::actors::exports::ask;

/// The total of each restored counter. MessagePack stores it as this byte.
const RESTORED: u8 = 100;

/// Repeats a request as a command does.
async fn request(node: &Node, request: BackupRequest) -> Result<BackupReply, String> {
    let request = TransferRequest::Backup(request);
    let began = Instant::now();
    loop {
        match ask(node, &request).await? {
            TransferReply::Backup(reply) => return Ok(reply),
            later => assert!(began.elapsed() < WAIT_TIMEOUT, "{later:?}"),
        }
    }
}

async fn begin(node: &Node, abandons: bool) -> Result<ClusterDescription, String> {
    let command = rand::random();
    match request(node, BackupRequest::BeginRestore { command, abandons }).await? {
        BackupReply::Cluster(cluster) => Ok(cluster),
        other => panic!("{other:?}"),
    }
}

async fn end(node: &Node, since: Option<u64>) -> Result<(), String> {
    let accepts_loss = since.is_some();
    request(
        node,
        BackupRequest::EndRestore {
            since,
            accepts_loss,
        },
    )
    .await
    .map(drop)
}

async fn restore(node: &Node, key: &str) -> Res {
    let actors = vec![Saved {
        actor_type: Counter::NAME.to_owned(),
        key: key.to_owned(),
        version: Version::default(),
        content: SavedContent {
            state: vec![RESTORED].into(),
            ..SavedContent::default()
        },
    }];
    let reply = ask(
        node,
        &TransferRequest::Import {
            actors,
            replaces: true,
        },
    )
    .await?;
    let is_done = |outcomes: &[Imported]| matches!(outcomes, [Imported::New | Imported::Existed]);
    assert!(
        matches!(&reply, TransferReply::Imported(outcomes) if is_done(outcomes)),
        "{reply:?}"
    );
    Ok(())
}

/// The keys whose records have a generation of the restore, sorted.
async fn touched(node: &Node, begun: &ClusterDescription) -> Res<Vec<String>> {
    let mut keys = Vec::new();
    for shard in 0..SHARDS as u32 {
        let reply = request(node, BackupRequest::Versions { shard, from: 0 }).await?;
        let BackupReply::Versions(VersionPage {
            mut actors,
            next: None,
            ..
        }) = reply
        else {
            panic!("{reply:?}");
        };
        actors.retain(|actor| Some(actor.version.generation) >= begun.restoring_since);
        keys.extend(actors.into_iter().map(|actor| actor.key));
    }
    keys.sort();
    Ok(keys)
}

/// Adds one to each of the many counters, again and again, and reports each outcome.
async fn hammer(node: &Node, mut report: impl FnMut(usize, Outcome)) -> Infallible {
    let one = async |key: u64| add(&node.actor::<Counter>(&key.to_string()), 1).await;
    let mut pace = tokio::time::interval(Duration::from_millis(5));
    loop {
        for (key, result) in join_all((0..ACTORS).map(one)).await.iter().enumerate() {
            report(
                key,
                result
                    .as_ref()
                    .map_or_else(CallError::outcome, |_| Outcome::Done),
            );
        }
        pace.tick().await;
    }
}

async fn assert_refuses(node: &Node, key: &str) {
    until("the refusal names the mode", async || {
        let error = add(&node.actor::<Counter>(key), 1).await.unwrap_err();
        assert_eq!(
            (error.outcome(), error.http_status()),
            (Outcome::NotDone, 503)
        );
        error.to_string().contains("restore mode")
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_mode_refuses_busy_clients_and_outlasts_a_power_loss() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let node = cluster.node(0);
    add_to_first::<Counter>(ACTORS / 2, &cluster.node(1), 0, 0).await?;
    let mut outcomes = vec![Vec::new(); ACTORS as usize];
    let first_part = async {
        let last = actor::<Counter>(&node, "0");
        until("the clients write", async || {
            add(&last, 0).await.unwrap() > 3
        })
        .await;
        let begun = begin(&cluster.node(2), false).await?;
        restore(&node, "0").await?;
        assert_eq!(touched(&node, &begun).await?, ["0"]);
        Res::Ok(begun)
    };
    let begun = tokio::select! {
        never = hammer(&node, |key, outcome| outcomes[key].push(outcome)) => match never {},
        begun = first_part => begun?,
    };

    power_cycle(&cluster).await?;
    let node = cluster.node(1);
    assert_refuses(&node, "new").await;
    until("the alarm is raised", async || {
        node.alarms()
            .iter()
            .any(|alarm| alarm.kind == AlarmKind::RestoreMode)
    })
    .await;
    let error = end(&node, Some(begun.epoch)).await.unwrap_err();
    assert!(error.contains("stays in restore mode"), "{error}");
    let repeated = begin(&node, false).await?;
    assert_eq!(repeated.restoring_since, begun.restoring_since);
    restore(&node, "0").await?;
    end(&node, Some(repeated.epoch)).await?;
    end(&cluster.node(2), Some(repeated.epoch)).await?;

    power_cycle(&cluster).await?;
    let node = cluster.node(2);
    assert_eq!(
        add(&actor::<Counter>(&node, "0"), 0).await?,
        u64::from(RESTORED)
    );
    for (key, outcomes) in outcomes.iter().enumerate().skip(1) {
        let count = |wanted| {
            outcomes
                .iter()
                .filter(|outcome| **outcome == wanted)
                .count() as u64
        };
        let allowed = count(Outcome::Done)..=count(Outcome::Done) + count(Outcome::Unknown);
        let total = add(&actor::<Counter>(&node, &key.to_string()), 0).await?;
        assert!(
            allowed.contains(&total),
            "{key} has {total} of {allowed:?}: lost or done twice"
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn old_work_ends_with_restore_mode_and_stored_work_continues_after_it() -> Res {
    let counter = Counter::default();
    let gate = Arc::clone(&counter.gate);
    let builder = move |config| steady(config).register(counter.clone()).register(Account);
    let cluster = Cluster::start(3, builder).await?;
    let node = cluster.node(0);
    let counter = |key| actor::<Counter>(&node, key);
    let running_jobs = || {
        let jobs = (0..3).flat_map(|place| cluster.node(place).jobs());
        jobs.filter(|job| job.waits_for.is_none()).count()
    };
    actor::<Account>(&node, "worker")
        .call(account::Call::Start)
        .await?;
    run(
        &counter("clock"),
        [Every(Duration::from_millis(20), vec![Add(1)])],
    )
    .await?;
    let mut totals = counter("heir").follow(|to| Call::Add(0, to));
    assert_eq!(totals.next().await, Some(Ok(0)));
    for (from, to) in [("undone", "receiver"), ("untouched", "heir")] {
        run(&counter(from), [SendTo(to.to_owned(), vec![Wait, Add(1)])]).await?;
    }
    until("the work runs", async || {
        running_jobs() == 1 && gate.arrivals() == 2
    })
    .await;

    let begun = begin(&cluster.node(1), false).await?;
    assert_eq!(running_jobs(), 0);
    gate.open();
    for key in ["receiver", "undone"] {
        restore(&node, key).await?;
        assert_refuses(&node, key).await;
    }
    assert_eq!(touched(&node, &begun).await?, ["receiver", "undone"]);
    end(&node, Some(begun.epoch)).await?;

    until("the send arrives", async || {
        totals.next().await == Some(Ok(1))
    })
    .await;
    until("the job runs again", async || running_jobs() == 1).await;
    let ticks = add(&counter("clock"), 0).await?;
    until("the timer fires", async || {
        add(&counter("clock"), 0).await.unwrap() > ticks + 20
    })
    .await;
    assert_eq!(add(&counter("receiver"), 0).await?, u64::from(RESTORED));

    let aborted = begin(&node, true).await?;
    end(&cluster.node(2), None).await?;
    assert!(end(&node, Some(aborted.epoch)).await.is_err());
    assert_eq!(add(&counter("heir"), 0).await?, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_client_is_served_between_the_loss_of_two_stores_and_the_end_of_the_recovery() -> Res {
    let (cluster, data) = three_with_data(with_disk).await?;
    let node = cluster.node(0);
    add_to_all::<Counter>(&cluster.node(1), 1, 1).await?;
    flush(&node).await?;
    // Otherwise the first loss could be repaired before the second.
    cluster.cut(0, 1);
    cluster.cut(0, 2);
    for lost in [1, 2] {
        cluster.kill(lost).await;
        let name = cluster.node(lost).name().to_string();
        let short = name.split('@').next().unwrap_or_default();
        std::fs::remove_dir_all(data.join(format!("{short}.disk")))?;
    }
    cluster.heal();
    let recovery = async {
        until("the stores are awaited", async || {
            let view = node.view();
            view.status == statekeeper::Status::Joining && view.members.len() == 3
        })
        .await;
        let error = begin(&node, false).await.unwrap_err();
        assert!(error.contains("'backup recover'"), "{error}");
        tokio::select! {
            never = hammer(&node, |_, outcome| assert_ne!(outcome, Outcome::Done)) => match never {},
            begun = begin(&node, true) => Ok(begun?),
        }
    };
    let ((), begun) = tokio::try_join!(cluster.power_on(), recovery)?;
    assert!(
        begun.has_possible_loss && begun.missing.is_empty(),
        "{begun:?}"
    );
    assert_eq!(begun.restoring_since, Some(begun.lost_at));
    assert!(touched(&node, &begun).await?.is_empty());
    for key in 0..ACTORS {
        restore(&node, &key.to_string()).await?;
    }
    end(&node, Some(begun.epoch)).await?;
    assert_eq!(node.view().possible_loss, []);
    add_to_all::<Counter>(&cluster.node(2), 0, RESTORED.into()).await
}

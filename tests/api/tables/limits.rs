//! The limits of a row, a call, an actor and a cluster.

use std::ops::Bound::{Included, Unbounded};
use std::time::Duration;

use crate::actors::with_idle;
use statekeeper::{Alarm, AlarmKind, ROW_BYTES_MAX};

use super::*;
use crate::actors::text::{Call, Text};
use crate::api::disks::start_with_data;

/// The tables of an actor may take a 32nd of this.
const BUDGET: u64 = 64 << 20;

#[track_caller]
fn assert_too_large(error: &CallError, advice: &str) {
    assert!(error.to_string().ends_with(advice), "{error}");
    assert_eq!(error.http_status(), 413, "{error}");
}

#[tokio::test]
async fn a_row_or_a_call_beyond_its_limit_changes_nothing() -> Res {
    let (_node, project) = solo().await?;
    let large = "x".repeat(ROW_BYTES_MAX - 100);
    assert_eq!(project.edit(vec![put(0..3, &large)]).await?, Ok(3));
    let error = project.edit(vec![put(3..7, &large)]).await.unwrap_err();
    assert_too_large(&error, "edit the rest in a later call");
    let steps = vec![put(3..4, "a"), put(4..5, &"x".repeat(ROW_BYTES_MAX))];
    assert_too_large(&project.edit(steps).await.unwrap_err(), "split it");
    assert_eq!(project.digest().await?.0, 3);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_alarm_comes_before_the_limit_of_an_actor_and_removals_work_there() -> Res {
    let cluster = Cluster::start(3, |config| hosting(config).memory_max(BUDGET)).await?;
    let node = cluster.node(0);
    let project = project(&node, KEY);
    let has_alarm = || {
        let mut alarms = node.alarms().into_iter();
        alarms.any(|alarm| alarm.kind == AlarmKind::StateNearLimit)
    };
    let mut expected = Tickets::default();
    expected.fill(&project, 1_700, "a").await?;
    until("the alarm is on", async || has_alarm()).await;
    expected.fill(&project, 2_000, "a").await?;
    let more = [put(5_000..5_100, &"a".repeat(1_000))];
    let error = project.edit(more.to_vec()).await.unwrap_err();
    assert_too_large(&error, "remove rows, or spread them over several actors");

    expected.fill(&project, 100, "b").await?;
    expected.edit(&project, &[Step::Remove(0..800)]).await?;
    expected.edit(&project, &more).await?;
    until("the alarm has ended", async || !has_alarm()).await;
    assert_eq!(project.digest().await?, expected.digest());
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_full_cluster_rolls_an_insertion_back_and_loads_the_largest_table_for_removals() -> Res {
    /// So many rows are just below the limit. Small ones take the most memory.
    const ROWS: u32 = 32_000;
    let limited = |config| hosting(config).register(Text).memory_max(BUDGET);
    let cluster = Cluster::start(2, limited).await?;
    let node = cluster.node(0);
    let patient = project(&node, KEY);
    let mut expected = Tickets::default();
    for start in (0..ROWS).step_by(2_000) {
        let steps = [put(start..start + 2_000, &"a".repeat(45))];
        expected.edit(&patient, &steps).await?;
    }
    let mut count = 0;
    let mut loads = 0;
    until("an insertion finds the cluster full", async || {
        count += 1;
        let text = node.actor::<Text>(&count.to_string());
        if text.call(|to| Call::Set('a', 400_000, to)).await.is_ok() {
            return false;
        }
        patient.get(0).await.expect("a read");
        loads = node.vitals().table_loads;
        let steps = [put(ROWS + count..ROWS + count + 1, &"b".repeat(100))];
        let edited = expected.edit(&node.actor::<Project>(KEY), &steps).await;
        edited.is_err_and(|error| error.downcast_ref() == Some(&CallError::Full))
    })
    .await;
    let [numbers, _] = patient.range((Included(ROWS), Unbounded)).await?;
    assert_eq!(numbers.len(), expected.0.range(ROWS..).count());
    assert_eq!(node.vitals().table_loads, loads);

    until("the table is unloaded", async || {
        node.vitals().memory_tables == 0
    })
    .await;
    let stored = node.vitals().memory_stored;
    for start in (2_000..ROWS).step_by(2_000).rev() {
        let steps = [Step::Remove(start..start + 2_000)];
        expected.edit(&patient, &steps).await?;
    }
    until("the removals have freed memory", async || {
        node.vitals().memory_stored < stored - (1 << 20)
    })
    .await;
    assert_eq!(patient.digest().await?, expected.digest());
    Ok(())
}

/// Only builds with debug assertions can make a disk slow.
#[tokio::test]
#[ignore = "slow"]
async fn pages_that_wait_for_a_slow_disk_get_a_share_of_the_budget_and_an_alarm_names_it() -> Res {
    const ACTORS: usize = 40;
    const ROWS: u32 = 150;
    let limited = |config| hosting(config).disk().write_behind().memory_max(BUDGET);
    let (cluster, data) = start_with_data(3, limited).await?;
    let node = cluster.node(0);
    let fault = data.join("node1.disk/fault");
    std::fs::write(&fault, "slow")?;

    let names_disk = |alarm: &Alarm| {
        alarm.kind == AlarmKind::Overloaded
            && alarm.text.contains("too many pages wait")
            && alarm.text.contains(cluster.node(1).name().as_str())
    };
    let rows_from = |start| vec![put(start..start + ROWS, &"a".repeat(1_000))];
    let mut counts = [0; ACTORS];
    let mut turns = (0..counts.len()).cycle();
    until("the alarm names the disk", async || {
        let turn = turns.next().expect("the turns have no end");
        let project = node.actor::<Project>(&turn.to_string());
        match project.edit(rows_from(counts[turn])).await {
            Ok(_) => counts[turn] += ROWS,
            Err(error) => assert_eq!(error, CallError::Overloaded),
        }
        // Their outboxes alone would take 80 MiB.
        let bytes = 1_000 * u64::from(counts.iter().sum::<u32>());
        assert!(bytes < BUDGET / 4, "too many pages wait");
        node.alarms().iter().any(names_disk)
    })
    .await;

    std::fs::remove_file(fault)?;
    for (turn, count) in counts.into_iter().enumerate() {
        let project = project(&node, &turn.to_string());
        let rows = project.edit(rows_from(count)).await?;
        assert_eq!(rows, Ok((count + ROWS) as usize));
    }
    Ok(())
}

#[tokio::test]
async fn an_idle_table_leaves_the_memory_and_is_loaded_again() -> Res {
    let idle = Duration::from_millis(200);
    let cluster = Cluster::start(3, move |config| hosting(with_idle(config, idle))).await?;
    let node = cluster.node(0);
    let mut expected = Tickets::default();
    expected.fill(&project(&node, KEY), 200, "a").await?;
    until("the table is evicted", async || {
        node.vitals().memory_tables == 0
    })
    .await;
    let before = node.vitals().table_loads;
    assert_eq!(project(&node, KEY).digest().await?, expected.digest());
    assert_eq!(node.vitals().table_loads, before + 1);
    Ok(())
}

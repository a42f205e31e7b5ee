//! Nodes that hold more state than their memory budget. They share this process, so each relies on
//! its own accounting. `benches/offload` tests real limits.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use futures_util::{StreamExt, TryStreamExt, stream};
use statekeeper::config::Config;
use statekeeper::{AlarmKind, CallError, Node, NodeBuilder, Server};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::until;
use tokio::sync::Mutex;

use super::{files_in, flush, records_in, start_with_data, three_with_data};
use crate::actors::exports::{command, export};
use crate::actors::text::{Call, Text, set, try_set};
use crate::actors::{Res, actor, power_cycle, steady, stop_all};

const BUDGET: u64 = 64 << 20;

/// The size of a state.
const BYTES: usize = 100_000;

/// How many states fill a budget.
const FILLING: usize = BUDGET as usize / BYTES;

/// The tests take turns, since each keeps all cores busy.
static TURN: Mutex<()> = Mutex::const_new(());

fn limited(config: Config) -> NodeBuilder {
    steady(config).register(Text).memory_max(BUDGET).disk()
}

/// Such a node stays a member whatever its disk does.
#[cfg(debug_assertions)]
fn with_write_behind(config: Config) -> NodeBuilder {
    limited(config).write_behind()
}

/// Write-behind fills the nodes sooner.
fn text(node: &Node, number: usize) -> Server<Text> {
    actor(node, &number.to_string()).write_behind()
}

/// Calls each of these texts, some at a time, and checks that the node stays within its budget.
async fn for_each(
    node: &Node,
    numbers: impl Iterator<Item = usize>,
    call: impl AsyncFn(Server<Text>) -> Res,
) -> Res {
    let mut calls = stream::iter(numbers)
        .map(|it| call(text(node, it)))
        .buffered(8);
    while calls.try_next().await?.is_some() {
        let vitals = node.vitals();
        assert!(Some(vitals.memory_used) < vitals.memory_max);
    }
    Ok(())
}

async fn write(node: &Node, numbers: Range<usize>, letter: char) -> Res {
    let set = async |it: Server<Text>| Ok(it.call(|to| Call::Set(letter, BYTES, to)).await?);
    for_each(node, numbers, set).await
}

/// Checks that these texts have this letter, or no state.
async fn check(node: &Node, numbers: Range<usize>, letter: Option<char>) -> Res {
    for_each(node, numbers, async |it| {
        match letter {
            Some(_) => assert_eq!(it.call(Call::Measure).await?, (letter, BYTES)),
            None => assert_eq!(it.state().await?, None),
        }
        Ok(())
    })
    .await
}

async fn delete(node: &Node, numbers: impl Iterator<Item = usize>) -> Res {
    for_each(node, numbers, async |it| Ok(it.delete().await.map(drop)?)).await
}

/// The value files of the current store of a node, with their lengths.
fn value_files(data: &Path, node: &str) -> BTreeMap<PathBuf, u64> {
    let files = files_in(&data.join(format!("{node}.disk/records"))).into_iter();
    let files = files.filter(|it| it.extension().is_some_and(|it| it == "values"));
    files
        .filter_map(|it| Some((it.clone(), fs::metadata(it).ok()?.len())))
        .collect()
}

fn has_alarm(nodes: &[Node], kind: AlarmKind) -> bool {
    nodes
        .iter()
        .flat_map(Node::alarms)
        .any(|it| it.kind == kind)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_holds_more_than_its_memory_through_a_failover_and_a_power_loss() -> Res {
    const ALL: Range<usize> = 0..2 * FILLING;
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(limited).await?;
    write(&cluster.node(0), 0..FILLING / 4, 'a').await?;
    flush(&cluster.node(0)).await?;
    for file in records_in(&data) {
        assert!(fs::read(file)?.starts_with(b"statekeeper records, format 1"));
    }
    assert_eq!(value_files(&data, "node0"), [].into());

    write(&cluster.node(1), ALL, 'b').await?;
    cluster.kill(2).await;
    check(&cluster.node(0), ALL, Some('b')).await?;
    flush(&cluster.node(0)).await?;
    let vitals = cluster.node(0).vitals();
    assert!(vitals.offloaded_bytes > BUDGET, "{vitals:?}");
    assert!(vitals.loads.timed.iter().sum::<u64>() > 0 && vitals.loads.failed == 0);

    power_cycle(&cluster).await?;
    check(&cluster.node(2), ALL, Some('b')).await?;
    let lines = export(&cluster.node(1)).await?;
    assert_eq!(lines.matches("bbbb\"").count(), ALL.len());
    // This pauses all actors until its end, so paused ones must be offloaded too.
    let imported = cluster.node(0).import_replacing(lines.as_bytes()).await?;
    assert_eq!(imported.existed, ALL.len() as u64);
    stop_all(&cluster).await?;
    let stores = Sandbox::new().run(&["--export-stores", &data.to_string_lossy()], "");
    assert_eq!(
        stores.stdout.matches("bbbb\"").count(),
        ALL.len(),
        "{}",
        stores.stderr
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_scrub_finds_damage_and_peers_supply_the_states_before_a_failover_needs_them() -> Res {
    const ALL: Range<usize> = 0..2 * FILLING;
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(limited).await?;
    write(&cluster.node(0), ALL, 'a').await?;
    for (at, is_removed) in [(0, false), (1, true)] {
        flush(&cluster.node(0)).await?;
        cluster.power_off().await;
        let files = value_files(&data, &format!("node{at}"));
        for (file, len) in &files {
            match is_removed {
                true => fs::remove_file(file)?,
                false => fs::write(file, vec![0; *len as usize])?,
            }
        }
        cluster.power_on().await?;
        let node = cluster.node(at);
        until("the node has new files for all its records", async || {
            let (vitals, now) = (node.vitals(), value_files(&data, &format!("node{at}")));
            let new = now
                .iter()
                .filter(|it| !files.contains_key(it.0))
                .map(|it| it.1);
            vitals.loads.failed > 0
                && vitals.offloaded_damaged == 0
                && new.sum::<u64>() >= vitals.offloaded_bytes
                && vitals.offloaded > 0
        })
        .await;
    }
    cluster.kill(2).await;
    check(&cluster.node(0), ALL, Some('a')).await
}

/// Such a read raises the version in the log of the home, and not in that of the other holder.
#[tokio::test]
#[ignore = "slow"]
async fn actors_that_a_third_node_has_read_survive_a_power_loss_and_the_damage_of_one_disk() -> Res
{
    const READ: Range<usize> = 0..40;
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(limited).await?;
    write(&cluster.node(0), 0..2 * FILLING, 'a').await?;
    flush(&cluster.node(0)).await?;
    power_cycle(&cluster).await?;
    flush(&cluster.node(0)).await?;
    check(&cluster.node(2), READ, Some('a')).await?;
    flush(&cluster.node(0)).await?;
    cluster.power_off().await;
    value_files(&data, "node0")
        .keys()
        .try_for_each(fs::remove_file)?;

    let stores = Sandbox::new().run(&["--export-stores", &data.to_string_lossy()], "");
    assert_eq!(
        stores.stdout.lines().filter(|it| it.len() > BYTES).count(),
        2 * FILLING,
        "{}",
        stores.stderr
    );
    cluster.power_on().await?;
    check(&cluster.node(1), READ, Some('a')).await
}

#[cfg(debug_assertions)]
#[tokio::test]
#[ignore = "slow"]
async fn beside_a_hung_disk_active_actors_go_on_and_peers_supply_the_others() -> Res {
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(with_write_behind).await?;
    let node = cluster.node(0);
    write(&node, 0..2 * FILLING, 'a').await?;
    write(&node, 0..10, 'b').await?;
    let fault = data.join("node0.disk/fault");
    fs::write(&fault, "slow")?;
    let loads = || node.vitals().loads.timed.iter().sum::<u64>();
    write(&node, 0..10, 'c').await?;
    let before = loads();
    check(&node, 10..100, Some('a')).await?;
    // The reads that had begun may still be counted.
    assert!(loads() <= before + 8);
    let is_raised = || has_alarm(std::slice::from_ref(&node), AlarmKind::LoadsSlow);
    until("the alarm rises", async || is_raised()).await;
    fs::remove_file(fault)?;
    until("the disk reads again", async || loads() > before + 8).await;
    check(&node, 0..10, Some('c')).await
}

#[cfg(debug_assertions)]
#[tokio::test]
#[ignore = "slow"]
async fn a_node_steps_out_although_its_hung_disk_has_offloaded_actors() -> Res {
    const ALL: usize = 2 * FILLING;
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(limited).await?;
    let node = cluster.node(0);
    write(&node, 0..ALL, 'a').await?;
    flush(&node).await?;
    assert!(cluster.node(2).vitals().offloaded > 0);
    let fault = data.join("node2.disk/fault");
    fs::write(&fault, "slow")?;
    let set =
        async |it: Server<Text>| Ok(it.durable().call(|to| Call::Set('b', BYTES, to)).await?);
    for_each(&node, 0..30, set).await?;
    until("the node is out", async || node.view().members.len() == 2).await;
    check(&node, 0..30, Some('b')).await?;
    check(&node, 30..ALL, Some('a')).await?;
    Ok(fs::remove_file(fault)?)
}

#[cfg(debug_assertions)]
#[tokio::test]
#[ignore = "slow"]
async fn a_lack_of_file_descriptors_is_named_and_damages_nothing() -> Res {
    const ALL: Range<usize> = 0..FILLING;
    let _turn = TURN.lock().await;
    let (cluster, data) = start_with_data(2, limited).await?;
    let nodes = [cluster.node(0), cluster.node(1)];
    write(&nodes[0], ALL, 'a').await?;
    let faults = ["node0.disk/fault", "node1.disk/fault"].map(|name| data.join(name));
    for fault in &faults {
        fs::write(fault, "no descriptors")?;
    }
    let end_faults = async {
        until("an alarm names the error", async || {
            nodes.iter().flat_map(Node::alarms).any(|alarm| {
                alarm.kind == AlarmKind::LoadsFailing && alarm.text.contains("os error 24")
            })
        })
        .await;
        faults.iter().try_for_each(fs::remove_file)
    };
    let (checked, ended) = tokio::join!(check(&nodes[0], ALL, Some('a')), end_faults);
    ended?;
    for node in &nodes {
        let vitals = node.vitals();
        assert_eq!((vitals.loads.failed, vitals.offloaded_damaged), (0, 0));
        assert!(node.unreadable().is_empty());
    }
    checked
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_node_reuses_its_files_and_brings_back_nothing_that_has_changed() -> Res {
    const ALL: usize = 3 * FILLING / 2;
    let _turn = TURN.lock().await;
    let builder = |mut config: Config| {
        config.backups = 2;
        limited(config)
    };
    let (cluster, data) = three_with_data(builder).await?;
    let node = cluster.node(0);
    write(&node, 0..ALL, 'a').await?;
    cluster.node(2).leave().await?;
    write(&node, 0..20, 'b').await?;
    delete(&node, 20..40).await?;
    let before = value_files(&data, "node2");
    cluster.restart(2).await?;
    let restarted = cluster.node(2);
    flush(&restarted).await?;
    // The vitals follow the shards with a delay.
    let offloaded = || restarted.vitals().offloaded_bytes;
    until("it has offloaded", async || offloaded() > BUDGET / 2).await;
    let mut new = value_files(&data, "node2");
    new.retain(|file, _| !before.contains_key(file));
    let written: u64 = new.values().sum();
    assert!(written < offloaded() / 2, "{written} of {}", offloaded());
    check(&restarted, 0..20, Some('b')).await?;
    check(&restarted, 20..40, None).await?;
    check(&restarted, 40..ALL, Some('a')).await
}

#[tokio::test]
#[ignore = "slow"]
async fn at_the_limit_of_the_disk_the_memory_fills_and_deleting_frees_both() -> Res {
    let _turn = TURN.lock().await;
    let disk_max = 6 * BUDGET;
    let (cluster, _) = three_with_data(move |config| limited(config).disk_max(disk_max)).await?;
    let (node, nodes) = (cluster.node(0), [0, 1, 2].map(|it| cluster.node(it)));
    let alarms = [AlarmKind::DiskNearLimit, AlarmKind::MemoryFull];
    let (mut count, mut is_full) = (0, false);
    while !is_full {
        let text = node.actor::<Text>(&count.to_string()).write_behind();
        // A compaction or a passivation may end the first refusals.
        until("a write succeeds, or the alarms rise", async || {
            let Some(is_stored) = try_set(&text, 'a', BYTES).await else {
                return false;
            };
            count += usize::from(is_stored);
            is_full =
                !is_stored && count > 3 * FILLING && alarms.iter().all(|it| has_alarm(&nodes, *it));
            is_stored || is_full
        })
        .await;
        assert!(count * BYTES < 2 * disk_max as usize, "nothing is refused");
    }
    check(&node, 0..count, Some('a')).await?;
    assert!(text(&node, 0).durable().delete().await?);

    // No file becomes empty, so the rest must be moved.
    delete(&node, (0..count).filter(|it| it % 4 != 1)).await?;
    until("the alarms end", async || {
        !alarms.iter().any(|it| has_alarm(&nodes, *it))
    })
    .await;
    // The alarms end with the first free space, so these writes can overtake the compaction.
    for_each(&node, count..count + FILLING, async |text| {
        let is_stored = async || try_set(&text, 'b', BYTES).await == Some(true);
        until("the write is admitted", is_stored).await;
        Ok(())
    })
    .await?;
    check(&node, 1..2, Some('a')).await
}

#[cfg(debug_assertions)]
#[tokio::test]
#[ignore = "slow"]
async fn beside_one_full_disk_overwrites_end_with_full_and_reads_go_on() -> Res {
    const ALL: usize = 2 * FILLING;
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(with_write_behind).await?;
    let (node, full) = (cluster.node(0), cluster.node(2));
    write(&node, 0..ALL, 'a').await?;
    let fault = data.join("node2.disk/fault");
    fs::write(&fault, "full")?;
    until("the alarm rises", async || {
        has_alarm(std::slice::from_ref(&full), AlarmKind::DiskFull)
    })
    .await;

    let mut refused = Vec::new();
    for number in 0..ALL {
        if try_set(&node.actor::<Text>(&number.to_string()), 'b', BYTES).await == Some(false) {
            refused.push(number);
        }
        let vitals = full.vitals();
        let is_exhausted = vitals.memory_used > BUDGET / 100 * 94;
        assert!(!is_exhausted || !refused.is_empty(), "{vitals:?}");
    }
    // A third of the actors have no replica on that node.
    assert!((1..ALL * 3 / 4).contains(&refused.len()), "{refused:?}");
    for_each(&cluster.node(1), refused.iter().copied(), async |it| {
        assert!(full.vitals().memory_stored < BUDGET);
        assert_eq!(it.call(Call::Measure).await?, (Some('a'), BYTES));
        Ok(())
    })
    .await?;

    fs::remove_file(fault)?;
    let text = node.actor::<Text>(&refused[0].to_string());
    until("the write is admitted", async || {
        set(&text, 'b', BYTES).await.is_ok()
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cold_start_offloads_the_snapshots_of_its_log_that_do_not_fit() -> Res {
    const ALL: Range<usize> = 0..2 * FILLING;
    static MEMORY_MAX: AtomicU64 = AtomicU64::new(BUDGET);
    let _turn = TURN.lock().await;
    let builder = |config| limited(config).memory_max(MEMORY_MAX.load(Relaxed));
    let (cluster, _) = three_with_data(builder).await?;
    // With the larger budget all states stay in memory, and so in the log.
    for (letter, next_budget) in [('a', 16 * BUDGET), ('b', BUDGET)] {
        write(&cluster.node(0), ALL, letter).await?;
        stop_all(&cluster).await?;
        MEMORY_MAX.store(next_budget, Relaxed);
        cluster.power_on().await?;
    }
    check(&cluster.node(1), ALL, Some('b')).await
}

#[tokio::test]
#[ignore = "slow"]
async fn an_alarm_says_that_the_disks_lack_the_space_for_a_failover() -> Res {
    let _turn = TURN.lock().await;
    let (cluster, _) = three_with_data(|config| limited(config).disk_max(5 * BUDGET)).await?;
    let node = cluster.node(0);
    let is_raised = || {
        node.alarms().iter().any(|alarm| {
            alarm.kind == AlarmKind::NoFailoverRoom && alarm.text.contains("--disk-max")
        })
    };
    write(&node, 0..FILLING / 4, 'a').await?;
    assert!(!is_raised());
    write(&node, FILLING / 4..3 * FILLING, 'a').await?;
    until("the alarm is raised", async || is_raised()).await;
    Ok(())
}

#[tokio::test]
async fn an_owner_passivates_actors_for_a_keeper_with_less_memory() -> Res {
    let _turn = TURN.lock().await;
    let (cluster, _) = start_with_data(2, limited).await?;
    write(&cluster.node(0), 0..3 * FILLING / 2, 'a').await?;
    let larger = |config| limited(config).memory_max(16 * BUDGET);
    cluster.upgrade(0, larger).await?;
    check(&cluster.node(0), 0..3 * FILLING / 2, Some('a')).await?;
    until("the keeper accepts growth", async || {
        cluster.node(1).vitals().memory_used < BUDGET / 100 * 75
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_actor_without_a_readable_copy_is_unavailable_until_an_operator_acts() -> Res {
    let _turn = TURN.lock().await;
    let (cluster, data) = three_with_data(limited).await?;
    write(&cluster.node(0), 0..2 * FILLING, 'a').await?;
    let backup = export(&cluster.node(0)).await?;
    stop_all(&cluster).await?;
    let files = ["node0", "node1", "node2"].map(|it| value_files(&data, it).into_keys());
    let files = files.into_iter().flatten();
    let files = Vec::from_iter(files.map(|it| (it.with_extension("away"), it)));
    files
        .iter()
        .try_for_each(|(away, file)| fs::rename(file, away))?;

    cluster.power_on().await?;
    let (node, nodes) = (cluster.node(0), [0, 1, 2].map(|it| cluster.node(it)));
    let measure = async |number: usize| {
        node.actor::<Text>(&number.to_string())
            .call(Call::Measure)
            .await
    };
    let mut lost = Vec::new();
    for number in 0..50 {
        match measure(number).await {
            Ok(found) => assert_eq!(found, (Some('a'), BYTES)),
            Err(error) => {
                assert_eq!(error, CallError::Damaged);
                lost.push(number);
            }
        }
    }
    let [discarded, deleted, imported, returned, ..] = lost[..] else {
        return Err("too few states were offloaded".into());
    };
    let lists = |node: &&Node| {
        node.unreadable()
            .iter()
            .any(|it| it.key == discarded.to_string())
    };
    let home = nodes
        .iter()
        .find(lists)
        .ok_or("no node lists the lost actor")?;
    until("the alarm rises", async || {
        has_alarm(&nodes, AlarmKind::Unreadable)
    })
    .await;
    let incomplete = export(&node).await.err().ok_or("the export is whole")?;
    assert!(
        incomplete.to_string().contains("no disk can read"),
        "{incomplete}"
    );

    command(home, &format!("discard text {discarded} state")).await?;
    assert_eq!(measure(discarded).await?, (None, 0));
    assert!(text(&node, deleted).delete().await?, "it has existed");
    assert_eq!(measure(deleted).await?, (None, 0));
    assert!(
        command(&node, "versions")
            .await?
            .concat()
            .contains("no disk can read them")
    );
    let line = backup
        .lines()
        .find(|it| it.contains(&format!(r#""key":"{imported}""#)));
    let line: serde_json::Value = serde_json::from_str(line.ok_or("no line")?)?;
    let line = serde_json::json!({"type": "text", "key": line["key"], "state": line["state"]});
    let refused = node.import(line.to_string().as_bytes()).await;
    assert!(refused.is_err_and(|it| it.to_string().contains("with --replace")));
    node.import_replacing(line.to_string().as_bytes()).await?;
    assert_eq!(measure(imported).await?, (Some('a'), BYTES));
    // The nodes keep this failure for a second, and the discard must not rely on it.
    assert!(measure(returned).await.is_err());
    files
        .iter()
        .try_for_each(|(away, file)| fs::rename(away, file))?;
    let kept = command(&node, &format!("discard text {returned} state")).await;
    let refusal = kept.err().ok_or("a readable state was discarded")?;
    assert!(refusal.to_string().contains("is readable"), "{refusal}");
    until("the state is back", async || {
        measure(returned).await == Ok((Some('a'), BYTES))
    })
    .await;
    Ok(())
}

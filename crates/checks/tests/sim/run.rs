//! One run: a cluster forms, faults are injected, and it heals.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use statekeeper_protocol::SHARDS;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::snapshot;
use statekeeper_protocol::types::{ActorKind, Key};

use super::calls::{key, shard_of};
use super::cluster::{Cluster, Event};
use super::invariants::{Repaired, timers};
use super::upgrade;

/// What happened in a run, and how often.
pub type Counts = BTreeMap<&'static str, u64>;

/// The time limits for a cluster to form, to heal and to answer, in milliseconds.
const FORM_MAX: u64 = 60_000;
const HEAL_MAX: u64 = 120_000;
const ANSWER_MAX: u64 = 10_000;
/// After this time the operator checks whether nodes wait for others that will not come back.
const FORGET_AFTER: u64 = 30_000;

/// How a run went wrong.
pub struct Failure {
    pub what: String,
    pub trace: Vec<String>,
}

/// One kind of run. It takes the seed, the defect, and whether to keep a trace.
pub type Simulate = fn(u64, Planted, bool) -> Result<Counts, Failure>;

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    let end = catch_panic(|| simulate(&mut cluster));
    judged(cluster, end)
}

/// Turns a panic into an error, so that a failed assertion is reported with its seed and its trace.
pub fn catch_panic(simulate: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(simulate)).unwrap_or_else(|payload| {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let text = formatted.or(payload.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}

/// The result of a run that has ended with `end`.
pub fn judged(mut cluster: Cluster, end: Result<(), String>) -> Result<Counts, Failure> {
    let what = end
        .err()
        .or_else(|| cluster.checker.violations.first().cloned());
    match what {
        None => {
            *cluster.counts.entry("runs that may lose").or_default() +=
                u64::from(cluster.checker.losses.allowed);
            Ok(cluster.counts)
        }
        Some(what) => Err(Failure {
            what,
            trace: cluster.trace.unwrap_or_default(),
        }),
    }
}

/// Forms a cluster, injects faults, and lets it heal.
pub fn simulate(cluster: &mut Cluster) -> Result<(), String> {
    form(cluster)?;
    cluster.after(500, Event::Fault);
    cluster.network.conditions = cluster.plan.conditions.clone();
    cluster.run_until(cluster.now + cluster.plan.safety_ms);
    heal(cluster)
}

/// Starts the nodes, then the clients, and then the upgrade if the run has one.
pub fn form(cluster: &mut Cluster) -> Result<(), String> {
    let plan = cluster.plan.clone();
    cluster.log(|| format!("{plan:?}"));
    cluster.boot(0);
    for place in 1..cluster.plan.nodes {
        cluster.boot(place);
        cluster.run_until(cluster.now + 200);
    }
    wait(cluster, FORM_MAX, "the cluster does not form", |cluster| {
        cluster.is_healed()
    })?;

    for client in 0..cluster.clients.len() {
        cluster.after(10 * client as u64, Event::Client(client));
    }
    cluster.after(0, Event::CheckQuiescence);
    if cluster.plan.has_exports {
        cluster.after(0, Event::Export);
    }
    while cluster.continue_upgrade()? {
        cluster.run_until(cluster.now + upgrade::POLL_MS);
    }
    Ok(())
}

/// Ends all faults, and checks the run.
pub fn heal(cluster: &mut Cluster) -> Result<(), String> {
    cluster.log_fault(|| "all faults end".to_owned());
    cluster.end_all_faults();
    // Paused nodes resume, and the failure detector notices those that were silent for too long.
    cluster.run_until(cluster.now + 8_000);
    let forget_at = cluster.now + FORGET_AFTER;
    wait(cluster, HEAL_MAX, "the cluster does not heal", |cluster| {
        if cluster.now >= forget_at {
            cluster.forget_the_gone();
        }
        cluster.is_healed()
    })?;
    cluster.clients.stopped = true;
    wait(
        cluster,
        HEAL_MAX,
        "some client is never answered",
        |cluster| cluster.clients.are_idle(),
    )?;
    settle(cluster)?;
    probe(cluster)?;
    forget_the_deleted(cluster)
}

/// Without clients, the actors become idle: all timers fire, and no cast or handler waits for ever.
fn settle(cluster: &mut Cluster) -> Result<(), String> {
    let is_idle =
        |cluster: &mut Cluster| cluster.processes.values().all(|p| p.is_idle(cluster.now));
    wait(cluster, ANSWER_MAX, "the nodes do not become idle", is_idle)?;
    let have_fired = |cluster: &mut Cluster| {
        is_idle(cluster) && !(0..cluster.plan.keys).any(|at| has_timer(cluster, &key(at)))
    };
    wait(
        cluster,
        ANSWER_MAX,
        "timers: a timer does not fire",
        have_fired,
    )
}

/// Whether the newest copy of a key has a timer. A node that is not a keeper may have an older
/// copy.
fn has_timer(cluster: &Cluster, key: &Key) -> bool {
    let copies = cluster.processes.values().filter_map(|process| {
        let engine = process.shards[shard_of(key)].engine();
        let owned = engine
            .owned_state(key)
            .map(|(gen_, ver, data)| (gen_, ver, &data[..]));
        owned.or(engine
            .record(key)
            .map(|(gen_, ver, data, ..)| (gen_, ver, data)))
    });
    copies
        .max()
        .is_some_and(|(.., data)| snapshot::due(data).is_some())
}

/// Eventually nothing is left of a deleted actor, even if no node joins or leaves.
fn forget_the_deleted(cluster: &mut Cluster) -> Result<(), String> {
    if cluster.plan.tombstone_ticks == 0 {
        return Ok(());
    }
    let mortals = cluster.plan.keys..cluster.plan.keys + cluster.plan.mortals;
    let process = cluster.processes.keys().next().copied();
    for at in mortals.clone() {
        let token = cluster.delete(process.unwrap_or_default(), at);
        let is_deleted = |cluster: &mut Cluster| cluster.clients.probes[&token].is_some();
        wait(cluster, ANSWER_MAX, "a key is not deleted", is_deleted)?;
    }
    let is_gone = |cluster: &mut Cluster, at| {
        let (key, shard) = (key(at), shard_of(&key(at)));
        cluster.processes.values().all(|process| {
            let engine = process.shards[shard].engine();
            engine.owns(&key).is_none() && engine.record(&key).is_none()
        })
    };
    let all_are_gone = |cluster: &mut Cluster| mortals.clone().all(|at| is_gone(cluster, at));
    let what = "I7: something is left of a deleted actor";
    wait(cluster, HEAL_MAX, what, all_are_gone)
}

/// All keys, as a node lists them.
fn list(cluster: &mut Cluster, process: u64) -> Result<Vec<Key>, String> {
    let mut listed = Vec::new();
    for (shard, kind) in
        (0..SHARDS).flat_map(|shard| (0..3).map(move |kind| (shard, ActorKind(kind))))
    {
        let mut from = 0;
        while from < u64::MAX {
            let token = cluster.list(process, shard, kind, from);
            let is_listed = |cluster: &mut Cluster| cluster.clients.pages.contains_key(&token);
            wait(cluster, ANSWER_MAX, "I6: keys are not listed", is_listed)?;
            let page = cluster.clients.pages.remove(&token).unwrap_or_default();
            listed.extend(page.keys);
            from = page.to;
        }
    }
    Ok(listed)
}

/// Lets time pass until the condition holds.
pub fn wait(
    cluster: &mut Cluster,
    most: u64,
    what: &str,
    mut until: impl FnMut(&mut Cluster) -> bool,
) -> Result<(), String> {
    let end = cluster.now + most;
    while !until(cluster) {
        cluster.run_until(cluster.now + 100);
        if let Some(violation) = cluster.checker.violations.first() {
            return Err(violation.clone());
        }
        if cluster.now >= end {
            return Err(format!("{what} in {most} ms: {}", describe(cluster)));
        }
    }
    Ok(())
}

/// Describes all nodes, for a run that is stuck.
pub fn describe(cluster: &Cluster) -> String {
    let nodes = cluster.processes.values().map(|p| {
        let view = p.members.view();
        let names: Vec<String> = view.ids().map(|id| id.to_string()).collect();
        let shards: Vec<String> = p
            .shards
            .iter()
            .map(|driven| driven.engine())
            .map(|it| format!("{}{}", it.epoch(), if it.is_complete() { "+" } else { "-" }))
            .collect();
        format!(
            "\n  {} {:?} {} {} {names:?} {shards:?} {:?} {:?}",
            p.id(),
            p.members.status(p.clock(cluster.now)),
            view.cluster,
            view.epoch,
            p.members.waits(),
            p.members.possible_loss()
        )
    });
    nodes.collect()
}

/// Checks that every key is served from every node, with everything that was acknowledged, and has
/// its copies.
fn probe(cluster: &mut Cluster) -> Result<(), String> {
    let processes: Vec<u64> = cluster.processes.keys().copied().collect();
    let keys = cluster.plan.keys + cluster.plan.mortals;
    let mut healed = Repaired::new(keys, &processes);
    let end = cluster.now + ANSWER_MAX;
    while !healed.missing.is_empty() {
        if cluster.now >= end {
            let missing = &healed.missing;
            return Err(format!(
                "I4: not served (key, process): {missing:?}: {}",
                describe(cluster)
            ));
        }
        let asked: Vec<_> = healed
            .missing
            .iter()
            .map(|(at, process)| (*at, *process, cluster.probe(*process, *at)))
            .collect();
        cluster.run_until(cluster.now + 1_000);
        for (at, process, token) in asked {
            if let Some(counted) = cluster.clients.probes.remove(&token).flatten() {
                timers::of_last_read(&counted)?;
                healed.read(at, process, counted)?;
            }
        }
    }
    let logs = healed.logs();
    let listed = list(cluster, processes[0])?;
    for (at, log) in &logs {
        let count = listed.iter().filter(|listed| **listed == key(*at)).count();
        // An actor without operations may still exist, since it remembers a failure.
        if count != 1 && !(count == 0 && log.is_empty()) {
            return Err(format!("I6: key {at} is {log:?}, and listed {count} times"));
        }
    }
    for (at, log) in logs {
        // The key was never written, or was deleted: it has no state, and its tombstone may be
        // gone.
        let is_empty = log.is_empty();
        if at < cluster.plan.keys {
            cluster.checker.final_log(at, &log);
        } else {
            cluster.checker.log_of_mortal(at, &log);
        }
        let (key, wanted) = (key(at), processes.len().min(cluster.plan.backups + 1));
        let shard = shard_of(&key);
        let copies = cluster.processes.values().filter(|p| {
            let engine = p.shards[shard].engine();
            engine.owns(&key).is_some() || engine.record(&key).is_some()
        });
        if !is_empty {
            Repaired::copies(at, copies.count(), wanted)?;
        }
    }
    Ok(())
}

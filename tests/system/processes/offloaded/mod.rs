//! Each source of work reaches all actors at once, on nodes that hold more than their memory. A
//! row of the table is a source, and a column is a condition of the cluster. Each cell checks that:
//!
//! - no process exceeds its budget
//! - the work ends, and takes effect exactly once
//! - each write of a bystander succeeds at its first try, except beside a restore
//!
//! The depth `deep` runs all cells, and `ONLY=timers` one row. A new source of work gets a row.
//!
//! Where the source is a burst of clients' calls, the bystander waits in the same queue, and has a
//! longer timeout. A restore has no bystander, since restore mode refuses all calls.

mod dossiers;

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::{WAIT_TIMEOUT, wait_for, wait_until};

use dossiers::{ACTORS, BUDGET, CLIENTS, Dossiers, STATE_BYTES};

/// A source of work. Both functions get the number of the work.
struct Source {
    name: &'static str,
    /// Stores the work, before the condition begins.
    prepare: fn(&Dossiers, u8),
    /// Returns when the work has reached all actors.
    run: fn(&Dossiers, u8),
}

/// No node can tell these sources from the bystander, so its calls wait in the same queue. They may
/// take as long as the work, and still must not fail.
const SOURCES_OF_CLIENTS: [&str; 2] = ["calls", "calls of handlers"];

/// This source has no bystander, since restore mode refuses all calls.
const RESTORE: &str = "restore";

/// About so many actors can be active at once.
const ACTIVE_MAX: usize = 150;

/// So many actors get a table with so many rows of 1,000 bytes. Loaded at once, the tables of one
/// node would take half its budget.
const TABLES: usize = 48;
const ROWS: usize = 1_950;

const SOURCES: [Source; 13] = [
    Source {
        name: "calls",
        prepare: |_, _| {},
        run: |nodes, work| nodes.call(0..ACTORS, &json!("Do"), work, ACTORS),
    },
    Source {
        name: "calls of handlers",
        prepare: |_, _| {},
        run: |nodes, work| {
            nodes.call(
                0..ACTORS / 2,
                &json!({"CallOther": ACTORS / 2}),
                work,
                ACTORS,
            )
        },
    },
    Source {
        name: "casts",
        prepare: |_, _| {},
        run: |nodes, work| {
            // A cast may be lost, also after its handler has reported it.
            wait_until("each actor has got a cast", || {
                nodes.call_herald(&json!({"CastToAll": ACTORS}), work);
                nodes.is_reported_unless_stalled(work) && nodes.confirm_reports(work)
            });
        },
    },
    Source {
        name: "timers",
        prepare: |nodes, work| set_timers(nodes, work, nodes.fill_time),
        run: Dossiers::wait_reported,
    },
    Source {
        name: "sends",
        prepare: |nodes, work| nodes.call_herald(&json!({"SendToAll": ACTORS}), work),
        run: Dossiers::wait_reported,
    },
    Source {
        name: "jobs",
        prepare: |nodes, work| {
            fs::write(nodes.file("gate"), "").expect("a file");
            nodes.call_all(&json!("StartJob"), work);
        },
        run: |nodes, work| {
            fs::remove_file(nodes.file("gate")).expect("a file");
            nodes.wait_reported(work);
        },
    },
    Source {
        name: "streams",
        prepare: |_, _| {},
        run: |nodes, work| {
            nodes.call_all(&json!("Follow"), work);
            nodes.call_all(&json!("Emit"), work);
            nodes.wait_reported(work);
        },
    },
    Source {
        name: "moves",
        prepare: |_, _| {},
        run: rebalance_all,
    },
    Source {
        name: "import",
        prepare: |nodes, work| {
            let text = "x".repeat(STATE_BYTES);
            let state = format!(r#"{{"text":"{text}","done":[{work}]}}"#);
            let line = |key| format!(r#"{{"type":"dossier","key":"{key}","state":{state}}}"#);
            fs::write(
                nodes.file("lines"),
                Vec::from_iter((0..ACTORS).map(line)).join("\n"),
            )
            .expect("a file");
        },
        run: |nodes, _| {
            let answer = nodes.ask(&format!(
                "import {} --replace",
                nodes.file("lines").display()
            ));
            assert!(answer.contains(&format!("replaced {ACTORS}")), "{answer}");
        },
    },
    Source {
        name: "backup",
        prepare: |nodes, work| nodes.call_all(&json!("Do"), work),
        run: back_up_all,
    },
    Source {
        name: RESTORE,
        prepare: |nodes, work| {
            nodes.call_all(&json!("Do"), work);
            nodes.backup("create repository");
            // The restore must take this second effect back.
            nodes.call_all(&json!("Do"), work);
        },
        run: |nodes, _| _ = nodes.backup("restore repository --replace"),
    },
    Source {
        name: "migration",
        prepare: |nodes, work| {
            fs::write(nodes.file("migration"), work.to_string()).expect("a file");
            nodes.cold_start();
        },
        run: |nodes, _| {
            // A view change interrupts the command.
            wait_until("all states are migrated", || {
                !nodes.ask("migrate dossier").contains("error")
            });
        },
    },
    Source {
        name: "tables",
        prepare: |nodes, work| {
            for _ in 0..ROWS / 150 {
                nodes.call(0..TABLES, &json!({"AddRows": 150}), work, CLIENTS);
            }
            nodes.call(TABLES..ACTORS, &json!("Do"), work, CLIENTS);
        },
        run: |nodes, work| nodes.call(0..TABLES, &json!({"DoWithRows": ROWS}), work, TABLES),
    },
];

/// Gives all actors a timer for the same second, a little after `delay`.
fn set_timers(nodes: &Dossiers, work: u8, delay: Duration) {
    let due = (SystemTime::now() + delay).duration_since(UNIX_EPOCH);
    nodes.call_all(
        &json!({"SetTimer": due.expect("a time").as_secs() + 3}),
        work,
    );
}

fn back_up_all(nodes: &Dossiers, work: u8) {
    nodes.backup("create repository");
    let has_work = |line: &&str| {
        let actor: Value = serde_json::from_str(line).expect("a line of JSON");
        let done = actor["state"]["done"].as_array();
        done.is_some_and(|done| done.contains(&json!(work)))
    };
    let export = nodes.backup("export repository -");
    assert_eq!(export.lines().filter(has_work).count(), ACTORS);
}

/// Only active actors move, so this makes as many busy at a time as fit.
fn rebalance_all(nodes: &Dossiers, work: u8) {
    let mut moved = 0;
    for start in (0..ACTORS).step_by(ACTIVE_MAX) {
        let end = start + ACTIVE_MAX;
        nodes.call(start..end, &json!("Do"), work, CLIENTS);
        // Each actor is now called through the other node, so it has mixed callers.
        nodes.call(start + 1..end, &json!("Read"), work, CLIENTS);
        // Missing replicas and view changes interrupt the command.
        moved += wait_for("the actors are rebalanced", || {
            let answer = nodes.ask("rebalance");
            answer.strip_prefix("moved: ")?.parse::<usize>().ok()
        });
    }
    assert!(moved > 0, "no actor has moved");
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Condition {
    Running,
    ColdStart,
    /// A node is killed, and joins again. So repair is a source of work in each of these cells.
    Failover,
    SlowDisk,
}

#[test]
#[ignore = "slow"]
fn work_stays_within_the_budget_of_a_running_cluster() {
    check_column(Condition::Running, "streams");
}

#[test]
#[ignore = "slow"]
fn work_stays_within_the_budget_after_a_cold_start() {
    check_column(Condition::ColdStart, "jobs");
}

#[test]
#[ignore = "slow"]
fn work_stays_within_the_budget_during_a_failover() {
    check_column(Condition::Failover, "sends");
}

#[test]
#[ignore = "slow"]
fn work_stays_within_the_budget_beside_a_slow_disk() {
    check_column(Condition::SlowDisk, "timers");
}

#[test]
#[ignore = "slow"]
fn timers_that_wait_for_a_hung_disk_raise_an_alarm_until_they_have_fired() {
    // Otherwise the node would step out, and its timers would fire elsewhere.
    let nodes = Dossiers::start_with(|spec| spec.flag("--write-behind"));
    let is_alarm_on = || nodes.metric(r#"statekeeper_alarm{alarm="work_behind"}"#) > 0.0;
    // If the machine slows down, the timers fire while they are set, and none waits for the disk.
    let is_set_in_time = |work: &u8| {
        set_timers(&nodes, *work, nodes.fill_time * u32::from(*work).pow(2));
        nodes.reported(*work) < ACTORS / 10
    };
    let work = (1..=3)
        .find(is_set_in_time)
        .expect("timers that have not fired");
    nodes.stall_one_disk(|| {
        wait_until("the alarm is on", is_alarm_on);
        assert!(nodes.metric("statekeeper_work_behind_seconds") > 30.0);
    });
    nodes.wait_reported(work);
    nodes.assert_done_once(work);
    wait_until("no work is behind", || {
        !is_alarm_on() && nodes.metric("statekeeper_work_behind_seconds") < 1.0
    });
}

/// Checks the cells of one condition. Below the depth `deep`, that is only the `usual` source.
fn check_column(condition: Condition, usual: &str) {
    let only = std::env::var("ONLY").ok();
    let only = only.as_deref().or(at_depth(Some(usual), Some(usual), None));
    let nodes = Dossiers::start();
    for (work, source) in (1..).zip(&SOURCES) {
        if only.is_none_or(|name| name == source.name) {
            let began = Instant::now();
            let sample = || nodes.sample_memory();
            beside(sample, || check_cell(&nodes, condition, source, work));
            let percent = 100 * nodes.take_peak() / BUDGET;
            println!(
                "{}, {condition:?}: {percent} % of the budget, {:.0?}",
                source.name,
                began.elapsed()
            );
            assert!(percent < 100, "a node has exceeded its budget");
        }
    }
}

fn check_cell(nodes: &Dossiers, condition: Condition, source: &Source, work: u8) {
    (source.prepare)(nodes, work);
    match condition {
        Condition::Running | Condition::SlowDisk => {}
        Condition::ColdStart => nodes.cold_start(),
        Condition::Failover => nodes.kill_and_restart_one(),
    }
    let timeout = SOURCES_OF_CLIENTS
        .contains(&source.name)
        .then_some(WAIT_TIMEOUT);
    let stall = || nodes.stall_one_disk(|| thread::sleep(Duration::from_millis(200)));
    let write = || {
        if source.name != RESTORE {
            nodes.write_as_bystander(timeout);
        }
    };
    let run = || beside(write, || (source.run)(nodes, work));
    match condition {
        Condition::SlowDisk => beside(stall, run),
        _ => run(),
    }
    nodes.assert_done_once(work);
}

/// Repeats `step` on another thread, until `main` has ended.
fn beside(step: impl Fn() + Sync, main: impl FnOnce() + Send) {
    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Relaxed) {
                step();
                thread::sleep(Duration::from_millis(30));
            }
        });
        let result = scope.spawn(main).join();
        has_ended.store(true, Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

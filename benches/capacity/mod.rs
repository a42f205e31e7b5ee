//! Whether a full cluster survives the loss of a node. For each size of state, without and with
//! `reserve_for_failover`:
//!
//! ```text
//!   fill three nodes until they refuse ──▶ kill -9 the fullest
//!     ──▶ read every acknowledged state ──▶ add a node, if copies are missing
//! ```
//!
//! The clients run inside the nodes, so their buffers count against the budget. Nothing enforces
//! the limit from outside: the bench samples the memory of each process. Payload and memory are
//! given as shares of one node's limit.
//!
//! ```text
//!   cargo bench -- capacity [--sizes BYTES,BYTES] [--reserve false,true] [--limit MIB]
//!     [--clients N] [--disk] [--verbose] [--sizing]
//! ```
//!
//! `--clients` is per node. `--verbose` prints the nodes' logs, and their vitals every second.
//! `--sizing` checks the sizing formula instead: see `sizing.rs`.

mod cluster;
pub(crate) mod node;
mod sizing;

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::NODES;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{print_table, verdict};

use cluster::{Cluster, KEYS_PER_NODE};
use node::{MIB, Settings};

const SIZES: [usize; 4] = [100, 10_000, 200_000, 3_000_000];
/// The clients of a node have about this many bytes in flight, unless `--clients` is given.
const IN_FLIGHT_BYTES: usize = 4 << 20;
/// From this size on, a cluster that reserves should hold half of a node's limit, and be fully
/// replicated after the loss.
const LARGE_BYTES: usize = 10_000;
/// After how long without progress repair counts as stuck: on the survivors, and with a new node.
const STALL: Duration = Duration::from_secs(5);
const STALL_WITH_NEW_NODE: Duration = Duration::from_secs(20);

struct Row {
    settings: Settings,
    /// Whether filling ended because the cluster refused steadily.
    is_full: bool,
    states: u64,
    alarm_lead_s: Option<f64>,
    /// The peak of anonymous memory until the kill, and of the whole run.
    peak_filling: u64,
    peak: u64,
    peak_resident: u64,
    readable: u64,
    refused_but_present: usize,
    repair: Repair,
}

/// How the cluster became fully replicated again.
#[derive(Clone, Copy, PartialEq)]
enum Repair {
    BySurvivors,
    /// This long after the start of the new node.
    WithNewNode(Duration),
    Never,
}

pub(crate) fn run() -> Res<()> {
    let values = "--sizes --reserve --limit --clients";
    let options = Options::parse(values, "--disk --verbose --sizing")?;
    let mut sizes = Vec::new();
    for state_bytes in options.list("--sizes", &SIZES)? {
        let clients = IN_FLIGHT_BYTES
            .checked_div(state_bytes)
            .ok_or("a state has at least one byte")?;
        sizes.push(Settings {
            state_bytes,
            limit_bytes: options.value("--limit", 512)? * MIB,
            reserves: false,
            has_disk: options.has("--disk"),
            is_verbose: options.has("--verbose"),
            clients: options.value("--clients", clients.clamp(2, 64))?.max(1),
            idle: None,
        });
    }
    if options.has("--sizing") {
        return sizing::run(sizes.into_iter());
    }
    let (mut rows, mut broken) = (Vec::new(), 0);
    for settings in sizes {
        for reserves in options.list("--reserve", &[false, true])? {
            eprintln!("states of {} B, reserve: {reserves}", settings.state_bytes);
            match measure(Settings {
                reserves,
                ..settings
            }) {
                Ok(row) => rows.push(row),
                Err(reason) => {
                    eprintln!("  error: {reason}");
                    broken += 1;
                }
            }
        }
    }
    print_table(rows.iter().map(Row::cells));
    println!();
    print_targets(&rows);
    match broken {
        0 => Ok(()),
        _ => Err(format!("{broken} rows are missing; see above").into()),
    }
}

fn measure(settings: Settings) -> Res<Row> {
    let mut cluster = Cluster::start(settings)?;
    let begun = Instant::now();
    let filled = cluster.fill(KEYS_PER_NODE)?;
    let states = filled.acknowledged();
    eprintln!(
        "  filled in {:.1?}: {states} acknowledged, {} refused, {} failed, {} retries",
        begun.elapsed(),
        filled.refused.len(),
        filled.failed.len(),
        filled.reports.iter().map(|it| it.retries).sum::<u64>(),
    );
    if let Some(reason) = filled.reports.iter().find_map(|it| it.reason.as_ref()) {
        eprintln!("  a write failed: {reason}");
    }
    if let Some(reason) = filled.aborted {
        eprintln!("  no steady refusal: {reason}");
    }
    let vitals = cluster.fleet.vitals()?;
    let fullest = (0..NODES)
        .max_by_key(|node| vitals[*node].memory_stored)
        .ok_or("no node")?;
    let peak_filling = cluster.peak.anonymous.load(Relaxed);
    cluster.fleet.kill9(fullest)?;
    let killed = Instant::now();
    let reads = cluster.read(&filled)?;
    eprintln!(
        "  killed n{fullest}; read in {:.1?}: {} right, {} retries",
        killed.elapsed(),
        reads.right,
        reads.retries
    );
    if let Some(reason) = reads.reason {
        eprintln!("  a read failed: {reason}");
    }
    let repair = repair(&mut cluster)?;
    Ok(Row {
        settings,
        is_full: filled.aborted.is_none(),
        states,
        alarm_lead_s: filled.alarm_lead_s(),
        refused_but_present: cluster.refused_but_present(&filled)?,
        peak_filling,
        peak: cluster.peak.anonymous.load(Relaxed),
        peak_resident: cluster.peak.resident.load(Relaxed),
        readable: reads.right,
        repair,
    })
}

fn repair(cluster: &mut Cluster) -> Res<Repair> {
    if cluster.fleet.replicated(STALL)?.is_some() {
        return Ok(Repair::BySurvivors);
    }
    eprintln!("  the survivors are not fully replicated; adding a node");
    let added = Instant::now();
    cluster.add()?;
    let replicated = cluster.fleet.replicated(STALL_WITH_NEW_NODE)?;
    Ok(replicated.map_or(Repair::Never, |at| Repair::WithNewNode(at - added)))
}

impl Row {
    fn percent(&self, bytes: u64) -> f64 {
        100.0 * bytes as f64 / self.settings.limit_bytes as f64
    }

    fn payload_percent(&self) -> f64 {
        self.percent(self.states * self.settings.state_bytes as u64)
    }

    fn cells(&self) -> [(&'static str, String); 11] {
        let percent = |bytes: u64| format!("{:.0} %", self.percent(bytes));
        let yes_if = |is_so: bool| String::from(if is_so { "yes" } else { "no" });
        let alarm = match self.alarm_lead_s {
            Some(lead) if lead > 0.0 => format!("yes, by {lead:.2} s"),
            Some(lead) => format!("no, {:.2} s after", -lead),
            None => "no".to_owned(),
        };
        let with_new_node = match self.repair {
            Repair::BySurvivors => String::new(),
            Repair::WithNewNode(time) => format!("after {time:.1?}"),
            Repair::Never => "no".to_owned(),
        };
        [
            ("state", format!("{} B", self.settings.state_bytes)),
            ("reserve", yes_if(self.settings.reserves)),
            ("states", self.states.to_string()),
            ("payload", format!("{:.0} %", self.payload_percent())),
            ("alarm first", alarm),
            ("peak, filling", percent(self.peak_filling)),
            ("peak", percent(self.peak)),
            ("VmHWM", percent(self.peak_resident)),
            ("readable", self.readable.to_string()),
            ("replicated", yes_if(self.repair == Repair::BySurvivors)),
            ("with a new node", with_new_node),
        ]
    }
}

fn print_targets(rows: &[Row]) {
    // A check gives None for a row that the target does not apply to.
    let target = |text: &str, check: fn(&Row) -> Option<bool>| {
        if let Some(is_met) = rows.iter().filter_map(check).min() {
            verdict(is_met, text);
        }
    };
    fn is_promised_more(row: &Row) -> bool {
        row.settings.reserves && row.settings.state_bytes >= LARGE_BYTES
    }
    target("the cluster fills until it refuses", |row| {
        Some(row.is_full && row.states > 0)
    });
    target("no node passes its limit", |row| {
        Some(row.peak <= row.settings.limit_bytes)
    });
    target("every acknowledged state is readable", |row| {
        Some(row.readable == row.states)
    });
    target("no refused write is done (a sample)", |row| {
        Some(row.refused_but_present == 0)
    });
    target(
        "without the reserve, the alarm comes before the first refusal",
        |row| (!row.settings.reserves).then_some(row.alarm_lead_s > Some(0.0)),
    );
    target(
        "with the reserve, from 10 KB on, the payload is half of a node's limit",
        |row| is_promised_more(row).then_some(row.payload_percent() >= 50.0),
    );
    target(
        "with the reserve, from 10 KB on, the survivors are fully replicated",
        |row| is_promised_more(row).then_some(row.repair == Repair::BySurvivors),
    );
    target(
        "survivors that lack room catch up when a node is added",
        |row| (row.repair != Repair::BySurvivors).then_some(row.repair != Repair::Never),
    );
}

//! One chaos run: a cluster, clients, faults from a seed, and the checks of the result.
//!
//! ```text
//!   seed ─► faults ─────► Fleet: processes on machines of their own
//!      └──► clients ───────┘ ▲
//!              │    observer ┘      calls, observations, logs ─► checks ─► Report
//!              └────────┴──────────────────▲
//! ```

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, fs, mem, thread};

use statekeeper_harness::WAIT_TIMEOUT;
use statekeeper_harness::rng::Rng;

use super::clients::{Clients, WrongReply};
use super::faults::Fault;
use super::fleet::{Fleet, Plan};
use super::history::{self, Call, Loss, Outcome};
use super::witness::Observer;

/// The pause between two faults, in milliseconds: time for calls on a healthy cluster.
const FAULT_PAUSE_MS: (u64, u64) = (600, 1_500);

/// The parameters of a run.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    /// The name of the run in reports.
    pub(crate) name: &'static str,
    pub(crate) seed: u64,
    pub(crate) plan: Plan,
    pub(crate) clients: usize,
    /// No fault but the first begins after this time.
    pub(crate) length: Duration,
    /// The faults to choose from.
    pub(crate) faults: Vec<Fault>,
    /// More nodes may be lost at once than the backups cover, provided that the nodes report it.
    pub(crate) may_lose: bool,
    /// Check the history after every fault, and stop at the first contradiction.
    pub(crate) fail_fast: bool,
}

/// The result of a run.
pub(crate) struct Report {
    setup: Setup,
    events: Vec<(Duration, String)>,
    calls: Vec<Call>,
    observations: (usize, usize),
    losses: Vec<Loss>,
    /// The violations. Empty if the run passed.
    pub(crate) findings: Vec<String>,
    /// Where the logs of the nodes were kept.
    kept: Option<PathBuf>,
}

impl Setup {
    /// Executes the run.
    ///
    /// # Errors
    /// Network namespaces are unavailable. The error gives the reason.
    pub(crate) fn run(self) -> Result<Report, String> {
        let fleet = Fleet::new(&self.plan)?;
        let clients = Clients::new(&fleet);
        let mut observer = Observer::default();
        let mut losses = Vec::new();
        let mut rng = Rng::new(self.seed);
        let mut findings = Vec::new();
        if let Err(failure) = fleet.boot() {
            findings.push(failure);
        } else {
            let (fleet, clients) = (&fleet, &clients);
            let callers = Vec::from_iter((0..self.clients).map(|client| {
                let rng = Rng::new(rng.next_u64());
                move || clients.run(client, rng)
            }));
            let observer_rng = Rng::new(rng.next_u64());
            let watch = || observer.watch(fleet, clients, observer_rng);
            let inject = || self.inject_faults(fleet, clients, &mut rng, &mut losses);
            let calling = &clients.calling;
            findings.extend(calling.run([watch], || calling.run(callers, inject)).err());
        }
        observer.look_for_losses(&fleet);
        observer.read_logs(&fleet);
        let mut calls = clients.calls();
        if findings.is_empty() {
            findings.extend(last_reads(&fleet, &mut calls, losses.is_empty()).err());
        }
        findings.extend(judge(&calls, &losses, &clients.wrong()));
        findings.append(&mut observer.findings);
        if !self.may_lose {
            let said = observer
                .losses
                .iter()
                .map(|said| format!("no more was lost than the backups can bear, and yet: {said}"));
            findings.extend(said);
        }
        let events = fleet.events();
        let mut report = Report {
            observations: (observer.seen, observer.placed),
            kept: None,
            setup: self,
            events,
            calls,
            losses,
            findings,
        };
        if !report.findings.is_empty() {
            report.keep(&fleet);
        }
        Ok(report)
    }

    /// Injects one fault at a time. Each is undone, and the cluster has recovered, before the next
    /// one.
    fn inject_faults(
        &self,
        fleet: &Fleet,
        clients: &Clients<'_>,
        rng: &mut Rng,
        losses: &mut Vec<Loss>,
    ) -> Result<(), String> {
        pause_between_faults(rng);
        // All kinds in a random order, then again.
        let mut due: Vec<Fault> = Vec::new();
        // A slow start must not leave a run without any fault.
        let mut is_first = true;
        while mem::take(&mut is_first) || fleet.now() < self.length {
            if due.is_empty() {
                due.clone_from(&self.faults);
            }
            let fault = due.swap_remove(rng.between(0, due.len() as u64) as usize);
            let (from, reported) = (fleet.now(), reported_losses(fleet));
            let done = fault.apply(fleet, rng);
            let until = fleet.now();
            pause_between_faults(rng);
            let may_lose = fault.costs(fleet.cluster.names().len()) > self.plan.backups;
            if may_lose && reported_losses(fleet) > reported {
                losses.push(Loss { from, until });
            }
            done?;
            clients.settled();
            if self.fail_fast && judge(&clients.calls(), losses, &clients.wrong()).is_some() {
                break;
            }
        }
        Ok(())
    }
}

/// Reads every player through every node of the quiescent cluster, and adds the reads to the
/// history.
fn last_reads(fleet: &Fleet, calls: &mut Vec<Call>, nothing_lost: bool) -> Result<(), String> {
    for (player, sum) in history::sums(calls) {
        for node in fleet.cluster.nodes() {
            let (name, invoked) = (node.name(), fleet.now());
            let answer = node.ask_within(&format!("reward_player {player} 0"), WAIT_TIMEOUT);
            let answer = answer.unwrap_or_default().join(" / ");
            let Ok(total) = answer.parse::<i64>() else {
                return Err(format!("final read, {name} says of {player}: {answer}"));
            };
            if nothing_lost {
                sum.check(&player, total)?;
            }
            let returned = fleet.now();
            calls.push(Call {
                id: None,
                client: 0,
                player: player.clone(),
                amount: 0,
                invoked,
                returned,
                settled: returned,
                tries: vec![(name.to_owned(), answer)],
                outcome: Outcome::Total(total),
            });
        }
    }
    Ok(())
}

/// How often the nodes have logged a possible loss. Polling `view` could miss one, since the report
/// ends when the nodes return with their disks.
fn reported_losses(fleet: &Fleet) -> usize {
    let count = |(_, text): (_, String)| text.matches("possible loss").count();
    fleet.cluster.sandbox.logs().map(count).sum()
}

fn pause_between_faults(rng: &mut Rng) {
    thread::sleep(Duration::from_millis(
        rng.between(FAULT_PAUSE_MS.0, FAULT_PAUSE_MS.1),
    ));
}

/// Returns the first contradiction.
fn judge(calls: &[Call], losses: &[Loss], wrong: &[WrongReply]) -> Option<String> {
    // A lost player may also have lost its dedup window.
    let excused = |wrong: &&WrongReply| {
        let meets = |loss: &Loss| wrong.from <= loss.until && loss.from <= wrong.until;
        !losses.iter().any(meets)
    };
    let wrong = wrong.iter().find(excused).map(|wrong| wrong.what.clone());
    wrong.or_else(|| history::judge(calls, losses))
}

impl Report {
    /// Checks that the run has no finding, and that its checks had something to look at.
    #[track_caller]
    pub(crate) fn assert_passed(&self) {
        assert!(self.findings.is_empty(), "{self}");
        let is_rewarded = |it: &Call| it.id.is_some() && matches!(it.outcome, Outcome::Total(_));
        assert!(self.calls.iter().any(is_rewarded), "no reward: {self}");
        let (seen, placed) = self.observations;
        assert!(seen > 0 && placed > 0, "no observation: {self}");
    }

    /// Saves the logs of the nodes and the history.
    fn keep(&mut self, fleet: &Fleet) {
        let name = format!("{}-{}", self.setup.name, self.setup.seed);
        let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR"))
            .join("chaos")
            .join(name);
        fs::create_dir_all(&dir).expect("a directory to keep logs in");
        for (name, text) in fleet.cluster.sandbox.logs() {
            fs::write(dir.join(name).with_extension("log"), text).expect("a log to keep");
        }
        let mut calls = self.calls.clone();
        calls.sort_by_key(|call| call.invoked);
        let calls: String = calls.iter().map(|call| format!("{call}\n")).collect();
        fs::write(dir.join("calls.txt"), calls).expect("the calls to keep");
        fs::write(dir.join("report.txt"), self.to_string()).expect("the report to keep");
        self.kept = Some(dir);
    }

    fn count(&self, outcome: fn(&Outcome) -> bool) -> usize {
        self.calls
            .iter()
            .filter(|call| outcome(&call.outcome))
            .count()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setup = &self.setup;
        let faults = self
            .events
            .iter()
            .filter(|(_, what)| what.starts_with("fault "))
            .count();
        let length = self.events.last().map_or(Duration::ZERO, |(at, _)| *at);
        let planted = setup.plan.defect.as_ref();
        let planted = planted.map_or(String::new(), |defect| format!("{defect} planted, "));
        writeln!(
            f,
            "chaos {}: {planted}seed {}, {} nodes, {} backups, {} clients, {:.0} s, {faults} faults",
            setup.name,
            setup.seed,
            setup.plan.nodes,
            setup.plan.backups,
            setup.clients,
            length.as_secs_f64(),
        )?;
        let answered: Vec<&Call> = self
            .calls
            .iter()
            .filter(|call| matches!(call.outcome, Outcome::Total(_)))
            .collect();
        let mut times: Vec<Duration> = answered.iter().map(|c| c.returned).collect();
        times.sort_unstable();
        let stall = times.windows(2).map(|pair| pair[1] - pair[0]).max();
        let longest = answered
            .iter()
            .map(|c| c.returned.saturating_sub(c.invoked))
            .max();
        writeln!(
            f,
            "  {} calls: {} answered, {} refused, {} unknown; longest call {:.2?}, longest stall of all {:.2?}",
            self.calls.len(),
            answered.len(),
            self.count(|outcome| *outcome == Outcome::Refused),
            self.count(|outcome| *outcome == Outcome::Unknown),
            longest.unwrap_or_default(),
            stall.unwrap_or_default(),
        )?;
        let (seen, placed) = self.observations;
        writeln!(
            f,
            "  {seen} players seen at their nodes, {placed} with their keepers; {} losses reported",
            self.losses.len()
        )?;
        if self.findings.is_empty() {
            return Ok(());
        }
        writeln!(f, "to reproduce these faults: {}", setup.command())?;
        for (at, what) in &self.events {
            writeln!(f, "  {:>8.3} s  {what}", at.as_secs_f64())?;
        }
        for finding in &self.findings {
            writeln!(f, "FOUND: {finding}")?;
        }
        if let Some(kept) = &self.kept {
            writeln!(f, "logs and all calls: {}", kept.display())?;
        }
        Ok(())
    }
}

impl Setup {
    /// The command that reproduces the run.
    fn command(&self) -> String {
        let planted = self.plan.defect.as_ref();
        let planted = planted.map_or(String::new(), |defect| format!("CHAOS_DEFECT={defect} "));
        format!(
            "{planted}CHAOS_SEED={} TEST_DEPTH=merge cargo test --test all chaos::is_linearizable::{} -- --ignored --nocapture",
            self.seed, self.name
        )
    }
}

//! Chaos tests: fault injection on real processes, with a linearizability check of the clients'
//! history.
//!
//! Nodes of the built binary run as separate hosts. Concurrent clients call through all of them,
//! and retry an unanswered call on another node under the same id. A seed decides which processes
//! are killed, frozen or partitioned, and which leave and join. The history of every player must be
//! linearizable (see `linear`). `soak` tests all features at once, for longer.
//!
//! ```text
//!   # each kind of run, and the planted defects; a failure prints its seed
//!   TEST_DEPTH=merge cargo test --test all chaos:: -- --ignored --skip soak --test-threads 2
//! ```

mod clients;
mod faults;
mod fleet;
mod history;
mod linear;
mod linear_tests;
mod run;
mod soak;
mod witness;

use std::time::Duration;

use statekeeper_harness::delay::LinkDelay;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::seed;
use statekeeper_harness::skipped::{say, skipped};

use faults::Fault;
use fleet::Plan;
use run::{Report, Setup};

/// The length of one run.
const RUN_SECONDS: u64 = 45;

/// The links of the run "distant".
const DISTANT: LinkDelay = LinkDelay {
    one_way: Duration::from_millis(5),
    jitter: Duration::from_millis(10),
    bits_per_second: None,
};

fn setup(name: &str, seed: u64, seconds: u64) -> Setup {
    let singles = Fault::SINGLE.to_vec();
    let all = [&Fault::SINGLE[..], &Fault::DOUBLE[..]].concat();
    let (name, nodes, backups, faults, may_lose) = match name {
        // One backup, and one node lost at a time: no data may be lost.
        "three" => (
            "three",
            3,
            1,
            [&singles[..], &[Fault::Split]].concat(),
            false,
        ),
        // The same with delay and jitter, so that several frames are in flight.
        "distant" => ("distant", 3, 1, singles, false),
        // Two backups, up to two nodes lost at a time: no data may be lost.
        "five" => ("five", 5, 2, all, false),
        // One backup, two nodes lost: data may be lost only if the nodes report a possible loss.
        "double" => ("double", 5, 1, all, true),
        other => panic!("no run is called '{other}'"),
    };
    Setup {
        name,
        seed,
        plan: Plan {
            nodes,
            spares: 1,
            backups,
            recovery_timeout: Duration::from_secs(90),
            delay: (name == "distant").then_some(DISTANT),
            defect: None,
        },
        clients: 12,
        length: Duration::from_secs(seconds),
        faults,
        may_lose,
        fail_fast: false,
    }
}

impl Setup {
    /// Injects a deliberate defect. The run ends as soon as the defect is detected.
    fn plant(mut self, defect: &str) -> Self {
        self.plan.defect = Some(defect.to_owned());
        // A defective cluster may never recover.
        self.plan.recovery_timeout = Duration::from_secs(10);
        self.fail_fast = true;
        self
    }
}

/// The report of a run. None if network namespaces are unavailable.
fn report_or_skip(ran: Result<Report, String>) -> Option<Report> {
    ran.inspect_err(|reason| skipped("network namespaces, which need root", reason))
        .ok()
}

/// One test for each kind of run. `CHAOS_SEED` and `CHAOS_DEFECT` reproduce a run.
mod is_linearizable {
    #[test]
    #[ignore = "slow"]
    fn three() {
        super::runs("three");
    }

    #[test]
    #[ignore = "slow"]
    fn distant() {
        super::runs("distant");
    }

    #[test]
    #[ignore = "slow"]
    fn five() {
        super::runs("five");
    }

    #[test]
    #[ignore = "slow"]
    fn double() {
        super::runs("double");
    }
}

/// Makes the runs of one kind, each with the next seed.
fn runs(name: &str) {
    let first = seed("CHAOS_SEED");
    for number in 0..at_depth(1, 1, 3) {
        let seconds = at_depth(10, RUN_SECONDS, RUN_SECONDS);
        let mut setup = setup(name, first.wrapping_add(number), seconds);
        if let Ok(defect) = std::env::var("CHAOS_DEFECT") {
            setup = setup.plant(&defect);
        }
        let Some(report) = report_or_skip(setup.run()) else {
            return;
        };
        say(&format!("\n{report}"));
        report.assert_passed();
    }
}

/// Proves that the checker can fail, by running nodes with a deliberate defect. Only builds with
/// debug assertions support such defects.
#[cfg(debug_assertions)]
mod planted {
    use std::time::Instant;

    use super::*;

    /// Many times what any of these defects needs. A run ends at its first finding.
    const SECONDS: u64 = 40;
    /// How many seeds are tried. A defective cluster may also just get stuck, which ends a run and
    /// proves nothing.
    const SEEDS: u64 = 6;

    #[track_caller]
    fn assert_detected(defect: &str, nodes: usize, faults: &[Fault]) {
        let start = Instant::now();
        let mut last = None;
        for seed in 1..=SEEDS {
            let mut setup = setup("three", seed, SECONDS).plant(defect);
            setup.plan.nodes = nodes;
            setup.faults = faults.to_vec();
            let Some(report) = report_or_skip(setup.run()) else {
                return;
            };
            if let Some(found) = report.findings.iter().find(|finding| is_proof(finding)) {
                let line: String = found
                    .lines()
                    .next()
                    .unwrap_or_default()
                    .chars()
                    .take(100)
                    .collect();
                let after = start.elapsed();
                say(&format!(
                    "\nchaos: {defect} shows with seed {seed} after {after:.0?}: {line}\n"
                ));
                return;
            }
            last = Some(report);
        }
        let last = last.map(|report| report.to_string()).unwrap_or_default();
        panic!("{defect} shows with none of {SEEDS} seeds\n{last}");
    }

    /// A slow cluster, or one that lost too many nodes, does not prove the defect.
    fn is_proof(finding: &str) -> bool {
        let weak = ["not within", "final read, ", "no more was lost"];
        !weak.iter().any(|weak| finding.starts_with(weak))
    }

    #[test]
    #[ignore = "slow"]
    fn without_a_defect_the_same_faults_show_nothing() {
        let mut setup = setup("three", 1, at_depth(8, 20, 20));
        setup.faults = vec![
            Fault::Spreading,
            Fault::Deaf,
            Fault::UnplugLong,
            Fault::Kill,
            Fault::FreezeShort,
            Fault::Shatter,
        ];
        if let Some(report) = report_or_skip(setup.run()) {
            report.assert_passed();
        }
    }

    #[test]
    #[ignore = "slow"]
    fn answers_before_the_backup_are_found() {
        assert_detected("ReplyBeforeAck", 3, &[Fault::UnplugLong]);
    }

    #[test]
    #[ignore = "slow"]
    fn retries_that_are_carried_out_again_are_found() {
        assert_detected("NoDedup", 3, &[Fault::FreezeShort]);
    }

    #[test]
    #[ignore = "slow"]
    fn a_sync_that_waits_for_no_copy_is_found() {
        assert_detected("DoneWithoutAcks", 3, &[Fault::Deaf, Fault::UnplugLong]);
    }

    #[test]
    #[ignore = "slow"]
    fn two_halves_that_both_go_on_are_found() {
        assert_detected("Half", 4, &[Fault::Shatter]);
    }
}

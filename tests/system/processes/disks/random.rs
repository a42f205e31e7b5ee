//! Randomized fault injection: nodes stop, start, and have disk faults, in an order that a seed
//! decides.

use std::time::{Duration, Instant};

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::rng::Rng;
use statekeeper_harness::seeded_rng;

use super::stage::{ABC, Stage};

#[derive(Clone, Copy, Debug)]
enum Stop {
    Kill,
    Terminate,
    /// The command `stop_all`.
    Command,
}

#[test]
#[ignore = "slow"]
fn whatever_stops_and_whichever_disk_fails_no_acknowledged_write_is_lost() {
    let (stage, mut rng) = (Stage::new(), seeded_rng());
    let end = Instant::now() + Duration::from_secs(at_depth(6, 50, 240));
    while Instant::now() < end {
        round(&stage, &mut rng);
        stage.check_all();
    }
}

/// Stops some nodes, perhaps while one disk takes nothing, and starts them again.
fn round(stage: &Stage, rng: &mut Rng) {
    let stops = [
        Stop::Kill,
        Stop::Kill,
        Stop::Kill,
        Stop::Terminate,
        Stop::Terminate,
        Stop::Command,
    ];
    let stop = rng.pick(&stops).expect("a stop");
    let mut names = shuffled(rng);
    let fault = rng.pick(&["full", "slow"]).zip(rng.pick(&ABC));
    let fault = fault.filter(|_| rng.percent(40) && !matches!(stop, Stop::Command));
    if !matches!(stop, Stop::Command) {
        names.truncate(rng.between(1, 4) as usize);
    }
    eprintln!("{stop:?} of {names:?}, fault: {fault:?}");

    if rng.percent(70) {
        stage.wait_on_disk();
    }
    if let Some((fault, name)) = fault {
        stage.break_disk(name, fault);
    }
    // A bad disk holds most writes up.
    let writes_max = if fault.is_some() { 4 } else { 60 };
    stage.wait_acknowledged(rng.between(0, writes_max) as usize);
    match stop {
        Stop::Kill if names.len() == 1 => stage.kill(&names),
        Stop::Kill => stage.lose_power_after_durable_calls(&names),
        Stop::Terminate => assert!(stage.terminate(&names) || fault.is_some()),
        Stop::Command => stage.stop_all(),
    }
    if let Some((_, name)) = fault {
        stage.fix_disk(name);
    }
    for name in names {
        if matches!(stop, Stop::Kill) && rng.percent(30) {
            eprintln!("the small file of {name} is empty");
            stage.empty_membership_record(name);
        }
        stage.start(&[name]);
    }
}

fn shuffled(rng: &mut Rng) -> Vec<&'static str> {
    let mut left = ABC.to_vec();
    let take = |_| left.remove(rng.between(0, left.len() as u64) as usize);
    ABC.map(take).into()
}

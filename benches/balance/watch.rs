//! Samples a cluster every second after a change, and checks how it converges to its goal.

use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::Fleet;
use statekeeper_harness::bench::report::verdict;

use super::node::Tally;

const TARGET: Duration = Duration::from_secs(60);
const SHARE_TOLERANCE: f64 = 0.2;
const LOCAL_MIN: f64 = 0.95;
const RATE_MIN: f64 = 0.8;
/// Over how many seconds the rate before the moves is averaged, and the rate during them.
const BEFORE_S: usize = 5;
const DURING_S: usize = 3;
/// The last seconds, in which nothing should move any more.
const QUIET_S: usize = 5;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Goal {
    /// Each node owns its share of the actors.
    Balance,
    /// The calls of each node are local. The share over all calls would overstate that, because
    /// clients with remote actors make fewer calls.
    Locality,
}

/// For how long a cluster is watched.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    /// The time limit for reaching the goal.
    pub(crate) limit: Duration,
    /// For how long the goal must hold then.
    pub(crate) hold: Duration,
}

struct Second {
    /// The end of this second, measured from the change.
    at: Duration,
    rate: f64,
    moves: u64,
    is_at_goal: bool,
}

/// Prints a line every second, and then the verdicts. The change happened at `changed`.
pub(crate) fn watch(fleet: &mut Fleet, goal: Goal, changed: Instant, span: Span) -> Res<()> {
    let names = Vec::from_iter(fleet.nodes.iter().map(|it| it.name.as_str())).join(" ");
    println!(
        "| s | owned % ({names}) | busy | local % | all local % | calls/s | longest ms | moves | failed |"
    );
    println!("{}|", "| --- ".repeat(9));
    let mut seconds = Vec::new();
    let mut before = Sample::take(fleet)?;
    let reached = loop {
        sleep(Duration::from_secs(1));
        let now = Sample::take(fleet)?;
        let (second, at) = (now.print_since(&before, goal, changed), now.at - changed);
        seconds.push(second);
        before = now;
        let held = seconds.iter().rev().take_while(|it| it.is_at_goal).count();
        let reached = (held > 0).then_some(seconds.len() - held);
        match reached {
            Some(first) if at - seconds[first].at >= span.hold => break reached,
            None if at >= span.limit => break None,
            _ => {}
        }
    };
    println!();
    judge_goal(&seconds, reached, goal);
    judge_rate(&seconds, goal);
    Ok(())
}

fn judge_goal(seconds: &[Second], reached: Option<usize>, goal: Goal) {
    let what = match goal {
        Goal::Balance => "each node owns its share within 20 %",
        Goal::Locality => "95 % of each node's calls are local",
    };
    let moves = |seconds: &[Second]| seconds.iter().map(|it| it.moves).sum::<u64>();
    let Some(first) = reached else {
        return verdict(
            false,
            &format!("{what} within 60 s: never; {} moves", moves(seconds)),
        );
    };
    let (at, (until, after)) = (seconds[first].at, seconds.split_at(first + 1));
    verdict(at <= TARGET, &format!("{what} within 60 s: after {at:.1?}"));
    let last = &after[after.len().saturating_sub(QUIET_S)..];
    println!(
        "        {} moves until then, {} in the {} s after it, {} of those in the last {} s",
        moves(until),
        moves(after),
        after.len(),
        moves(last),
        last.len()
    );
}

fn judge_rate(seconds: &[Second], goal: Goal) {
    let moved = |second: &Second| second.moves > 0;
    let (Some(first @ 1..), Some(last)) = (
        seconds.iter().position(moved),
        seconds.iter().rposition(moved),
    ) else {
        return println!("        no rates to compare: nothing moved, or the moves began at once");
    };
    let mean =
        |seconds: &[Second]| seconds.iter().map(|it| it.rate).sum::<f64>() / seconds.len() as f64;
    let (before, during) = (
        mean(&seconds[first.saturating_sub(BEFORE_S)..first]),
        &seconds[first..=last],
    );
    let lowest = |width: usize| {
        let means = during.windows(width.min(during.len())).map(mean);
        means.fold(f64::INFINITY, f64::min) / before
    };
    let rates = format!(
        "{:.0} % of {before:.0} calls/s in the mean, {:.0} % in the worst {DURING_S} s, {:.0} % in the worst second",
        100.0 * mean(during) / before,
        100.0 * lowest(DURING_S),
        100.0 * lowest(1)
    );
    match goal {
        Goal::Balance => verdict(
            lowest(DURING_S) >= RATE_MIN,
            &format!("clients keep 80 % of their rate: {rates}"),
        ),
        Goal::Locality => println!("        while actors moved: {rates}"),
    }
}

/// The counts of all nodes at one moment.
struct Sample {
    at: Instant,
    tallies: Vec<Tally>,
    vitals: Vec<statekeeper::Vitals>,
}

impl Sample {
    fn take(fleet: &mut Fleet) -> Res<Self> {
        Ok(Self {
            tallies: fleet.gather(|_| "tally".to_owned())?,
            at: Instant::now(),
            vitals: fleet.vitals()?,
        })
    }

    fn print_since(&self, before: &Self, goal: Goal, changed: Instant) -> Second {
        let grown = |count: fn(&Tally) -> u64| {
            let pairs = self.tallies.iter().zip(&before.tallies);
            Vec::from_iter(pairs.map(|(now, before)| (count(now) - count(before)) as f64))
        };
        let sum = |counts: &[f64]| counts.iter().sum::<f64>();
        let (answers, local) = (grown(|it| it.answers), grown(|it| it.local));
        let local_shares =
            Vec::from_iter(local.iter().zip(&answers).map(|(local, all)| local / all));
        let owned = Vec::from_iter(self.vitals.iter().map(|it| it.awake as f64));
        let shares = Vec::from_iter(owned.iter().map(|it| it / sum(&owned)));
        let is_fair = |share: &f64| (share * shares.len() as f64 - 1.0).abs() <= SHARE_TOLERANCE;
        let second = Second {
            at: self.at - changed,
            rate: sum(&answers) / (self.at - before.at).as_secs_f64(),
            moves: self.moves() - before.moves(),
            is_at_goal: match goal {
                Goal::Balance => shares.iter().all(is_fair),
                Goal::Locality => local_shares.iter().all(|it| *it >= LOCAL_MIN),
            },
        };
        let percents = |shares: &[f64]| {
            Vec::from_iter(shares.iter().map(|it| format!("{:5.1}", 100.0 * it))).join(" ")
        };
        let longest = self.tallies.iter().map(|it| it.longest).max();
        println!(
            "| {:3.0} | {} | {} | {} | {:5.1} | {:7.0} | {:4} | {:5} | {} |",
            second.at.as_secs_f64(),
            percents(&shares),
            Vec::from_iter(self.vitals.iter().map(|it| format!("{:5}", it.busy))).join(" "),
            percents(&local_shares),
            100.0 * sum(&local) / sum(&answers),
            second.rate,
            longest.unwrap_or_default().as_millis(),
            second.moves,
            sum(&grown(|it| it.failed)),
        );
        second
    }

    fn moves(&self) -> u64 {
        self.vitals.iter().map(|it| it.moves).sum()
    }
}

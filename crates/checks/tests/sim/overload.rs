//! One overloaded actor in virtual time, with the shipped [`Engine`] and [`MailboxShares`]. Its
//! clients are on its node, and call at random times without waiting for each other.
//!
//! In each workload, answered calls and stored work must get 90 % of the actor's time, and each its
//! share. Under 1 % of the offered calls may time out, and the actor must answer one timeout after
//! the load ends. A timeout lasts for at least 20 average handlers.
//!
//! The runs have one fixed seed. With other seeds, a few workloads miss a target narrowly.

use std::collections::VecDeque;
use std::time::Duration;

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::rng::Rng;
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{
    CallAnswer, Effect, Engine, Input, MailboxQueue, MailboxReport, Ran, Request, RequestKind,
};
use statekeeper_protocol::shard::{MailboxShares, TICK_MS};
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};
use statekeeper_protocol::view::View;

/// The defaults of a node.
const TIMEOUT: Duration = Duration::from_secs(10);
const PENDING_MAX: usize = 25_000;

/// A run measures for the time of so many handlers.
const HANDLERS: u32 = 3_000;

/// The sources of stored work have at most so many requests in the mailbox.
const STORED_MAX: usize = 200;

/// How the times of handlers are distributed.
#[derive(Clone, Copy, Debug)]
enum Distribution {
    Constant,
    Exponential,
    /// One in fifty takes ten times as long as the others.
    RarelySlow,
}

#[derive(Clone, Copy, Debug)]
struct Workload {
    mean: Duration,
    distribution: Distribution,
    /// The offered calls, as a multiple of the capacity.
    load: f64,
    /// The same for stored work.
    stored_load: f64,
    timeout: Duration,
}

const TWICE_THE_CAPACITY: Workload = Workload {
    mean: Duration::from_millis(50),
    distribution: Distribution::Constant,
    load: 2.0,
    stored_load: 0.0,
    timeout: TIMEOUT,
};

/// A request in the mailbox.
struct Queued {
    queue: MailboxQueue,
    takes: Duration,
    deadline: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    answered: u32,
    refused: u32,
    unknown: u32,
    /// The actor's time for the calls that were answered, and for stored work.
    for_answers: Duration,
    for_stored: Duration,
}

struct BusyActor {
    engine: Engine,
    key: Key,
    shares: MailboxShares,
    mailbox: VecDeque<Queued>,
    /// The running handler, and its end.
    current: Option<(Queued, Duration)>,
    stored_len: usize,
    now: Duration,
    next_tick: Duration,
    last_token: u64,
    tally: Tally,
}

impl BusyActor {
    fn new(planted: Planted) -> Self {
        let mut me = Member::new(NodeId::new("a@h", 1), "h:1");
        me.call_timeout_ms = TIMEOUT.as_millis() as u32;
        let view = View::alone(ClusterId(1), me.clone());
        let mut engine = Engine::new(me.id, view, 0, PENDING_MAX, 0);
        engine.plant(planted);
        Self {
            engine,
            key: Key::new(ActorKind::of("busy"), "actor"),
            shares: MailboxShares::default(),
            mailbox: VecDeque::new(),
            current: None,
            stored_len: 0,
            now: Duration::ZERO,
            next_tick: Duration::ZERO,
            last_token: 0,
            tally: Tally::default(),
        }
    }

    fn ask(&mut self, kind: RequestKind, takes: Duration, timeout: Duration) {
        let request = Request {
            kind,
            timeout_ms: timeout.as_millis() as u32,
            ..Request::default()
        };
        let queue = request.queue();
        let mut effects = Vec::new();
        self.last_token += 1;
        self.engine.ask(
            self.last_token,
            self.key.clone(),
            request,
            None,
            &mut effects,
        );
        if let [Effect::Answer { answer, .. }] = &effects[..] {
            assert_eq!((kind, answer), (RequestKind::Call, &CallAnswer::Overloaded));
            self.tally.refused += 1;
            return;
        }
        self.stored_len += usize::from(queue == MailboxQueue::Stored);
        let deadline = self.now + timeout;
        self.mailbox.push_back(Queued {
            queue,
            takes,
            deadline,
        });
    }

    /// Makes these calls at once, and lets them run.
    fn burst(&mut self, calls: u32, takes: Duration, timeout: Duration) {
        for _ in 0..calls {
            self.ask(RequestKind::Call, takes, timeout);
        }
        self.pass(takes * calls);
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            if self.current.is_none() {
                self.begin();
            }
            let end = self.current.as_ref().map_or(until, |(_, end)| *end);
            self.now = end.min(until).min(self.next_tick);
            if self.now == self.next_tick {
                self.engine.handle(true, Input::Tick, &mut Vec::new());
                self.next_tick += Duration::from_millis(TICK_MS);
            }
            if let Some((request, _)) = self.current.take_if(|(_, end)| *end == self.now) {
                self.finish(&request);
            }
        }
    }

    fn begin(&mut self) {
        let queues = self.mailbox.iter().map(|request| request.queue);
        let at = self.shares.next(self.mailbox.len(), queues);
        if let Some(request) = self.mailbox.remove(at) {
            if at > 0 {
                self.report(MailboxReport::Overtakes(request.queue));
            }
            let end = self.now + request.takes;
            self.current = Some((request, end));
        }
    }

    fn finish(&mut self, request: &Queued) {
        if let Some(report) = self.shares.charge(request.queue, request.takes) {
            self.report(report);
        }
        let ran = Ran::Done {
            reply: Blob::EMPTY,
            data: None,
        };
        self.engine
            .ran(true, (&self.key, Epoch(1)), ran, &mut Vec::new());
        if request.queue == MailboxQueue::Stored {
            self.stored_len -= 1;
            self.tally.for_stored += request.takes;
        } else if self.now <= request.deadline {
            self.tally.answered += 1;
            self.tally.for_answers += request.takes;
        } else {
            self.tally.unknown += 1;
        }
    }

    fn report(&mut self, report: MailboxReport) {
        self.engine
            .mailbox_report((&self.key, Epoch(1)), report, &mut Vec::new());
    }
}

impl Workload {
    /// Returns the targets that a run misses.
    fn missed_targets(self, planted: Planted) -> Vec<&'static str> {
        let mut actor = BusyActor::new(planted);
        let mut rng = Rng::new(1);
        // Until the first refusal the load counts as a burst, which may outlast short timeouts.
        while actor.tally.refused == 0 {
            self.offer(&mut actor, &mut rng, self.mean);
        }
        if self.timeout < TIMEOUT {
            self.offer(&mut actor, &mut rng, TIMEOUT);
            actor.tally = Tally::default();
        }
        let before = actor.tally;
        let time = self.mean * HANDLERS;
        self.offer(&mut actor, &mut rng, time);
        let tally = actor.tally;
        let answers = (tally.for_answers - before.for_answers).div_duration_f64(time);
        let stored = (tally.for_stored - before.for_stored).div_duration_f64(time);
        let calls = tally.answered + tally.refused + tally.unknown;
        let unknown = f64::from(tally.unknown) / f64::from(calls);
        println!("answers {answers:.3}, stored {stored:.3}, unknown {unknown:.4}: {self:?}");

        actor.pass(self.timeout);
        actor.tally = Tally::default();
        actor.ask(RequestKind::Call, self.mean, self.timeout);
        actor.pass(self.timeout);
        let targets = [
            ("capacity", answers + stored >= 0.9),
            ("known outcomes", unknown < 0.01),
            (
                "shares",
                answers >= 0.4 && stored >= 0.8 * self.stored_load.min(0.5),
            ),
            ("recovery", actor.tally.answered == 1),
        ];
        Vec::from_iter(
            targets
                .into_iter()
                .filter_map(|(name, is_met)| (!is_met).then_some(name)),
        )
    }

    fn offer(self, actor: &mut BusyActor, rng: &mut Rng, time: Duration) {
        let until = actor.now + time;
        while actor.now < until {
            let load = self.load + self.stored_load;
            if uniform(rng) * load < self.load {
                actor.ask(RequestKind::Call, self.handler(rng), self.timeout);
            } else if actor.stored_len < STORED_MAX {
                actor.ask(RequestKind::Stored, self.handler(rng), TIMEOUT);
            }
            actor.pass(self.mean.mul_f64(-uniform(rng).ln() / load));
        }
    }

    fn handler(self, rng: &mut Rng) -> Duration {
        self.mean.mul_f64(match self.distribution {
            Distribution::Constant => 1.0,
            Distribution::Exponential => -uniform(rng).ln(),
            Distribution::RarelySlow if rng.percent(2) => 8.475,
            Distribution::RarelySlow => 0.8475,
        })
    }
}

/// A number between 0 and 1.
fn uniform(rng: &mut Rng) -> f64 {
    rng.between(1, 1 << 32) as f64 / (1_u64 << 32) as f64
}

#[test]
fn an_overloaded_actor_answers_at_its_capacity() {
    use Distribution::{Constant, Exponential, RarelySlow};

    let mut workloads = Vec::new();
    for times_ms in [
        [2, 10_000],
        [2, 200],
        [10, 10_000],
        [50, 10_000],
        [50, 1_000],
        [500, 10_000],
    ] {
        let [mean, timeout] = times_ms.map(Duration::from_millis);
        for distribution in [Constant, Exponential, RarelySlow] {
            for load in [1.2, 2.0, 10.0] {
                workloads.extend([0.0, 0.4, 3.0].map(|stored_load| Workload {
                    mean,
                    distribution,
                    load,
                    stored_load,
                    timeout,
                }));
            }
        }
    }
    let failures = workloads
        .iter()
        .step_by(at_depth(7, 1, 1))
        .filter_map(|workload| {
            let missed = workload.missed_targets(Planted::NONE);
            (!missed.is_empty()).then(|| format!("{workload:?} misses {missed:?}\n"))
        });
    let failures = String::from_iter(failures);
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn a_burst_that_fits_the_timeout_of_the_node_is_not_refused() {
    for ms in [10, 50, 500] {
        let mut actor = BusyActor::new(Planted::NONE);
        for timeout in [TIMEOUT, TIMEOUT, TIMEOUT / 10] {
            actor.burst(9_000 / ms, Duration::from_millis(ms.into()), timeout);
        }
        assert_eq!(actor.tally.refused, 0, "with handlers of {ms} ms");
    }
}

#[test]
fn one_slow_call_causes_no_refusal() {
    let quick = Duration::from_millis(10);
    for earlier in [0, 1, 2, 3, 127, 500] {
        let mut actor = BusyActor::new(Planted::NONE);
        actor.burst(earlier, quick, TIMEOUT);
        actor.burst(1, 3 * TIMEOUT, TIMEOUT);
        actor.burst(900, quick, TIMEOUT);
        assert_eq!(actor.tally.answered, earlier + 900);
    }
}

#[test]
fn the_estimate_follows_a_change_of_pace() {
    let mut actor = BusyActor::new(Planted::NONE);
    let mut rng = Rng::new(1);
    for (mean_ms, load) in [(5, 0.05), (50, 0.5), (150, 2.0), (5, 0.05)] {
        let mean = Duration::from_millis(mean_ms);
        let workload = Workload {
            mean,
            load,
            ..TWICE_THE_CAPACITY
        };
        workload.offer(&mut actor, &mut rng, 2 * TIMEOUT);
        let refused = actor.tally.refused;
        workload.offer(&mut actor, &mut rng, 2 * TIMEOUT);
        assert_eq!(actor.tally.refused > refused, load > 1.0, "{workload:?}");
    }
    assert_eq!(actor.tally.unknown, 0);
}

#[test]
fn quick_handlers_replace_the_times_of_slow_ones() {
    let mut actor = BusyActor::new(Planted::NONE);
    let quick = Duration::from_micros(50);
    actor.burst(10, Duration::from_millis(500), TIMEOUT);
    for _ in 0..100 {
        actor.burst(10, quick, TIMEOUT);
    }
    actor.burst(1_000, quick, TIMEOUT);
    assert_eq!(actor.tally.refused, 0);
}

#[test]
fn rare_quick_calls_do_not_keep_the_times_of_slow_ones() {
    let mut actor = BusyActor::new(Planted::NONE);
    let quick = Duration::from_millis(2);
    actor.burst(3, TIMEOUT / 4, TIMEOUT);
    for _ in 0..15 {
        actor.burst(1, quick, TIMEOUT);
        actor.pass(Duration::from_secs(1));
    }
    actor.burst(100, quick, TIMEOUT);
    assert_eq!(actor.tally.refused, 0);
}

#[cfg(debug_assertions)]
#[test]
fn a_mailbox_that_admits_late_calls_misses_the_targets() {
    let defect = statekeeper_protocol::defect::Defect::LateCallAdmitted;
    let missed = TWICE_THE_CAPACITY.missed_targets(defect.into());
    assert_eq!(missed, ["capacity", "known outcomes", "shares", "recovery"]);
}

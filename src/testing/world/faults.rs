//! The fault injection schedule: decides when a fault happens, and which.
//!
//! Faults at random times would mostly hit idle nodes. So the simulator offers each [`FaultPoint`]
//! at which a fault matters, and the seed decides how many of them are used. Faults come in short
//! bursts with pauses between them, so that an application that retries makes progress.

use std::sync::Arc;

use super::port::WorldPort;

/// How long a burst lasts.
const BURST_MS: u64 = 4_000;

/// The limit on the faults in one burst.
const FAULTS_MAX: u32 = 8;

/// The shortest pause after a burst. It doubles while the test makes no call, so that days with
/// timers stay cheap to simulate.
const PAUSE_MS: u64 = 10_000;

/// A point at which a fault can be injected.
#[derive(Clone, Copy)]
pub(super) enum FaultPoint {
    /// The test is about to get a reply.
    AnswerToTest,
    /// A handler is about to get a reply: the callee has done its work, and the caller has not.
    AnswerToHandler,
    /// A cast is about to be sent.
    Cast,
    /// A handler has finished, and its change is not backed up yet.
    Handled,
}

/// The kinds of faults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The reply or the cast is lost.
    Drop,
    /// The actor is killed, and restarts.
    KillActor,
    /// The actor is passivated.
    Passivate,
    /// The actor's node is lost.
    LoseNode,
    /// The actor's node is partitioned from all others.
    Partition,
    /// Some node is lost, perhaps that of the keeper or the caller.
    LoseAnyNode,
}

/// The fault schedule of one run.
pub(super) struct Faults {
    port: Arc<WorldPort>,
    pub(super) are_on: bool,
    /// The probability of a fault at each injection point, in percent. With a low one, the faults
    /// reach the late steps of a test.
    percent: u64,
    /// When the latest burst began.
    began_ms: u64,
    /// How many more faults that burst may have.
    left: u32,
    pause_ms: u64,
}

impl Faults {
    pub(super) fn new(port: &Arc<WorldPort>) -> Self {
        Self {
            port: Arc::clone(port),
            are_on: true,
            percent: *port.pick(&[3, 10, 20, 35]),
            began_ms: 0,
            left: 0,
            pause_ms: PAUSE_MS,
        }
    }

    pub(super) fn record_call_of_test(&mut self) {
        self.pause_ms = PAUSE_MS;
    }

    /// What goes wrong at this moment, if anything.
    pub(super) fn at(&mut self, point: FaultPoint) -> Option<Fault> {
        use Fault::{Drop, KillActor, LoseAnyNode, LoseNode, Partition, Passivate};
        if !self.are_on || self.port.random_in(0..100) >= self.percent {
            return None;
        }
        let now_ms = self.port.now_ms();
        if now_ms > self.began_ms + BURST_MS + self.pause_ms {
            (self.began_ms, self.left) = (now_ms, FAULTS_MAX);
            self.pause_ms *= 2;
        } else if now_ms > self.began_ms + BURST_MS {
            return None;
        }
        self.left = self.left.checked_sub(1)?;
        let faults: &[Fault] = match point {
            FaultPoint::AnswerToTest | FaultPoint::Cast => &[Drop],
            FaultPoint::AnswerToHandler => &[Drop, Drop, KillActor, LoseNode, Partition],
            FaultPoint::Handled => &[
                KillActor,
                Passivate,
                LoseNode,
                Partition,
                Partition,
                LoseAnyNode,
            ],
        };
        Some(*self.port.pick(faults))
    }
}

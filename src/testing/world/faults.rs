//! Decides when something goes wrong, and what.
//!
//! Faults at random times would mostly hit idle nodes. So the world offers each [`Moment`] at which a fault hurts, and the seed decides how
//! many of them are taken. Faults come in short storms with pauses between them, so that a program which retries gets through.

use std::sync::Arc;

use super::port::Port;

/// How long a storm lasts.
const STORM_MS: u64 = 4_000;

/// The most faults of one storm.
const FAULTS_MAX: u32 = 8;

/// The shortest pause after a storm. It doubles while the test makes no call, so that days with timers stay cheap.
const PAUSE_MS: u64 = 10_000;

/// When a fault can happen.
#[derive(Clone, Copy)]
pub(super) enum Moment {
    /// The test is about to get an answer.
    AnswerToTest,
    /// A handler is about to get an answer: the other server has done its work, and this one has not.
    AnswerToHandler,
    /// A cast is about to leave.
    Cast,
    /// A handler has ended, and its change is not backed up.
    Handled,
}

/// The kinds of faults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The answer or the cast is lost.
    Drop,
    /// The server is killed, and starts again.
    KillServer,
    /// The server goes to rest.
    Rest,
    /// The server's node is lost.
    LoseNode,
    /// The server's node is cut off.
    Cut,
    /// Some node is lost, perhaps that of the keeper or the caller.
    LoseAnyNode,
}

/// The storms of one run.
pub(super) struct Faults {
    port: Arc<Port>,
    pub(super) are_on: bool,
    /// How many of a hundred moments are taken. With few, the faults reach the late steps of a test.
    percent: u64,
    /// When the latest storm began.
    began_ms: u64,
    /// How many more faults it may have.
    left: u32,
    pause_ms: u64,
}

impl Faults {
    pub(super) fn new(port: &Arc<Port>) -> Self {
        Self {
            port: Arc::clone(port),
            are_on: true,
            percent: *port.pick(&[3, 10, 20, 35]),
            began_ms: 0,
            left: 0,
            pause_ms: PAUSE_MS,
        }
    }

    pub(super) fn note_call_of_test(&mut self) {
        self.pause_ms = PAUSE_MS;
    }

    /// What goes wrong at this moment, if anything.
    pub(super) fn at(&mut self, moment: Moment) -> Option<Fault> {
        use Fault::{Cut, Drop, KillServer, LoseAnyNode, LoseNode, Rest};
        if !self.are_on || self.port.roll(0..100) >= self.percent {
            return None;
        }
        let now_ms = self.port.now_ms();
        if now_ms > self.began_ms + STORM_MS + self.pause_ms {
            (self.began_ms, self.left) = (now_ms, FAULTS_MAX);
            self.pause_ms *= 2;
        } else if now_ms > self.began_ms + STORM_MS {
            return None;
        }
        self.left = self.left.checked_sub(1)?;
        let faults: &[Fault] = match moment {
            Moment::AnswerToTest | Moment::Cast => &[Drop],
            Moment::AnswerToHandler => &[Drop, Drop, KillServer, LoseNode, Cut],
            Moment::Handled => &[KillServer, Rest, LoseNode, Cut, Cut, LoseAnyNode],
        };
        Some(*self.port.pick(faults))
    }
}

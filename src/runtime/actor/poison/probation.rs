//! Runs the handler of a possible poison message as an attempt, or quarantines the message. The
//! rule is in `protocol/src/attempts.rs`.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::error::CallError;
use crate::error::Crash;
use crate::protocol::attempts::{Candidate, Evidence, MessageId, Ruling};
use crate::protocol::defect::Planted;
use crate::protocol::engine::Request;
use crate::protocol::types::DurabilityMode;
use crate::util::clock;
use crate::util::discard::discard;

use super::attempt_context::AttemptContext;
use super::attempts::{AttemptTurn, WAIT_MAX};
use super::crash_report;
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::done::Done;
use crate::runtime::actor::hosting::{HandlerInput, Hosting};
use crate::runtime::actor::live::Live;
use crate::runtime::this_node::ThisNode;

/// The interval at which a message that waits is judged again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the attempt of a send or a timer may go on once its node leaves. This is well within
/// the time for which a leaver waits for its handlers.
const LEAVE_GRACE: Duration = Duration::from_secs(1);

/// Why the handler of a message has not run.
pub(crate) enum NotRun {
    /// The message cannot have an attempt now.
    Later,
    /// The message is quarantined, as this report says.
    Quarantined(Crash),
}

impl From<NotRun> for CallError {
    fn from(why: NotRun) -> Self {
        match why {
            NotRun::Later => Self::Overloaded,
            NotRun::Quarantined(crash) => Self::Crashed(crash),
        }
    }
}

impl Live {
    /// Runs the handler of a request that may be on probation.
    pub(crate) async fn try_request(
        &mut self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        (request, cx): (&Request, &mut AttemptContext<'_>),
        input: HandlerInput<'_>,
    ) -> Result<Done, CallError> {
        let Some(message) = Candidate::request(request) else {
            // This may be the call of a job, whose attempt is under way.
            let handler = pin!(self.handle_boxed(hosting, at.0, at.1, input));
            return at.1.attempts.watch(handler).await;
        };
        self.try_handle(hosting, at, (request, cx), &message, input)
            .await?
    }

    /// Runs the handler of the message in a request: as an attempt, if it is on probation.
    pub(crate) async fn try_handle(
        &mut self,
        hosting: &Hosting,
        (instance, this_node): (&Instance, &ThisNode),
        (request, cx): (&Request, &mut AttemptContext<'_>),
        message: &Candidate,
        input: HandlerInput<'_>,
    ) -> Result<Result<Done, CallError>, NotRun> {
        let at = (instance, this_node);
        if !self
            .begin_attempt(hosting, at, (request, cx), message)
            .await?
        {
            return Ok(self.handle_boxed(hosting, instance, this_node, input).await);
        }
        {
            let handler = pin!(self.handle_boxed(hosting, instance, this_node, input));
            let handler = this_node.attempts.watch(handler);
            // A request does not outlive a full shutdown, and its client waits for it.
            if let MessageId::Request(_) = message.id {
                return Ok(handler.await);
            }
            // After a full shutdown, no node may remember that this one has stopped gracefully.
            let must_end = pin!(async {
                this_node.leave.wait().await;
                this_node.transport.sleep(LEAVE_GRACE).await;
            });
            if let Either::Left((handled, _)) = select(pin!(handler), must_end).await {
                return Ok(handled);
            }
        }
        // The handler may have changed the state. The next call reloads it from the backup.
        discard(self.state.take());
        Err(NotRun::Later)
    }

    /// Begins the attempt of a request without a handler, if it is on probation. It may deserialize
    /// stored values, which runs user code. The caller lets the node's attempts watch that work.
    pub(crate) async fn begin_without_handler(
        &mut self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        (request, cx): (&Request, &mut AttemptContext<'_>),
    ) -> Result<(), NotRun> {
        if let Some(message) = Candidate::request(request) {
            self.begin_attempt(hosting, at, (request, cx), &message)
                .await?;
        }
        Ok(())
    }

    /// Backs up an attempt of a message. Returns false if the message is not on probation.
    async fn begin_attempt(
        &mut self,
        hosting: &Hosting,
        (instance, this_node): (&Instance, &ThisNode),
        (request, cx): (&Request, &mut AttemptContext<'_>),
        message: &Candidate,
    ) -> Result<bool, NotRun> {
        let report = |nodes: &str| {
            let crash = instance.crash(hosting.name, nodes, crash_report::reason(request.call()));
            crash_report::log(&this_node.name, &crash);
            crash
        };
        let Some((turn, evidence)) = self.await_turn(this_node, message, report).await? else {
            return Ok(false);
        };
        let (transport, conditions) = (&this_node.transport, this_node.transport.conditions());
        let (attempted, now_ms) = (evidence.with_attempt(&conditions), transport.now_ms());
        let announced = self.backup.announce(&message.id, attempted, now_ms);
        let is_announced = announced.map(cx.announce).is_ok();
        // The request's own version withdraws the attempt, unless the handler runs.
        self.backup.set_evidence(&message.id, evidence, now_ms);
        if !is_announced {
            return Err(NotRun::Later);
        }
        let (key, version) = (instance.key.borrowed(), instance.version(self.backup.ver()));
        let back_up = |mode| transport.backed_up(key, version, mode, None);
        let mut backed_up = None;
        if message.needs_fsync(&conditions) {
            backed_up = Some(back_up(DurabilityMode::Durable).await);
        }
        let backed_up = match backed_up {
            // A failed disk stops no write-behind work, so the attempt then goes without it.
            None | Some(Err(CallError::DiskFailed(_))) => {
                back_up(DurabilityMode::WriteBehind).await
            }
            Some(durable) => durable,
        };
        backed_up.map_err(|_| NotRun::Later)?;
        // Any outcome, even a panic, shows that the message crashes no node.
        self.backup
            .set_evidence(&message.id, Evidence::default(), now_ms);
        cx.turn = Some(turn.begin(&**transport));
        Ok(true)
    }

    /// Waits until a message may have its attempt, and returns the evidence against it. None if it
    /// is not on probation.
    ///
    /// Only a message with evidence against it waits here, for at most twice [`WAIT_MAX`], since
    /// its actor waits with it. Such messages are rare.
    async fn await_turn(
        &mut self,
        this_node: &ThisNode,
        message: &Candidate,
        report: impl FnOnce(&str) -> Crash,
    ) -> Result<Option<(AttemptTurn, Evidence)>, NotRun> {
        let (transport, mut turn) = (&this_node.transport, None);
        for _ in 0..clock::ms_of(WAIT_MAX) / clock::ms_of(POLL_INTERVAL) {
            let (conditions, now_ms) = (transport.conditions(), transport.now_ms());
            let log = self.backup.attempts();
            let Some((ruling, evidence)) = log.judge(message, &conditions, now_ms, Planted::NONE)
            else {
                return Ok(None);
            };
            let is_isolated = ruling == Ruling::Isolate;
            if transport.is_leaving() && !matches!(message.id, MessageId::Request(_)) {
                break;
            }
            match (ruling, turn.take()) {
                (Ruling::Quarantine, _) => {
                    self.backup
                        .set_evidence(&message.id, Evidence::default(), now_ms);
                    return Err(NotRun::Quarantined(report(&evidence.names())));
                }
                (Ruling::Wait, None) => transport.sleep(POLL_INTERVAL).await,
                (Ruling::Wait | Ruling::Later, _) => break,
                (_, Some(turn)) => return Ok(Some((turn, evidence))),
                // The view may change during this wait, so the message is judged again.
                (_, None) => {
                    let isolation = &this_node.attempts.isolation;
                    let granted = isolation.turn(is_isolated, &**transport).await;
                    turn = Some(granted.ok_or(NotRun::Later)?);
                }
            }
        }
        Err(NotRun::Later)
    }
}

//! Fires the due timer of an actor. The rules are in `protocol/src/shard/schedule.rs`.

use crate::call;
use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::gen_server::Answer;
use crate::protocol::attempts::Candidate;
use crate::protocol::engine::Request;
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::shard::StateChange;
use crate::protocol::types::DurabilityMode;
use crate::util::discard::discard;

use super::activation::Instance;
use super::done::Done;
use super::handler::failure_of_refusal;
use super::hosting::{HandlerInput, Hosting};
use super::live::Live;
use super::poison::attempt_context::AttemptContext;
use super::poison::probation::NotRun;
use crate::runtime::this_node::ThisNode;

impl Live {
    /// Handles the call of the timer that a request fires, unless that has fired already.
    pub(super) async fn fire_timer(
        &mut self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        request: &Request,
        attempt: &mut AttemptContext<'_>,
    ) -> Result<Done, CallError> {
        let mut done = Done::plain(Answer::NONE.outcome, StateChange::None);
        let Some(timer) = self.backup.due_timer(request).cloned() else {
            return Ok(done);
        };
        self.prepare_for_failures(this_node);
        // This timer drops the events that retention no longer keeps. No handler runs.
        if timer.name == EXPIRY_TIMER {
            self.backup.end_timer();
            let editor = self.editor(hosting, instance, this_node);
            return Box::pin(editor.trim(&mut done)).await.map(|()| done);
        }
        instance.record_call(None);
        let (transport, conditions) = (&this_node.transport, this_node.transport.conditions());
        // The change that has set the timer must be backed up, or a handler that crashes its node
        // would get a new timer from the retry of that change. After a failure the timer stays due.
        let mode = match hosting.durability {
            DurabilityMode::Durable if !conditions.has_stores => DurabilityMode::WriteBehind,
            mode => mode,
        };
        let version = instance.version(self.backup.ver());
        transport
            .backed_up(instance.key.borrowed(), version, mode, None)
            .await?;
        let input = HandlerInput::new(&timer.call, timer.time());
        let message = Candidate::timer(&timer, request, (instance.gen_, &conditions));
        match self
            .try_handle(hosting, at, (request, attempt), &message, input)
            .await
        {
            Ok(Err(failure)) => {
                let reason = self.why_unhandled(hosting, at, &timer.call, &failure);
                let seen = ReadFailure::retried(transport.now_ms(), &reason.ok_or(failure)?);
                let item = UnreadableItem::new(UnreadableKind::Timer, &instance.key, &timer.name);
                this_node.unreadable.record(item, seen.since(timer.time()));
                // The timer stays. A handler may have changed the state before it met the table.
                discard(self.state.take());
                Ok(done)
            }
            Ok(Ok(refused)) if call::is_refusal(&refused.reply) => {
                Err(failure_of_refusal(instance, &refused.reply))
            }
            Ok(handled) => handled,
            Err(NotRun::Later) => {
                self.backup.defer_timer();
                Ok(done)
            }
            Err(NotRun::Quarantined(crash)) => {
                self.backup.quarantine_timer();
                attempt.save_call(&timer.call, timer.time(), &crash);
                Err(CallError::Crashed(crash))
            }
        }
    }
}

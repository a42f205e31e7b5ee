//! Handles the sends that arrive at an actor, and answers its courier. The rules are in
//! `protocol/src/sends/`. A wake-up also concerns the actor's jobs, and a resumption its timers
//! too.

use crate::call;
use crate::error::{CallError, Crash};
use crate::gen_server::send_result;
use crate::protocol::attempts::Candidate;
use crate::protocol::balance::Caller;
use crate::protocol::blob::Blob;
use crate::protocol::dead_letters::{ERROR_BYTES_MAX, truncated};
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::sends::{
    Collect, Collected, Committed, Delivery, RESULT_BYTES_MAX, ReceiptOutcome, Screening,
    SendChange, SendOutcome, SendReply, SendRequest, Settlement,
};
use crate::protocol::shard::{BackupChange, Cast, StateChange, import_pause, requests};
use crate::protocol::types::is_page;
use crate::util::discard::discard;

use super::activation::Instance;
use super::done::Done;
use super::handler::without_change;
use super::hosting::{HandlerInput, Hosting};
use super::live::Live;
use super::maintenance::DISCARDED;
use super::poison::attempt_context::AttemptContext;
use super::poison::probation::NotRun;
use super::unreadable::record_if_waiting;
use crate::runtime::sends::outbox::{number_at, of_handler, recent_numbers, send_state_of};
use crate::runtime::this_node::ThisNode;

impl Live {
    /// Handles a request about sends.
    pub(super) async fn send_request(
        &mut self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        request: &Request,
        attempt: &mut AttemptContext<'_>,
    ) -> (Ran, Vec<Cast>) {
        let send_state = send_state_of(&self.backup);
        let done = match requests::send_request_of(request.call()) {
            Some(SendRequest::Deliver(_)) if send_state.is_importing() => Err(CallError::Invalid(
                "the import of its receiver has not ended; see 'alarm list'".to_owned(),
            )),
            Some(SendRequest::Deliver(delivery)) => {
                let received = self.receive(hosting, at, (request, attempt), &delivery);
                return received.await;
            }
            Some(SendRequest::Collect(asked)) => {
                let ran = self.collect(instance, this_node, request, asked);
                return (ran, Vec::new());
            }
            Some(SendRequest::Wake) => {
                let recent = recent_numbers(this_node.transport.now_ms());
                let has_marks = send_state.old_marks(recent).next().is_some();
                if has_marks || !send_state.outbox.is_empty() {
                    this_node.transport.wake_courier(&instance.key, has_marks);
                }
                self.backup.set_tasks_outdated();
                Ok(Done::plain(Blob::EMPTY, StateChange::None))
            }
            Some(SendRequest::Query {
                receiver,
                stream,
                number,
            }) => Ok(replying(&send_state.query(&receiver, stream, number))),
            Some(SendRequest::Forget(forgotten)) => Ok(Done::plain(Blob::EMPTY, StateChange::None)
                .with_send_change(match send_state.marks.is_empty() {
                    true => SendChange::None,
                    false => SendChange::forget(forgotten),
                })),
            // An import that skips the line of a held actor also tries to resume it.
            Some(SendRequest::Resume) if send_state.is_held => ending_import(false, None),
            Some(SendRequest::Resume | SendRequest::EndHold) => {
                this_node.transport.wake_courier(&instance.key, false);
                let change = import_pause::resumption(&self.backup);
                ending_import(change.is_some(), change)
            }
            Some(SendRequest::Hold) => {
                this_node.transport.wake_courier(&instance.key, false);
                let hold = import_pause::hold(&self.backup);
                ending_import(
                    hold.is_some(),
                    hold.or_else(|| import_pause::resumption(&self.backup)),
                )
            }
            None => Err(CallError::OtherRelease),
        };
        self.commit(at, request, done)
    }

    /// Commits that the send in a request has failed for good. None if its outcome was decided
    /// before.
    pub(super) fn refuse_send(
        &mut self,
        at: (&Instance, &ThisNode),
        request: &Request,
        delivery: &Delivery,
        reason: &str,
    ) -> Option<Ran> {
        self.refuse_send_with(at, request, delivery, (reason, None))
    }

    /// Like [`refuse_send`](Self::refuse_send), with the handler's refusal as the result.
    fn refuse_send_with(
        &mut self,
        (instance, this_node): (&Instance, &ThisNode),
        request: &Request,
        delivery: &Delivery,
        (reason, refusal): (&str, Option<Blob>),
    ) -> Option<Ran> {
        let screening = send_state_of(&self.backup).screen(delivery, Planted::NONE);
        // The send to a page may be the only copy of its events, so it is tried again.
        if matches!(screening, Screening::Reply(_)) || is_page(instance.key.kind()) {
            return None;
        }
        // The handler may have changed the state. The next call reloads it from the backup.
        discard(self.state.take());
        let conditions = this_node.transport.conditions();
        let epoch = conditions.epoch_of(instance.gen_);
        let mut committed = Committed::of(delivery, SendOutcome::Refused, epoch);
        // If this reply is lost, the dead letter gets its error from the mark.
        if let Some(mark) = &mut committed.mark
            && !delivery.has_or_else
            && conditions.keeps_failed_work()
        {
            mark.error = truncated(reason, ERROR_BYTES_MAX).into();
        }
        let refused = || SendReply::Decided(ReceiptOutcome::Refused(reason.to_owned()));
        let result = || refusal.unwrap_or_else(|| send_result::of_failure(reason));
        let reply = delivery
            .wants_result
            .then(result)
            .and_then(|it| committed.set_result(it));
        let reply = reply.unwrap_or_else(refused).outcome();
        let send_change = SendChange::Commit(Box::new(committed));
        let (changes, now_ms) = (changing(send_change), || this_node.transport.now_ms());
        let data = self.backup.write_with(request, &reply, changes, now_ms);
        data.ok().map(|data| Ran::Done { reply, data })
    }

    /// Like [`refuse_send`](Self::refuse_send), for a poison message.
    fn quarantine_send(
        &mut self,
        at: (&Instance, &ThisNode),
        (request, attempt): (&Request, &mut AttemptContext<'_>),
        delivery: &Delivery,
        crash: &Crash,
    ) -> Option<Ran> {
        let ran = self.refuse_send(at, request, delivery, &crash.to_string())?;
        if !delivery.has_or_else {
            attempt.save_call(&delivery.call, delivery.made_ms, crash);
        }
        Some(ran)
    }

    async fn receive(
        &mut self,
        hosting: &Hosting,
        at @ (_, this_node): (&Instance, &ThisNode),
        (request, attempt): (&Request, &mut AttemptContext<'_>),
        delivery: &Delivery,
    ) -> (Ran, Vec<Cast>) {
        let mut refusal = None;
        let done = match send_state_of(&self.backup).screen(delivery, Planted::NONE) {
            // The floor of a busy receiver keeps rising, so ask for a number of the present.
            Screening::Reply(SendReply::Decided(ReceiptOutcome::BelowFloor(floor))) => {
                let present = number_at(this_node.transport.now_ms());
                let outcome = ReceiptOutcome::BelowFloor(floor.max(present));
                Ok(replying(&SendReply::Decided(outcome)))
            }
            Screening::Reply(reply) => Ok(replying(&reply)),
            // The marks that this delivery lets go may be the reason for the wait.
            Screening::Later if !delivery.forgotten.is_empty() => {
                let forget = SendChange::forget(delivery.forgotten.clone());
                Ok(replying(&SendReply::OutOfOrder).with_send_change(forget))
            }
            Screening::Later => Err(CallError::Overloaded),
            Screening::Handle => {
                let earlier = self.screen_send(hosting, at, delivery);
                let (handled, result) = match earlier {
                    Ok(None) => match self
                        .handle_send(hosting, at, (request, attempt), delivery)
                        .await
                    {
                        Ok(handled) => with_result(delivery, handled),
                        Err(quarantined) => return (quarantined, Vec::new()),
                    },
                    Ok(Some(reply)) => {
                        let result = delivery
                            .wants_result
                            .then(|| send_result::of_duplicate(&reply));
                        (
                            without_change(&self.backup, at, Some(delivery), reply),
                            result,
                        )
                    }
                    Err(failure) => (Err(failure), None),
                };
                let is_refusal = handled.as_ref().is_ok_and(|it| call::is_refusal(&it.reply));
                refusal = result.clone().filter(|_| is_refusal);
                let handled = match self.classify_unawaited(hosting, at, &delivery.call, handled) {
                    // The refusal is committed like that of a handler, so no later release can
                    // handle a send whose sender has got the `or_else` call.
                    Err(CallError::Codec(reason))
                        if !record_if_waiting(
                            hosting,
                            at,
                            (send_state_of(&self.backup), delivery),
                            &reason,
                        ) =>
                    {
                        Err(CallError::Failed(format!("{DISCARDED}: {reason}")))
                    }
                    other => other,
                };
                handled.map(|mut done| {
                    // The sender's entry has the credit for the result in the reply.
                    done.entry_bytes += result.as_ref().map_or(0, |it| it.len());
                    let returned = match (&mut done.change.send_change, result) {
                        (SendChange::Commit(committed), Some(it)) => committed.set_result(it),
                        _ => None,
                    };
                    let accepted = || send_state_of(&self.backup).acceptance();
                    done.reply = returned.unwrap_or_else(accepted).outcome();
                    done
                })
            }
        };
        if let Err(CallError::Failed(reason)) = &done
            && let Some(ran) = self.refuse_send_with(at, request, delivery, (reason, refusal))
        {
            return (ran, Vec::new());
        }
        let committed = self.try_commit(at, request, done);
        committed.unwrap_or_else(|error| {
            match self.refuse_send(at, request, delivery, &error.reason()) {
                Some(ran) => (ran, Vec::new()),
                None => self.fail(at, request, error),
            }
        })
    }

    /// Runs the handler of a send.
    ///
    /// # Errors
    /// The send is a poison message, and this outcome has quarantined it.
    async fn handle_send(
        &mut self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        (request, attempt): (&Request, &mut AttemptContext<'_>),
        delivery: &Delivery,
    ) -> Result<Result<Done, CallError>, Ran> {
        instance.record_call(Some(Caller::of(request.id)));
        let options = delivery.options.as_deref();
        let input = HandlerInput {
            delivery: Some(delivery),
            caller: options.and_then(|options| options.caller.as_deref()),
            is_awaited: delivery.wants_result,
            ..HandlerInput::new(&delivery.call, delivery.made_ms)
        };
        let conditions = this_node.transport.conditions();
        let log = self.backup.attempts();
        let id = log.id_of_send(delivery, Planted::NONE);
        let message = Candidate::send(id, delivery, request, (instance.gen_, &conditions));
        // Neither a deletion nor a page runs code of the application, so neither can be poison.
        let handled = if options.is_some_and(|options| options.deletes) {
            Ok(self.delete_for_send(hosting, at, delivery))
        } else if is_page(instance.key.kind()) {
            Ok(self.handle_boxed(hosting, instance, this_node, input).await)
        } else {
            self.try_handle(hosting, at, (request, attempt), &message, input)
                .await
        };
        if let Err(NotRun::Quarantined(crash)) = &handled
            && let Some(ran) = self.quarantine_send(at, (request, attempt), delivery, crash)
        {
            return Err(ran);
        }
        let mut handled = handled.unwrap_or_else(|why| Err(why.into()));
        if let (Ok(done), Some(id)) = (&mut handled, options.and_then(|options| options.id)) {
            // No send could take a longer reply as its result.
            let reply = Some(done.reply.clone()).filter(|reply| reply.len() <= RESULT_BYTES_MAX);
            done.change.id_of_send = Some(Box::new((id, reply.unwrap_or(Blob::EMPTY))));
        }
        Ok(handled)
    }

    /// Deletes the actor, in the version that accepts the send.
    fn delete_for_send(
        &mut self,
        hosting: &Hosting,
        (instance, this_node): (&Instance, &ThisNode),
        delivery: &Delivery,
    ) -> Result<Done, CallError> {
        let accepted = of_handler(
            &self.backup,
            instance,
            this_node,
            Vec::new(),
            Some(delivery),
        )?;
        let mut done = self.delete(hosting, instance, this_node)?;
        done.entry_bytes = delivery.entry_bytes(&instance.key);
        Ok(done.with_send_change(accepted))
    }

    /// Settles, and answers with what is left to do. A courier of another node gets no work, since
    /// the actor has moved away from it.
    fn collect(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        mut asked: Collect,
    ) -> Ran {
        let (transport, key, gen_) = (&this_node.transport, &instance.key, instance.gen_);
        let (conditions, now_ms) = (transport.conditions(), transport.now_ms());
        let mut data = None;
        if !asked.receipts.is_empty() && !send_state_of(&self.backup).outbox.is_empty() {
            let send_change = SendChange::Settle(Box::new(Settlement {
                actor: key.clone(),
                receipts: std::mem::take(&mut asked.receipts),
                epoch: conditions.epoch_of(gen_),
                now_ms,
            }));
            let changes = changing(send_change);
            self.prepare_for_failures(this_node);
            match self.backup.write_with(request, &[], changes, || now_ms) {
                Ok(written) => data = written,
                Err(error) => {
                    let reply = call::failed(error.into());
                    return Ran::Done { reply, data };
                }
            }
        }
        let waiting_pages = &this_node.memory.waiting_pages;
        waiting_pages.record(key, &send_state_of(&self.backup).outbox);
        let collected = if request.is_forwarded() {
            transport.wake_courier(key, false);
            Collected::default()
        } else {
            let (send_state, recent) = (send_state_of(&self.backup), recent_numbers(now_ms));
            send_state.collect((key, gen_), &asked, recent, &conditions, Planted::NONE)
        };
        let reply = SendReply::Collected(collected).outcome();
        Ran::Done { reply, data }
    }
}

/// Adds the serialized result to the outcome of a handler, if its send wants one. An answer that
/// cannot be a result fails the handler.
fn with_result(
    delivery: &Delivery,
    handled: Result<Done, CallError>,
) -> (Result<Done, CallError>, Option<Blob>) {
    let done = handled.as_ref().ok().filter(|_| delivery.wants_result);
    match done
        .map(|it| send_result::of_outcome(&it.reply))
        .transpose()
    {
        Ok(result) => (handled, result),
        Err(reason) => (Err(CallError::Failed(reason)), None),
    }
}

fn ending_import(answer: bool, change: Option<BackupChange>) -> Result<Done, CallError> {
    Ok(Done {
        change: change.unwrap_or_default(),
        ..Done::answering(&answer)?
    })
}

fn replying(reply: &SendReply) -> Done {
    Done::plain(reply.outcome(), StateChange::None)
}

fn changing(send_change: SendChange) -> BackupChange {
    BackupChange {
        send_change,
        ..BackupChange::default()
    }
}

/// Whether a courier collects the actor's sends with this request.
pub(super) fn is_collection(request: &Request) -> bool {
    matches!(
        requests::send_request_of(request.call()),
        Some(SendRequest::Collect(_))
    )
}

/// The send in a request.
pub(super) fn delivery_in(request: &Request) -> Option<Delivery> {
    match requests::send_request_of(request.call())? {
        SendRequest::Deliver(delivery) => Some(delivery),
        _ => None,
    }
}

//! Reports the panic of an actor. Saves a call in a crash file: after a panic, or when a send or a
//! timer is quarantined as a poison message.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use futures_util::FutureExt;

use crate::call::{self, Operation, REASON_MAX};
use crate::crash_file::{CRASHES, CrashFile, QUARANTINE};
use crate::error::CallError;
use crate::log::{one_line, warn};
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::shard::FailureKind;
use crate::protocol::types::DurabilityMode;
use crate::util::advice::Finding;
use crate::util::blocking::spawn_blocking;
use crate::util::clock;
use crate::util::sync::lock;

use super::activation::Instance;
use super::active::{ActiveActor, ActorContent, ActorHealth};
use super::contain::contained;
use super::failures::report_crash;
use super::hosting::Hosting;
use super::live::made_ms;
use super::poison::attempt_context::QuarantinedCall;
use super::sends;
use crate::runtime::this_node::ThisNode;

impl ActiveActor {
    /// Builds the outcome of a request that panicked. The report enters the dedup window like a
    /// reply, so that no duplicate of the request runs later. The reason is truncated, since
    /// clients can cause long ones.
    pub(super) fn crash(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        reason: String,
    ) -> (Ran, ActorHealth) {
        let reason = instance
            .operator_text(&reason)
            .chars()
            .take(REASON_MAX)
            .collect();
        let crash = instance.crash(self.hosting.name, this_node.name.as_str(), reason);
        report_crash(instance, this_node, &crash);
        let reason = crash.to_string();
        let reply = call::failed(CallError::Crashed(crash));
        let ActorContent::Live(live) = &mut self.content else {
            return (Ran::Done { reply, data: None }, ActorHealth::FailedToStart);
        };
        let health = match live.state {
            Some(_) => ActorHealth::Crashed,
            None => ActorHealth::FailedToStart,
        };
        // If the state cannot be deserialized, a send waits for a release that can.
        if (live.state.is_some() || live.backup.state().is_none())
            && let Some(send) = sends::delivery_in(request)
            && let Some(ran) = live.refuse_send((instance, this_node), request, &send, &reason)
        {
            return (ran, health);
        }
        let now_ms = || this_node.transport.now_ms();
        let data = live
            .backup
            .fail(request, &reply, FailureKind::Crash, &reason, now_ms);
        (Ran::Done { reply, data }, health)
    }

    /// Writes a crash file with which a panic can be replayed, at most one per second.
    pub(super) fn save_panic(
        &self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        reason: &str,
    ) {
        // The panic of a timer, a send or a job's call leaves no file.
        let data = this_node.data.as_ref().filter(|_| this_node.saves_crashes);
        let (Some(data), Some(Operation::Call { call, caller, .. })) =
            (data, Operation::read(request.call()))
        else {
            return;
        };
        let call = (call.into(), made_ms(request));
        let file = this_node.throttles.files.pass();
        let file = file.and_then(|_| self.crash_file(instance, this_node, call, reason));
        if let Some(Ok(mut file)) = file.map(|it| redacted(&self.hosting, it)) {
            file.caller = caller.map(str::to_owned);
            let dir = data.join(CRASHES);
            spawn_blocking(move || write(&file, dir));
        }
    }

    /// Writes the crash file of a quarantined call. If no dead letter keeps the call, this also
    /// raises an alarm. The file then has its only copy, so it is written unasked.
    #[cold]
    pub(super) fn save_quarantined(
        &self,
        instance: &Instance,
        this_node: &ThisNode,
        it: QuarantinedCall,
    ) {
        let call = (it.call, Some(it.now_ms));
        let Some(file) = self.crash_file(instance, this_node, call, &it.reason) else {
            return;
        };
        let (transport, quarantine) = (
            &this_node.transport,
            instance.version(file.version.number - 1),
        );
        let backed_up = transport.backed_up(
            instance.key.borrowed(),
            quarantine,
            DurabilityMode::WriteBehind,
            None,
        );
        let is_kept = transport.conditions().keeps_failed_work();
        let data = this_node.data.as_ref();
        let data = data.filter(|_| this_node.saves_crashes || !is_kept);
        // In a directory of their own, the files of panics do not displace these.
        let dir = data.map(|data| data.join(QUARANTINE));
        let hosting = Arc::clone(&self.hosting);
        let attempts = Arc::clone(&this_node.attempts);
        let save = async move {
            let raise = |saved: String| {
                if is_kept {
                    return;
                }
                let reason = one_line(&it.reason);
                let finding = Finding::new(
                    format!("a poison message is dropped: {reason}"),
                    format!("{saved}; fix its handler, and repeat the call"),
                );
                *lock(&attempts.last_dropped) = Some((Instant::now(), finding));
            };
            let Some(dir) = dir else {
                return raise("this node writes no crash files".to_owned());
            };
            raise(format!("its call is being saved in {}", dir.display()));
            // Deserializing the call may be what crashes a node. That must not undo the quarantine.
            let _ = backed_up.await;
            let written = spawn_blocking(move || write(&redacted(&hosting, file)?, dir));
            raise(
                match written
                    .await
                    .unwrap_or_else(|_| Err("that panics".to_owned()))
                {
                    Ok(path) => format!("its call is saved in {}", path.display()),
                    Err(error) => format!("its call cannot be saved: {error}"),
                },
            );
        };
        transport.spawn(save.boxed());
    }

    /// The crash file of a call and its time, not redacted yet. None if the backup is unreadable.
    fn crash_file(
        &self,
        instance: &Instance,
        this_node: &ThisNode,
        (call, now_ms): (Blob, Option<u64>),
        reason: &str,
    ) -> Option<CrashFile> {
        let ActorContent::Live(live) = &self.content else {
            return None;
        };
        Some(CrashFile {
            release: this_node.release.clone(),
            actor_type: self.hosting.name.to_owned(),
            key: instance.key.name().to_owned(),
            version: instance.version(live.backup.ver() + 1),
            reason: reason.to_owned(),
            state: live.backup.state().cloned(),
            call,
            caller: None,
            now_ms,
            due: live.backup.overdue(now_ms.unwrap_or_default()),
        })
    }
}

/// Lets user code remove what the file must not contain.
fn redacted(hosting: &Hosting, file: CrashFile) -> Result<CrashFile, String> {
    let redact = async { hosting.handlers.redacted(file.state.as_ref(), &file.call) };
    let redacted = contained(None, pin!(redact)).now_or_never();
    let (state, call) = redacted.expect("it awaits nothing")??;
    Ok(CrashFile {
        state,
        call,
        ..file
    })
}

/// Writes the file, and logs the result.
fn write(file: &CrashFile, dir: PathBuf) -> Result<PathBuf, String> {
    let written = file.write(&dir, clock::now_ms());
    match &written {
        Ok(path) => {
            warn!(target: "statekeeper::crash", file = %path.display(), "'replay' makes this crash happen again")
        }
        Err(error) => {
            warn!(target: "statekeeper::crash", dir = %dir.display(), "a crash left no file: {error}")
        }
    }
    written.map_err(|error| error.to_string())
}

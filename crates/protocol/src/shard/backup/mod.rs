//! The backup of a running actor: its serialized state, its timers, its send state, its jobs, its
//! history, its tables, its dead letters, its later replies and its dedup window. The shard
//! replicates it to the keepers, and after a crash nothing else is left of the actor.
//!
//! Rule: **Commit** (retries).
//!
//! A change, its reply, and the end of the timer that caused it are committed atomically in one
//! version. So wherever the actor runs next, it has all three or none. A failure is a reply like
//! any other, so that no late duplicate of a failed request is executed.
//!
//! A request that changed nothing, and whose client gave no id, makes no version. Only the running
//! actor remembers it, and hands it over in its [`FinalSnapshot`]. The keepers do not need it: if
//! the owner is lost, the requesting node retransmits the request, and ignores the answer to the
//! first attempt. For the same reason, a long reply to such a request is not remembered at all.
//!
//! This file touches no other state. Its functions take the Unix time as the closure `now_ms`, and
//! call it only if they need it.

mod later_replies;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use smol_str::SmolStr;

use super::schedule::{self, Schedule, TimerChange, TimerOutcome};
use crate::attempts::{AttemptLog, Evidence, MessageId};
use crate::blob::{self, Blob, Raw};
use crate::codec::UnknownFields;
use crate::dead_letters::{self, DeadLetterMode, DeadLetters, FailedWork, StoredDeadLetter};
use crate::dedup::{
    DEDUP_WINDOW_LEN, DedupResult, DedupWindow, ENTRY_BYTES_MAX, Fingerprint, IdDetails, IdWindow,
    Ids, is_long,
};
use crate::defect::{Defect, Planted};
use crate::engine::Request;
use crate::history::StoredHistory;
use crate::jobs::{JobChange, JobTable};
use crate::later_replies::{LaterChange, LaterTable, ReplyTicket, abandonment_mark};
use crate::limit::LimitError;
use crate::sends::{QueuedSend, SendChange, SendState};
use crate::shard::requests;
use crate::snapshot::{self, BACKUP_BYTES_MAX, Snapshot, SnapshotContent, SnapshotRef};
use crate::tables::StoredTable;
use crate::timer::StoredTimer;
use crate::types::RequestId;

/// From this size in bytes, a state shares the memory of its serialized backup.
const SHARED_FROM: usize = 1_024;

/// The backup of one running actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Backup {
    dedup: DedupWindow,
    /// The serialized state. None if no call has succeeded since the actor was created or deleted.
    state: Option<Blob>,
    /// Only an actor with a state has timers.
    timers: Schedule,
    /// None while all of it is empty, as for most actors.
    optional: Option<Box<OptionalFields>>,
    /// The outcome of the first timer, if the current request fires it.
    fired: Option<TimerOutcome>,
    /// The latest client id that [`screen`](Self::screen) has admitted, and its details.
    admitted: Option<Box<(RequestId, IdDetails)>>,
    /// The version, as the shard will count it.
    ver: u64,
    /// Whether the dedup window has requests that the shard has not seen. They changed nothing.
    has_unversioned_requests: bool,
    /// Whether the next outcome makes a version: the attempts have changed, or replies were erased.
    needs_version: bool,
    /// How many replies the dedup window keeps.
    dedup_len: u8,
    dead_letter_mode: DeadLetterMode,
    planted: Planted,
}

/// The fields of a [`Backup`] that few actors use.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct OptionalFields {
    /// None if the actor has never sent or received a send.
    send_state: Option<Box<SendState>>,
    /// Only an actor with a state has jobs.
    jobs: JobTable,
    /// None if the actor has never emitted an event. Only an actor with a state has a history.
    history: Option<Box<StoredHistory>>,
    attempts: AttemptLog,
    /// Only an actor with a state has tables.
    tables: Vec<StoredTable>,
    dead_letters: DeadLetters,
    later_replies: LaterTable,
    /// Those of them that a caller's node has got. They leave with the next version.
    acknowledged: BTreeSet<ReplyTicket>,
    /// The work that has failed in the latest request: see [`Backup::take_failures`].
    failures: Vec<StoredDeadLetter>,
    /// The dead letters that it has superseded: see [`Backup::take_superseded`].
    superseded: Vec<StoredDeadLetter>,
    /// Whether the tasks of the actor's node may differ from the jobs.
    are_tasks_outdated: bool,
    /// Unknown fields that a node of a later release has written beside the state.
    later: UnknownFields,
}

/// All that a request changes in one version.
#[derive(Debug, Default)]
pub struct BackupChange {
    /// The change of the state.
    pub state: StateChange,
    /// The changes of the timers, in order.
    pub timers: Vec<TimerChange>,
    /// The change of the send state.
    pub send_change: SendChange,
    /// The changes of the jobs, in order.
    pub jobs: Vec<JobChange>,
    /// The change of the history.
    pub history: Option<Box<HistoryChange>>,
    /// The change of the tables.
    pub tables: Option<Box<TablesChange>>,
    /// The next dead letters, if an operator or an import replaces them.
    pub dead_letters: Option<Box<DeadLetters>>,
    /// The change of the later replies.
    pub later_replies: Option<Box<LaterChange>>,
    /// If the request delivers a send with an id: that id, and the reply of its handler.
    pub id_of_send: Option<Box<(RequestId, Blob)>>,
}

/// The next tables of an actor, and the sends to the pages of their journals.
pub type TablesChange = HistoryChange<Vec<StoredTable>>;

/// The next history of an actor, and the sends to its pages. They follow the request's own sends.
#[derive(Debug)]
pub struct HistoryChange<T = StoredHistory> {
    /// The next history.
    pub next: T,
    /// The sends.
    pub send_change: SendChange,
    /// By how many bytes the backup grows for new events.
    pub growth: usize,
    /// How many bytes the edit frees in the history, or lets its expiry timer free.
    pub freed: usize,
}

/// The change that a request made to the state.
#[derive(Debug, Default)]
pub enum StateChange {
    /// The state is unchanged.
    #[default]
    None,
    /// This is the new state.
    State(Blob),
    /// The state is deleted, and its timers, jobs, history, tables and dead letters with it.
    Deleted,
}

/// What an actor knows about a duplicate request, which must not reach its handler again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Retry {
    /// The request got this reply.
    Replied(Blob),
    /// The request was executed, and its reply is evicted.
    Executed,
    /// The request failed, and the reason is evicted.
    Failed,
    /// The request was executed, and its later reply will not come.
    Abandoned,
    /// The request may have been executed.
    Unknown,
}

/// The result of screening a request by its ids.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IdVerdict {
    /// The request runs.
    New,
    /// The request is a retry.
    Duplicate(Retry),
    /// Another call had its id, and got this reply.
    Reused(Blob),
    /// The request is refused, since the actor has no capacity for its id.
    Full,
}

/// How a request failed.
#[derive(Debug)]
pub enum FailureKind {
    /// A retry gets the same failure.
    Final,
    /// A transient failure: the handler could not reach another actor. A client's retry is
    /// executed. If a timer made the request, it fires again for a while.
    Transient,
    /// Like `Transient`, but the cluster has asked the handler to wait. So a timer fires again,
    /// however long that takes.
    BackPressure,
    /// The cluster has no memory for the change. A client's retry is executed, and a timer stays
    /// due, however long that takes.
    NoHeadroom,
    /// The actor crashed, and stops now.
    Crash,
}

/// The final snapshot of an actor that is about to stop. It includes the requests that made no
/// version.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FinalSnapshot {
    pub(super) ver: u64,
    pub(super) data: Blob,
}

impl Backup {
    /// Deserializes the backup of version `ver`. The backup of a new actor is empty.
    ///
    /// # Errors
    /// The bytes are not a valid backup.
    pub fn read(data: &[u8], ver: u64) -> Result<Self, String> {
        let Snapshot {
            dedup,
            content,
            named_timers,
            send_state,
            jobs,
            history,
            attempts,
            tables,
            dead_letters,
            later_replies,
            later,
        } = match data {
            [] => Snapshot::default(),
            data => Snapshot::decode(data)?,
        };
        let (timer, state) = match content {
            SnapshotContent::Nothing => (None, None),
            SnapshotContent::State(state) => (None, Some(state)),
            SnapshotContent::Timed(timer, state) => (Some(timer), Some(state)),
        };
        let optional = OptionalFields {
            send_state,
            are_tasks_outdated: !jobs.0.is_empty(),
            jobs,
            history,
            attempts,
            tables,
            dead_letters,
            later_replies,
            acknowledged: BTreeSet::new(),
            failures: Vec::new(),
            superseded: Vec::new(),
            later,
        };
        Ok(Self {
            dedup,
            state,
            timers: Schedule::new(timer, named_timers),
            optional: (optional != OptionalFields::default()).then(|| Box::new(optional)),
            fired: None,
            admitted: None,
            ver,
            has_unversioned_requests: false,
            needs_version: false,
            dedup_len: DEDUP_WINDOW_LEN as u8,
            dead_letter_mode: DeadLetterMode::default(),
            planted: Planted::NONE,
        })
    }

    /// Lets a large state share the memory of `data`, the serialized form of this backup, which the
    /// shard keeps anyway.
    pub fn share(&mut self, data: &Blob) {
        if data.len() >= SHARED_FROM {
            self.state = snapshot::state(data).map(|state| data.slice(state));
        }
    }

    /// By how many bytes the state and the timers would grow with this change.
    pub(super) fn growth(&self, change: &StateChange, timers: &[TimerChange]) -> usize {
        let before = self.state.as_ref().map_or(0, |state| state.len());
        let after = match change {
            StateChange::None => before,
            StateChange::State(state) => state.len(),
            StateChange::Deleted => return 0,
        };
        // A timer that has fired frees memory for the state. The time does not affect the size.
        let counts = !timers.is_empty() || self.is_timer_firing() && after > before;
        let next = counts.then(|| {
            self.timers
                .after(self.fired, timers.to_vec(), 0, self.planted)
        });
        let next = next.and_then(Result::ok);
        let of_timers = next.map_or((0, 0), |next| (self.timers.weight(), next.weight()));
        (after + of_timers.1).saturating_sub(before + of_timers.0)
    }

    /// How many bytes this change frees in the state, the jobs, the history, the tables and the
    /// dead letters.
    pub(super) fn freed_by(&self, change: &BackupChange) -> usize {
        let before = self.state.as_ref().map_or(0, |state| state.len());
        let of_state = match &change.state {
            StateChange::None => 0,
            StateChange::State(state) => before.saturating_sub(state.len()),
            StateChange::Deleted => before + self.timers.weight() + self.jobs().weight(),
        };
        let of_history = change.history.as_ref().map_or(0, |it| it.freed);
        let of_tables = change.tables.as_ref().map_or(0, |it| it.freed);
        let of_dead_letters = change.dead_letters.as_ref().map_or(0, |next| {
            self.dead_letters().weight().saturating_sub(next.weight())
        });
        of_state + self.jobs().freed_by(&change.jobs) + of_history + of_tables + of_dead_letters
    }

    /// For checks: shrinks the dedup window, and plants defects.
    #[must_use]
    pub fn for_checks(self, dedup_len: u8, planted: Planted) -> Self {
        Self {
            dedup_len,
            planted,
            ..self
        }
    }

    /// The serialized state. None if no call has succeeded since the actor was created or deleted.
    pub fn state(&self) -> Option<&Blob> {
        self.state.as_ref()
    }

    /// The version, as the shard will count it.
    pub fn ver(&self) -> u64 {
        self.ver
    }

    /// Prefetches the dedup window, which each request reads.
    #[inline]
    pub fn prefetch(&self) {
        self.dedup.prefetch();
    }

    /// Deduplicates a request: returns what is known of an earlier attempt, or None if the handler
    /// must run.
    pub fn deduplicate(&self, request: &Request) -> Option<Retry> {
        let ids = request.ids();
        // A transient failure is remembered only under the id from the node.
        let of_node = || ids.id.and(ids.once).map(|_| Ids { once: None, ..ids });
        self.known(ids).or_else(|| self.known(of_node()?))
    }

    /// Starts the rules for client ids that all members must know, with the window of the actor's
    /// type. `window` is asked until it has one.
    #[inline]
    pub fn start_id_window(&mut self, window: impl FnOnce() -> Option<IdWindow>) {
        if !self.dedup.has_id_window()
            && let Some(window) = window()
        {
            self.dedup.set_id_window(window);
        }
    }

    /// [Deduplicates](Self::deduplicate) a request, and applies the rules for its client id. The
    /// dedup window stores the fingerprint with the reply.
    #[inline]
    pub fn screen(
        &mut self,
        request: &Request,
        fingerprint: impl FnOnce() -> Fingerprint,
        now_ms: impl Fn() -> u64,
    ) -> IdVerdict {
        match request.ids().once {
            Some(once) => self.screen_id(request, once, &fingerprint(), now_ms()),
            None => self
                .deduplicate(request)
                .map_or(IdVerdict::New, IdVerdict::Duplicate),
        }
    }

    fn screen_id(
        &mut self,
        request: &Request,
        once: RequestId,
        fingerprint: &Fingerprint,
        now_ms: u64,
    ) -> IdVerdict {
        self.dedup.advance_clock(now_ms);
        self.dedup.forget_old_failures(now_ms);
        if let Some(verdict) = self.screen_later(request, once, fingerprint) {
            return verdict;
        }
        match self.deduplicate(request) {
            Some(Retry::Replied(first)) if self.dedup.is_reused(request.ids(), fingerprint) => {
                IdVerdict::Reused(first)
            }
            Some(retry) => IdVerdict::Duplicate(retry),
            None if !self.dedup.has_id_window() => IdVerdict::New,
            None if self.dedup.is_full() && request.id_origin.stamp().is_none() => IdVerdict::Full,
            None => {
                let admitted = (once, IdDetails::new(request.id_origin, fingerprint, now_ms));
                match &mut self.admitted {
                    Some(earlier) => **earlier = admitted,
                    None => self.admitted = Some(Box::new(admitted)),
                }
                IdVerdict::New
            }
        }
    }

    /// Renews the client id of a [duplicate](Self::screen): see `dedup/old_ids.rs`. Returns the new
    /// version of the backup, if that was due and the backup has capacity.
    pub fn renew_id(&mut self, request: &Request) -> Option<Blob> {
        let once = request.ids().once?;
        if !self.dedup.renew(once) {
            return None;
        }
        self.dedup.renew(abandonment_mark(once));
        let data = self.encode(&self.dedup).ok()?;
        self.has_unversioned_requests = false;
        self.ver += 1;
        self.share(&data);
        Some(data)
    }

    /// The timers, the next one first.
    pub fn timers(&self) -> &[StoredTimer] {
        self.timers.all()
    }

    /// The send state. None if the actor has never sent or received a send.
    pub fn send_state(&self) -> Option<&SendState> {
        self.optional.as_ref()?.send_state.as_deref()
    }

    /// Whether an import has paused the actor: see `import_pause.rs`.
    pub fn is_paused(&self) -> bool {
        self.send_state().is_some_and(|it| it.is_paused)
    }

    /// Whether only an operator can end that pause.
    pub fn is_held(&self) -> bool {
        self.send_state().is_some_and(|it| it.is_held)
    }

    /// The jobs.
    pub fn jobs(&self) -> &JobTable {
        static NONE: JobTable = JobTable(Vec::new());
        self.optional.as_ref().map_or(&NONE, |it| &it.jobs)
    }

    /// The history. None if the actor has never emitted an event.
    #[inline]
    pub fn history(&self) -> Option<&StoredHistory> {
        self.optional.as_ref()?.history.as_deref()
    }

    /// The tables that have rows.
    #[inline]
    pub fn tables(&self) -> &[StoredTable] {
        self.optional.as_ref().map_or(&[], |it| &it.tables)
    }

    /// The dead letters.
    #[inline]
    pub fn dead_letters(&self) -> &DeadLetters {
        static NONE: DeadLetters = DeadLetters(Vec::new());
        self.optional.as_ref().map_or(&NONE, |it| &it.dead_letters)
    }

    /// Sets what becomes of the work that fails from now on.
    pub fn set_dead_letter_mode(&mut self, mode: DeadLetterMode) {
        self.dead_letter_mode = mode;
    }

    /// Takes the work that has failed with nobody to tell, for the log.
    #[inline]
    pub fn take_failures(&mut self) -> Vec<StoredDeadLetter> {
        let optional = self.optional.as_mut();
        optional.map_or(Vec::new(), |it| std::mem::take(&mut it.failures))
    }

    /// Takes the dead letters that the latest request has discarded by their name, or by deleting
    /// the actor. They are for the log.
    pub fn take_superseded(&mut self) -> Vec<StoredDeadLetter> {
        let optional = self.optional.as_mut();
        optional.map_or(Vec::new(), |it| std::mem::take(&mut it.superseded))
    }

    /// The attempts that have not ended.
    #[inline]
    pub fn attempts(&self) -> &AttemptLog {
        static NONE: AttemptLog = AttemptLog(Vec::new());
        self.optional.as_ref().map_or(&NONE, |it| &it.attempts)
    }

    /// Replaces the evidence against a message. The outcome of the current request makes a version.
    pub fn set_evidence(&mut self, id: &MessageId, evidence: Evidence, now_ms: u64) {
        let optional = self.optional.get_or_insert_default();
        optional.attempts.set(id, evidence, now_ms);
        self.needs_version = true;
    }

    /// Evicts the replies with these ids, and keeps the ids: see `dedup/erasure.rs`. The outcome of
    /// the current request makes a version.
    pub fn evict_replies(&mut self, ids: &[RequestId]) {
        self.end_later(|reply| reply.is_given && ids.contains(&reply.main_id()));
        self.dedup.evict_replies(ids, self.planted);
        self.needs_version |= !self.planted.has(Defect::ErasureWithoutVersion);
    }

    /// Forgets the ids of clients, for a restore. The outcome of the current request makes a
    /// version.
    pub fn forget_client_ids(&mut self) {
        self.end_later(|_| true);
        self.dedup.forget_client_ids();
        self.needs_version = true;
    }

    /// Makes a version with this evidence, which includes the attempt that is about to begin.
    ///
    /// # Errors
    /// The backup would be too large. No version is made.
    pub fn announce(
        &mut self,
        id: &MessageId,
        evidence: Evidence,
        now_ms: u64,
    ) -> Result<Blob, LimitError> {
        self.set_evidence(id, evidence, now_ms);
        let data = self.encode(&self.dedup)?;
        self.ver += 1;
        Ok(data)
    }

    /// The jobs, if the node's tasks for them may be outdated. The caller updates those.
    #[inline]
    pub fn take_jobs_for_tasks(&mut self) -> Option<&JobTable> {
        let optional = self.optional.as_mut()?;
        std::mem::take(&mut optional.are_tasks_outdated).then_some(&optional.jobs)
    }

    /// Lets the next [`take_jobs_for_tasks`](Self::take_jobs_for_tasks) return the jobs.
    pub fn set_tasks_outdated(&mut self) {
        if let Some(optional) = &mut self.optional {
            optional.are_tasks_outdated |= !optional.jobs.0.is_empty();
        }
    }

    /// The names of the timers that are due at `now_ms`, except the one that the current request
    /// fires.
    pub fn overdue(&self, now_ms: u64) -> Vec<SmolStr> {
        let others = self.timers().iter().skip(self.fired.is_some().into());
        let due = others.filter(|it| it.time() <= now_ms && !it.name.is_empty());
        due.map(|it| it.name.clone()).collect()
    }

    /// The timer that a request fires, unless it has already fired, or the actor is paused.
    pub fn due_timer(&mut self, request: &Request) -> Option<&StoredTimer> {
        if self.is_paused() && !self.planted.has(Defect::PausedTimerFires) {
            return None;
        }
        let timer = requests::time_of(request.call())
            .and_then(|due| self.timers.fired_by(due, request.made_ms));
        self.fired = timer.map(|_| TimerOutcome::Waits);
        timer
    }

    /// Whether the current request fires a timer.
    pub fn is_timer_firing(&self) -> bool {
        self.fired.is_some()
    }

    /// Ends the due timer, or its current round, since the handler is about to run. The next backup
    /// records that, even if the handler fails.
    pub fn end_timer(&mut self) {
        if self.fired.is_some() && !self.planted.has(Defect::TimerKept) {
            self.fired = Some(TimerOutcome::Handled);
        }
    }

    /// Takes back [`end_timer`](Self::end_timer), since the handler cannot read what it needs.
    pub fn keep_timer(&mut self) {
        self.fired = self.fired.map(|_| TimerOutcome::Waits);
    }

    /// Leaves the due timer as it is. Its home fires it again.
    pub fn defer_timer(&mut self) {
        self.fired = None;
    }

    /// Makes the due timer a dead letter, even a repeating one, since its call is a poison message.
    pub fn quarantine_timer(&mut self) {
        self.fired = self.fired.map(|_| TimerOutcome::Quarantined);
    }

    /// The cast with which the actor fires its next named timer, after `request` has fired one and
    /// made a version. The home alone would fire only one per tick. The time of these casts does
    /// not advance, so the chain terminates.
    pub fn next_timer_request(&self, request: &Request) -> Option<Request> {
        let fired = requests::time_of(request.call())?;
        let next = self.timers().first().filter(|it| !it.name.is_empty())?;
        // A timer that has not ended waits for its home, even if its attempt has made a version.
        (next.due <= request.made_ms && next.due != fired)
            .then(|| requests::timer(next.due, request.made_ms))
    }

    /// Commits the reply and the new state. Returns the new version of the backup, if there is one.
    ///
    /// # Errors
    /// The backup would be too large, or have too many timers. Nothing has changed.
    pub fn write(
        &mut self,
        request: &Request,
        reply: &[u8],
        state: StateChange,
        timers: Vec<TimerChange>,
        now_ms: impl Fn() -> u64,
    ) -> Result<Option<Blob>, LimitError> {
        let change = BackupChange {
            state,
            timers,
            ..BackupChange::default()
        };
        self.write_with(request, reply, change, now_ms)
    }

    /// Like [`write`](Self::write), with the other changes of the same version.
    ///
    /// # Errors
    /// As for [`write`](Self::write).
    pub fn write_with(
        &mut self,
        request: &Request,
        reply: &[u8],
        changes: BackupChange,
        now_ms: impl Fn() -> u64,
    ) -> Result<Option<Blob>, LimitError> {
        self.record(request, reply, changes, None, now_ms)
    }

    /// Remembers a request that changed nothing, without making a version for the id of its client.
    pub fn remember_read(&mut self, request: &Request, reply: &[u8], now_ms: impl Fn() -> u64) {
        if self.dedup.has_expiring_ids() {
            self.dedup.advance_clock(now_ms());
        }
        self.remember(request.ids(), reply);
        self.has_unversioned_requests = true;
    }

    fn remember(&mut self, ids: Ids, reply: &[u8]) {
        match self
            .admitted
            .as_deref()
            .filter(|(id, _)| ids.once == Some(*id))
        {
            Some((_, details)) => {
                self.dedup
                    .remember_with(ids, details, reply, self.dedup_len.into())
            }
            None => self.dedup.remember(ids, reply, self.dedup_len.into()),
        }
    }

    /// By how many bytes this reply would grow the dedup window, where it may evict others. This
    /// copies the window.
    pub fn growth_by_reply(&self, request: &Request, reply: &[u8]) -> usize {
        let mut dedup = self.dedup.clone();
        dedup.remember(request.ids(), reply, self.dedup_len.into());
        dedup
            .weight_with(0)
            .saturating_sub(self.dedup.weight_with(0))
    }

    /// Remembers that a request failed with this reply. `error` is for the dead letter of a timer.
    /// Returns the new version of the backup, if there is one. If the backup has no capacity for
    /// the reply, a duplicate of the request will be executed.
    pub fn fail(
        &mut self,
        request: &Request,
        reply: &[u8],
        failure: FailureKind,
        error: &str,
        now_ms: impl Fn() -> u64,
    ) -> Option<Blob> {
        let mut request = request.clone();
        if !matches!(failure, FailureKind::Final | FailureKind::Crash) {
            // The client may retry, but no duplicate of this attempt may be executed.
            request.once = false;
        }
        self.fired = match (self.fired, &failure) {
            // A keeper may have no headroom for a version, so make none unless an attempt must end.
            (_, FailureKind::NoHeadroom) => None,
            (Some(TimerOutcome::Handled), _) => {
                Some(self.outcome_of_failure(&failure, now_ms().max(request.made_ms)))
            }
            (fired, _) => fired,
        };
        let nothing = BackupChange::default();
        let written = self.record(&request, reply, nothing, Some((failure, error)), now_ms);
        self.fired = None;
        written.ok().flatten()
    }

    /// The final snapshot, if the shard needs one before the actor stops: some requests made no
    /// version, or some ids may have expired. A passivated actor may never be called again, and
    /// must not keep the ids of failures for ever.
    pub fn final_snapshot(&self, now_ms: impl Fn() -> u64) -> Option<FinalSnapshot> {
        let data = if self.dedup.has_expiring_ids() {
            let mut dedup = self.dedup.clone();
            dedup.expire_idle(now_ms());
            self.encode(&dedup)
        } else {
            self.has_unversioned_requests
                .then(|| self.encode(&self.dedup))?
        };
        let (ver, data) = (self.ver, data.ok()?);
        Some(FinalSnapshot { ver, data })
    }

    fn known(&self, ids: Ids) -> Option<Retry> {
        match self.dedup.lookup(ids, self.planted) {
            DedupResult::New => None,
            DedupResult::Replied(reply) => Some(Retry::Replied(reply.into())),
            DedupResult::Forgotten => Some(match self.dedup.has_failed(ids) {
                Some(true) => Retry::Failed,
                Some(false) if self.was_abandoned(ids) => Retry::Abandoned,
                Some(false) => Retry::Executed,
                None => Retry::Unknown,
            }),
        }
    }

    /// The outcome of the due timer, whose handler has failed at that time.
    fn outcome_of_failure(&self, failure: &FailureKind, now_ms: u64) -> TimerOutcome {
        match failure {
            FailureKind::BackPressure if !self.planted.has(Defect::BackPressureFails) => {
                TimerOutcome::Waits
            }
            FailureKind::BackPressure | FailureKind::Transient => {
                self.timers.outcome_of_temporary_error(now_ms, self.planted)
            }
            _ if self.planted.has(Defect::FailureEndsRepeats) => TimerOutcome::Quarantined,
            _ => TimerOutcome::Failed,
        }
    }

    /// The dead letters without those that a change supersedes. None if all stay.
    fn remaining_dead_letters(&self, change: &BackupChange) -> Option<DeadLetters> {
        let before = Some(self.dead_letters()).filter(|letters| !letters.is_empty())?;
        if let StateChange::Deleted = change.state {
            return Some(DeadLetters::default());
        }
        let has_outcome = !matches!(
            self.fired,
            None | Some(TimerOutcome::Waits | TimerOutcome::Unfinished)
        );
        let fired = self.timers().first().filter(|_| has_outcome);
        let timers = change.timers.iter().map(TimerChange::name);
        let timers = timers.chain(fired.map(|timer| &timer.name));
        let jobs = change.jobs.iter().filter_map(|change| match change {
            JobChange::Start(job) => Some(job.name.as_str()),
            JobChange::Cancel(name) => Some(name.as_str()),
            JobChange::Put(_) | JobChange::End(_) | JobChange::Undeliverable(..) => None,
        });
        let timers: BTreeSet<&str> = timers.map(SmolStr::as_str).collect();
        before.without(&timers, &jobs.collect())
    }

    /// The dead letters of the due timer, which may have failed with `error`, and of these changes.
    fn new_dead_letters(
        &self,
        error: &str,
        jobs: &[JobChange],
        now_ms: impl Fn() -> u64,
    ) -> Vec<StoredDeadLetter> {
        let mut letters = Vec::new();
        if let Some(TimerOutcome::Failed | TimerOutcome::Quarantined) = self.fired
            && !self.planted.has(Defect::FailedTimerDropped)
        {
            let work = FailedWork::Timer(self.timers()[0].clone());
            letters.push(StoredDeadLetter::new(work, error, now_ms()));
        }
        for change in jobs {
            if let JobChange::Undeliverable(name, error) = change
                && let mut named = self.jobs().named(name)
                && let Some(job) = named.next()
                && !self.planted.has(Defect::UndeliveredJobDropped)
            {
                let next = named.next().cloned().map(Box::new);
                let work = FailedWork::Job(Box::new(job.for_dead_letter()), next);
                letters.push(StoredDeadLetter::new(work, error, now_ms()));
            }
        }
        letters
    }

    /// Like [`write`](Self::write), for a request that may have a failure with its error. If the
    /// actor has crashed, everything that it remembers goes into a version.
    fn record(
        &mut self,
        request: &Request,
        reply: &[u8],
        mut changes: BackupChange,
        failure: Option<(FailureKind, &str)>,
        now_ms: impl Fn() -> u64,
    ) -> Result<Option<Blob>, LimitError> {
        let end = matches!(failure, Some((FailureKind::Crash, _)));
        let error = failure.map_or("", |(_, error)| error);
        let mut failures = self.new_dead_letters(error, &changes.jobs, &now_ms);
        let replaced = changes.dead_letters.take().map(|letters| *letters);
        let supersedes = replaced.is_none();
        let dead_letters = replaced.or_else(|| self.remaining_dead_letters(&changes));
        let remaining = dead_letters.as_ref().unwrap_or(self.dead_letters());
        let BackupChange {
            state: change,
            timers,
            send_change,
            jobs,
            history,
            tables,
            dead_letters: _,
            later_replies,
            id_of_send,
        } = changes;
        let later_replies = self.prepare_later(request, later_replies, &now_ms)?;
        let mut schedule = None;
        if self.fired.is_some() || !timers.is_empty() {
            // If our clock is behind the home's, the home would otherwise fire the next round at
            // once.
            let now_ms = now_ms().max(self.fired.map_or(0, |_| request.made_ms));
            let next = self
                .timers
                .after(self.fired, timers, now_ms, self.planted)?;
            if remaining.timers().next().is_some() {
                let before = self.timers.count(self.dead_letters().timers());
                schedule::check_count(before, next.count(remaining.timers()))?;
            }
            schedule = (next != self.timers).then_some(next);
        }
        let starts_job = jobs
            .iter()
            .any(|change| matches!(change, JobChange::Start(_)));
        let jobs = (!jobs.is_empty()).then(|| self.jobs().after(&jobs, self.planted));
        let jobs = jobs.filter(|it| it != self.jobs());
        if let Some(jobs) = jobs.as_ref().filter(|_| starts_job) {
            jobs.check_limits(remaining.jobs())?;
        }
        let is_changed = schedule.is_some()
            || !send_change.is_none()
            || jobs.is_some()
            || history.is_some()
            || tables.is_some()
            || later_replies.is_some()
            || dead_letters.is_some();
        let is_read = matches!(change, StateChange::None) && !request.once && !is_changed;
        let is_changed = is_changed || self.needs_version;
        // After any version, the home would fire a timer that is still due at its next tick.
        if self.needs_version
            && schedule.is_none()
            && let Some(due) = requests::time_of(request.call())
        {
            schedule = self
                .timers
                .retried_later(due, now_ms().max(request.made_ms));
        }
        let is_remembered = request.has_id() && !(is_read && is_long(reply.len()));
        let has_update = is_remembered || is_changed || end && self.has_unversioned_requests;
        let (state, makes_version) = match change {
            StateChange::None if !has_update => {
                self.fired = None;
                return Ok(None);
            }
            StateChange::None => (self.state.clone(), request.once || is_changed || end),
            StateChange::State(state) => (Some(state), true),
            StateChange::Deleted => (None, true),
        };
        let of_state = state.as_ref().map_or(0, |state| state.len());
        let of_timers = schedule.as_ref().unwrap_or(&self.timers).weight();
        let of_reply = if is_remembered { reply.len() } else { 0 };
        let of_sends = self.send_state().map_or(0, SendState::weight) + send_change.growth();
        let of_rest = jobs.as_ref().unwrap_or(self.jobs()).weight()
            + self.attempts().weight()
            + self.later_replies().weight()
            + later_replies.as_ref().map_or(0, |change| change.growth())
            + self.later().len();
        let of_dead_letters = remaining.weight()
            + failures.iter().map(StoredDeadLetter::weight).sum::<usize>()
            + send_change.refusal_count() * dead_letters::GROWTH_BYTES_MAX;
        let of_history = match &history {
            Some(change) => change.next.weight() + change.send_change.growth(),
            None => self.history().map_or(0, StoredHistory::weight),
        };
        let of_tables = match &tables {
            Some(change) => StoredTable::weight(&change.next) + change.send_change.growth(),
            None => StoredTable::weight(self.tables()),
        };
        if self.dedup.has_expiring_ids() {
            self.dedup.advance_clock(now_ms());
        }
        let of_dedup = self.dedup.weight_with(of_reply)
            + self
                .admitted
                .as_ref()
                .map_or(0, |admitted| admitted.1.bytes().len())
            + id_of_send
                .as_ref()
                .map_or(0, |sent| ENTRY_BYTES_MAX + sent.1.len());
        let len = of_state + of_timers + of_sends + of_dedup + of_rest + of_history + of_tables;
        blob::check_length(len + of_dead_letters, BACKUP_BYTES_MAX)?;
        if is_remembered {
            self.remember(request.ids(), reply);
        }
        if makes_version {
            self.commit_later(later_replies, state.is_none(), &now_ms);
        }
        if let Some((id, reply)) = id_of_send.as_deref() {
            let ids = Ids {
                once: Some(*id),
                ..Ids::default()
            };
            self.remember(ids, reply);
        }
        self.fired = None;
        if state.is_none() {
            self.timers = Schedule::default();
            if let Some(optional) = &mut self.optional {
                (optional.jobs, optional.later, optional.are_tasks_outdated) =
                    (JobTable::default(), UnknownFields::default(), true);
            }
        } else {
            if let Some(schedule) = schedule {
                self.timers = schedule;
            }
            if let Some(jobs) = jobs {
                let optional = self.optional.get_or_insert_default();
                (optional.jobs, optional.are_tasks_outdated) = (jobs, true);
            }
        }
        for (send, error) in self.change_send_state(send_change) {
            if !self.planted.has(Defect::FailedSendDropped) {
                failures.push(StoredDeadLetter::new(
                    FailedWork::Send(send),
                    &error,
                    now_ms(),
                ));
            }
        }
        if let Some(dead_letters) = dead_letters {
            let optional = self.optional.get_or_insert_default();
            if supersedes {
                optional.superseded = optional.dead_letters.reduce_to(dead_letters);
            } else {
                optional.dead_letters = dead_letters;
            }
        }
        if !failures.is_empty() {
            let optional = self.optional.get_or_insert_default();
            optional.dead_letters.add(&failures, self.dead_letter_mode);
            optional.failures = failures;
        }
        if let Some(change) = history {
            let HistoryChange {
                next, send_change, ..
            } = *change;
            let is_kept = state.is_some() && next.end.number() > 0;
            self.optional.get_or_insert_default().history = is_kept.then(|| Box::new(next));
            self.change_send_state(send_change);
        }
        if let Some(change) = tables {
            debug_assert!(
                state.is_some() || change.next.is_empty(),
                "tables need a state"
            );
            self.optional.get_or_insert_default().tables = change.next;
            self.change_send_state(change.send_change);
        }
        // No import would resume a tombstone, since no key scan lists it.
        if state.is_none() && self.send_state().is_some_and(|it| !it.is_pending()) {
            self.change_send_state(SendChange::Resume);
        }
        self.state = state;
        self.has_unversioned_requests = !makes_version;
        if !makes_version {
            return Ok(None);
        }
        self.needs_version = false;
        self.ver += 1;
        let data = self.encode(&self.dedup)?;
        self.share(&data);
        Ok(Some(data))
    }

    /// See [`SendState::apply`].
    #[inline]
    fn change_send_state(&mut self, change: SendChange) -> Vec<(QueuedSend, String)> {
        if change.is_none() {
            return Vec::new();
        }
        let optional = self.optional.get_or_insert_default();
        let is_resume = matches!(change, SendChange::Resume);
        let failed = optional.send_state.get_or_insert_default().apply(change);
        // A send state that has only held the pause would slow down each later write.
        optional
            .send_state
            .take_if(|it| is_resume && **it == SendState::default());
        failed
    }

    fn later(&self) -> &UnknownFields {
        static NONE: LazyLock<UnknownFields> = LazyLock::new(UnknownFields::default);
        self.optional
            .as_ref()
            .map_or_else(|| &*NONE, |it| &it.later)
    }

    /// Serializes the backup with this dedup window.
    fn encode(&self, dedup: &DedupWindow) -> Result<Blob, LimitError> {
        let content = match (&self.state, self.timers.unnamed()) {
            (None, _) => SnapshotContent::Nothing,
            (Some(state), None) => SnapshotContent::State(Raw(state)),
            (Some(state), Some(timer)) => SnapshotContent::Timed(timer.clone(), Raw(state)),
        };
        let named_timers: Vec<&StoredTimer> = self.timers.named().collect();
        SnapshotRef {
            content,
            dedup,
            named_timers: &named_timers,
            send_state: self.send_state(),
            jobs: &self.jobs().0,
            history: self.history(),
            attempts: &self.attempts().0,
            tables: self.tables(),
            dead_letters: &self.dead_letters().0,
            later_replies: &self.later_replies().0,
            later: self.later(),
        }
        .encode()
    }
}

#[cfg(test)]
mod tests;

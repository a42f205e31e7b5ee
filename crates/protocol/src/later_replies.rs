//! Later replies: a handler ends without its reply, and a later handler of the actor gives it, as
//! with `noreply` and `gen_server:reply` in Erlang.
//!
//! Rule: **Later replies** (retries).
//!
//! ```text
//!   call ─▶ pending ── a handler gives it ─▶ given ── a caller's node has it ─▶ the dedup window
//!              └─ the deadline, or a deletion ─▶ abandoned ───────────────────▶ the dedup window
//! ```
//! The first outcome of the call has only a *ticket*. The caller's node follows the version of the
//! actor, and asks for its tickets after each change. So the actor keeps no address, and no request
//! waits in its mailbox.
//!
//! - *A reply commits with its change.* The table is in the backup. So the version of the first
//!   handler has the pending reply, and that of the later one has the reply. The answer to a query
//!   waits for that version, like the reply to a write.
//! - *A reply is given once.* Only a pending reply takes one. Tickets are random, so a handle from
//!   a change that was rolled back matches no other call.
//! - *A retry never runs the method again.* The table has the client's id for as long as it has the
//!   reply, and is searched before the dedup window. When a reply leaves, the window gets its id
//!   again, as if the call had just run.
//! - *A waiting caller gets a given reply.* It leaves only when a caller's node has acknowledged
//!   it, at its deadline, or for capacity. A second caller with the same id finds it in the window.
//! - *An abandoned call never counts as done.* The window takes an id without its reply for a
//!   success. So it gets a second id with each abandoned one, its *mark*.
//!
//! No timer ends a reply. It counts as gone from its deadline on, and leaves with the next version.
//! This file touches no other state. All times are Unix time in milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_128;

use crate::blob::{Blob, VALUE_BYTES_MAX};
use crate::codec::{UnknownFields, is_default};
use crate::dedup::{CallHash, DedupResult, DedupWindow, ENTRY_BYTES_MAX, IdDetails, Ids};
use crate::defect::{Defect, Planted};
use crate::limit::LimitError;
use crate::types::RequestId;

/// The most replies that an actor can have pending: see `Context::later`.
pub const PENDING_REPLIES_MAX: usize = 2_000;

/// The most replies in a table. The given ones of a full table leave space for as many new ones.
const TABLE_LEN_MAX: usize = 2 * PENDING_REPLIES_MAX;

/// The opcode of a [`LaterQuery`].
pub const LATER_QUERY: u8 = 21;

/// The size limit of an actor's given replies together. It lets one answer carry them all.
const GIVEN_BYTES_MAX: usize = VALUE_BYTES_MAX / 2;

/// Identifies a later reply among those of its actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReplyTicket(pub u64);

/// The later replies of one actor, the oldest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LaterTable(pub Vec<StoredLater>);

/// A reply that is pending, or is given and waits for its caller.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct StoredLater {
    /// Its ticket.
    pub ticket: ReplyTicket,
    /// From this time on, it is gone.
    pub deadline_ms: u64,
    /// The method that has deferred it. Empty if the calls are no enum.
    pub method: SmolStr,
    /// Whether a handler has given it.
    pub is_given: bool,
    /// The reply, once it is given. Until then, the outcome with the ticket.
    pub outcome: Blob,
    /// None if the client gave no id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) client: Option<StoredClientId>,
    /// Unknown fields of later releases.
    #[serde(default)]
    later: UnknownFields,
}

/// A client's id, with all that a dedup window stores of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct StoredClientId {
    pub(crate) id: RequestId,
    pub(crate) details: IdDetails,
    pub(crate) call_hash: CallHash,
}

/// What a handler does to the later replies of its actor.
#[derive(Debug, Default)]
pub struct LaterChange {
    /// The reply that it defers.
    pub deferred: Option<StoredLater>,
    /// The outcomes that it gives.
    pub given: BTreeMap<ReplyTicket, Blob>,
}

/// The request of a node whose callers wait for later replies.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LaterQuery {
    /// Their tickets, each with the id of its call.
    pub awaited: Vec<(ReplyTicket, Option<RequestId>)>,
    /// The replies that the node has got.
    pub acknowledged: Vec<ReplyTicket>,
}

/// The answer to a [`LaterQuery`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LaterReport {
    /// The awaited replies that are no longer pending, with the last outcome of each call if that
    /// is known. For an abandoned reply, that is the one with the ticket.
    pub ended: Vec<(ReplyTicket, Option<Blob>)>,
    /// When to ask again even without a change, in milliseconds from now.
    pub ask_in_ms: u64,
}

impl StoredLater {
    /// A pending reply. `outcome` has its ticket.
    pub fn new(ticket: ReplyTicket, deadline_ms: u64, method: &str, outcome: Blob) -> Self {
        Self {
            ticket,
            deadline_ms,
            method: method.into(),
            is_given: false,
            outcome,
            client: None,
            later: UnknownFields::default(),
        }
    }

    /// Whether a handler can still give it.
    pub fn is_pending(&self, now_ms: u64) -> bool {
        !self.is_given && now_ms < self.deadline_ms
    }

    /// The id by which an erasure names it. That of a client stays when it moves to the window.
    pub(crate) fn main_id(&self) -> RequestId {
        let of_ticket = RequestId(self.ticket.0.into());
        self.client.as_ref().map_or(of_ticket, |client| client.id)
    }

    /// How many bytes it takes at most, here or in a dedup window.
    fn weight(&self) -> usize {
        let client = self.client.as_ref();
        let of_details = client.map_or(0, |client| client.details.bytes().len());
        let entries = if self.is_given { 1 } else { 2 };
        let of_entry = ENTRY_BYTES_MAX + of_details + self.outcome.len();
        entries * of_entry + self.method.len() + self.later.len()
    }
}

/// The id that says in a dedup window that the call with this id was abandoned. Windows store it,
/// so it must never change.
pub(crate) fn abandonment_mark(id: RequestId) -> RequestId {
    RequestId(xxh3_128(&<[u8; 16]>::from(id)))
}

impl LaterChange {
    /// By how many bytes the table grows, at most.
    pub(crate) fn growth(&self) -> usize {
        self.deferred.as_ref().map_or(0, StoredLater::weight) + self.given_bytes()
    }

    /// Drops the outcomes that no pending reply takes. Returns whether any change is left.
    ///
    /// # Errors
    /// The outcomes are too large.
    pub(crate) fn reduce(
        &mut self,
        table: &LaterTable,
        now_ms: u64,
        planted: Planted,
    ) -> Result<bool, LimitError> {
        let takes =
            |reply: &&StoredLater| reply.is_pending(now_ms) || planted.has(Defect::ReplyGivenTwice);
        let tickets = table.0.iter().filter(takes).map(|reply| reply.ticket);
        let taken = tickets.filter_map(|ticket| self.given.remove_entry(&ticket));
        self.given = taken.collect();
        let bytes = self.given_bytes();
        if bytes > GIVEN_BYTES_MAX {
            return Err(LimitError::TooLarge(format!(
                "its later replies have {bytes} bytes, and the limit is {GIVEN_BYTES_MAX}; reply with a key in place of the data"
            )));
        }
        Ok(self.deferred.is_some() || !self.given.is_empty())
    }

    fn given_bytes(&self) -> usize {
        self.given.values().map(|outcome| outcome.len()).sum()
    }
}

impl LaterTable {
    /// Whether a handler may defer no further reply.
    pub fn is_full(&self, now_ms: u64) -> bool {
        let pending = self.0.iter().filter(|reply| reply.is_pending(now_ms));
        pending.count() >= PENDING_REPLIES_MAX
    }

    /// The reply to the call with this client id.
    pub(crate) fn find(&self, id: RequestId) -> Option<(&StoredClientId, &Blob)> {
        self.0.iter().find_map(|reply| {
            let client = reply.client.as_ref().filter(|client| client.id == id)?;
            Some((client, &reply.outcome))
        })
    }

    /// Reports the awaited replies that have ended. The window is searched by id, since an id stays
    /// there for longer than a caller takes to ask.
    pub(crate) fn report(
        &self,
        query: &LaterQuery,
        window: &DedupWindow,
        now_ms: u64,
    ) -> LaterReport {
        let by_ticket: BTreeMap<_, _> = self.0.iter().map(|reply| (reply.ticket, reply)).collect();
        let in_window = |once: Option<RequestId>| {
            let ids = Ids {
                once,
                ..Ids::default()
            };
            match window.lookup(ids, Planted::NONE) {
                DedupResult::Replied(outcome) => Some(Blob::from(outcome)),
                DedupResult::New | DedupResult::Forgotten => None,
            }
        };
        let mut report = LaterReport {
            ended: Vec::new(),
            ask_in_ms: u64::MAX,
        };
        let mut bytes = 0;
        for &(ticket, id) in &query.awaited {
            let outcome = match by_ticket.get(&ticket) {
                Some(reply) if reply.is_pending(now_ms) => {
                    report.ask_in_ms = report.ask_in_ms.min(reply.deadline_ms - now_ms);
                    continue;
                }
                Some(reply) => Some(reply.outcome.clone()),
                None => in_window(id),
            };
            bytes += outcome.as_ref().map_or(0, |outcome| outcome.len());
            if bytes > GIVEN_BYTES_MAX && !report.ended.is_empty() {
                report.ask_in_ms = 0;
                break;
            }
            report.ended.push((ticket, outcome));
        }
        report
    }

    /// Applies a [reduced](LaterChange::reduce) change.
    pub(crate) fn apply(&mut self, mut change: LaterChange) {
        for reply in &mut self.0 {
            if let Some(outcome) = change.given.remove(&reply.ticket) {
                (reply.is_given, reply.outcome) = (true, outcome);
            }
        }
        self.0.extend(change.deferred);
    }

    /// The replies that leave before a change: the acknowledged and the expired ones, and then the
    /// oldest given ones while the change lacks capacity.
    pub(crate) fn leaving(
        &self,
        acknowledged: &BTreeSet<ReplyTicket>,
        change: Option<&LaterChange>,
        now_ms: u64,
    ) -> BTreeSet<ReplyTicket> {
        let (gone, staying): (Vec<_>, Vec<_>) = self.0.iter().partition(|reply| {
            reply.deadline_ms <= now_ms || reply.is_given && acknowledged.contains(&reply.ticket)
        });
        let mut leaving: BTreeSet<_> = gone.iter().map(|reply| reply.ticket).collect();
        let Some(change) = change else {
            return leaving;
        };
        let given = || staying.iter().filter(|reply| reply.is_given);
        let mut count = staying.len() + usize::from(change.deferred.is_some());
        let mut bytes = given().map(|reply| reply.outcome.len()).sum::<usize>();
        for reply in given() {
            if count <= TABLE_LEN_MAX && bytes + change.given_bytes() <= GIVEN_BYTES_MAX {
                break;
            }
            count -= 1;
            bytes -= reply.outcome.len();
            leaving.insert(reply.ticket);
        }
        leaving
    }

    /// Removes the replies that match, and lets the window remember each under its client's id.
    pub(crate) fn move_to(
        &mut self,
        window: &mut DedupWindow,
        window_len: usize,
        matches: impl Fn(&StoredLater) -> bool,
    ) {
        for reply in self.0.extract_if(.., |reply| matches(reply)) {
            let Some(client) = reply.client else {
                continue;
            };
            let ids = Ids {
                once: Some(client.id),
                call_hash: client.call_hash,
                ..Ids::default()
            };
            window.evict_replies(&[client.id], Planted::NONE);
            window.remember_with(ids, &client.details, &reply.outcome, window_len);
            if !reply.is_given {
                let once = Some(abandonment_mark(client.id));
                let mark = Ids { once, ..ids };
                window.remember_with(mark, &client.details, &reply.outcome, window_len);
            }
        }
    }

    /// How many bytes the replies take in a backup, at most.
    pub(crate) fn weight(&self) -> usize {
        self.0.iter().map(StoredLater::weight).sum()
    }
}

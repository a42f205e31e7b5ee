//! L1: a later reply is given once, a waiting caller gets it, and no retry runs its method again.
//!
//! The search visits every order of two calls and their retries, of handlers that give their
//! replies, of queries and acknowledgements, of other calls, of a deletion and of failovers, on the
//! shipped backup. The dedup window has one reply, and few ids.

use std::collections::HashSet;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::dedup::{Fingerprint, IdOrigin, IdStamp, IdWindow};
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::Request;
use statekeeper_protocol::later_replies::{LaterChange, LaterQuery, ReplyTicket, StoredLater};
use statekeeper_protocol::shard::{Backup, BackupChange, IdVerdict, Retry, StateChange, requests};
use statekeeper_protocol::types::RequestId;

const DEADLINE_MS: u64 = 2;
const OTHER_CALLS_MAX: u8 = 2;

/// The outcome with the ticket, and the two replies that handlers may give.
const DEFERRED: &[u8] = &[4];
const REPLIES: [&[u8]; 2] = [&[0, 1], &[0, 2]];

const RETRIED: &str = "a retry gets the ticket, or the reply that waits for its caller";
const ONCE: &str = "only the first reply counts";
const KEPT: &str = "a reply waits for its caller until the deadline";
const ENDS: &str = "a reply is pending until it is given, its deadline or a deletion";

type LaterResult<T> = Result<T, &'static str>;

/// What the rule says of one call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct ExpectedCall {
    has_run: bool,
    is_deleted: bool,
    reply: Option<&'static [u8]>,
    is_acknowledged: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct DeferringActor {
    backup: Backup,
    /// The backup as the keepers have it.
    stored: Blob,
    now: u64,
    other_calls: u8,
    calls: [ExpectedCall; 2],
    planted: Planted,
}

/// The request with this client id.
fn request(id: usize) -> Request {
    let payload = <[u8; 16]>::from(RequestId(id as u128));
    Request {
        once: true,
        id_origin: IdOrigin::Node(IdStamp::new(1, id as u64)),
        ..requests::plain(Blob::from(&payload[..]))
    }
}

fn require(holds: bool, property: &'static str) -> LaterResult<()> {
    holds.then_some(()).ok_or(property)
}

impl DeferringActor {
    /// The actor on its next owner. Versions do not matter here.
    fn failed_over(mut self) -> Self {
        let backup = Backup::read(&self.stored, 0).expect("it is whole");
        self.backup = backup.for_checks(1, self.planted);
        let window = IdWindow::default().for_checks(1, self.planted);
        self.backup.start_id_window(|| Some(window));
        self
    }

    fn commit(mut self, request: &Request, state: StateChange, change: LaterChange) -> Self {
        let reply = change.deferred.as_ref().map_or(&[][..], |_| DEFERRED);
        let change = BackupChange {
            state,
            later_replies: Some(Box::new(change)),
            ..BackupChange::default()
        };
        let written = self.backup.write_with(request, reply, change, || self.now);
        self.stored = written.expect("it is small").expect("a version");
        // Only an acknowledgement is not in a version.
        self.failed_over()
    }

    fn is_pending(&self, call: usize) -> bool {
        let call = self.calls[call];
        call.has_run && !call.is_deleted && call.reply.is_none() && self.now < DEADLINE_MS
    }

    /// The reply that must still be there.
    fn waiting_reply(&self, call: usize) -> Option<&'static [u8]> {
        let call = self.calls[call];
        call.reply
            .filter(|_| !call.is_acknowledged && self.now < DEADLINE_MS)
    }

    fn call(mut self, call: usize) -> LaterResult<Self> {
        let request = request(call);
        let verdict = self
            .backup
            .screen(&request, Fingerprint::default, || self.now);
        if verdict == IdVerdict::New {
            require(!self.calls[call].has_run, RETRIED)?;
            self.calls[call].has_run = true;
            let ticket = ReplyTicket(call as u64);
            let change = LaterChange {
                deferred: Some(StoredLater::new(ticket, DEADLINE_MS, "", DEFERRED.into())),
                ..LaterChange::default()
            };
            return Ok(self.commit(&request, StateChange::State(Blob::EMPTY), change));
        }
        let outcome = match &verdict {
            IdVerdict::Duplicate(Retry::Replied(outcome)) => Some(&outcome[..]),
            _ => None,
        };
        let expected = self
            .waiting_reply(call)
            .or(self.is_pending(call).then_some(DEFERRED));
        require(expected.is_none() || outcome == expected, RETRIED)?;
        Ok(self)
    }

    fn give(mut self, call: usize, reply: &'static [u8], deletes: bool) -> Self {
        if self.is_pending(call) {
            self.calls[call].reply = Some(reply);
        }
        let mut state = StateChange::State(Blob::EMPTY);
        if deletes {
            state = StateChange::Deleted;
            for call in &mut self.calls {
                call.is_deleted = call.has_run;
            }
        }
        let change = LaterChange {
            deferred: None,
            given: [(ReplyTicket(call as u64), reply.into())].into(),
        };
        self.commit(&requests::plain(Blob::EMPTY), state, change)
    }

    fn other_call(mut self) -> Self {
        self.other_calls += 1;
        let request = request(10 + usize::from(self.other_calls));
        self.backup
            .screen(&request, Fingerprint::default, || self.now);
        self.commit(
            &request,
            StateChange::State(Blob::EMPTY),
            LaterChange::default(),
        )
    }

    /// Asks for a reply, and acknowledges it if it has ended.
    fn query(mut self, call: usize) -> LaterResult<Self> {
        let ticket = ReplyTicket(call as u64);
        let mut query = LaterQuery {
            awaited: vec![(ticket, Some(RequestId(call as u128)))],
            acknowledged: Vec::new(),
        };
        let ended = self.backup.report_later(&query, self.now).ended.pop();
        require(ended.is_none() == self.is_pending(call), ENDS)?;
        let Some((_, outcome)) = ended else {
            return Ok(self);
        };
        let reply = outcome.as_deref().filter(|outcome| *outcome != DEFERRED);
        require(reply.is_none() || reply == self.calls[call].reply, ONCE)?;
        require(reply.is_some() || self.waiting_reply(call).is_none(), KEPT)?;
        self.calls[call].is_acknowledged = true;
        query.acknowledged.push(ticket);
        self.backup.report_later(&query, self.now);
        Ok(self)
    }

    fn successors(&self) -> LaterResult<Vec<Self>> {
        let mut expired = self.clone();
        expired.now = DEADLINE_MS;
        let mut all = vec![expired, self.clone().failed_over()];
        if self.other_calls < OTHER_CALLS_MAX {
            all.push(self.clone().other_call());
        }
        for call in 0..self.calls.len() {
            if self.calls[call].has_run {
                all.push(self.clone().query(call)?);
                all.extend(REPLIES.map(|reply| self.clone().give(call, reply, false)));
                all.push(self.clone().give(call, REPLIES[0], true));
            }
            all.push(self.clone().call(call)?);
        }
        Ok(all)
    }
}

fn search(planted: Planted) -> LaterResult<()> {
    let first = DeferringActor {
        backup: Backup::read(&[], 0).expect("it is new"),
        stored: Blob::EMPTY,
        now: 1,
        other_calls: 0,
        calls: Default::default(),
        planted,
    };
    let mut open = vec![first.failed_over()];
    let mut seen = HashSet::new();
    while let Some(actor) = open.pop() {
        let successors = actor.successors()?.into_iter();
        open.extend(successors.filter(|next| seen.insert(next.clone())));
    }
    println!("{} states", seen.len());
    Ok(())
}

#[test]
fn a_later_reply_is_given_once_and_waits_for_its_caller() {
    assert_eq!(search(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_breaks_a_later_reply() {
    use statekeeper_protocol::defect::Defect;

    for defect in [
        Defect::ReplyGivenTwice,
        Defect::PendingIdEvicted,
        Defect::GivenReplyDropped,
    ] {
        assert!(search(defect.into()).is_err(), "{defect:?}");
    }
}

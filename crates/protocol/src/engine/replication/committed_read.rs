//! Committed reads: the owner answers a request for the state from its own snapshot, so the request
//! waits neither for a running handler nor for the actor's queue.
//!
//! Rule: **Committed read** (owner).
//!
//! - *The read is linearizable.* The owner records each version before it replies to the write, so
//!   its snapshot has every acknowledged write. The reply to the read is held like any other, until
//!   the keepers have that version and the node has a lease. The writes that the read overtakes are
//!   not acknowledged yet, so they may take effect after it.
//! - *It needs no deduplication*, since it changes nothing. A duplicate reads again, while its
//!   client still waits.
//! - *It is not deferred* for a move or a leave, since it gives the actor no work. Its held reply
//!   delays a passivation like any other.
//! - *An actor may answer it too*, in order. An idle actor does so for a local client: it ignores
//!   the second byte, and sees a plain request for the state.
//! - *A query about the history* is a committed read too, with another opcode.
//!
//! This file has the formats of the request and the reply. `owner.rs` holds the reply.

use crate::blob::Blob;
use crate::engine::request::Request;
use crate::history::{HistoryQuery, HistorySlice};
use crate::{codec, snapshot};

/// The opcode of a request about the history. A [`HistoryQuery`] follows.
pub const HISTORY_READ: u8 = 17;

/// The call of a committed read: the opcode of a request for the state, and one more byte.
pub const COMMITTED_READ: [u8; 2] = [8, 1];

/// The reply if there is no state, as an actor serializes it: an answer, and MessagePack's nil.
const ABSENT: [u8; 2] = [0, 0xc0];

/// The prefix of the reply with a state or events: an answer, and MessagePack's marker for bytes.
/// Their length follows in four bytes.
const PRESENT: [u8; 2] = [0, 0xc6];

impl Request {
    /// Whether the request is a committed read.
    #[inline]
    pub(crate) fn is_committed_read(&self) -> bool {
        !self.once
            && (*self.payload == COMMITTED_READ || self.payload.first() == Some(&HISTORY_READ))
    }

    /// The request with a query about the history.
    pub fn of_history(query: HistoryQuery) -> Self {
        let mut payload = vec![HISTORY_READ];
        codec::write(&query, &mut payload).expect("our own messages can be serialized");
        Self {
            payload: payload.into(),
            ..Self::default()
        }
    }
}

/// The reply to a committed read of this snapshot. None if the snapshot is corrupt or the query is
/// unknown, which the actor must report.
pub(crate) fn reply_of(request: &Request, data: &[u8]) -> Option<Blob> {
    if let [HISTORY_READ, query @ ..] = &*request.payload {
        return history_reply(&snapshot::read_history(data, codec::read(query).ok()?)?);
    }
    match snapshot::is_stateless(data) {
        true => Some(Blob::from(&ABSENT)),
        false => present(snapshot::state(data)?),
    }
}

/// The reply with a slice of a history.
pub fn history_reply(slice: &HistorySlice) -> Option<Blob> {
    let mut bytes = Vec::new();
    codec::write(slice, &mut bytes).ok()?;
    present(&bytes)
}

fn present(bytes: &[u8]) -> Option<Blob> {
    let len = u32::try_from(bytes.len()).ok()?.to_be_bytes();
    Some([&PRESENT[..], &len, bytes].concat().into())
}

#[cfg(test)]
mod tests {
    //! Tests which version a committed read gets, and when.

    use super::*;
    use crate::defect::{Defect, Planted, breaks};
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Engine, Input};
    use crate::types::Epoch;

    /// A snapshot with the state `x`.
    const X: &str = "\u{1}\u{1}x";

    fn committed() -> Request {
        Request {
            payload: Blob::from(&COMMITTED_READ),
            ..Request::default()
        }
    }

    /// Makes a committed read with the token 9, as a shard does.
    fn read(shard: &mut Fixture) -> Vec<Effect> {
        let mut effects = shard.ask(9, committed());
        let (engine, actor) = (&mut shard.engine, (&shard.key, Epoch(1)));
        assert!(engine.read_committed(shard.leased, actor, &committed(), &mut effects));
        effects
    }

    /// An owner whose keeper lacks the state `x`, and whose actor handles another request.
    fn with_a_running_handler(planted: Planted) -> Fixture {
        let mut shard = Fixture::of("a@h");
        shard.engine.plant(planted);
        shard.ask(1, request(1));
        shard.ran("one", Some(X));
        shard.ask(2, request(2));
        shard
    }

    fn state_x() -> (u64, CallAnswer) {
        (9, CallAnswer::Reply(Blob::from(b"\0\xc6\0\0\0\x01x")))
    }

    #[test]
    fn a_committed_read_waits_for_the_keepers_and_not_for_the_handler() {
        breaks(Defect::CommittedReadAtOnce, |planted| {
            let mut shard = with_a_running_handler(planted);
            answers(&read(&mut shard)).is_empty()
                && answers(&shard.acked("b@h", 1)) == [reply(1, "one"), state_x()]
                && answers(&shard.ran("two", None)) == [reply(2, "two")]
        });
    }

    #[test]
    fn a_committed_read_waits_for_the_lease() {
        let mut shard = with_a_running_handler(Planted::NONE);
        shard.acked("b@h", 1);
        shard.leased = false;
        assert_eq!(answers(&read(&mut shard)), []);
        shard.leased = true;
        assert_eq!(answers(&shard.step(Input::Leased)), [state_x()]);
    }

    #[test]
    fn a_committed_read_passes_a_full_queue_and_a_leave() {
        let mut shard = Fixture::of("a@h");
        shard.engine = Engine::new(id("a@h"), shard.engine.view().clone(), 1, 100, 0);
        let mut refused = (10..).flat_map(|n| answers(&shard.ask(n, request(n.into()))));
        assert!(matches!(refused.next(), Some((_, CallAnswer::Overloaded))));
        shard.step(Input::Quiesce);
        let id = request(5).id;
        let forward = shard.forward(5, Request { id, ..committed() });
        assert_eq!(runs(&shard.hear("c@h", forward)), 1);
    }

    #[test]
    fn a_corrupt_snapshot_is_not_reported_as_absent() {
        assert_eq!(reply_of(&committed(), &[]), Some(Blob::from(&ABSENT)));
        assert_eq!(reply_of(&committed(), &[1, 9]), None);
    }
}

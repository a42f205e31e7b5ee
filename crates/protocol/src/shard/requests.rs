//! The requests that the protocol creates or parses itself: for timers, watchers and sends. All
//! others are opaque to it, and begin with other bytes: see `call/mod.rs`.

use super::super::blob::Blob;
use super::super::codec;
use super::super::engine::{Request, SENDS};
use super::super::sends::SendRequest;
use super::super::types::{Epoch, NodeName};

/// Tag: fire the actor's timer. Its due time follows.
const TIMER: u8 = 3;

/// Tag: reply with the version of the state, and notify a node of the next change. The node's name
/// follows.
pub const WATCH: u8 = 4;

/// A request that has no id, and was never sent.
pub fn plain(payload: Blob) -> Request {
    Request {
        payload,
        ..Request::default()
    }
}

/// The request to fire the timer that is due at `due_ms`, from a home whose clock reads `now_ms`.
pub fn timer(due_ms: u64, now_ms: u64) -> Request {
    let [a, b, c, d, e, f, g, h] = due_ms.to_le_bytes();
    Request {
        made_ms: now_ms,
        ..plain(Blob::from(&[TIMER, a, b, c, d, e, f, g, h]))
    }
}

/// The time in a call that [`timer`] has made. None for any other call.
pub fn time_of(call: &[u8]) -> Option<u64> {
    let time = call.strip_prefix(&[TIMER])?;
    Some(u64::from_le_bytes(time.try_into().ok()?))
}

/// The request for the version of an actor. It subscribes `node` to the next change.
pub fn watch(node: &NodeName) -> Request {
    plain([&[WATCH], node.as_str().as_bytes()].concat().into())
}

/// The reply of a home to such a request: an answer, and a MessagePack array of two numbers.
pub fn watch_reply((gen_, ver): (Epoch, u64)) -> Blob {
    [
        &[0, 0x92, 0xcf][..],
        &gen_.0.to_be_bytes(),
        &[0xcf],
        &ver.to_be_bytes(),
    ]
    .concat()
    .into()
}

/// The node in a request that [`watch`] has made. None for any other request.
pub fn watcher(request: &Request) -> Option<NodeName> {
    match request.call() {
        [WATCH, name @ ..] => Some(NodeName::new(str::from_utf8(name).ok()?)),
        _ => None,
    }
}

/// The request that carries one about sends.
pub fn send_request(request: &SendRequest) -> Request {
    plain(request.tagged(SENDS))
}

/// Parses a call that [`send_request`] has made. None for any other call.
pub fn send_request_of(call: &[u8]) -> Option<SendRequest> {
    codec::read(call.strip_prefix(&[SENDS])?).ok()
}

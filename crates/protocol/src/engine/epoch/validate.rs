//! Validates the messages of peers. A shard accepts a message only from a member, only in the
//! installed epoch (fencing), and only if a correct member can have sent it. A forged message must
//! not block a key, overflow a number, or make this node an owner without a grant from the home.
//! Both nodes have the same view, which determines who may send what. The checks that need a slot
//! are in `keeper.rs` and `owner.rs`, which read the slot anyway.
//!
//! Rule: **Shard validation** (frames).
//!
//! The rule owns no state, and only reads the context. Each error states what arrived and what was
//! expected.

use super::context::StepContext;
use super::layout::Layout;
use crate::defect::Defect;
use crate::engine::messages::{Msg, Report};
use crate::engine::selection::Capture;
use crate::stub;
use crate::types::{Epoch, Key, KeyRef, NodeId};

/// The limit for versions. No actor is written that often, so a higher version is forged.
const VERSION_MAX: u64 = 1 << 60;

/// Why a shard does not accept a message now.
pub(crate) enum RejectReason {
    /// The sender has a later view.
    Early,
    /// The sender has an earlier view, or is not a member.
    Late,
    /// No correct member sends the message.
    Forged(String),
}

/// Checks a message that `from` has sent in `epoch`.
pub(crate) fn message(
    cx: &StepContext,
    from: &NodeId,
    epoch: Epoch,
    msg: &Msg,
) -> Result<(), RejectReason> {
    let layout = &cx.layout;
    if epoch > layout.epoch() {
        return Err(RejectReason::Early);
    }
    if !layout.view().contains(from) {
        return Err(RejectReason::Late);
    }
    if epoch < layout.epoch() {
        return takes_late(cx, msg).then_some(()).ok_or(RejectReason::Late);
    }
    let checked = match msg {
        Msg::Hold { data, .. }
        | Msg::Report {
            report: Report::Copy { data, .. },
            ..
        } => snapshot(data, true),
        Msg::Put { data, .. } | Msg::Grant { data, .. } | Msg::Fetched(_, Some(data)) => {
            snapshot(data, false)
        }
        _ => Ok(()),
    };
    checked
        .and_then(|()| content(layout, from, msg))
        .map_err(RejectReason::Forged)
}

/// Checks that a copy is no stub, which would name the files of this node. Only an ownerless copy
/// may be a damaged stub, whose place the keeper rule discards.
#[inline]
pub(crate) fn snapshot(data: &[u8], is_ownerless: bool) -> Result<(), String> {
    match !stub::is_stub(data) || is_ownerless && stub::is_damaged(data) {
        true => Ok(()),
        false => Err("got a stub; expected a snapshot".to_owned()),
    }
}

/// Checks the numbers of a Put.
pub(crate) fn put(layout: &Layout, key: KeyRef<'_>, gen_: Epoch, ver: u64) -> Result<(), String> {
    version(layout, "a Put", key, gen_, ver)
}

/// Checks the numbers of a Hold, and that its record belongs here.
pub(crate) fn hold(layout: &Layout, key: &Key, gen_: Epoch, ver: u64) -> Result<(), String> {
    version(layout, "a Hold", key.borrowed(), gen_, ver)?;
    is_top(layout, "a Hold", key, "at", layout.me())
}

/// Whether to accept a message from an earlier epoch. Always false, unless a defect is planted.
fn takes_late(cx: &StepContext, msg: &Msg) -> bool {
    let (put, grant) = (Defect::NoEpochCheckOnPut, Defect::LateGrant);
    matches!(msg, Msg::Put { .. } | Msg::PutAck { .. }) && cx.planted.has(put)
        || matches!(msg, Msg::Grant { .. }) && cx.planted.has(grant)
}

fn content(layout: &Layout, from: &NodeId, msg: &Msg) -> Result<(), String> {
    let numbers = |what, key: &Key, gen_, ver| version(layout, what, key.borrowed(), gen_, ver);
    let from_home = |what, key| is_home(layout, what, key, "from", from);
    match msg {
        Msg::Put { key, gen_, ver, .. } => put(layout, key.borrowed(), *gen_, *ver),
        Msg::Hold { key, gen_, ver, .. } | Msg::Offer { key, gen_, ver, .. } => {
            hold(layout, key, *gen_, *ver)
        }
        Msg::PutAck { key, gen_, ver } => numbers("a PutAck", key, *gen_, *ver),
        Msg::HoldAck { key, gen_, ver } => numbers("a HoldAck", key, *gen_, *ver),
        Msg::Grant { key, gen_, ver, .. } => {
            numbers("a Grant", key, *gen_, *ver)?;
            from_home("a Grant", key)
        }
        Msg::OwnerIs { key, .. } => from_home("an OwnerIs", key),
        Msg::RecoverKey { key, .. } => from_home("a RecoverKey", key),
        Msg::Full { key } => from_home("a Full", key),
        Msg::Overloaded { key } => from_home("an Overloaded", key),
        Msg::Reread(version, _) => from_home("a Reread", &version.key),
        Msg::Unavailable { key } => from_home("an Unavailable", key),
        Msg::Report { key, report } => {
            if let Report::Copy { gen_, ver, .. } = report {
                numbers("a Report", key, *gen_, *ver)?;
            }
            is_home(layout, "a Report", key, "at", layout.me())
        }
        Msg::Reserve { key, to } => {
            is_home(layout, "a Reserve", key, "at", layout.me())?;
            let is_host = layout.placement().hosts(to, key.kind());
            is_host.then_some(()).ok_or_else(|| {
                format!("got a Reserve of {key:?} for {to}; expected an active member that hosts its type")
            })
        }
        Msg::Erase { key, gen_, ver } => {
            numbers("an Erase", key, *gen_, *ver)?;
            is_top(layout, "an Erase", key, "from", from)
        }
        // The sender has handled this request itself, and then lost the actor. An id of a node
        // would make it look new, so it has only that of its client.
        Msg::Forward { request, .. } if request.again && request.once => Ok(()),
        Msg::Forward { key, request, .. } if request.id.is_none() => Err(format!(
            "got a request for {key:?} without an id; expected an id in every forwarded request"
        )),
        Msg::Delegate(delegated) => is_position(layout, "a Delegate", delegated.caller),
        Msg::KeeperReply { owner, .. } => is_position(layout, "a KeeperReply", *owner),
        Msg::ListKeys {
            selection: Some(selection),
            ..
        } => {
            let checked = selection.capture.iter().try_for_each(Capture::check);
            checked.map_err(|what| format!("got a ListKeys with {what}; expected a valid capture"))
        }
        Msg::NotKnown(unknown) => Err(format!(
            "got the answer that message type {} is not known; expected that a member knows all messages of this release",
            unknown.kind
        )),
        Msg::Claim { .. }
        | Msg::Done { .. }
        | Msg::ResidentDone
        | Msg::Forward { .. }
        | Msg::Reply { .. }
        | Msg::CachedReply { .. }
        | Msg::AskOpenIds
        | Msg::OpenIds(_)
        | Msg::Locate { .. }
        | Msg::Located { .. }
        | Msg::Changed { .. }
        | Msg::ListKeys { .. }
        | Msg::Keys { .. }
        | Msg::Want { .. }
        | Msg::Sync(_)
        | Msg::Synced(_)
        | Msg::SyncValue(_)
        | Msg::HasValue(_)
        | Msg::Fetch(_)
        | Msg::Fetched(..)
        | Msg::RereadFailed(..)
        | Msg::Patch(_) => Ok(()),
    }
}

/// Checks that an active member has that position.
fn is_position(layout: &Layout, what: &str, position: u32) -> Result<(), String> {
    layout.placement().at(position).map(drop).ok_or_else(|| {
        format!("got {what} for position {position}; expected the position of an active member")
    })
}

/// Checks that a state can have this generation and version.
fn version(
    layout: &Layout,
    what: &str,
    key: KeyRef<'_>,
    gen_: Epoch,
    ver: u64,
) -> Result<(), String> {
    let epoch = layout.epoch();
    if gen_ <= epoch && ver < VERSION_MAX {
        return Ok(());
    }
    Err(wrong_version(epoch, what, &key.to_key(), gen_, ver))
}

#[cold]
fn wrong_version(epoch: Epoch, what: &str, key: &Key, gen_: Epoch, ver: u64) -> String {
    if gen_ > epoch {
        format!(
            "got {what} of {key:?} with generation {gen_}; expected at most {epoch}, the epoch of the view"
        )
    } else {
        format!("got {what} of {key:?} with version {ver}; expected less than {VERSION_MAX}")
    }
}

/// Checks that `node` is the home of `key`. `side` is "from" for the sender, and "at" for the
/// receiver.
fn is_home(
    layout: &Layout,
    what: &str,
    key: &Key,
    side: &str,
    node: &NodeId,
) -> Result<(), String> {
    let (home, epoch) = (layout.placement().home(key), layout.epoch());
    if home == Some(node) {
        return Ok(());
    }
    let home = home.map_or_else(|| "no node".to_owned(), NodeId::to_string);
    Err(format!(
        "got {what} of {key:?} {side} {node}; expected it {side} {home}, the home of the key in epoch {epoch}"
    ))
}

/// Checks that an ownerless record of `key` belongs on `node`. `side` is as for [`is_home`].
fn is_top(layout: &Layout, what: &str, key: &Key, side: &str, node: &NodeId) -> Result<(), String> {
    if layout.placement().is_top(key, layout.backups(), node) {
        return Ok(());
    }
    let (top, epoch) = (Vec::from_iter(layout.top(key)), layout.epoch());
    Err(format!(
        "got {what} of {key:?} {side} {node}; expected it {side} one of {top:?}, which keep the record in epoch {epoch}"
    ))
}

#[cfg(test)]
mod tests {
    //! Tests which messages a shard rejects, and what it reports to the operator.

    use crate::engine::tests::*;
    use crate::engine::{Effect, Input, Msg, Request};
    use crate::types::Epoch;

    #[test]
    fn numbers_that_cannot_be_are_not_believed() {
        let mut shard = Fixture::of("b@h");
        assert!(is_refusal(&shard.put("a@h", 2, 1, "1")));
        assert!(is_refusal(&shard.put("a@h", 1, u64::MAX, "1")));
        assert_eq!(shard.engine.record(&shard.key), None);
    }

    #[test]
    fn a_message_of_an_earlier_epoch_is_answered_with_the_view() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        let msg = Msg::Claim {
            key: shard.key.clone(),
            passivations: 0,
            class: Default::default(),
        };
        let effects = shard.step(Input::Message {
            from: id("a@h"),
            epoch: Epoch(1),
            msg,
        });
        assert_eq!(effects, [Effect::ShowView(id("a@h"))]);
    }

    #[test]
    fn the_retry_of_a_former_owner_needs_only_the_id_of_its_client() {
        for (again, once) in [(true, true), (true, false), (false, true)] {
            let mut shard = Fixture::owner_of_an_unacked_version();
            let request = Request {
                payload: data("an id of 16 bytes"),
                again,
                once,
                ..Request::default()
            };
            let effects = shard.hear("c@h", shard.forward(5, request));
            assert_eq!(runs(&effects), usize::from(again && once));
        }
    }

    #[test]
    fn an_evicted_node_is_shown_the_view() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        let effects = shard.put("a@h", 1, 1, "1");
        assert_eq!(effects, [Effect::ShowView(id("a@h"))]);
    }

    #[test]
    fn a_refusal_says_what_arrived_and_what_was_expected() {
        let mut shard = Fixture::of("c@h");
        let key = shard.key.clone();
        assert_eq!(
            refusal(&shard.put("a@h", 41, 1, "1")),
            format!(
                "got a Put of {key:?} with generation 41; expected at most 1, the epoch of the view"
            )
        );
        assert_eq!(
            refusal(&shard.hear("b@h", Msg::Full { key: key.clone() })),
            format!(
                "got a Full of {key:?} from b@h#1; expected it from a@h#1, the home of the key in epoch 1"
            )
        );
        assert_eq!(
            refusal(&shard.hear("b@h", shard.hold(1, 1, "1"))),
            format!(
                "got a Hold of {key:?} at c@h#1; expected it at one of [a@h#1, b@h#1], which keep the record in epoch 1"
            )
        );
    }
}

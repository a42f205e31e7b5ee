//! Keeps an actor on a member whose release can read its state, a *reader*. While an application is
//! upgraded or rolled back, its members differ in their actor types and schema versions.
//!
//! Rule: **Readers** (directory).
//!
//! - *A grant goes to a reader if the view has one.* The home has the state that it grants, and the
//!   view has the schemas of all members. So the home names the first reader in the ranking in
//!   place of any other member. That reader gets the grant when it claims the key.
//! - *An actor moves to a reader.* An owner has a state that it cannot read only after an import,
//!   or if the view of its grant had no reader. Its driver moves the actor as soon as there is one.
//!   No move goes to another member while a reader exists.
//! - *Without a reader, any host owns the key.* It runs no handler, but deduplicates retries,
//!   delivers the actor's sends, and lets an operator discard what waits. If no member hosts the
//!   type, any member may own the actor, for sends, discards and imports only.
//!
//! The rule only chooses among the members that the directory may name, so it cannot give a key two
//! owners. It has no state.

use super::context::StepContext;
use crate::codec;
use crate::defect::Defect;
use crate::engine::request::Request;
use crate::stub;
use crate::types::{Key, Member, NodeId};

/// The opcode of a deletion.
pub const DELETE: u8 = 2;

/// The opcode of an import. One byte follows for whether it replaces a state, and then the content.
pub const IMPORT: u8 = 7;

/// The opcode of a [`SendRequest`](crate::sends::SendRequest).
pub const SENDS: u8 = 9;

/// The opcode of an operator's request about what a release cannot read.
pub const MAINTENANCE: u8 = 18;

/// The beginning of the request to discard a lost actor. Its id follows.
const DISCARD_LOST: [u8; 2] = [MAINTENANCE, 4];

/// The node that may own `key` when `wants` claims it: `wants` itself if it hosts the actor type or
/// no member does, otherwise the first host.
pub(crate) fn owner_for<'a>(cx: &'a StepContext, key: &Key, wants: &'a NodeId) -> &'a NodeId {
    let placement = cx.layout.placement();
    if placement.hosts(wants, key.kind()) || cx.planted.has(Defect::AnybodyHosts) {
        return wants;
    }
    placement.first_host(key).unwrap_or(wants)
}

/// Whether a request is refused if no member hosts the type of its actor.
pub(crate) fn needs_host(request: &Request) -> bool {
    !matches!(request.call(), [IMPORT | SENDS | MAINTENANCE, ..])
}

/// Whether a request deletes or replaces the whole state, so that it need not read it.
pub(crate) fn replaces_state(request: &Request) -> bool {
    matches!(request.call(), [DELETE] | [IMPORT, 1, ..]) || discard_id(request).is_some()
}

/// The id of a request to discard a lost actor. None for any other request.
pub fn discard_id(request: &Request) -> Option<u64> {
    codec::read(request.call().strip_prefix(&DISCARD_LOST)?).ok()
}

/// The first reader of `snapshot` in the ranking of `key`. None if `node` is a reader itself, or no
/// active member is.
pub(crate) fn reader_instead_of<'a>(
    cx: &'a StepContext,
    node: &NodeId,
    key: &Key,
    snapshot: &[u8],
) -> Option<&'a NodeId> {
    let (view, version) = (cx.layout.view(), stub::schema_version(snapshot));
    let is_checked = !cx.planted.has(Defect::VersionIgnored);
    let version = if is_checked { version } else { 0 };
    let reads = |id: &NodeId| {
        let member = view.named(&id.name);
        member.is_some_and(|it| it.reads(key.kind(), version))
    };
    if reads(node) || cx.planted.has(Defect::AnybodyHosts) {
        return None;
    }
    cx.layout.placement().ranked(key).find(|id| reads(id))
}

/// Whether a member hosts the type of `key` with an earlier schema version than this node. That
/// member may name this node as the owner of a key that has none.
pub(crate) fn has_older_host(cx: &StepContext, key: &Key) -> bool {
    let view = cx.layout.view();
    let version = |member: &Member| member.schemas.get(key.kind()).map(|it| it.version);
    let own = view.named(&cx.layout.me().name).and_then(version);
    let mut versions = view.members.iter().filter_map(version);
    versions.any(|it| Some(it) < own)
}

#[cfg(test)]
mod tests {
    //! Tests who owns an actor whose type no member hosts. `model/shard/` has the schema versions.

    use super::*;
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Input};
    use crate::shard::requests::plain;
    use crate::types::Epoch;

    #[test]
    fn without_a_host_only_maintenance_gets_an_owner_which_then_yields_to_a_host() {
        let (key, maintenance) = (
            ranked(&["a@h", "b@h", "c@h"]),
            plain([MAINTENANCE][..].into()),
        );
        let refused = [(1, CallAnswer::NotHosted)];
        let mut home = Fixture::in_view("a@h", hosted_by(&[]), key.clone());
        assert_eq!(answers(&home.ask(1, request(1))), refused);
        assert_eq!(runs(&home.ask(2, maintenance)), 1);
        assert_eq!(home.engine.reader_to_move_to(&key), None);
        let mut next = hosted_by(&["c@h"]);
        next.epoch = Epoch(2);
        home.step(Input::Install(next));
        assert_eq!(home.engine.reader_to_move_to(&key), Some(&id("c@h")));
    }
}

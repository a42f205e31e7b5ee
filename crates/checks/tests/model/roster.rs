//! The nodes of the models of views and of the lease.

use std::sync::LazyLock;

use statekeeper_protocol::types::{Member, NodeId};

/// A node, by its place in the alphabet.
pub(super) type Place = usize;

pub(super) static MEMBERS: LazyLock<Vec<Member>> = LazyLock::new(|| {
    let member = |name: &str| Member::new(NodeId::new(name, 1), name);
    ["a", "b", "c", "d"].map(member).to_vec()
});

pub(super) fn member(place: Place) -> Member {
    MEMBERS[place].clone()
}

pub(super) fn place(id: &NodeId) -> Place {
    usize::from(id.name.as_str().as_bytes()[0] - b'a')
}

//! The built-in actor types, whose actors are the archived pages of histories.

use std::sync::LazyLock;

use super::key::ActorKind;

/// The names of the actor types of pages: for actors that stay off the disk, and for the others.
pub const PAGE_TYPES: [&str; 2] = ["statekeeper.volatile_page", "statekeeper.page"];

/// Whether the actors of this type are pages.
#[inline]
pub fn is_page(kind: ActorKind) -> bool {
    static KINDS: LazyLock<[ActorKind; 2]> = LazyLock::new(|| PAGE_TYPES.map(ActorKind::of));
    KINDS.contains(&kind)
}

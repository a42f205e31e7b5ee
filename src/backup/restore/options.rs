//! The options of a restore, and the actors that it concerns.

use crate::node::admin::requests::backup::{Key, key_of};
use crate::saved::PAGE_TYPES;

use crate::backup::repository::IndexEntry;

/// The options of `backup restore` and `backup recover`.
pub(crate) struct RestoreOptions {
    pub(crate) scope: RestoreScope,
    /// Whether actors may be overwritten and removed.
    pub(crate) replaces: bool,
    pub(crate) is_dry_run: bool,
    pub(crate) allows_unreadable: bool,
}

/// The kind of a restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RestoreScope {
    Whole,
    Actor {
        actor_type: String,
        key: String,
    },
    Prefix {
        actor_type: Option<String>,
        prefix: String,
    },
    RecoverWhole,
    RecoverMerge,
}

impl RestoreScope {
    pub(super) fn is_partial(&self) -> bool {
        matches!(self, Self::Actor { .. } | Self::Prefix { .. })
    }

    pub(super) fn is_recovery(&self) -> bool {
        matches!(self, Self::RecoverWhole | Self::RecoverMerge)
    }

    /// Whether the restore concerns a key, which may have an entry in the point. A page of the
    /// point comes with its actor.
    pub(super) fn contains(&self, key: &Key, entry: Option<&IndexEntry>) -> bool {
        let actor = entry
            .and_then(|entry| entry.actor.as_deref())
            .unwrap_or(key);
        match self {
            Self::Whole | Self::RecoverWhole | Self::RecoverMerge => true,
            Self::Actor { actor_type, key } => actor.name() == key && has_type(actor, actor_type),
            Self::Prefix { actor_type, prefix } => {
                let is_of_type = actor_type.iter().all(|name| has_type(actor, name));
                actor.name().starts_with(prefix) && is_of_type && !is_page(actor)
            }
        }
    }
}

pub(super) fn is_page(key: &Key) -> bool {
    PAGE_TYPES.iter().any(|name| has_type(key, name))
}

fn has_type(key: &Key, name: &str) -> bool {
    key_of(name, key.name()).is_ok_and(|named| named == *key)
}

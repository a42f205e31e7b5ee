//! The options of a restore.

use crate::backup::repository::IndexEntry;
use crate::backup::selection::ActorSelection;
use crate::node::admin::requests::backup::Key;

/// The options of `backup restore` and `backup recover`.
pub(crate) struct RestoreOptions {
    pub(crate) scope: RestoreScope,
    /// Whether actors may be overwritten and removed.
    pub(crate) replaces: bool,
    /// None if the operator has not chosen.
    pub(crate) newer: Option<NewerActors>,
    /// The other cluster whose point may replace actors.
    pub(crate) from_cluster: Option<u64>,
    pub(crate) is_dry_run: bool,
    pub(crate) allows_unreadable: bool,
}

/// The kind of a restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RestoreScope {
    Whole,
    Partial(ActorSelection),
    RecoverWhole,
    RecoverMerge,
}

/// The fate of the selected actors that the point of a partial restore lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NewerActors {
    Remove,
    Keep,
}

impl RestoreScope {
    pub(super) fn is_partial(&self) -> bool {
        matches!(self, Self::Partial(_))
    }

    /// Whether it selects by the beginning of the keys, and so can meet newer actors.
    pub(crate) fn is_range(&self) -> bool {
        matches!(
            self,
            Self::Partial(ActorSelection::Prefix { .. } | ActorSelection::Tenant(_))
        )
    }

    pub(super) fn is_recovery(&self) -> bool {
        matches!(self, Self::RecoverWhole | Self::RecoverMerge)
    }

    /// Whether the restore concerns a key, which may have an entry in the point.
    pub(super) fn contains(&self, key: &Key, entry: Option<&IndexEntry>) -> bool {
        match self {
            Self::Whole | Self::RecoverWhole | Self::RecoverMerge => true,
            Self::Partial(selection) => selection.contains(key, entry),
        }
    }
}

//! Decides what a restore does with one key. These functions are pure.

use crate::Version;
use serde::Serialize;

/// The record that the cluster has for a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct FoundRecord {
    pub(super) version: Version,
    pub(super) content: FoundContent,
}

/// The content of a record, compared with the restore point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FoundContent {
    Tombstone,
    Damaged,
    Equal,
    /// The content differs, and the actor is deleted. Only its sends or high-water marks remain.
    Deleted,
    Different,
}

/// The effect of a restore on a key. A dry run and a merge print it as the `action` in a line of
/// JSON, with the `type`, the `key` and perhaps a `reason`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RestoreAction {
    Keep,
    Create,
    Overwrite,
    Remove,
    /// An import that loses nothing. The record may be paused, or have call ids.
    Reimport,
    /// A tombstone forgets its call ids.
    Clear,
}

/// The reason why an actor is listed. An actor that was created after the point, and has no
/// surviving record, cannot be listed.
///
/// If a majority has kept serving, the first run omits the actors that were available. That says
/// nothing about an earlier loss, or about types that stay off the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ListingReason {
    /// No record has survived. The actor may have been deleted after the point.
    Missing,
    /// The surviving record is older than the point.
    OlderReplica,
    /// No disk can read the surviving record.
    Damaged,
    /// An interrupted run has already imported it.
    RestoredBefore,
    /// The point is of another cluster, whose versions cannot be compared.
    OtherCluster,
    /// It was activated after the loss, perhaps from `init` or an older replica.
    UsedAfterLoss,
    /// It is newer than the point, or an old store has revived it.
    NotInPoint,
    /// It is not older than the point, but a lost node may have had a later version.
    MaybeStale,
    /// Its state is the latest, but some of its pages are lost.
    EventsLost,
    /// Pages of a table are lost, so its next load fails. Its state may be stale too.
    RowsLost,
}

/// The history of the cluster, as far as it concerns a restore point.
#[derive(Clone, Copy)]
pub(super) struct RestoreContext {
    pub(super) is_same_cluster: bool,
    /// The epoch of the last possible loss. None if there was none since the point, and `u64::MAX`
    /// if the cluster does not know.
    pub(super) lost_at: Option<u64>,
    pub(super) restoring_since: Option<u64>,
}

impl FoundRecord {
    /// Whether the record has a state, or may have one.
    pub(super) fn is_actor(&self) -> bool {
        !matches!(
            self.content,
            FoundContent::Tombstone | FoundContent::Deleted
        )
    }
}

impl RestoreAction {
    pub(super) fn imports(self) -> bool {
        matches!(self, Self::Create | Self::Overwrite | Self::Reimport)
    }
}

impl RestoreContext {
    /// Whether the point is of this cluster, which has lost nothing since.
    pub(super) fn is_intact(self) -> bool {
        self.is_same_cluster && self.lost_at.is_none()
    }

    /// The action that makes a key equal to the point, which has the version `saved` of it.
    pub(super) fn exact(self, saved: Option<Version>, found: Option<FoundRecord>) -> RestoreAction {
        let Some(found) = found else {
            return saved.map_or(RestoreAction::Keep, |_| RestoreAction::Create);
        };
        match (saved, found.content) {
            (None, FoundContent::Tombstone) => RestoreAction::Clear,
            (None, _) => RestoreAction::Remove,
            (_, FoundContent::Tombstone) => RestoreAction::Create,
            // After a loss, the stored sends of such a record would count as in doubt.
            (Some(saved), FoundContent::Equal) if saved == found.version && self.is_intact() => {
                RestoreAction::Keep
            }
            (_, FoundContent::Equal) => RestoreAction::Reimport,
            _ if self.has_touched(found) => RestoreAction::Reimport,
            _ => RestoreAction::Overwrite,
        }
    }

    /// The action of a merge for an actor, and why the actor may have gone back or returned.
    /// `is_proven`: whether the survivors have proved that they have its latest version, or that
    /// it is deleted.
    pub(super) fn merge(
        self,
        saved: Option<Version>,
        found: Option<FoundRecord>,
        is_proven: bool,
    ) -> (RestoreAction, Option<ListingReason>) {
        let keep = |reason| (RestoreAction::Keep, Some(reason));
        let restore = |reason| match saved {
            Some(_) => (self.exact(saved, found), Some(reason)),
            None => keep(reason),
        };
        // A tombstone counts only against a line of the point, since a mere read can leave one.
        let counts = |found: &FoundRecord| {
            self.is_same_cluster && saved.is_some() || found.content != FoundContent::Tombstone
        };
        let Some(found) = found.filter(counts) else {
            return match saved.is_none() || is_proven && self.is_same_cluster {
                true => (RestoreAction::Keep, None),
                false => restore(ListingReason::Missing),
            };
        };
        if found.content == FoundContent::Damaged {
            restore(ListingReason::Damaged)
        } else if self.has_touched(found) {
            restore(ListingReason::RestoredBefore)
        } else if !self.is_same_cluster {
            keep(ListingReason::OtherCluster)
        } else if saved > Some(found.version) {
            restore(ListingReason::OlderReplica)
        } else if is_proven {
            (RestoreAction::Keep, None)
        } else if self
            .lost_at
            .is_some_and(|epoch| found.version.generation >= epoch)
        {
            keep(ListingReason::UsedAfterLoss)
        } else if saved.is_none() {
            keep(ListingReason::NotInPoint)
        } else {
            keep(ListingReason::MaybeStale)
        }
    }

    /// Whether an interrupted restore has activated the record. Its version then says nothing.
    pub(super) fn has_touched(self, found: FoundRecord) -> bool {
        self.restoring_since
            .is_some_and(|epoch| found.version.generation >= epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::FoundContent::{Damaged, Different, Equal, Tombstone};
    use super::ListingReason as Reason;
    use super::RestoreAction::{Create, Keep, Overwrite, Reimport};
    use super::*;

    const SAVED: Option<Version> = Some(Version {
        generation: 3,
        number: 1,
    });
    const AFTER_LOSS: RestoreContext = RestoreContext {
        is_same_cluster: true,
        lost_at: Some(6),
        restoring_since: Some(9),
    };

    fn found(generation: u64, content: FoundContent) -> Option<FoundRecord> {
        let version = Version {
            generation,
            number: 1,
        };
        Some(FoundRecord { version, content })
    }

    #[test]
    fn a_merge_keeps_the_newer_record_and_lists_all_without_a_proof() {
        for (saved, found, action, reason) in [
            (SAVED, None, Create, Reason::Missing),
            (SAVED, found(2, Different), Overwrite, Reason::OlderReplica),
            (SAVED, found(2, Tombstone), Create, Reason::OlderReplica),
            (SAVED, found(3, Equal), Keep, Reason::MaybeStale),
            (SAVED, found(4, Tombstone), Keep, Reason::MaybeStale),
            (SAVED, found(4, Damaged), Overwrite, Reason::Damaged),
            (SAVED, found(6, Different), Keep, Reason::UsedAfterLoss),
            (SAVED, found(9, Different), Reimport, Reason::RestoredBefore),
            (None, found(2, Different), Keep, Reason::NotInPoint),
            (None, found(4, Damaged), Keep, Reason::Damaged),
        ] {
            assert_eq!(
                AFTER_LOSS.merge(saved, found, false),
                (action, Some(reason))
            );
        }
        assert_eq!(
            AFTER_LOSS.merge(SAVED, found(6, Different), true),
            (Keep, None)
        );
        assert_eq!(AFTER_LOSS.merge(SAVED, None, true), (Keep, None));
        assert_eq!(
            AFTER_LOSS.merge(None, found(4, Tombstone), false),
            (Keep, None)
        );
    }

    #[test]
    fn the_versions_of_another_cluster_are_not_compared() {
        let other = RestoreContext {
            is_same_cluster: false,
            lost_at: None,
            ..AFTER_LOSS
        };
        assert_eq!(other.merge(SAVED, found(2, Different), false).0, Keep);
        assert_eq!(other.merge(SAVED, found(4, Tombstone), false).0, Create);
        assert_eq!(other.merge(SAVED, None, true).0, Create);
        assert_eq!(other.exact(SAVED, found(3, Equal)), Reimport);
    }
}

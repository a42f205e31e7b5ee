//! The specification: what clients have seen of x, and what they may see next.

use statekeeper_protocol::types::Epoch;

use super::node::Version;

/// A broken promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Violation {
    /// A state came back that was superseded or deleted, and no loss was reported.
    CameBack,
    /// A durable state is missing, and no loss was reported.
    LostInSilence,
    /// A state is missing, although all stores are present.
    LostNeedlessly,
    /// The cluster continues after a loss without the latest version that its stores have.
    LeftOut,
    /// A node has deleted a previous store before the disks had all copies.
    DeletedEarly,
    /// A newcomer reports that the cluster has started from old copies, although no store was
    /// harmed.
    FalseAlarm,
    /// The next change would get a version that is not above those that clients have seen.
    VersionRepeats,
    /// The remaining nodes can never serve again, although nothing else fails.
    Stuck,
}

/// What a client finds. None: there is no x, and it was not deleted.
pub(super) type Seen = Option<Version>;

/// A set of [`Seen`], one bit each.
type Choice = u8;

fn only(seen: Seen) -> Choice {
    1 << seen.map_or(0, |version| version as u8)
}

#[derive(Clone, Debug)]
pub(super) struct Promise {
    /// What clients have seen last.
    pub(super) last: Seen,
    /// The states that the cluster may restore from its stores without reporting a loss.
    may_return: Choice,
    /// The states that the cluster may restore if all stores are present.
    may_return_from_all: Choice,
    /// The epoch in which x has changed, or 0.
    pub(super) changed_in: Epoch,
    /// Whether the change is durable as soon as the disks of its copies have it.
    pub(super) awaits_copies: bool,
    /// Whether the cluster has recovered from its stores since clients saw x.
    pub(super) is_restored: bool,
    /// Whether it has reported a possible loss since then.
    pub(super) is_reported: bool,
    /// Whether a store was lost or replaced, the cluster has stopped waiting for one, or an
    /// operator has allowed an outdated one.
    pub(super) lacks_store: bool,
}

impl Promise {
    pub(super) fn new() -> Self {
        let last = Some(Version::Old);
        Self {
            last,
            may_return: only(last),
            may_return_from_all: only(last),
            changed_in: Epoch(0),
            awaits_copies: false,
            is_restored: false,
            is_reported: false,
            lacks_store: false,
        }
    }

    pub(super) fn has_changed(&self) -> bool {
        self.changed_in > Epoch(0)
    }

    pub(super) fn change(&mut self, epoch: Epoch) {
        self.changed_in = epoch;
        self.accept(Some(Version::New));
    }

    /// Judges what clients find in a view that serves.
    pub(super) fn see(&mut self, seen: Seen, epoch: Epoch) -> Result<(), Violation> {
        let is_in =
            |choice: Choice| seen == self.last || self.is_restored && choice & only(seen) != 0;
        if epoch < self.changed_in {
            return Err(Violation::VersionRepeats);
        }
        if !self.is_reported && !is_in(self.may_return) {
            return Err(match seen {
                Some(_) => Violation::CameBack,
                None => Violation::LostInSilence,
            });
        }
        if !self.lacks_store && !is_in(self.may_return_from_all) {
            return Err(Violation::LostNeedlessly);
        }
        (self.is_restored, self.is_reported) = (false, false);
        self.accept(seen);
        Ok(())
    }

    /// From now on the last state must survive the loss of stores.
    pub(super) fn secure(&mut self) {
        self.may_return = only(self.last);
        self.secure_with_all_stores();
    }

    /// From now on the last state must come back if all stores do.
    pub(super) fn secure_with_all_stores(&mut self) {
        self.may_return_from_all = only(self.last);
    }

    /// All fields except the epoch, as bytes for the fingerprint.
    pub(super) fn fingerprint_bytes(&self) -> [u8; 7] {
        [
            only(self.last),
            self.may_return,
            self.may_return_from_all * u8::from(!self.lacks_store),
            self.awaits_copies.into(),
            self.is_restored.into(),
            self.is_reported.into(),
            self.lacks_store.into(),
        ]
    }

    fn accept(&mut self, seen: Seen) {
        self.last = seen;
        self.may_return |= only(seen);
        self.may_return_from_all |= only(seen);
    }
}

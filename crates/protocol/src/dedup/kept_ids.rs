//! The client ids whose replies were evicted. Each goes to the list for its origin.

use std::ops::Deref;

use super::applied_ids::AppliedIds;
use super::client_id::{IdStamp, IdWindow};
use super::entry::DedupEntry;
use super::generated_ids::GeneratedIds;
use super::old_ids::OldIds;
use crate::types::RequestId;

/// In each function, the window is None while a member knows only the list `chosen`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct KeptIds<B = Vec<u8>> {
    pub(super) chosen: OldIds<B>,
    pub(super) applied: AppliedIds<B>,
    pub(super) generated: GeneratedIds<B>,
}

impl<B: Deref<Target = [u8]>> KeptIds<B> {
    /// Whether the call with this id failed. None unless the id is within the actor's window.
    pub(super) fn has_failed(&self, id: RequestId, stamp: Option<IdStamp>) -> Option<bool> {
        // A generated id counts as chosen if its first try ran before the end of an upgrade.
        let of_generated = stamp.and_then(|stamp| self.generated.has_failed(id, stamp));
        of_generated.or_else(|| self.chosen.has_failed(id))
    }

    /// Whether the client id of this entry is within the actor's window.
    pub(super) fn has_id_of(&self, entry: &DedupEntry<'_>) -> bool {
        let known = entry
            .once
            .and_then(|id| self.has_failed(id, entry.generated_at()));
        known.is_some()
    }
}

impl KeptIds {
    pub(super) fn push(
        &mut self,
        id: RequestId,
        stamp: Option<IdStamp>,
        has_failed: bool,
        window: Option<IdWindow>,
    ) {
        if let Some(stamp) = stamp {
            return self
                .generated
                .push(id, stamp, has_failed, window.unwrap_or_default());
        }
        self.chosen.push(id, has_failed);
        if window.is_none() {
            self.chosen.truncate_as_previous_release();
        }
    }

    /// Drops what has expired by the wall clock, and with `is_call` also counts the gap. Returns
    /// whether the gap was longer than the window.
    pub(super) fn expire(&mut self, now_ms: u64, is_call: bool, window: Option<IdWindow>) -> bool {
        let keeps_applied = window.is_some();
        let window = window.unwrap_or_default();
        self.generated.expire(now_ms, window);
        self.applied.expire(now_ms);
        let was_idle = self.chosen.gap_ms(now_ms) > window.ms();
        if was_idle {
            self.chosen.drop_failures();
        }
        if is_call {
            let expired = self.chosen.advance_clock(now_ms, window);
            if keeps_applied {
                self.applied.add(&expired, now_ms);
            }
        }
        was_idle
    }

    /// Whether release 0.2.19 can read these ids.
    pub(super) fn has_only_chosen(&self) -> bool {
        self.applied.0.is_empty() && self.generated.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chosen.is_empty() && self.has_only_chosen()
    }

    /// How many bytes the ids within the actor's window have.
    pub(super) fn bytes_in_window(&self) -> usize {
        self.chosen.weight() + self.generated.id_bytes()
    }

    /// How many bytes all lists have.
    pub(super) fn weight(&self) -> usize {
        self.chosen.weight() + self.applied.0.len() + self.generated.weight()
    }
}

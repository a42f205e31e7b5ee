//! Ties the later replies of a backup to its requests and its dedup window. The rule is in
//! `later_replies.rs` at the top of this crate.

use std::collections::BTreeSet;
use std::mem::take;

use super::{Backup, IdVerdict, Retry};
use crate::dedup::{DedupResult, Fingerprint, Ids};
use crate::defect::Defect;
use crate::engine::Request;
use crate::later_replies::{
    LaterChange, LaterQuery, LaterReport, LaterTable, StoredClientId, StoredLater, abandonment_mark,
};
use crate::limit::LimitError;
use crate::types::RequestId;

impl Backup {
    /// The later replies.
    #[inline]
    pub fn later_replies(&self) -> &LaterTable {
        static NONE: LaterTable = LaterTable(Vec::new());
        let optional = self.optional.as_ref();
        optional.map_or(&NONE, |optional| &optional.later_replies)
    }

    /// Answers a node whose callers wait. This makes no version.
    pub fn report_later(&mut self, query: &LaterQuery, now_ms: u64) -> LaterReport {
        let report = self.later_replies().report(query, &self.dedup, now_ms);
        if let Some(optional) = &mut self.optional {
            let received = BTreeSet::from_iter(&query.acknowledged);
            let stored = optional.later_replies.0.iter();
            let given = stored.filter(|reply| reply.is_given && received.contains(&reply.ticket));
            optional
                .acknowledged
                .extend(given.map(|reply| reply.ticket));
        }
        report
    }

    /// The verdict on a request whose client id is that of a later reply.
    pub(super) fn screen_later(
        &self,
        request: &Request,
        once: RequestId,
        fingerprint: &Fingerprint,
    ) -> Option<IdVerdict> {
        let (client, outcome) = self.later_replies().find(once)?;
        if self.planted.has(Defect::PendingIdEvicted) {
            return None;
        }
        let is_reused = client.call_hash.contradicts(request.call_hash)
            || client.details.contradict(fingerprint);
        Some(if is_reused {
            IdVerdict::Reused(outcome.clone())
        } else {
            IdVerdict::Duplicate(Retry::Replied(outcome.clone()))
        })
    }

    /// Whether the later reply to the request with these ids was abandoned.
    pub(super) fn was_abandoned(&self, ids: Ids) -> bool {
        let mark = Ids {
            once: ids.once.map(abandonment_mark),
            origin: ids.origin,
            ..Ids::default()
        };
        let has_entry = matches!(
            self.dedup.lookup(mark, self.planted),
            DedupResult::Replied(_)
        );
        has_entry || self.dedup.has_failed(mark).is_some()
    }

    /// The part of a request's change that has an effect, with the id of its client.
    #[inline]
    pub(super) fn prepare_later(
        &self,
        request: &Request,
        change: Option<Box<LaterChange>>,
        now_ms: impl Fn() -> u64,
    ) -> Result<Option<Box<LaterChange>>, LimitError> {
        let Some(mut change) = change else {
            return Ok(None);
        };
        if let (Some(deferred), Some(id)) = (&mut change.deferred, request.ids().once) {
            let admitted = self.admitted.as_deref().filter(|admitted| admitted.0 == id);
            deferred.client = Some(StoredClientId {
                id,
                details: admitted
                    .map(|admitted| admitted.1.clone())
                    .unwrap_or_default(),
                call_hash: request.call_hash,
            });
        }
        let has_effect = change.reduce(self.later_replies(), now_ms(), self.planted)?;
        Ok(has_effect.then_some(change))
    }

    /// Brings the later replies to the next version. A deleted actor abandons the pending ones.
    #[inline]
    pub(super) fn commit_later(
        &mut self,
        change: Option<Box<LaterChange>>,
        is_deleted: bool,
        now_ms: impl Fn() -> u64,
    ) {
        if change.is_none() && self.later_replies().0.is_empty() {
            return;
        }
        let optional = self.optional.get_or_insert_default();
        let acknowledged = take(&mut optional.acknowledged);
        let leaving = optional
            .later_replies
            .leaving(&acknowledged, change.as_deref(), now_ms());
        let drops_given = self.planted.has(Defect::GivenReplyDropped);
        self.end_later(|reply| leaving.contains(&reply.ticket) || drops_given && reply.is_given);
        if let Some(change) = change {
            self.optional
                .get_or_insert_default()
                .later_replies
                .apply(*change);
        }
        if is_deleted {
            self.end_later(|reply| !reply.is_given);
        }
    }

    /// Moves the later replies that match to the dedup window.
    pub(super) fn end_later(&mut self, matches: impl Fn(&StoredLater) -> bool) {
        if let Some(optional) = &mut self.optional {
            let replies = &mut optional.later_replies;
            replies.move_to(&mut self.dedup, self.dedup_len.into(), matches);
        }
    }
}

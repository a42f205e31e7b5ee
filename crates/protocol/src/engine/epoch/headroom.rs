//! Memory pressure: the rules of a shard for members that run out of memory.
//! `protocol/src/memory.rs` decides which members those are.
//!
//! Rule: **Full members** (memory).
//!
//! - *A keeper refuses what does not fit.* It does not acknowledge the copy, as if the copy were
//!   lost. So the barrier stays incomplete, a further loss is reported as a possible loss, and no
//!   copy is dropped for it. The cluster is *degraded*.
//! - *A keeper with stubs accepts what was admitted:* each Put of a key that it has, and the Hold
//!   of a passivation. The owner needs both before it can free the record. Each node is an owner
//!   and a keeper, so full nodes would otherwise wait for each other for ever.
//! - *A home refuses a new key* if a member that would store it is full, and leaves no record
//!   behind.
//! - *A member that is short of memory activates only the keys whose first host it is.* The first
//!   host is the first member in the ranking that hosts the actor type. It has the record already.
//! - *A degraded cluster answers reads.* The reply to a call that changed nothing does not wait for
//!   a keeper that refuses copies.
//! - *A version that a client has read never vanishes silently.* It needs so many copies that their
//!   loss, together with the members that are already lost, would be reported as a possible loss.
//!   The members forget a loss only when a barrier is complete, and the owner does not send `Done`
//!   before its keepers have the version that was read.
//! - *All other replies wait for all keepers:* the replies to a write and to its duplicates, and
//!   the reply to a read if no member is lost, or if the owner got the key after sending `Done`.
//! - *A full member drops its surplus records before the barrier*, or a new member would not help:
//!   see `slots/sweep.rs`.
//!
//! [`Headroom`] is the driver's latest memory status. [`Lost`] owns the members that were lost
//! since this node last sent `Done`.

use super::layout::Layout;
use crate::site::{self, Site};
use crate::types::{Key, NodeId, is_page};
use crate::view::View;

/// Which members lack memory, and how much this shard may still take. The default sets no limit.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Headroom {
    /// The members that passivate actors to save memory.
    pub short: Vec<NodeId>,
    /// The members on which no state may grow.
    pub full: Vec<NodeId>,
    /// The members that accept no copy of a key that is new to them.
    pub refusing: Vec<NodeId>,
    /// How many more bytes the copies of keys that are new here may take. The last accepted copy
    /// may exceed this amount.
    pub for_copies: Option<usize>,
    /// The same for later versions of local records, for tombstones, and for the reports of a key
    /// recovery.
    pub for_updates: Option<usize>,
    /// After how many more bytes a shard that offloads asks its peers to pause their repair.
    pub for_repair: Option<usize>,
    /// How many bytes of offered copies the shard may ask for in a tick, beyond that amount.
    pub for_wanted_copies: Option<usize>,
    /// The most bytes of the records in `slots/retained.rs`.
    pub for_retained: Option<usize>,
    /// The most bytes of the dropped records in `slots/dirty.rs`. Only a failed disk may lose
    /// those, since no reply relies on it.
    pub for_final_versions: Option<usize>,
    /// The most bytes of backups in this member's page of a key scan.
    pub for_page: Option<usize>,
    /// The most bytes of the reply cache. The bases of patches for all peers may take as many, and
    /// so may the pending patches of the log.
    pub for_caches: Option<usize>,
    /// How many bytes of records the repeated wake-ups of one tick may activate, on average.
    pub for_wake_ups: Option<usize>,
    /// The most bytes of loaded snapshots that no client waits for. The reads under way for clients
    /// may take twice as many.
    pub for_loads: Option<usize>,
    /// How many bytes of damaged records one tick may fetch from the peers.
    pub for_refetches: usize,
    /// The credits for activations. A member without one sets no limit.
    pub credits: Vec<ActivationCredit>,
}

/// The memory that the activations of one shard may take on a member, until its next report.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ActivationCredit {
    /// The member.
    pub member: NodeId,
    /// The number of its report.
    pub sample: u64,
    /// The bytes for clients.
    pub bytes: i64,
    /// The bytes for background work.
    pub background_bytes: i64,
    /// The further bytes for the calls of handlers.
    pub reserve_bytes: i64,
    /// Whether the member has offloaded records.
    pub has_stubs: bool,
}

impl Headroom {
    /// Whether any member has offloaded records.
    pub fn has_stubs(&self) -> bool {
        self.credits.iter().any(|credit| credit.has_stubs)
    }

    /// Converts the remaining amounts into absolute limits, for a shard that uses `bytes` now.
    pub(crate) fn above(mut self, bytes: usize) -> Self {
        let limit = |headroom: usize| bytes.saturating_add(headroom);
        (self.for_copies, self.for_updates) =
            (self.for_copies.map(limit), self.for_updates.map(limit));
        // Above the watermark, repair must not take again what offloading frees.
        self.for_repair = self
            .for_repair
            .map(|headroom| if headroom > 0 { limit(headroom) } else { 0 });
        self
    }

    /// Whether a shard that uses `bytes` accepts one more copy. Only valid for a result of
    /// [`above`](Self::above).
    pub(crate) fn takes(&self, me: &NodeId, bytes: usize, is_new_key: bool) -> bool {
        match is_new_key {
            true => self.for_copies.is_none_or(|max| bytes < max) && !self.refusing.contains(me),
            false => self.for_updates.is_none_or(|max| bytes < max),
        }
    }

    /// Whether `key` cannot be created, since a member that would store it is full. The page of a
    /// history only moves out of an outbox, so it may use the reserve.
    pub(crate) fn is_full_for(&self, layout: &Layout, key: &Key) -> bool {
        let full = match is_page(key.kind()) {
            true => &self.refusing,
            false => &self.full,
        };
        !full.is_empty() && layout.top(key).any(|id| full.contains(id))
    }
}

/// The members that were lost since this node last sent `Done`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Lost {
    members: Vec<(NodeId, Option<Site>)>,
    /// The leavers that may have handed over their keys. Any other leaver counts as lost when it
    /// goes, since no barrier completes without this node.
    may_have_left: Vec<NodeId>,
}

impl Lost {
    /// Records the losses between two views, as `membership/recovery/copies.rs` does.
    /// `is_restored`: whether `view` resumes from the disks.
    pub(crate) fn install(&mut self, before: &View, view: &View, is_restored: bool) {
        if let Some(restored) = view.restored().filter(|_| is_restored) {
            self.restart(view);
            self.members
                .extend(restored.missing.iter().map(|id| (id.clone(), None)));
        } else if before.cluster != view.cluster {
            self.restart(view);
            self.members.extend_from_slice(view.vanished());
        } else {
            let is_lost = |id| !view.contains(id) && !self.may_have_left.contains(id);
            let gone = before.members.iter().filter(|it| is_lost(&it.id));
            self.members.extend(gone.map(|it| (it.id.clone(), it.site)));
        }
    }

    /// Forgets all losses before that view.
    pub(crate) fn restart(&mut self, view: &View) {
        self.members.clear();
        self.may_have_left.clone_from(&view.leaving);
    }

    /// Whether the members would report a possible loss if `holders` were lost, too.
    pub(crate) fn would_report(&self, layout: &Layout, holders: &[&NodeId]) -> bool {
        let members = layout.view().members.iter().map(|it| (&it.id, it.site));
        let lost = || self.members.iter().map(|(_, site)| *site);
        let held = members.clone().filter(|(id, _)| holders.contains(id));
        let gone: Option<Vec<Site>> = held.map(|(_, site)| site).chain(lost()).collect();
        let all: Option<Vec<Site>> = members.map(|(_, site)| site).chain(lost()).collect();
        let sites = gone.zip(all);
        self.members.len() + holders.len() > layout.backups()
            && !sites.is_some_and(|(gone, all)| site::survives(layout.backups(), &gone, &all))
    }
}

#[cfg(test)]
mod tests {
    //! Tests what a shard does when members lack memory.

    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Headroom, Input, Ran};
    use crate::shard::{Backup, StateChange};
    use crate::view::View;

    #[test]
    fn a_shard_without_headroom_for_repair_stays_backlogged_while_it_offloads() {
        let limit = |bytes| {
            Headroom {
                for_repair: Some(bytes),
                ..Headroom::default()
            }
            .above(100)
            .for_repair
        };
        assert_eq!([5, 0].map(limit), [Some(105), Some(0)]);
    }

    /// The owner a, whose keeper b is gone after these views. The next keeper c refuses copies.
    fn degraded(views: &[View]) -> Fixture {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.acked("b@h", 1);
        shard.report_refusing(&["c@h"]);
        for view in views {
            shard.step(Input::Install(view.clone()));
        }
        shard
    }

    fn answers_a_read(shard: &mut Fixture) -> bool {
        shard.ask(9, request(9));
        answers(&shard.ran("read", None)) == [reply(9, "read")]
    }

    #[test]
    fn a_home_refuses_a_new_key_that_a_full_member_would_store() {
        let mut shard = Fixture::of("a@h");
        shard.report_refusing(&["b@h"]);
        assert_eq!(answers(&shard.ask(1, request(1))), [(1, CallAnswer::Full)]);
        assert_eq!(shard.engine.stored_bytes(), 0);
    }

    #[test]
    fn a_keeper_without_headroom_takes_only_the_keys_that_it_has() {
        let mut shard = Fixture::of("b@h");
        shard.report_refusing(&["b@h"]);
        assert_eq!(shard.put("a@h", 1, 1, "1"), []);
        shard.report_refusing(&[]);
        shard.put("a@h", 1, 1, "1");
        shard.report_refusing(&["b@h"]);
        assert_eq!(sent_to("a@h", &shard.put("a@h", 1, 2, "22")).len(), 1);
    }

    #[test]
    fn the_barrier_waits_for_the_version_that_a_degraded_read_has_seen() {
        let mut shard = degraded(&[view(2, &["a@h", "c@h"])]);
        shard.ask(2, request(2));
        assert_eq!(answers(&shard.ran("two", Some("2"))), []);
        assert!(answers_a_read(&mut shard));
        shard.acked("c@h", 1);
        assert!(!shard.engine.done_sent());
        assert_eq!(answers(&shard.acked("c@h", 2)), [reply(2, "two")]);
        assert!(shard.engine.done_sent());
    }

    #[test]
    fn a_read_does_not_wait_for_the_version_that_has_its_id() {
        let mut shard = degraded(&[view(2, &["a@h", "c@h"])]);
        shard.ask(2, request(2));
        let ran = Ran::Unchanged {
            reply: data("two"),
            data: Some(data("1")),
        };
        let effects = shard.ran_with(ran);
        assert_eq!(answers(&effects), [reply(2, "two")]);
        shard.acked("c@h", 1);
        assert!(!shard.engine.done_sent());
    }

    #[test]
    fn any_duplicate_of_a_write_waits_for_the_keeper_and_the_retry_of_a_read_does_not() {
        let mut shard = Fixture::of("a@h");
        shard.ask(1, request(1));
        let mut backup = Backup::read(&[], 0).expect("it is new");
        let written = backup.write(
            &request(1),
            b"one",
            StateChange::State(data("1")),
            Vec::new(),
            || 0,
        );
        let ran = Ran::Done {
            reply: data("one"),
            data: written.expect("it has room"),
        };
        shard.ran_with(ran);
        shard.acked("b@h", 1);
        shard.report_refusing(&["c@h"]);
        shard.step(Input::Install(view(2, &["a@h", "c@h"])));
        // A first attempt can arrive after its retry, and is then not marked.
        for (token, request, answered) in
            [(1, retried(1), 0), (2, request(1), 0), (3, retried(2), 1)]
        {
            shard.ask(token, request);
            assert_eq!(answers(&shard.ran("again", None)).len(), answered);
        }
    }

    #[test]
    fn a_leaver_that_could_not_hand_over_counts_as_lost() {
        let leaves = leaving(2, &["a@h", "b@h", "c@h"], &["b@h"]);
        let mut shard = degraded(&[leaves, view(3, &["a@h", "c@h"])]);
        assert!(answers_a_read(&mut shard));
    }

    #[test]
    fn a_leaver_that_may_have_handed_over_is_no_loss() {
        let names = ["a@h", "b@h", "c@h", "d@h"];
        let mut shard = Fixture::in_view(
            "a@h",
            view(1, &names[..3]),
            ranked(&["a@h", "b@h", "d@h", "c@h"]),
        );
        shard.ask(1, request(1));
        shard.ran("one", Some("1"));
        shard.step(Input::Install(leaving(2, &names[..3], &["b@h"])));
        shard.acked("c@h", 1);
        assert!(shard.engine.done_sent());
        shard.report_refusing(&["d@h"]);
        shard.step(Input::Install(leaving(3, &names, &["b@h"])));
        shard.step(Input::Install(view(4, &["a@h", "c@h", "d@h"])));
        assert!(!answers_a_read(&mut shard));
    }

    #[test]
    fn an_actor_stays_active_while_a_holder_of_its_record_refuses_copies() {
        let mut shard = Fixture::idle_owner();
        shard.report_refusing(&["b@h"]);
        assert_eq!(shard.passivate(), []);
        shard.report_refusing(&["a@h"]);
        shard.passivate();
        assert_eq!(shard.engine.owns(&shard.key), None);
    }
}

//! Key recovery: on-demand failover of a single key. A home without authority does not wait for the
//! barrier, which covers all keys. When a key is claimed, the home asks all members what they have
//! of this one key. So a lost actor is back after two round trips, however many actors there are.
//!
//! ```text
//!   claimant          home (no authority)                 every other member
//!      │── Claim ──────────▶│── RecoverKey ─────────────────────▶│
//!      │                    │◀─ Report: owner, a copy, nothing ──┤   in this epoch
//!      │◀─ Grant, OwnerIs ──│
//! ```
//!
//! A key recovery is a barrier for one key. Databases use the same idea when they restore lost data
//! on demand, before the full restore ends (Graefe et al., *Instant recovery with write-ahead
//! logging*). Why it is safe:
//!
//! - *The reports include the newest state.* A member reports in the epoch of the request, and
//!   accepts no more messages of earlier epochs. A state that was acknowledged before is at its
//!   owner or at all of its keepers, and each of these nodes that is still a member reports it. If
//!   a copy has a live, confirmed owner, its keeper leaves the report to that owner, just as it
//!   leaves replication to that owner after a view change.
//! - *Nobody becomes the owner meanwhile.* In this epoch only this home grants the key, and only
//!   after all members have reported. An owner stays the owner until the next view, or until it
//!   passivates the actor. Other members passivate their actors only after the barrier, which gives
//!   this home authority anyway. So a report stays true, and it does not matter which of two
//!   requests it answers.
//! - *A stub is loaded only if the home lacks its version.* The request names the version that the
//!   home has, which only grows. So a member with a hung disk does not hold up the recovery.
//! - *The grant is remembered.* Its record has this epoch as its generation, which no other record
//!   of this key can have. So from then on the home has authority over this key.
//!
//! The barrier proceeds concurrently: copies must be in place before the next loss, and surplus
//! copies must be dropped.
//!
//! Rule: **Key recovery** (directory).
//!
//! [`KeyRecoveries`] tracks which members have reported, and whose claims wait. It stores the
//! reported copies through the [`Keeper`].

use std::collections::{BTreeMap, BTreeSet};

use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::layout::Layout;
use crate::engine::messages::{Copied, Msg, Report};
use crate::engine::replication::keeper::Keeper;
use crate::engine::slots::{LoadFor, NotLoaded, Rec, Slot, Slots, Swept};
use crate::stub::{self, DAMAGED};
use crate::types::{Epoch, Key, NodeId};

/// The most concurrent key recoveries. The home drops further claims, and their senders retransmit
/// them.
const KEY_RECOVERIES_MAX: usize = 4_096;

/// The members that claim a key, each with the `passivations` of its claim.
pub(crate) type Claims = BTreeMap<NodeId, u64>;

/// The running key recoveries of this epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct KeyRecoveries {
    by_key: BTreeMap<Key, KeyRecovery>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct KeyRecovery {
    claims: Claims,
    /// The members with a locate query for the key, each with the token of its latest query. They
    /// retransmit the earlier ones.
    askers: BTreeMap<NodeId, u64>,
    /// The members that have reported. The slot has the newest state that they reported.
    heard: BTreeSet<NodeId>,
}

/// The result of a key recovery.
pub(crate) enum KeyRecoveryResult {
    /// The member that has just reported owns the key. The claimants were notified, and the
    /// recovery has ended.
    Owner,
    /// This home may answer these claims now. The reports are its authority, so the recovery stays
    /// open until [`KeyRecoveries::end`].
    Authority(Claims),
}

impl KeyRecoveries {
    /// Requests a report on `key` from each member that has not sent one. `claim` waits for the
    /// reports. A claimant retransmits its claim until we answer, and each time we repeat our
    /// requests, so lost messages do no harm.
    pub(crate) fn ask(
        &mut self,
        layout: &Layout,
        (key, slot): (&Key, Option<&Slot>),
        claim: Option<(NodeId, u64)>,
        out: &mut dyn Effects,
    ) {
        if let Some(recovery) = self.open(key) {
            recovery.claims.extend(claim);
            let readable = slot.filter(|it| !stub::is_damaged(it.data()));
            recovery.ask(layout, key, readable.map(Slot::version), out);
        }
    }

    /// As [`ask`](Self::ask), for a member's locate query with this token.
    pub(crate) fn ask_for_query(
        &mut self,
        layout: &Layout,
        key: &Key,
        (asker, token): (&NodeId, u64),
        out: &mut dyn Effects,
    ) {
        if let Some(recovery) = self.open(key) {
            recovery.askers.insert(asker.clone(), token);
            recovery.ask(layout, key, None, out);
        }
    }

    /// Removes and returns the locate queries that wait for the reports on `key`.
    pub(crate) fn take_askers(&mut self, key: &Key) -> BTreeMap<NodeId, u64> {
        let recovery = self.by_key.get_mut(key);
        recovery.map_or_else(BTreeMap::new, |it| std::mem::take(&mut it.askers))
    }

    /// Retransmits all requests: a peer that has just connected may have missed them, and the next
    /// claim may come late.
    pub(crate) fn ask_again(&self, layout: &Layout, out: &mut dyn Effects) {
        for (key, recovery) in &self.by_key {
            recovery.ask(layout, key, None, out);
        }
    }

    /// Handles a member's report on `key`. Returns the result, if the recovery now has one.
    pub(crate) fn report(
        &mut self,
        keeper: &mut Keeper<'_>,
        from: &NodeId,
        key: Swept<'_>,
        report: Report,
        out: &mut dyn Effects,
    ) -> Option<KeyRecoveryResult> {
        if report == Report::Nothing {
            forget_stale_owner(keeper, from, key, out);
        }
        let recovery = self.by_key.get_mut(&key)?;
        match report {
            Report::Owner => {
                for to in recovery.claims.keys().filter(|to| *to != from) {
                    let (key, owner) = (key.to_key(), from.clone());
                    out.send(to, Msg::OwnerIs { key, owner });
                }
                self.end(&key);
                return Some(KeyRecoveryResult::Owner);
            }
            Report::Copy { gen_, ver, data } => {
                if !keeper.merge(from, key, Copied::hold(gen_, ver, &data), true, out) {
                    return None;
                }
            }
            Report::Nothing => {}
        }
        recovery.heard.insert(from.clone());
        let cx = keeper.cx;
        let is_over = is_granted(cx, keeper.slots.get(key)) || recovery.has_all_reports(cx);
        is_over.then(|| KeyRecoveryResult::Authority(std::mem::take(&mut recovery.claims)))
    }

    /// Whether every member has reported on `key` in this epoch. The open recovery shows that, or
    /// the grant that followed it.
    pub(crate) fn has_heard_all(&self, cx: &StepContext, key: &Key, slot: Option<&Slot>) -> bool {
        let has_all = |recovery: &KeyRecovery| recovery.has_all_reports(cx);
        is_granted(cx, slot) || self.by_key.get(key).is_some_and(has_all)
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn end(&mut self, key: &Key) {
        self.by_key.remove(key);
    }

    /// Ends the recovery of `key` if it has all reports, and was open only for a load.
    pub(crate) fn end_if_complete(&mut self, cx: &StepContext, key: &Key) {
        if self
            .by_key
            .get(key)
            .is_some_and(|it| it.has_all_reports(cx))
        {
            self.end(key);
        }
    }

    /// Ends all key recoveries. Returns the claims that waited for them.
    pub(crate) fn end_all(&mut self) -> impl Iterator<Item = (Key, Claims)> + use<> {
        let all = std::mem::take(&mut self.by_key).into_iter();
        all.map(|(key, recovery)| (key, recovery.claims))
    }

    pub(crate) fn is_within_limit(&self) -> bool {
        self.by_key.len() <= KEY_RECOVERIES_MAX
    }

    /// Finds or starts the recovery of `key`. None if the limit is reached.
    fn open(&mut self, key: &Key) -> Option<&mut KeyRecovery> {
        let has_capacity = self.by_key.len() < KEY_RECOVERIES_MAX || self.by_key.contains_key(key);
        has_capacity.then(|| self.by_key.entry(key.clone()).or_default())
    }
}

impl KeyRecovery {
    fn ask(&self, layout: &Layout, key: &Key, has: Option<(Epoch, u64)>, out: &mut dyn Effects) {
        for to in layout.peers().filter(|id| !self.heard.contains(id)) {
            let key = key.clone();
            out.send(to, Msg::RecoverKey { key, has });
        }
    }

    fn has_all_reports(&self, cx: &StepContext) -> bool {
        cx.layout.peers().all(|id| self.heard.contains(id))
            || cx.planted.has(Defect::PartialKeyRecovery) && !self.heard.is_empty()
    }
}

/// Sends this member's report on `key` to the home, which `has` that version. If the home needs the
/// snapshot of a stub, the request waits for it.
pub(crate) fn answer(
    cx: &StepContext,
    slots: &mut Slots,
    (home, has): (&NodeId, Option<(Epoch, u64)>),
    swept: Swept<'_>,
    out: &mut dyn Effects,
) {
    let (key, is_unreported) = (swept.to_key(), cx.planted.has(Defect::StubUnreported));
    let is_needless =
        |it: &Slot| stub::is_stub(it.data()) && (Some(it.version()) <= has || is_unreported);
    let report = match slots.get(swept).filter(|it| !is_needless(it)) {
        Some(Slot::Own(_)) => Report::Owner,
        Some(Slot::Rec(rec)) if !rec.has_confirmed_owner(cx) => {
            let (gen_, ver) = (rec.gen_, rec.ver);
            let damaged = stub::is_damaged(&rec.data).then(|| (*rec.data).into());
            let data = match slots.load(cx, &key, LoadFor::Answer, out) {
                Ok(data) => data.into(),
                Err(NotLoaded::Damaged | NotLoaded::Lost) => {
                    damaged.unwrap_or_else(|| DAMAGED.into())
                }
                Err(NotLoaded::Pending) => {
                    return slots.park(&swept, home, Msg::RecoverKey { key, has });
                }
            };
            Report::Copy { gen_, ver, data }
        }
        Some(Slot::Rec(_)) | None => Report::Nothing,
    };
    out.send(home, Msg::Report { key, report });
}

/// Whether the slot is the record of a grant of this epoch.
fn is_granted(cx: &StepContext, slot: Option<&Slot>) -> bool {
    matches!(slot, Some(Slot::Rec(rec)) if rec.gen_ == cx.layout.epoch())
}

/// Forgets that `member` owns `key`, since it has reported nothing for that key. Our record
/// predates the passivation of the actor, and all later copies are lost. A late report is harmless:
/// since then, `member` can only have become the owner by a grant of this epoch, and the record of
/// such a grant has this epoch as its generation.
fn forget_stale_owner(
    keeper: &mut Keeper<'_>,
    member: &NodeId,
    key: Swept<'_>,
    out: &mut dyn Effects,
) {
    if let Some(Slot::Rec(rec)) = keeper.slots.get(key)
        && rec.gen_ < keeper.cx.layout.epoch()
        && rec.owner.as_deref() == Some(member)
    {
        let rec = Rec::without_owner(rec.gen_, rec.ver, &rec.data);
        keeper.store(key, rec, None, out);
    }
}

#[cfg(test)]
mod tests {
    //! Tests key recovery: a home without authority asks all members about a key.

    use crate::engine::tests::*;
    use crate::engine::{Effect, Input, Msg, Report};
    use crate::types::{ClusterId, Epoch};
    use crate::view::View;

    /// The shard of a, which has just joined b, c and d, and is the home of the key. The barrier is
    /// not complete.
    fn new_home() -> Fixture {
        let key = ranked(&["a@h", "b@h", "c@h", "d@h"]);
        let alone = View::alone(ClusterId(9), member("a@h"));
        let mut shard = Fixture::in_view("a@h", alone, key);
        shard.step(Input::Install(view(5, &["a@h", "b@h", "c@h", "d@h"])));
        shard
    }

    fn copy(gen_: u64, ver: u64, state: &'static str) -> Report {
        Report::Copy {
            gen_: Epoch(gen_),
            ver,
            data: data(state),
        }
    }

    fn report_requests(effects: &[Effect]) -> usize {
        let sent = ["b@h", "c@h", "d@h"].map(|to| sent_to(to, effects));
        let asked = |msg: &&&Msg| matches!(msg, Msg::RecoverKey { .. });
        sent.iter().flatten().filter(asked).count()
    }

    #[test]
    fn a_home_without_authority_grants_the_newest_of_what_all_members_report() {
        let mut shard = new_home();
        assert_eq!(report_requests(&shard.claimed("d@h")), 3);
        shard.reported("b@h", copy(3, 7, "7"));
        shard.reported("b@h", copy(3, 7, "7"));
        assert_eq!(grants(&shard.reported("d@h", Report::Nothing)), 0);
        // The claimant repeats its claim. The home then asks only the member that has not reported.
        assert_eq!(report_requests(&shard.claimed("d@h")), 1);
        let effects = shard.reported("c@h", copy(3, 6, "6"));
        let granted = Msg::Grant {
            key: shard.key.clone(),
            gen_: Epoch(5),
            ver: 7,
            data: data("7"),
            passivations: 0,
        };
        assert!(sent_to("d@h", &effects).contains(&&granted), "{effects:?}");
        // Now the home knows the owner, and need not ask again.
        let effects = shard.claimed("b@h");
        let named = shard.owner_is("d@h");
        assert_eq!(sent_to("b@h", &effects), [&named]);
    }

    #[test]
    fn a_member_that_was_not_connected_is_asked_when_it_is() {
        let mut shard = new_home();
        shard.claimed("d@h");
        shard.reported("b@h", Report::Nothing);
        assert_eq!(report_requests(&shard.step(Input::Linked)), 2);
    }

    #[test]
    fn an_owner_that_reports_need_not_wait_for_the_others() {
        let mut shard = new_home();
        shard.claimed("d@h");
        shard.ask(1, request(1));
        let effects = shard.reported("c@h", Report::Owner);
        let named = shard.owner_is("c@h");
        assert_eq!(sent_to("d@h", &effects), [&named]);
        assert!(matches!(
            sent_to("c@h", &effects)[..],
            [Msg::Forward { .. }]
        ));
    }

    #[test]
    fn a_home_without_authority_owns_what_no_member_has() {
        let mut shard = new_home();
        assert_eq!(report_requests(&shard.ask(1, request(1))), 3);
        for member in ["b@h", "c@h"] {
            assert_eq!(runs(&shard.reported(member, Report::Nothing)), 0);
        }
        assert_eq!(runs(&shard.reported("d@h", Report::Nothing)), 1);
        // A report that arrives after the end of the key recovery changes nothing.
        assert_eq!(shard.reported("d@h", Report::Nothing), []);
    }

    #[test]
    fn a_member_reports_what_it_has_unless_a_live_owner_does() {
        let all = ["a@h", "b@h", "c@h", "d@h"];
        let report = |shard: &mut Fixture| {
            let key = shard.key.clone();
            let effects = shard.hear("a@h", Msg::RecoverKey { key, has: None });
            match &sent_to("a@h", &effects)[..] {
                [Msg::Report { report, .. }] => report.clone(),
                other => panic!("{other:?}"),
            }
        };
        let mut keeper = Fixture::in_view("b@h", view(1, &all), ranked(&all));
        assert_eq!(report(&mut keeper), Report::Nothing);
        keeper.put("a@h", 1, 4, "4");
        assert_eq!(report(&mut keeper), Report::Nothing);
        keeper.step(Input::Install(view(2, &["b@h", "c@h", "d@h"])));
        keeper.step(Input::Install(view(3, &all)));
        assert_eq!(report(&mut keeper), copy(1, 4, "4"));

        let mut owner = Fixture::in_view("c@h", view(1, &all), ranked(&all));
        owner.ask(1, request(1));
        owner.granted(0, "", 0);
        assert_eq!(report(&mut owner), Report::Owner);
    }

    /// The home of a key, whose record names d as the owner. But d has passivated the actor since.
    /// All nodes that had its copies were lost before this node knew that the barrier was complete.
    fn home_with_a_record_from_before_the_passivation() -> Fixture {
        let all = ["a@h", "b@h", "c@h", "d@h"];
        let mut shard = Fixture::in_view("c@h", view(1, &["c@h", "d@h"]), ranked(&all));
        shard.put("d@h", 1, 3, "3");
        shard.step(Input::Install(view(2, &all)));
        shard.step(Input::Install(view(3, &["c@h", "d@h"])));
        shard
    }

    #[test]
    fn a_home_grants_a_left_over_copy_to_the_owner_that_has_nothing() {
        let mut shard = home_with_a_record_from_before_the_passivation();
        assert_eq!(report_requests(&shard.claimed("d@h")), 1);
        assert_eq!(grants(&shard.reported("d@h", Report::Nothing)), 1);
        assert_eq!(shard.engine.audit(), Ok(()));
    }

    #[test]
    fn a_home_with_authority_asks_the_owner_that_claims_what_it_should_have() {
        let mut shard = home_with_a_record_from_before_the_passivation();
        shard.done_by(&["d@h"]);
        assert!(shard.engine.is_complete());
        assert_eq!(report_requests(&shard.claimed("d@h")), 1);
        shard.reported("d@h", Report::Nothing);
        assert_eq!(grants(&shard.claimed("d@h")), 1);
        // A late duplicate of this report does not undo the grant of this epoch.
        shard.put("d@h", 3, 4, "4");
        shard.reported("d@h", Report::Nothing);
        assert_eq!(shard.claimed("d@h"), []);
        assert_eq!(shard.engine.audit(), Ok(()));
    }

    #[test]
    fn what_was_reported_under_an_earlier_view_does_not_count() {
        let mut shard = new_home();
        shard.claimed("d@h");
        shard.reported("b@h", Report::Nothing);
        shard.step(Input::Install(view(6, &["a@h", "b@h", "c@h", "d@h"])));
        assert_eq!(report_requests(&shard.claimed("d@h")), 3);
    }
}

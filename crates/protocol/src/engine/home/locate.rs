//! Locate queries: a client may ask where an actor and its copies are. The home of the key answers
//! if it has authority and a lease. The client's node retransmits the query until it has an answer.
//!
//! A new home gets its authority from the barrier, which a degraded cluster does not complete.
//! There the home starts a key recovery. It may lack the memory for a record that names the owner,
//! so the client's node asks all members, and the owner answers for itself.
//!
//! Rule: **Locate** (directory).
//!
//! [`LocateQueries`] owns the open queries of this node's clients. [`Locator`] counts them in
//! [`PendingRequests`], reads slots, and starts key recoveries.

use std::collections::BTreeMap;

use super::directory::has_authority;
use super::key_recovery::KeyRecoveries;
use crate::engine::containers::table::{SlotRole, Tagged};
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::Msg;
use crate::engine::queues::pending::{LocateQuery, PendingRequests};
use crate::engine::request::{CallAnswer, Located};
use crate::engine::slots::{Slot, Slots, Swept};
use crate::types::{Key, NodeId};

/// The locate queries that have no answer yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct LocateQueries {
    by_token: BTreeMap<u64, LocateQuery>,
}

impl LocateQueries {
    pub(crate) fn tokens(&self) -> Vec<u64> {
        self.by_token.keys().copied().collect()
    }
}

/// The locate rule, with everything that it may touch.
pub(crate) struct Locator<'a> {
    pub(crate) cx: &'a StepContext,
    pub(crate) queries: &'a mut LocateQueries,
    pub(crate) pending_requests: &'a mut PendingRequests,
    pub(crate) slots: &'a mut Slots,
    pub(crate) key_recoveries: &'a mut KeyRecoveries,
}

impl Locator<'_> {
    /// Starts a client's query for the location of an actor.
    pub(crate) fn locate(&mut self, leased: bool, token: u64, key: &Key, out: &mut dyn Effects) {
        if self.queries.by_token.len() < self.pending_requests.pending_max()
            && let Some(query) = self.pending_requests.open_query(key)
        {
            self.queries.by_token.insert(token, query);
            self.ask_home(leased, token, out);
        } else {
            out.answer(token, CallAnswer::Overloaded);
        }
    }

    /// Retransmits all open queries.
    pub(crate) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        for token in self.queries.tokens() {
            self.ask_home(leased, token, out);
        }
    }

    /// Answers the query of a member, which may be this node, if this node is allowed to answer.
    pub(crate) fn answer(
        &mut self,
        leased: bool,
        to: &NodeId,
        token: u64,
        key: Swept<'_>,
        out: &mut dyn Effects,
    ) {
        let (cx, slot) = (self.cx, self.slots.get(key));
        let is_here = to == cx.layout.me();
        let is_owner = self.is_degraded() && self.slots.is_owned(key);
        if !is_owner && !has_authority(cx, self.key_recoveries, &key, slot) {
            if self.is_degraded() && cx.layout.is_home(&key) {
                self.key_recoveries
                    .ask_for_query(&cx.layout, &key, (to, token), out);
            }
        } else if self.slots.is_unavailable(cx, &key) {
            match is_here {
                true => self.reject_unavailable(&key, out),
                false => out.send(to, Msg::Unavailable { key: key.to_key() }),
            }
        } else if let Some(found) = self.look_up(leased, key) {
            match is_here {
                true => self.found(token, found, out),
                false => out.send(to, Msg::Located { token, found }),
            }
        }
    }

    /// Answers the queries that have waited for the recovery of `key`.
    pub(crate) fn answer_askers(&mut self, leased: bool, key: Swept<'_>, out: &mut dyn Effects) {
        for (to, token) in self.key_recoveries.take_askers(&key) {
            self.answer(leased, &to, token, key, out);
        }
    }

    /// Passes the answer of the home on to the client, if the client still waits.
    pub(crate) fn found(&mut self, token: u64, found: Option<Located>, out: &mut dyn Effects) {
        if self.close(token) {
            out.push(Effect::Found { token, found });
        }
    }

    /// Rejects all queries, since this node does not serve.
    pub(crate) fn refuse(&mut self, out: &mut dyn Effects) {
        for token in self.queries.tokens() {
            self.close(token);
            out.answer(token, CallAnswer::NotServing);
        }
    }

    /// Rejects the queries for `key`, which is unavailable.
    pub(crate) fn reject_unavailable(&mut self, key: &Key, out: &mut dyn Effects) {
        let all = self.queries.by_token.iter();
        let about = all.filter(|(_, query)| query.key() == key);
        for token in about.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.close(token);
            out.answer(token, CallAnswer::Unavailable);
        }
    }

    /// Removes a query. Returns false if there is no such query.
    pub(crate) fn close(&mut self, token: u64) -> bool {
        let query = self.queries.by_token.remove(&token);
        query
            .map(|it| self.pending_requests.close_query(it))
            .is_some()
    }

    /// Sends this query to the home of its key, or answers it if this node is the home.
    fn ask_home(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let Some(query) = self.queries.by_token.get(&token) else {
            return;
        };
        let (key, layout) = (query.key().clone(), &self.cx.layout);
        let (home, is_degraded) = (layout.placement().home(&key), self.is_degraded());
        for to in layout.peers().filter(|it| is_degraded || home == Some(it)) {
            let key = key.clone();
            out.send(to, Msg::Locate { key, token });
        }
        let key = self.slots.touch(self.cx, &key, out);
        self.answer(leased, layout.me(), token, key, out);
    }

    /// Whether the barrier may be blocked by a lack of memory.
    fn is_degraded(&self) -> bool {
        !self.cx.headroom.refusing.is_empty() && !self.cx.barrier.is_complete()
    }

    /// The location of `key`: `Some(None)` if there is no such actor, none if this node may not
    /// answer. Without a lease, this node may no longer be the home or the owner.
    fn look_up(&self, leased: bool, key: Swept<'_>) -> Option<Option<Located>> {
        let (layout, slot) = (&self.cx.layout, self.slots.get(key));
        if !leased || !layout.serves() {
            return None;
        }
        let found = slot.filter(|slot| slot.role() != SlotRole::Tombstone);
        if found.is_some_and(Slot::has_lost_its_state) {
            // The actor has lost its state, and its keepers may not know that yet. It will soon be
            // passivated, or get a state again.
            return None;
        }
        Some(found.map(|slot| match slot {
            Slot::Own(own) => Located {
                owner: Some(layout.me().clone()),
                keepers: own.keeper_ids().cloned().collect(),
                version: own.ver,
            },
            Slot::Rec(rec) => Located {
                owner: rec.owner.as_deref().cloned(),
                keepers: match &rec.owner {
                    Some(owner) => layout.keepers(&key, owner).cloned().collect(),
                    None => layout.top(&key).cloned().collect(),
                },
                version: rec.ver,
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    //! Tests the queries for the location of an actor.

    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Headroom, Input, Msg, Report};

    #[test]
    fn the_home_tells_where_an_actor_is() {
        let mut shard = Fixture::of("a@h");
        let key = shard.key.clone();
        let effects = shard.locate(1);
        assert_eq!(
            effects,
            [Effect::Found {
                token: 1,
                found: None
            }]
        );
        shard.put("c@h", 1, 3, "3");
        let effects = shard.hear("b@h", Msg::Locate { key, token: 9 });
        let [
            Msg::Located {
                token: 9,
                found: Some(found),
            },
        ] = sent_to("b@h", &effects)[..]
        else {
            panic!("{effects:?}")
        };
        assert_eq!(
            (found.owner.clone(), found.keepers.clone(), found.version),
            (Some(id("c@h")), vec![id("a@h")], 3)
        );
    }

    #[test]
    fn a_home_without_authority_does_not_say_that_an_actor_is_nowhere() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert_eq!(shard.locate(1), []);
        shard.done_by(&["c@h"]);
        let nowhere = Effect::Found {
            token: 1,
            found: None,
        };
        shard.leased = false;
        assert!(
            !shard.step(Input::Tick).contains(&nowhere),
            "others may know better"
        );
        shard.leased = true;
        assert!(shard.step(Input::Tick).contains(&nowhere));
    }

    #[test]
    fn an_actor_is_not_said_to_be_deleted_before_its_keepers_know() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.acked("b@h", 1);
        shard.ask(2, request(2));
        shard.ran("deleted", Some("\0"));
        assert_eq!(shard.locate(3), []);
        shard.acked("b@h", 2);
        shard.passivate();
        let found = shard.step(Input::Tick);
        assert!(found.contains(&Effect::Found {
            token: 3,
            found: None
        }));
    }

    #[test]
    fn a_node_asks_the_home_where_an_actor_is() {
        let mut shard = Fixture::of("c@h");
        let (token, key) = (1, shard.key.clone());
        let effects = shard.locate(token);
        assert_eq!(sent_to("a@h", &effects), [&Msg::Locate { key, token }]);
        let located = Msg::Located { token, found: None };
        let found = Effect::Found { token, found: None };
        assert_eq!(shard.hear("a@h", located.clone()), [found]);
        assert_eq!(shard.hear("a@h", located), []);
    }

    #[test]
    fn a_question_is_answered_once() {
        let mut home = Fixture::of("a@h");
        assert_eq!(home.locate(1).len(), 1);
        assert_eq!(home.step(Input::Tick), []);
        let mut other = Fixture::of("c@h");
        other.locate(1);
        assert_eq!(
            answers(&other.step(Input::Refuse)),
            [(1, CallAnswer::NotServing)]
        );
        assert_eq!(answers(&other.step(Input::Refuse)), []);
    }

    #[test]
    fn a_question_from_before_a_view_is_answered_as_the_view_says() {
        let mut shard = Fixture::of("a@h");
        shard.put("c@h", 1, 3, "3");
        shard.engine.sweep_at_once(0);
        shard.leased = false;
        assert_eq!(shard.locate(1), []);
        shard.leased = true;
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h"])));
        let owners = effects.iter().filter_map(|effect| match effect {
            Effect::Found { found, .. } => found.as_ref().map(|found| found.owner.clone()),
            _ => None,
        });
        assert_eq!(owners.collect::<Vec<_>>(), [None]);
    }

    #[test]
    fn questions_beyond_the_bound_are_refused_as_overloaded() {
        let mut shard = Fixture::of("c@h");
        for token in 0..=PENDING_MAX as u64 {
            let answers = answers(&shard.locate(token));
            assert_eq!(answers.len(), usize::from(token == PENDING_MAX as u64));
        }
    }

    #[test]
    fn a_cancelled_question_is_not_answered() {
        let mut shard = Fixture::of("c@h");
        let token = 1;
        shard.locate(token);
        shard.cancel(token);
        assert_eq!(shard.hear("a@h", Msg::Located { token, found: None }), []);
    }

    /// Removes a from the view, and makes b and c refuse copies. The new home is b.
    fn degrade(shard: &mut Fixture) {
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        shard.step(Input::Headroom(Box::new(Headroom {
            refusing: vec![id("b@h"), id("c@h")],
            ..Headroom::default()
        })));
    }

    #[test]
    fn the_new_home_of_a_degraded_cluster_recovers_the_key_before_it_answers() {
        let mut home = Fixture::of("b@h");
        degrade(&mut home);
        let (token, key) = (9, home.key.clone());
        let effects = home.hear("c@h", Msg::Locate { key, token });
        assert!(matches!(
            sent_to("c@h", &effects)[..],
            [Msg::RecoverKey { .. }]
        ));
        let effects = home.reported("c@h", Report::Nothing);
        let nowhere = Msg::Located { token, found: None };
        assert_eq!(sent_to("c@h", &effects), [&nowhere]);
    }

    #[test]
    fn the_owner_in_a_degraded_cluster_answers_for_itself() {
        let mut owner = Fixture::of("c@h");
        owner.granted(1, "1", 0);
        degrade(&mut owner);
        let (token, key) = (9, owner.key.clone());
        let effects = owner.hear("b@h", Msg::Locate { key, token });
        let [
            Msg::Located {
                found: Some(found), ..
            },
        ] = sent_to("b@h", &effects)[..]
        else {
            panic!("{effects:?}")
        };
        assert_eq!(found.owner, Some(id("c@h")));
    }
}

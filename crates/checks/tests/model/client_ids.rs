//! I3, model-checked: the ids of clients. Each try can arrive at any time, through any node, and
//! looks like a new request there. The [`DedupWindow`] is the real one, with capacity for one
//! reply.
//!
//! A chosen id is applied again only after its window, in which an outage counts as a minute. That
//! also takes a day, or many other applied ids. A generated id is never applied again within a day.

use std::collections::BTreeMap;

use statekeeper_protocol::dedup::{
    APPLIED_IDS, APPLIED_MS, DedupResult, DedupWindow, Fingerprint, IdDetails, IdOrigin, IdStamp,
    IdWindow, Ids, Issuer, REMEMBERED_MS,
};
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::types::{NodeId, RequestId};
use stateright::{Model, Property};

use super::ids::serialized;
use super::search::Size::Small;
use super::search::{Searchable, Situation, applicable, check};

const IN_WINDOW: &str = "I3: within its window, no id is applied twice";
const IN_DAY: &str = "I3: within a day, only many other ids let a chosen one be applied twice";

const BEGIN_MS: u64 = 1_800_000_000_000;

/// The number of outages in one step. One step is within the window, and two are not.
const OUTAGES: u64 = 3;

#[derive(Clone, Copy, Debug)]
struct Config {
    requests: u128,
    /// Whether nodes have generated their ids.
    are_generated: bool,
    /// The total number of tries.
    tries: u8,
    crashes: u8,
    /// How many steps of outages may pass.
    pauses: u8,
    /// Whether a burst of other ids and a day may pass.
    lasts_long: bool,
    /// Whether erasures evict replies.
    erases: bool,
    planted: Planted,
}

/// How far time and other calls have gone.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Progress {
    pauses: u8,
    has_had_burst: bool,
    is_next_day: bool,
}

/// An actor: its dedup window, and when it applied each request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Actor {
    dedup: DedupWindow,
    applied: BTreeMap<RequestId, Progress>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    node: Issuer,
    actor: Actor,
    backup: Actor,
    tries: u8,
    crashes: u8,
    has_had_traffic: bool,
    now: Progress,
    /// When a request was applied, if the latest step has applied it again.
    repeated: Option<Progress>,
    has_unknown_outcome: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    /// A client makes a try, on the actor's node or on another one, which gives the try an id of
    /// its own.
    Try {
        once: RequestId,
        is_forwarded: bool,
    },
    Backup,
    Crash,
    Pause,
    /// Other ids that fill a batch, but are too few to push an applied id out.
    Traffic,
    Burst,
    NextDay,
    Erase(RequestId),
}

impl Progress {
    fn now_ms(self) -> u64 {
        let of_pauses = u64::from(self.pauses) * OUTAGES * 2 * REMEMBERED_MS;
        BEGIN_MS + of_pauses + u64::from(self.is_next_day) * 2 * APPLIED_MS
    }
}

impl Config {
    fn ids(&self, once: RequestId) -> Ids {
        // There are two issuers, and the clock of the second is an hour behind.
        let is_behind = once.0.is_multiple_of(2);
        let time_ms = BEGIN_MS + once.0 as u64 - u64::from(is_behind) * 3_600_000;
        let stamp = IdStamp::new(1 + u16::from(is_behind), time_ms);
        Ids {
            once: Some(once),
            origin: if self.are_generated {
                IdOrigin::Node(stamp)
            } else {
                IdOrigin::Caller
            },
            ..Ids::default()
        }
    }

    fn step(&self, s: &mut State, action: Action) {
        let now_ms = s.now.now_ms();
        let dedup = &mut s.actor.dedup;
        match action {
            Action::Try { once, is_forwarded } => {
                s.tries += 1;
                let id = is_forwarded.then(|| s.node.issue());
                let ids = Ids {
                    id,
                    span: id.map_or(0, |id| s.node.span(id, self.planted)),
                    ..self.ids(once)
                };
                dedup.advance_clock(now_ms);
                if dedup.lookup(ids, self.planted) == DedupResult::New {
                    let details = IdDetails::new(ids.origin, &Fingerprint::default(), now_ms);
                    dedup.remember_with(ids, &details, &[0], 1);
                    s.repeated = s.actor.applied.insert(once, s.now);
                } else {
                    s.has_unknown_outcome |= !s.actor.applied.contains_key(&once);
                }
                id.inspect(|id| s.node.close(*id));
            }
            Action::Backup => s.backup = s.actor.clone(),
            Action::Crash => {
                s.crashes += 1;
                s.actor = s.backup.clone();
            }
            Action::Pause => {
                s.now.pauses += 1;
                for outage in 0..=OUTAGES {
                    dedup.advance_clock(now_ms + outage * 2 * REMEMBERED_MS);
                }
            }
            Action::Traffic => {
                s.has_had_traffic = true;
                for other in 0..APPLIED_IDS as u128 / 2 {
                    dedup.remember(self.ids(RequestId(100 + other)), &[0], 1);
                }
            }
            Action::Burst => {
                s.now.has_had_burst = true;
                for other in 0..2 * APPLIED_IDS as u128 {
                    dedup.remember(self.ids(RequestId(1_000 + other)), &[0], 1);
                }
            }
            Action::NextDay => s.now.is_next_day = true,
            Action::Erase(id) => {
                dedup.evict_replies(&[id], self.planted);
                // The commit reads the clock only after the eviction.
                dedup.advance_clock(now_ms);
            }
        }
    }
}

impl Searchable for Config {}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            node: Issuer::new(&NodeId::new("a@h", 1), 0),
            actor: Actor::default(),
            backup: Actor::default(),
            tries: 0,
            crashes: 0,
            has_had_traffic: false,
            now: Progress::default(),
            repeated: None,
            has_unknown_outcome: false,
        }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        if s.tries == self.tries {
            return;
        }
        for once in (1..=self.requests).map(RequestId) {
            let ways = [false, true]
                .into_iter()
                .take(1 + usize::from(self.crashes > 0));
            actions.extend(ways.map(|is_forwarded| Action::Try { once, is_forwarded }));
        }
        if s.backup != s.actor && s.crashes < self.crashes {
            actions.extend([Action::Backup, Action::Crash]);
        }
        if self.erases {
            actions.extend(s.actor.dedup.iter().map(|(id, _)| Action::Erase(id)));
        }
        actions.extend((s.now.pauses < self.pauses).then_some(Action::Pause));
        if self.lasts_long {
            actions.extend((!s.has_had_traffic).then_some(Action::Traffic));
            actions.extend((!s.now.has_had_burst).then_some(Action::Burst));
            actions.extend((!s.now.is_next_day).then_some(Action::NextDay));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        s.repeated = None;
        s.actor
            .dedup
            .set_id_window(IdWindow::default().for_checks(1, self.planted));
        self.step(&mut s, action);
        // No node retransmits here, so the anti-replay window only adds states.
        s.actor.dedup = serialized(&s.actor.dedup);
        s.backup.dedup = serialized(&s.backup.dedup);
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(IN_WINDOW, |_, s: &State| {
                s.repeated
                    .is_none_or(|first| s.now.pauses > first.pauses + 1)
            }),
            Property::always(IN_DAY, |_, s: &State| {
                s.repeated.is_none_or(|first| {
                    s.now.is_next_day != first.is_next_day
                        || s.now.has_had_burst != first.has_had_burst
                })
            }),
        ];
        let situations: [Situation<Self>; _] = [
            (self.lasts_long, "an id is forgotten some time", |_, s| {
                s.repeated.is_some()
            }),
            (self.are_generated, "a try is too old to run", |_, s| {
                s.has_unknown_outcome
            }),
            (
                self.crashes > 0,
                "all requests are applied, after a crash",
                |config, s| s.crashes > 0 && s.actor.applied.len() as u128 == config.requests,
            ),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

const CRASHING: Config = Config {
    requests: 3,
    are_generated: false,
    tries: 4,
    crashes: 1,
    pauses: 2,
    lasts_long: false,
    erases: true,
    planted: Planted::NONE,
};

const LONG: Config = Config {
    crashes: 0,
    pauses: 3,
    lasts_long: true,
    erases: false,
    ..CRASHING
};

const GENERATED: Config = Config {
    requests: 4,
    are_generated: true,
    tries: 5,
    crashes: 0,
    pauses: 1,
    ..CRASHING
};

#[test]
fn a_chosen_id_is_applied_once_through_crashes_and_erasures() {
    check(CRASHING, Small);
}

#[test]
fn a_chosen_id_outlasts_outages_and_an_applied_one_its_window() {
    check(LONG, Small);
}

#[test]
fn a_generated_id_is_applied_once_although_the_actor_drops_it() {
    check(GENERATED, Small);
}

#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;
    use crate::search::assert_violates;

    fn is_caught(defect: Defect, config: Config, property: &'static str) {
        let planted = defect.into();
        assert_violates(Config { planted, ..config }, property);
    }

    #[test]
    fn an_id_that_others_push_out_does_not_count() {
        is_caught(Defect::IdForgottenEarly, CRASHING, IN_WINDOW);
    }

    #[test]
    fn an_outage_uses_up_the_window() {
        is_caught(Defect::GapCountsInFull, LONG, IN_WINDOW);
    }

    #[test]
    fn a_late_retry_is_applied_twice() {
        is_caught(Defect::AppliedIdForgotten, LONG, IN_DAY);
    }

    #[test]
    fn a_dropped_id_is_applied_twice() {
        is_caught(Defect::DroppedIdRunsAgain, GENERATED, IN_WINDOW);
    }
}

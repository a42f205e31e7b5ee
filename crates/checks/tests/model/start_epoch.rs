//! Model-checks the epochs of cold starts that follow each other quickly (D1). The shipped
//! [`StartEpoch`] runs on three stores. The power may fail again when only some of them have
//! recorded a start, and each start may lack one store.
//!
//! As the rule assumes, a missing store is at most one start ahead of the others.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::StartEpoch;
use statekeeper_protocol::types::{Epoch, Millis, NodeId};
use stateright::{Model, Property};

use super::search::Size::Small;
use super::search::{Searchable, check};

const STORES: usize = 3;

/// Few enough that the epochs stay within the lead at which the clock orders them.
const STARTS: u8 = 3;

/// The wall clock before the first start.
const FIRST_MS: u64 = 1_800_000_000_000;

/// The shortest time from one start to the next, one in which the clock just catches up with the
/// longest skip, and one after which it is far ahead.
const PAUSES_MS: [u64; 3] = [1_000, 210_000, 3_600_000];

const LATEST: &str = "D1: a start has a later epoch than each store, even a missing one";

#[derive(Clone, Copy, Debug)]
pub(super) struct ColdStarts(Planted);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Store {
    epoch: Epoch,
    /// How many starts in a row no other store has recorded.
    lone_starts: u8,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct State {
    now_ms: u64,
    starts: u8,
    stores: [Store; STORES],
    is_overtaken: bool,
    has_lacked_latest_store: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Start {
    pause_ms: u64,
    missing: Option<usize>,
    /// The only store that records the start before the power fails. None if all do.
    lone: Option<usize>,
    /// Whether a survivor has lost its majority, so that its waiting view skips epochs.
    follows_loss: bool,
    random: u64,
}

impl Searchable for ColdStarts {}

impl Model for ColdStarts {
    type State = State;
    type Action = Start;

    fn init_states(&self) -> Vec<State> {
        let store = Store {
            epoch: Epoch(7),
            lone_starts: 0,
        };
        vec![State {
            now_ms: FIRST_MS,
            starts: 0,
            stores: [store; STORES],
            is_overtaken: false,
            has_lacked_latest_store: false,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Start>) {
        if state.starts == STARTS {
            return;
        }
        let choices = || (0..STORES).map(Some).chain([None]);
        let may_miss =
            |store: &Option<usize>| store.is_none_or(|store| state.stores[store].lone_starts <= 1);
        for missing in choices().filter(may_miss) {
            for lone in choices().filter(|lone| lone.is_none() || *lone != missing) {
                for pause_ms in PAUSES_MS {
                    for follows_loss in [false, true] {
                        actions.extend([0, u64::MAX].map(|random| Start {
                            pause_ms,
                            missing,
                            lone,
                            follows_loss,
                            random,
                        }));
                    }
                }
            }
        }
    }

    fn next_state(&self, state: &State, start: Start) -> Option<State> {
        let mut next = state.clone();
        next.starts += 1;
        next.now_ms += start.pause_ms;
        let present = || (0..STORES).filter(|store| Some(*store) != start.missing);
        let recorded = present().map(|store| state.stores[store].epoch).max()?;
        let latest = state.stores.iter().map(|store| store.epoch).max()?;

        let me = NodeId::new("a@h", next.now_ms * 1_000);
        let rule = StartEpoch::new(&me, Millis(0), start.random, self.0);
        let waiting = if start.follows_loss {
            recorded.after_loss(start.random)
        } else {
            rule.after(recorded)
        };
        let epoch = rule.restored(recorded, start.missing.is_some(), waiting);

        next.is_overtaken = epoch <= latest;
        next.has_lacked_latest_store = recorded < latest;
        for store in present().filter(|store| start.lone.is_none_or(|lone| lone == *store)) {
            let lone_starts = start.lone.map_or(0, |_| next.stores[store].lone_starts + 1);
            next.stores[store] = Store { epoch, lone_starts };
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LATEST, |_, state: &State| !state.is_overtaken),
            Property::sometimes("the latest store is missing", |_, state: &State| {
                state.has_lacked_latest_store
            }),
        ]
    }
}

#[test]
fn a_start_overtakes_one_that_only_a_missing_store_has_recorded() {
    check(ColdStarts(Planted::NONE), Small);
}

#[cfg(debug_assertions)]
#[test]
fn a_start_that_ignores_the_clock_or_a_missing_store_falls_behind_an_earlier_one() {
    use statekeeper_protocol::defect::Defect;
    for defect in [Defect::StartEpochAtRandom, Defect::MissingStoreNotSkipped] {
        super::search::assert_violates(ColdStarts(defect.into()), LATEST);
    }
}

//! The searches that several models share.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

use statekeeper_harness::depth::at_depth;

/// How many states a search visits at `TEST_DEPTH=quick`.
pub(super) const FIRST: usize = 3_000;

/// The bound of a search in a model that has so many expensive `states`. Only
/// `TEST_DEPTH=nightly` visits all states of a large one.
pub(super) fn affordable(states: usize, states_max: usize) -> usize {
    const LARGE: usize = 150_000;
    let merge = if states > LARGE {
        LARGE / 3
    } else {
        usize::MAX
    };
    states_max.min(at_depth(merge, merge, usize::MAX))
}

/// A model that the checker can search and report on.
pub(super) trait Searchable:
    Model<State: Hash + Clone + PartialEq + Debug + Send + Sync, Action: Clone + PartialEq + Debug>
    + Send
    + Sync
    + 'static
{
}

impl<M> Searchable for M
where
    M: Model + Send + Sync + 'static,
    M::State: Hash + Clone + PartialEq + Debug + Send + Sync,
    M::Action: Clone + PartialEq + Debug,
{
}

/// Asserts all properties, and the exact number of states. `TEST_DEPTH=quick` checks only the
/// invariants, in the [`FIRST`] states.
pub(super) fn check(model: impl Searchable, states: usize) {
    check_within(model, states, at_depth(FIRST, usize::MAX, usize::MAX));
}

/// Like [`check`], but visits at most `states_max` states. Only `usize::MAX` makes the search
/// exhaustive.
pub(super) fn check_within(model: impl Searchable, states: usize, states_max: usize) {
    let checker = model.checker().threads(2).target_state_count(states_max);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    for property in checker.model().properties() {
        if property.expectation != Expectation::Sometimes {
            checker.assert_no_discovery(property.name);
        }
    }
    if states_max == usize::MAX {
        checker.assert_properties();
        assert_eq!(checker.unique_state_count(), states);
    }
}

/// Asserts that some state violates the invariant.
pub(super) fn assert_violates(model: impl Searchable, invariant: &'static str) {
    let until = HasDiscoveries::AnyOf([invariant].into());
    let checker = model.checker().finish_when(until);
    checker.spawn_bfs().join().assert_any_discovery(invariant);
}

/// The rows of a table to check: the one whose index is in `ONLY`, or else all, or every fourth one
/// at `TEST_DEPTH=quick`.
pub(super) fn selected<T>(table: &[T]) -> Vec<&T> {
    match std::env::var("ONLY") {
        Ok(only) => vec![&table[only.parse::<usize>().expect("ONLY is an index")]],
        Err(_) => table.iter().step_by(at_depth(4, 1, 1)).collect(),
    }
}

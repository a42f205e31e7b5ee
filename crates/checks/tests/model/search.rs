//! The search of a [`Model`]: it checks each `always` property, and asserts that each `sometimes`
//! property is reached. Its result depends only on the model and on the depth.
//!
//! A search that cannot afford all states visits the nearest ones, and then takes seeded random
//! walks to distant ones. Stateright's checkers do not combine the two, and lose the trace when an
//! assertion of the protocol fails.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::Hash;
use std::mem::discriminant;
use std::time::Instant;

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::rng::Rng;
use stateright::{Expectation, Model, Property};

use crate::hashing::{Fingerprints, fingerprint};

/// An exhaustive search fails beyond this many states.
pub(crate) const STATES_MAX: usize = 50_000_000;

/// A violation must be among this many states, so that its search is short.
pub(crate) const VIOLATION_STATES_MAX: usize = 200_000;

/// The most steps of one walk.
const WALK_STEPS_MAX: usize = 400;

/// A bounded search is so many times longer at `TEST_DEPTH=deep` than at `merge`.
const DEEP_FACTOR: usize = 30;

/// A model that can be searched.
pub(crate) trait Searchable:
    Model<State: Hash + Clone + Debug, Action: Clone + PartialEq + Debug> + Debug
{
    /// How many of the nearest states a bounded search visits at `TEST_DEPTH=merge`. Its walks take
    /// twice as many steps.
    const BOUND: usize = 4_000;

    /// Describes a violation of `invariant`, from the states that lead to it.
    fn explain(&self, _invariant: &str, states: &[Self::State]) -> String {
        format!("{:?}", states.last())
    }
}

/// From which depth on all states of a scenario are visited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    /// From `TEST_DEPTH=merge` on.
    Small,
    /// At `TEST_DEPTH=deep`.
    Medium,
    /// No depth visits all states, unless `EXHAUSTIVE` is set.
    Large,
}

impl Size {
    /// Whether the current depth visits all states.
    pub(crate) fn is_exhaustive(self) -> bool {
        at_depth(false, self == Self::Small, self != Self::Large)
            || std::env::var_os("EXHAUSTIVE").is_some()
    }
}

/// The order in which a search visits the states.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Finds the shortest counterexample. A large search would need gigabytes for its queue.
    BreadthFirst,
    DepthFirst,
}

/// Whether a scenario must reach a situation, its name, and its condition.
pub(crate) type Situation<M> = (bool, &'static str, fn(&M, &<M as Model>::State) -> bool);

/// The situations that a scenario must reach, as properties.
pub(crate) fn applicable<M: Model>(
    situations: impl IntoIterator<Item = Situation<M>>,
) -> impl Iterator<Item = Property<M>> {
    let required = situations.into_iter().filter(|(applies, ..)| *applies);
    required.map(|(_, name, condition)| Property::sometimes(name, condition))
}

/// Asserts all properties of the model.
pub(crate) fn check(model: impl Searchable, size: Size) {
    check_reaching(model, size, &|_| true);
}

/// Asserts the invariants of the model, and that it reaches the situations that are selected.
pub(crate) fn check_reaching<M: Searchable>(model: M, size: Size, selects: &dyn Fn(&str) -> bool) {
    let start = Instant::now();
    let mut search = Search::new(&model, &[]);
    search.unreached.retain(|situation| selects(situation.name));
    let states_max = at_depth(M::BOUND / 8, M::BOUND, M::BOUND * DEEP_FACTOR);
    let bound = (!size.is_exhaustive()).then_some(states_max);
    let is_exhaustive = search.run(bound).unwrap_or_else(|found| {
        let nearest = Search::new(&model, &[]).explore(Order::BreadthFirst, VIOLATION_STATES_MAX);
        panic!("{}", nearest.err().unwrap_or(found).describe(&model));
    });
    report(search.known.len(), is_exhaustive, start, &model);
    assert!(is_exhaustive || bound.is_some(), "too many states");
    let unreached = search.unreached.iter().map(|situation| situation.name);
    assert_reached(&Vec::from_iter(unreached));
}

/// Asserts that some state violates the invariant.
pub(crate) fn assert_violates(model: impl Searchable, invariant: &str) {
    assert_violates_after(model, &[], invariant);
}

/// The same for the states that follow these actions.
pub(crate) fn assert_violates_after<M: Searchable>(
    model: M,
    opening: &[M::Action],
    invariant: &str,
) {
    let mut search = Search::new(&model, opening);
    search.unreached.clear();
    search.invariants.retain(|other| other.name == invariant);
    let Err(violation) = search.explore(Order::BreadthFirst, VIOLATION_STATES_MAX) else {
        panic!("no state violates '{invariant}': {model:?}");
    };
    let states = search.known.len();
    println!("found among {states} states: {:?}", violation.actions);
}

/// Prints how far a search has come.
pub(crate) fn report(states: usize, is_exhaustive: bool, start: Instant, scenario: &dyn Debug) {
    let extent = if is_exhaustive {
        "exhaustive"
    } else {
        "bounded"
    };
    let seconds = start.elapsed().as_secs_f32();
    println!("{extent}: {states} states, {seconds:.1} s: {scenario:?}");
}

/// Fails if a search has missed a situation. At `TEST_DEPTH=quick` it is too short for that.
pub(crate) fn assert_reached(unreached: &[impl Debug]) {
    let may_miss = at_depth(true, false, false);
    assert!(
        may_miss || unreached.is_empty(),
        "this never happens: {unreached:?}"
    );
}

/// The rows of a table to check: the one whose index is in `ONLY`, or else all.
pub(crate) fn selected<T>(table: &[T]) -> &[T] {
    match std::env::var("ONLY") {
        Ok(only) => &table[only.parse().expect("ONLY is an index")..][..1],
        Err(_) => table,
    }
}

struct Violation<M: Model> {
    invariant: &'static str,
    actions: Vec<M::Action>,
}

impl<M: Searchable> Violation<M> {
    fn describe(&self, model: &M) -> String {
        let Self { invariant, actions } = self;
        let explanation = model.explain(invariant, &replay(model, actions));
        format!("violated: {invariant}\nin {model:?}\nafter {actions:?}\n{explanation}")
    }
}

struct Search<'a, M: Searchable> {
    model: &'a M,
    first: M::State,
    invariants: Vec<Property<M>>,
    unreached: Vec<Property<M>>,
    known: Fingerprints,
    /// The tree of the steps that were taken, each with the index of the step before it.
    steps: Vec<(Option<u32>, M::Action)>,
    /// Whether the last of them is in progress.
    is_in_step: bool,
}

impl<'a, M: Searchable> Search<'a, M> {
    fn new(model: &'a M, opening: &[M::Action]) -> Self {
        let is_invariant = |property: &Property<M>| match property.expectation {
            Expectation::Always => true,
            Expectation::Sometimes => false,
            Expectation::Eventually => panic!("only Stateright checks '{}'", property.name),
        };
        let (invariants, unreached) = model.properties().into_iter().partition(is_invariant);
        Self {
            model,
            first: replay(model, opening).pop().expect("a first state"),
            invariants,
            unreached,
            known: Fingerprints::default(),
            steps: Vec::new(),
            is_in_step: false,
        }
    }

    /// Returns whether it has visited all states.
    fn run(&mut self, bound: Option<usize>) -> Result<bool, Violation<M>> {
        let Some(bound) = bound else {
            return self.explore(Order::DepthFirst, STATES_MAX);
        };
        if self.explore(Order::BreadthFirst, bound)? {
            return Ok(true);
        }
        let steps_min = 2 * bound;
        // While a situation is missing, `merge` goes on with the walks of `deep`.
        let steps_max = steps_min * at_depth(1, DEEP_FACTOR, 1);
        let mut steps = 0;
        for seed in 0.. {
            steps += self.walk(seed)?;
            if steps >= steps_max || steps >= steps_min && self.unreached.is_empty() {
                break;
            }
        }
        Ok(false)
    }

    /// Visits about `states_max` states at most. Returns whether those were all.
    fn explore(&mut self, order: Order, states_max: usize) -> Result<bool, Violation<M>> {
        let first = self.first.clone();
        self.visit(&first)?;
        let mut queue = VecDeque::from([(None, first)]);
        let mut actions = Vec::new();
        while self.known.len() < states_max
            && let Some((parent, state)) = queue.pop_front()
        {
            self.model.actions(&state, &mut actions);
            for action in actions.drain(..) {
                match (self.step(parent, &state, action)?, order) {
                    (Some((next, true)), Order::BreadthFirst) => {
                        queue.push_back((self.last_step(), next))
                    }
                    (Some((next, true)), Order::DepthFirst) => {
                        queue.push_front((self.last_step(), next))
                    }
                    _ => _ = self.steps.pop(),
                }
            }
        }
        Ok(queue.is_empty())
    }

    /// Takes random steps, until each would return to a state of this walk. Returns their number.
    ///
    /// Each walk gives each kind of action a weight of its own, as in swarm testing. With equal
    /// weights, nearly all walks would spend their faults before anything is at stake.
    fn walk(&mut self, seed: u64) -> Result<usize, Violation<M>> {
        let weight = |action: &M::Action| 1 << (fingerprint(&(seed, discriminant(action))) % 8);
        let mut rng = Rng::new(seed);
        let mut state = self.first.clone();
        let mut passed = Fingerprints::from_iter([fingerprint(&state)]);
        let mut actions = Vec::new();
        self.steps.clear();
        self.model.actions(&state, &mut actions);
        while !actions.is_empty() && passed.len() < WALK_STEPS_MAX {
            let drawn = rng.between(0, actions.iter().map(weight).sum());
            let mut sum = 0;
            let index = actions.iter().position(|action| {
                sum += weight(action);
                drawn < sum
            });
            let action = actions.swap_remove(index.expect("the sum is above each draw"));
            match self.step(self.last_step(), &state, action)? {
                Some((next, _)) if passed.insert(fingerprint(&next)) => {
                    state = next;
                    actions.clear();
                    self.model.actions(&state, &mut actions);
                }
                _ => _ = self.steps.pop(),
            }
        }
        Ok(passed.len())
    }

    /// Records a step, and takes it. Returns the next state, and whether that is new.
    fn step(
        &mut self,
        parent: Option<u32>,
        state: &M::State,
        action: M::Action,
    ) -> Result<Option<(M::State, bool)>, Violation<M>> {
        self.steps.push((parent, action.clone()));
        self.is_in_step = true;
        let next = self.model.next_state(state, action);
        let is_new = next.as_ref().map(|next| self.visit(next));
        self.is_in_step = false;
        Ok(next.zip(is_new.transpose()?))
    }

    /// Checks a state, and returns whether it is new. Even a known state may reach a situation,
    /// since its fingerprint need not cover how it came about.
    fn visit(&mut self, state: &M::State) -> Result<bool, Violation<M>> {
        let fails = |property: &Property<M>| !(property.condition)(self.model, state);
        self.unreached.retain(fails);
        if !self.known.insert(fingerprint(state)) {
            return Ok(false);
        }
        match self.invariants.iter().find(|invariant| fails(invariant)) {
            Some(invariant) => Err(Violation {
                invariant: invariant.name,
                actions: self.trace(),
            }),
            None => Ok(true),
        }
    }

    fn last_step(&self) -> Option<u32> {
        (self.steps.len() as u32).checked_sub(1)
    }

    /// The actions up to the last step.
    fn trace(&self) -> Vec<M::Action> {
        let steps = std::iter::successors(self.steps.last(), |(parent, _)| {
            parent.map(|index| &self.steps[index as usize])
        });
        let mut actions = Vec::from_iter(steps.map(|(_, action)| action.clone()));
        actions.reverse();
        actions
    }
}

impl<M: Searchable> Drop for Search<'_, M> {
    fn drop(&mut self) {
        if self.is_in_step {
            println!("the panic follows {:?}\nin {:?}", self.trace(), self.model);
        }
    }
}

/// The first state of a model, and the state after each action.
fn replay<M: Searchable>(model: &M, actions: &[M::Action]) -> Vec<M::State> {
    let mut states = model.init_states();
    assert_eq!(states.len(), 1, "a model has one first state");
    for (index, action) in actions.iter().enumerate() {
        let mut enabled = Vec::new();
        model.actions(&states[index], &mut enabled);
        assert!(enabled.contains(action), "{action:?} is not in {enabled:?}");
        let next = model.next_state(&states[index], action.clone());
        states.push(next.unwrap_or_else(|| panic!("{action:?} has no effect")));
    }
    states
}

#[test]
fn an_exhaustive_search_visits_as_many_states_as_stateright() {
    use stateright::Checker;

    let model = crate::value_files::INTACT;
    let expected = model.checker().spawn_bfs().join().unique_state_count();
    for order in [Order::BreadthFirst, Order::DepthFirst] {
        let mut search = Search::new(&model, &[]);
        assert!(matches!(search.explore(order, STATES_MAX), Ok(true)));
        assert_eq!(search.known.len(), expected);
    }
}

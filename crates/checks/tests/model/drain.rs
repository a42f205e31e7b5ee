//! The drain of a full shutdown, model-checked: no node stops while a cast is outstanding that
//! belongs to a chain of at most [`CHAIN_MAX`] casts.
//!
//! The [`DrainPhases`] are the shipped code. The chain begins with a timer, which may fire on any
//! node that has not muted its timers yet. That is later than any call of a client. Each handler
//! runs on any node, and pings are delayed arbitrarily.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::{CHAIN_MAX, DrainPhases, DrainStep};
use stateright::{Checker, Model, Property};

use statekeeper_harness::depth::at_depth;

const ARRIVES: &str = "no node stops while a cast is open";
const STOPS: &str = "all nodes stop";
const WHOLE: &str = "the chain arrives whole";
const OVERLAPS: &str = "a cast is open while all nodes drain";

struct Config {
    nodes: usize,
    /// How many casts follow the call of the timer.
    chain: u8,
    planted: Planted,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Node {
    drain: DrainPhases,
    step: Option<DrainStep>,
    /// The drain phase that it has last heard from each node.
    heard: Vec<u8>,
    fires_timers: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Chain {
    NotBegun,
    /// A call is outstanding at that node, and this many casts will follow it.
    Open {
        at: usize,
        left: u8,
    },
    Ended,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Fire(usize),
    /// The handler of the outstanding call runs on that node.
    Handle(usize),
    Drained(usize),
    /// The first node hears the drain phase of the second one.
    Hear(usize, usize),
}

type State = (Vec<Node>, Chain);

impl Config {
    fn drive(&self, nodes: &mut [Node], me: usize) {
        let node = &mut nodes[me];
        let others = (0..self.nodes).filter(|it| *it != me);
        let step = node
            .drain
            .step(others.map(|it| node.heard[it]), self.planted);
        node.step = step.or(node.step);
        node.fires_timers &= step.is_none();
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = Node {
            drain: DrainPhases::FIRST,
            step: None,
            heard: vec![0; self.nodes],
            fires_timers: true,
        };
        vec![(vec![node; self.nodes], Chain::NotBegun)]
    }

    fn actions(&self, (nodes, chain): &State, actions: &mut Vec<Action>) {
        for (me, node) in nodes.iter().enumerate() {
            match chain {
                Chain::NotBegun if node.fires_timers => actions.push(Action::Fire(me)),
                Chain::Open { .. } => actions.push(Action::Handle(me)),
                Chain::NotBegun | Chain::Ended => {}
            }
            let has_open = matches!(chain, Chain::Open { at, .. } if *at == me);
            if node.step == Some(DrainStep::AwaitDrained) && !has_open {
                actions.push(Action::Drained(me));
            }
            let has_update = |it: &usize| *it != me && node.heard[*it] < nodes[*it].drain.phase();
            let with_update = (0..self.nodes).filter(has_update);
            actions.extend(with_update.map(|from| Action::Hear(me, from)));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let (mut nodes, mut chain) = before.clone();
        match (action, chain) {
            (Action::Fire(at), _) => {
                let left = self.chain;
                chain = Chain::Open { at, left };
            }
            (
                Action::Handle(at),
                Chain::Open {
                    left: left @ 1.., ..
                },
            ) => {
                chain = Chain::Open { at, left: left - 1 };
            }
            (Action::Handle(_), _) => chain = Chain::Ended,
            (Action::Drained(me), _) => {
                nodes[me].drain.on_drained();
                nodes[me].step = None;
                self.drive(&mut nodes, me);
            }
            (Action::Hear(me, from), _) => {
                nodes[me].heard[from] += 1;
                self.drive(&mut nodes, me);
            }
        }
        Some((nodes, chain))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn has_stopped(node: &Node) -> bool {
            node.step == Some(DrainStep::Stop)
        }
        vec![
            Property::always(ARRIVES, |_, (nodes, chain): &State| {
                !matches!(chain, Chain::Open { .. }) || !nodes.iter().any(has_stopped)
            }),
            Property::eventually(STOPS, |_, (nodes, _): &State| nodes.iter().all(has_stopped)),
            Property::sometimes(OVERLAPS, |_, (nodes, chain): &State| {
                matches!(chain, Chain::Open { .. }) && nodes.iter().all(|node| !node.fires_timers)
            }),
            Property::sometimes(WHOLE, |_, (_, chain): &State| *chain == Chain::Ended),
        ]
    }
}

fn check(nodes: usize, chain: u8, planted: Planted) -> impl Checker<Config> {
    let config = Config {
        nodes,
        chain,
        planted,
    };
    config.checker().spawn_bfs().join()
}

#[test]
fn a_chain_of_casts_arrives_before_any_node_stops() {
    check(at_depth(2, 3, 3), CHAIN_MAX, Planted::NONE).assert_properties();
}

#[test]
fn a_longer_chain_may_be_cut_short() {
    check(2, CHAIN_MAX + 1, Planted::NONE).assert_any_discovery(ARRIVES);
}

#[cfg(debug_assertions)]
#[test]
fn a_node_that_goes_on_without_the_others_misses_their_casts() {
    use statekeeper_protocol::defect::Defect;
    check(2, 1, Defect::DrainsAlone.into()).assert_any_discovery(ARRIVES);
}

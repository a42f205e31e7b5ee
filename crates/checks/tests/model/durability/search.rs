//! The model checker: visits each reachable world once.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::fmt::Write;

use super::Config;
use super::fingerprint::fingerprint;
use super::node::{NAMES, NODES};
use super::promise::Violation;
use super::situations::occurs;
use super::world::{Step, World};
use crate::search::Order;

/// How a search has ended.
pub(super) struct Outcome {
    pub(super) states: usize,
    pub(super) is_complete: bool,
    pub(super) unreached: Vec<&'static str>,
    /// The broken promise, and the trace that leads to it.
    pub(super) failure: Option<(Violation, String)>,
}

/// The worlds that were found, by their numbers.
struct Graph<'a> {
    config: &'a Config,
    numbers: HashMap<u128, u32>,
    /// The world before each, and the step from there. None for the first.
    parents: Vec<Option<(u32, Step)>>,
    /// Whether all nodes serve in that world.
    is_whole: Vec<bool>,
    /// The edges of the steps that are not faults.
    fault_free_steps: Vec<(u32, u32)>,
    queue: VecDeque<(u32, World)>,
    unreached: Vec<&'static str>,
}

pub(super) fn search(
    config: &Config,
    situations: &[&'static str],
    order: Order,
    states_max: usize,
) -> Outcome {
    let mut graph = Graph {
        config,
        numbers: HashMap::new(),
        parents: Vec::new(),
        is_whole: Vec::new(),
        fault_free_steps: Vec::new(),
        queue: VecDeque::new(),
        unreached: situations.to_vec(),
    };
    graph.add(World::first(config), None);
    let mut failure = None;
    while failure.is_none()
        && graph.parents.len() < states_max
        && let Some((number, world)) = graph.pop(order)
    {
        failure = graph.expand(number, &world);
    }
    let is_complete = failure.is_none() && graph.queue.is_empty();
    if is_complete {
        failure = graph
            .first_stuck()
            .map(|it| (Violation::Stuck, graph.path_to(it)));
    }
    Outcome {
        states: graph.parents.len(),
        is_complete,
        unreached: graph.unreached,
        failure: failure.map(|(wrong, path)| (wrong, trace(config, &path))),
    }
}

impl Graph<'_> {
    fn pop(&mut self, order: Order) -> Option<(u32, World)> {
        match order {
            Order::BreadthFirst => self.queue.pop_front(),
            Order::DepthFirst => self.queue.pop_back(),
        }
    }

    /// Adds the worlds that follow this one. Returns the path to the first that breaks a promise.
    fn expand(&mut self, from: u32, world: &World) -> Option<(Violation, Vec<Step>)> {
        for step in world.steps(self.config) {
            let Some(next) = world.after(self.config, step) else {
                continue;
            };
            if let Some(wrong) = next.wrong {
                return Some((wrong, [self.path_to(from), vec![step]].concat()));
            }
            self.unreached
                .retain(|situation| !occurs(situation, world, step, &next));
            let to = self.add(next, Some((from, step)));
            if to != from && !matches!(step, Step::Fault(_)) {
                self.fault_free_steps.push((from, to));
            }
        }
        None
    }

    fn add(&mut self, world: World, parent: Option<(u32, Step)>) -> u32 {
        let number = self.parents.len() as u32;
        match self.numbers.entry(fingerprint(&world)) {
            Entry::Occupied(known) => return *known.get(),
            Entry::Vacant(new) => new.insert(number),
        };
        self.parents.push(parent);
        self.is_whole.push(world.is_whole());
        self.queue.push_back((number, world));
        number
    }

    /// The liveness check: the first world from which no fault-free path leads to one in which all
    /// nodes serve.
    fn first_stuck(&self) -> Option<u32> {
        let (mut can_serve, mut has_grown) = (self.is_whole.clone(), true);
        while std::mem::take(&mut has_grown) {
            for &(from, to) in self.fault_free_steps.iter().rev() {
                if can_serve[to as usize] && !can_serve[from as usize] {
                    (can_serve[from as usize], has_grown) = (true, true);
                }
            }
        }
        can_serve.iter().position(|can| !can).map(|it| it as u32)
    }

    fn path_to(&self, mut number: u32) -> Vec<Step> {
        let mut path = Vec::new();
        while let Some((parent, step)) = self.parents[number as usize] {
            path.push(step);
            number = parent;
        }
        path.reverse();
        path
    }
}

/// Formats a trace: each step with the copies of x after it, and then the last manifests.
fn trace(config: &Config, path: &[Step]) -> String {
    let (mut world, mut text) = (World::first(config), String::new());
    for step in path {
        world = world.after(config, *step).expect("the step was taken");
        let nodes: [String; NODES] = std::array::from_fn(|place| {
            let node = &world.nodes[place];
            let memory = node.process.as_ref().map(|it| format!("{:?}", it.x));
            let memory = memory.as_deref().unwrap_or("down");
            format!(
                "{}: {memory:9} disk {:9}",
                NAMES[place],
                format!("{:?}", node.disk.x)
            )
        });
        let _ = writeln!(text, "{:24} {}", format!("{step:?}"), nodes.join(" | "));
    }
    for (name, node) in NAMES.iter().zip(&world.nodes) {
        let _ = writeln!(text, "{name}: {:?}", node.disk.manifest);
    }
    text
}

//! M2 of `docs/internals/ARCHITECTURE.md`: work for all offloaded actors at once stays within the
//! budget, and ends. The other runs have too few keys for that. These have a thousand, with the
//! shipped shards and memory ledger, but without membership and checkpoints.
//!
//! Timers, wake-ups or requests reach all actors, also beside a slow disk, during a failover, and
//! when the application has taken nearly all memory. A bystander's calls must still be answered.

pub mod join;
mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use statekeeper_harness::rng::Rng;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::WorkClass;
use statekeeper_protocol::placement::Placement;
use statekeeper_protocol::sends::{HighWaterMark, SendOutcome, SendState};
use statekeeper_protocol::shard::TICK_MS;
use statekeeper_protocol::snapshot::{Snapshot, SnapshotContent};
use statekeeper_protocol::timer::StoredTimer;
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};
use statekeeper_protocol::view::View;

use super::run::{Counts, Failure, catch_panic};
use node::{BUDGET, Frame, Node, STEP_MS};

/// So many further actors get only the calls of a bystander.
const BYSTANDERS: usize = 50;

/// The longest time that a call of the bystander may take.
const BYSTANDER_MS_MAX: u64 = 5_000;

/// The longest time in which the work reaches no further actor.
const STALL_MS_MAX: u64 = 30_000;

const PING_MS: u64 = 200;

/// The seed chooses one of each.
const SOURCES: [&str; 3] = ["timers", "wake-ups", "requests"];
const CONDITIONS: [&str; 4] = ["running", "slow disk", "failover", "exhausted memory"];

struct World {
    nodes: Vec<Node>,
    view: View,
    /// The frames in flight, by the time of their arrival.
    wire: BTreeMap<u64, Vec<Frame>>,
    delay_ms: u64,
    /// No frame arrives before this time.
    stalled_until_ms: u64,
    /// When the bystander's latest call began.
    called_at_ms: u64,
    now_ms: u64,
}

/// One run.
pub fn run(seed: u64, planted: Planted, _traced: bool) -> Result<Counts, Failure> {
    let source = SOURCES[seed as usize % SOURCES.len()];
    let condition = CONDITIONS[seed as usize % CONDITIONS.len()];
    match catch_panic(|| simulate(&mut Rng::new(seed), source, condition, planted)) {
        Ok(()) => Ok(Counts::from([(source, 1), (condition, 1)])),
        Err(what) => Err(Failure {
            what,
            trace: vec![format!("{source}, {condition}")],
        }),
    }
}

fn simulate(rng: &mut Rng, source: &str, condition: &str, planted: Planted) -> Result<(), String> {
    let mut world = World::new(rng, planted);
    let state_bytes = rng.between(8_000, 30_000) as usize;
    // With one backup, each node holds twice its budget.
    let actors = world.nodes.len() * BUDGET as usize / state_bytes;
    let mut open = BTreeSet::from_iter((0..actors).map(key));
    for number in 0..actors + BYSTANDERS {
        world.store(
            &key(number),
            &snapshot(state_bytes, (number < actors).then_some(source)),
        );
    }
    if source == "requests" {
        open.iter()
            .for_each(|key| world.nodes[0].call(key, WorkClass::Background));
    }
    if condition == "slow disk" {
        world.nodes[1].disk_ms = rng.between(100, 400);
    }
    let fault_at = rng.between(3, 20) * TICK_MS + rng.between(0, 5) * STEP_MS;
    let mut progress_at = 0;
    while !open.is_empty() {
        world.step();
        let now_ms = world.now_ms;
        for key in world
            .nodes
            .iter_mut()
            .flat_map(|node| node.handled.drain(..))
        {
            if open.remove(&key) {
                progress_at = now_ms;
            }
        }
        if now_ms > progress_at + STALL_MS_MAX {
            return Err(format!(
                "M2: no progress since {progress_at}, with {} actors left",
                open.len()
            ));
        }
        if condition == "exhausted memory" {
            world.exhaust_memory(fault_at, progress_at);
            continue;
        }
        if condition == "failover" && now_ms == fault_at {
            world.lose_last_node();
            // A call that was on the lost node is on probation, and waits for all copies.
            world.nodes[1].forget_calls();
        }
        world.check_budget()?;
        world.call_as_bystander(rng, actors..actors + BYSTANDERS)?;
    }
    Ok(())
}

impl World {
    fn new(rng: &mut Rng, planted: Planted) -> Self {
        let view = View {
            members: (0..rng.between(3, 5)).map(member).collect(),
            epoch: Epoch(2),
            ..View::alone(ClusterId(1), member(0))
        };
        let handler_ms = rng.pick(&[0, 20, 300]).unwrap_or_default();
        Self {
            nodes: view
                .ids()
                .map(|id| Node::new(id, &view, handler_ms, planted))
                .collect(),
            view,
            wire: BTreeMap::new(),
            delay_ms: rng.between(1, 5) * STEP_MS,
            stalled_until_ms: 0,
            called_at_ms: 0,
            now_ms: 0,
        }
    }

    /// Gives the holders of a key its offloaded record.
    fn store(&mut self, key: &Key, snapshot: &Snapshot) {
        let placement = Placement::of(&self.view);
        let holders = Vec::from_iter(placement.top(key, 1));
        for node in self
            .nodes
            .iter_mut()
            .filter(|node| holders.contains(&&node.id))
        {
            node.store(key, snapshot);
        }
    }

    fn step(&mut self) {
        let reports = Vec::from_iter(
            self.nodes
                .iter()
                .map(|node| (node.id.clone(), node.ledger.own())),
        );
        let arrived = self.wire.remove(&self.now_ms).unwrap_or_default();
        for node in &mut self.nodes {
            if self.now_ms.is_multiple_of(PING_MS) {
                reports
                    .iter()
                    .for_each(|(peer, usage)| node.ledger.on_report(peer, *usage));
            }
            let sent = node.step(self.now_ms, &arrived);
            self.wire
                .entry(self.stalled_until_ms.max(self.now_ms + self.delay_ms))
                .or_default()
                .extend(sent);
        }
        self.now_ms += STEP_MS;
    }

    fn check_budget(&self) -> Result<(), String> {
        match self.nodes.iter().find(|node| node.used() > BUDGET) {
            Some(node) => Err(format!(
                "M2: {} exceeds its budget at {}, after {:?}",
                node.id,
                self.now_ms,
                node.ledger.own()
            )),
            None => Ok(()),
        }
    }

    /// Calls one of these actors, unless the previous call is still under way.
    fn call_as_bystander(&mut self, rng: &mut Rng, actors: Range<usize>) -> Result<(), String> {
        if !self.nodes[1].has_calls() {
            let number = actors.start + rng.next_u64() as usize % actors.len();
            self.nodes[1].call(&key(number), WorkClass::Client);
            self.called_at_ms = self.now_ms;
        } else if self.now_ms > self.called_at_ms + BYSTANDER_MS_MAX {
            return Err(format!(
                "M2: a bystander has waited since {}",
                self.called_at_ms
            ));
        }
        Ok(())
    }

    fn lose_last_node(&mut self) {
        let lost = Vec::from_iter(self.nodes.pop().map(|node| node.id));
        self.install(self.view.next(&lost, None, &[]));
    }

    fn install(&mut self, view: View) {
        self.view = view;
        self.nodes
            .iter_mut()
            .for_each(|node| node.install(&self.view));
    }

    /// From `since_ms` on, the application takes nearly all memory on all nodes, which takes them
    /// beyond their budget. It frees that only if the work still makes progress much later. The
    /// links stall until then, so that many actors wait for their keepers.
    fn exhaust_memory(&mut self, since_ms: u64, progress_at: u64) {
        self.stalled_until_ms = since_ms + PING_MS;
        let is_exhausted = self.now_ms >= since_ms && progress_at < since_ms + STALL_MS_MAX / 3;
        self.nodes
            .iter_mut()
            .for_each(|node| node.is_exhausted = is_exhausted);
    }
}

fn member(number: u64) -> Member {
    Member::new(NodeId::new(format!("n{number}@h").as_str(), 1), "h:1")
}

fn key(number: usize) -> Key {
    Key::new(ActorKind(1), number.to_string())
}

/// A snapshot with the stored work of this source.
fn snapshot(state_bytes: usize, source: Option<&str>) -> Snapshot {
    let state = vec![0; state_bytes].into();
    let mark = HighWaterMark {
        error: Default::default(),
        from: key(0),
        stream: 1,
        number: 1,
        epoch: Epoch(1),
        outcome: SendOutcome::Accepted,
        result: Default::default(),
    };
    let send_state = SendState {
        marks: vec![mark],
        ..SendState::default()
    };
    Snapshot {
        content: match source {
            Some("timers") => SnapshotContent::Timed(StoredTimer::default(), state),
            _ => SnapshotContent::State(state),
        },
        send_state: (source == Some("wake-ups")).then(|| Box::new(send_state)),
        ..Snapshot::default()
    }
}

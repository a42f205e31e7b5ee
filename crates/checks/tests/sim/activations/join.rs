//! A node with an empty and slow disk joins nodes that hold twice their memory. Its repair must
//! end, and must leave the memory that clients need.

use statekeeper_harness::rng::Rng;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::memory::GROW;
use statekeeper_protocol::types::ClusterId;
use statekeeper_protocol::view::View;

use super::node::{BUDGET, Node};
use super::{World, key, member, snapshot};
use crate::sim::run::{Counts, Failure, catch_panic};

/// The longest time that the repair may take.
const REPAIR_MS_MAX: u64 = 300_000;

/// One run.
pub fn run(seed: u64, planted: Planted, _traced: bool) -> Result<Counts, Failure> {
    match catch_panic(|| simulate(&mut Rng::new(seed), planted)) {
        Ok(()) => Ok(Counts::new()),
        Err(what) => Err(Failure {
            what,
            trace: Vec::new(),
        }),
    }
}

fn simulate(rng: &mut Rng, planted: Planted) -> Result<(), String> {
    let mut world = World::new(rng, planted);
    let state_bytes = rng.between(8_000, 30_000) as usize;
    let actors = world.nodes.len() * BUDGET as usize / state_bytes;
    for number in 0..actors {
        world.store(&key(number), &snapshot(state_bytes, None));
    }
    let at = world.nodes.len();
    let joiner = member(at as u64);
    let alone = View::alone(ClusterId(2), joiner.clone());
    world.nodes.push(Node::new(&joiner.id, &alone, 0, planted));
    world.nodes[at].disk_ms = rng.between(100, 400);
    world.step();
    world.install(world.view.next(&[], Some(&joiner), &[]));
    while !world.nodes.iter().all(Node::is_repaired) {
        world.step();
        world.check_budget()?;
        world.call_as_bystander(rng, 0..actors)?;
        let usage = world.nodes[at].ledger.own();
        if usage.fixed() > usage.watermark(GROW) {
            return Err(format!("M2: the repair fills the new node: {usage:?}"));
        }
        if world.now_ms > REPAIR_MS_MAX {
            return Err("M2: the repair does not end".to_owned());
        }
    }
    Ok(())
}

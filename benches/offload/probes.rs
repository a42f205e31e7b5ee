//! Callers inside a node that record how long each of their writes waits.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use statekeeper::{Node, Server};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::load::{Clients, Stop};
use statekeeper_harness::lock;
use tokio::time::sleep;

use super::document::{Call, Document, actor, content};

/// So many callers are durable, and so many write-behind. Each has its own actor.
const CALLERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(10);
const RETRY_FOR: Duration = Duration::from_secs(120);

/// The milliseconds of the durable calls, and of the write-behind calls.
pub(super) type Waits = [Vec<f64>; 2];

#[derive(Default)]
pub(super) struct Probes {
    clients: Clients,
    waits: Arc<Mutex<Waits>>,
}

impl Probes {
    /// Starts callers of actors whose owner and keepers are all among these nodes.
    pub(super) async fn between(node: &Node, nodes: [&str; 2]) -> Res<Self> {
        let mut actors = Vec::new();
        while actors.len() < 2 * CALLERS {
            let key = format!("probe{}", rand::random::<u64>());
            let actor = node.actor::<Document>(&key).retry_for(RETRY_FOR);
            actor.call(Call::Count).await?;
            let found = node
                .whereis::<Document>(&key)
                .await?
                .ok_or("the actor is gone")?;
            let mut holders = found.keepers.iter().chain(&found.node);
            if holders.all(|name| nodes.contains(&name.short())) {
                actors.push(actor);
            }
        }
        let waits = Arc::default();
        let caller =
            |index: usize, stop| count(stop, actors[index].clone(), index % 2, Arc::clone(&waits));
        let clients = Clients::start(actors.len(), caller);
        Ok(Self { clients, waits })
    }

    /// Starts one caller that overwrites random states, without a pause.
    pub(super) fn lone_writer(node: &Node, state_bytes: usize, keys: usize) -> Self {
        let waits = Arc::default();
        let writer = |_, stop| overwrite(stop, node.clone(), state_bytes, keys, Arc::clone(&waits));
        let clients = Clients::start(1, writer);
        Self { clients, waits }
    }

    pub(super) async fn stop(&mut self) -> Res<Waits> {
        self.clients.stop().await?;
        Ok(std::mem::take(&mut lock(&self.waits)))
    }
}

/// `mode` is an index of [`Waits`].
async fn count(
    stop: Stop,
    actor: Server<Document>,
    mode: usize,
    waits: Arc<Mutex<Waits>>,
) -> Res<()> {
    let actor = if mode == 0 {
        actor
    } else {
        actor.write_behind()
    };
    while !stop.is_set() {
        let began = Instant::now();
        actor.call(Call::Count).await?;
        lock(&waits)[mode].push(began.elapsed().as_secs_f64() * 1e3);
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn overwrite(
    stop: Stop,
    node: Node,
    state_bytes: usize,
    keys: usize,
    waits: Arc<Mutex<Waits>>,
) -> Res<()> {
    while !stop.is_set() {
        let key = rand::random_range(0..keys);
        let (state, began) = (content(state_bytes, key, 1), Instant::now());
        let actor = actor(&node, key).retry_for(RETRY_FOR);
        actor.call(|to| Call::Put(state.clone(), to)).await?;
        lock(&waits)[0].push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(())
}

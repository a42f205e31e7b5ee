//! A node that counts its allocations.
//!
//! ```text
//!   prepare               ->  ready    creates the players here
//!   give COUNT IN_FLIGHT  ->  given    COUNT rewards, by IN_FLIGHT clients
//!   allocations           ->  how many there were so far
//!   address               ->  where the node listens, in JSON
//! ```

use std::alloc::System;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use statekeeper::Node;
use statekeeper::config::{Config, Millis, Timings};
use statekeeper_harness::bench::load::Clients;
use statekeeper_harness::bench::node::{serve, unknown};
use statekeeper_harness::bench::player::{Call, Player, name};
use statekeeper_harness::bench::{Res, json};
use stats_alloc::StatsAlloc;

#[cfg_attr(not(feature = "mimalloc"), global_allocator)]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

const PLAYERS: usize = 1_000;

pub(crate) async fn run(role: &[&str]) -> Res<()> {
    let ["budget", own_name] = *role else {
        return Err(unknown(role));
    };
    let mut config = Config::new(own_name);
    config.call_timeout = Duration::from_secs(60);
    // However busy the machine is, no node may be evicted.
    config.timings = Timings {
        lease: Millis(30_000),
        promise: Millis(36_000),
        suspicion: Millis(40_000),
        ..Timings::default()
    };
    let node = Node::builder(config)
        .no_disk()
        .register(Player {})
        .start()
        .await?;
    let keys: Arc<[String]> = (0..PLAYERS).map(|it| name("player", it)).collect();
    serve(&node, async |words| match *words {
        ["prepare"] => {
            for key in keys.iter() {
                node.actor::<Player>(key).call(Call::Points).await?;
            }
            Ok("ready".into())
        }
        ["give", count, in_flight] => {
            let (count, given) = (count.parse()?, Arc::default());
            let client = |_, _| give(node.clone(), keys.clone(), Arc::clone(&given), count);
            Clients::start(in_flight.parse()?, client).join().await?;
            Ok("given".into())
        }
        ["allocations"] => json(&allocations()),
        ["address"] => json(&node.addr()),
        _ => Err(unknown(words)),
    })
    .await
}

/// One client. It rewards the players in turn, until all clients have given `count` rewards.
async fn give(node: Node, keys: Arc<[String]>, given: Arc<AtomicUsize>, count: usize) -> Res<()> {
    loop {
        let number = given.fetch_add(1, Relaxed);
        if number >= count {
            return Ok(());
        }
        let player = node.actor::<Player>(&keys[number % PLAYERS]);
        player.call(|to| Call::Reward(1, to)).await?;
    }
}

/// How many allocations this process has made.
pub(crate) fn allocations() -> usize {
    let stats = ALLOCATOR.stats();
    stats.allocations + stats.reallocations
}

//! Rewards per second, with everything of the protocol on, beside what else there is: measured in one run, in turn.
//!
//! ```text
//!   this process ──orders──▶ bench_node1 ⇄ bench_node2, bench_node3     one backup; the clients are in the first
//!               ├──────────▶ pair_node1  ⇄ pair_node2,  pair_node3      the same with two backups
//!               ├──────────▶ thread_node1 ⇄ thread_node2, thread_node3  the same with one thread in each node
//!               ├──────────▶ naive owner ⇄ naive keepers                ractor_cluster alone
//!               └──────────▶ erl owner   ⇄ erl keepers, twice           plain, and batched by hand; if `erl` is here
//! ```
//!
//! All processes are on loopback; those that are not measured are idle. Clients ask in closed loop. Each figure is a
//! median of the rounds, and each round has new processes: how one lies in memory makes it faster or slower by a tenth, as
//! long as it lives. At the end of each every total is checked: a lost or doubled reward fails the bench.
//!
//! `alloc` is the allocations of all processes of the path together, per reward. Counting them costs time, so that the
//! bench `allocations` does that, in a short run of its own, when `--allocations` is given.
//!
//! `cpu` is the time of all processes of the path together, `wire` the bytes on loopback in both directions with the
//! headers of TCP and IP, both per reward.
//!
//! # What bounds it
//!
//! Memory: 10,000 players do not fit into the caches, and a reward touches about a dozen lines of its player, three times. What
//! paid for itself:
//!
//! | what | gain | where |
//! | --- | --- | --- |
//! | a part reads ahead what the next 64 steps will touch | a sixth more rewards | `src/protocol/engine/slots/prefetch.rs` |
//! | the task that has a call runs the handler | rewards of idle players take a third of the time | `src/actors/server_slot.rs` |
//! | one task runs the players that a round of their part has calls for | half as many more where any node is asked | `src/actors/runner.rs` |
//! | the frames of all parts to one peer leave together | a third more rewards with 64 in flight, a sixth with 1,024 | `src/net/groups.rs` |
//! | the reader of a few frames runs the parts | a third more rewards with 64 in flight | `src/actors/runner.rs` |
//! | a node says which of its requests are over | 90 bytes on the wire instead of 450 | `src/protocol/ring.rs` |
//! | short calls, replies and states are in their values | three allocations less | `src/protocol/blob.rs` |
//!
//! With 64 in flight, a packet carries 16 rewards, and costs its sender 24 us. Half of the time is spent in the client's node, in
//! some hundred functions of which none takes more than a fiftieth. A node with one thread is not faster. Two changes were tried
//! against small packets, and cost a tenth of the rate: the reader of answers runs the parts again after the clients have asked
//! again, and a part waits as long as more clients come.
//!
//! Two clusters of the same program differ by up to a tenth as long as they live. So a comparison starts new ones several times, and
//! measures old and new in turn.
//!
//! `cargo bench --bench cluster [-- --json] [--seconds N] [--repeat N] [--in-flight N,N] [--paths NAME,NAME]
//! [--allocations] [--plot FILE.svg]`

mod drive;
mod naive;
mod node;
mod report;
#[path = "../support/mod.rs"]
#[allow(dead_code, reason = "the other benches use more of it")]
mod support;
mod system;

use std::process::ExitCode;

/// Many small states and messages, as in the program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    support::main(drive::play, drive::drive)
}

/// Nobody counts here, since counting costs time.
fn allocations() -> String {
    "-".to_owned()
}

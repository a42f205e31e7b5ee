//! Measures throughput and latency with the full protocol, beside the alternatives. All are
//! measured in turn in one run.
//!
//! ```text
//!   this process
//!     ├─▶ bench_node1 ⇄ bench_node2, bench_node3     one backup; the clients are in the first
//!     ├─▶ pair_node1  ⇄ pair_node2,  pair_node3      the same with two backups
//!     ├─▶ thread_node1 ⇄ thread_node2, thread_node3  the same with one thread in each node
//!     ├─▶ naive owner ⇄ naive keepers                ractor_cluster alone
//!     └─▶ erl owner   ⇄ erl keepers, twice           plain, and batched by hand; needs `erl`
//! ```
//!
//! All processes are on loopback, and are idle while another system is measured. Clients run in a
//! closed loop. Each figure is the median of the rounds. Each round has new processes, because
//! memory layout makes a process up to a tenth faster or slower for its whole lifetime. After each
//! round every total is checked: a lost or duplicated reward fails the bench.
//!
//! `alloc` is the allocations of all processes of the path together, per reward. Counting them
//! costs time, so with `--allocations` the bench `allocations` does it in a short, separate run.
//!
//! `cpu` is the CPU time of all processes of the path together. `wire` is the bytes on loopback in
//! both directions, with TCP and IP headers. Both are per reward.
//!
//! # What limits throughput
//!
//! Memory access: 10,000 players do not fit into the CPU caches, and a reward touches about a dozen
//! cache lines of its player, three times. These optimizations paid off:
//!
//! | what | gain | where |
//! | --- | --- | --- |
//! | a shard prefetches what the next 64 steps will touch | a sixth more rewards | `src/protocol/engine/slots/prefetch.rs` |
//! | the calling task runs the handler | rewards of idle players take a third of the time | `src/runtime/server/slot/mod.rs` |
//! | one task runs all players that a round of their shard has calls for | 50 % more rewards when any node is called | `src/runtime/shard/runner.rs` |
//! | the frames of all shards to one peer are coalesced | a third more rewards with 64 in flight, a sixth with 1,024 | `src/net/framing/coalesce.rs` |
//! | the reader of a few frames runs the shards | a third more rewards with 64 in flight | `src/runtime/shard/runner.rs` |
//! | a node reports which of its requests are complete | 90 bytes on the wire instead of 450 | `src/protocol/dedup/mod.rs` |
//! | short calls, replies and states are stored inline | three fewer allocations | `src/protocol/blob.rs` |
//!
//! With 64 in flight, a packet carries 16 rewards, and costs its sender 24 us. Half of the time is
//! spent in the client's node, in several hundred functions of which none takes more than 2 %. A
//! node with one thread is not faster. Two attempts to batch small packets cost a tenth of the
//! rate: the reader of replies runs the shards again after the clients have sent new requests, and
//! a shard waits as long as more clients arrive.
//!
//! Two clusters of the same build differ by up to a tenth for their whole lifetime. So a comparison
//! starts new ones several times, and measures old and new in turn.
//!
//! `cargo bench --bench cluster [-- --json] [--seconds N] [--repeat N] [--in-flight N,N] [--paths
//! NAME,NAME] [--allocations] [--plot FILE.svg]`

mod allocations;
mod drive;
mod naive;
mod node;
mod path;
mod report;
#[path = "../support/mod.rs"]
#[allow(dead_code, reason = "the other benches use more of it")]
mod support;
mod system;

use std::process::ExitCode;

/// The allocator of the binary, which suits many small states and messages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    support::main(drive::run_role, drive::drive)
}

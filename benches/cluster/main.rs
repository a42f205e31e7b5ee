//! Measures throughput and latency with the full protocol, beside the alternatives. All are
//! measured in turn in one run.
//!
//! ```text
//!   this process
//!     ├─▶ bench_node1 ⇄ bench_node2, bench_node3     one backup; the clients are in the first
//!     ├─▶ pair_node1  ⇄ pair_node2,  pair_node3      the same with two backups
//!     ├─▶ thread_node1 ⇄ thread_node2, thread_node3  the same with one thread in each node
//!     ├─▶ clients ─▶ Redis ⇄ its replica            needs `redis-server`
//!     ├─▶ naive owner ⇄ naive keepers                ractor_cluster alone
//!     └─▶ erl owner   ⇄ erl keepers, twice           plain, and batched by hand; needs `erl`
//! ```
//!
//! All processes are on loopback, and are idle while another system is measured. Clients run in a
//! closed loop. Each figure is the median of the rounds. Each round has new processes, because
//! memory layout makes a process up to a tenth faster or slower for its whole lifetime. After each
//! round every total is checked: a lost or duplicated reward fails the bench.
//!
//! In the paths `everywhere` and `mixed`, all three nodes have clients. Their latencies are those
//! of the first node.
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
//! cache lines of its player, three times. So a shard prefetches what its next steps will touch
//! (`crates/protocol/src/engine/slots/prefetch.rs`).
//!
//! With few requests in flight, packets are small, and the cost per packet dominates. So the frames
//! of all shards to one peer are coalesced (`src/net/framing/coalesce.rs`). Delaying a frame until
//! more clients have sent their requests costs more than the larger packet saves.
//!
//! # Usage
//!
//! To compare two builds, start new clusters of both several times, and measure them in turn.
//!
//! ```text
//!   cargo bench --bench cluster [-- --json] [--seconds N] [--repeat N] [--in-flight N,N]
//!     [--paths NAME,NAME] [--allocations] [--plot FILE.svg]
//! ```

mod allocations;
mod drive;
#[path = "../harness/mod.rs"]
#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;
mod naive;
mod node;
mod path;
mod profile;
mod redis;
mod report;
mod system;

use std::process::ExitCode;

/// The allocator of the binary, which suits many small states and messages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    harness::main(drive::run_role, drive::drive)
}

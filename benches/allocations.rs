//! Measures allocations per reward: the systems of the bench `cluster`, with a counting allocator.
//!
//! Counting costs time, since all threads contend for the same counters. So the rates are not those
//! of the product.
//!
//! `cargo bench --bench allocations [-- --json] [--seconds N] [--repeat N] [--in-flight N,N]`

#[path = "cluster/drive.rs"]
mod drive;
#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;
#[path = "cluster/naive.rs"]
mod naive;
#[path = "cluster/node.rs"]
mod node;
#[path = "cluster/path.rs"]
mod path;
#[path = "cluster/profile.rs"]
mod profile;
#[path = "cluster/redis.rs"]
mod redis;
#[path = "cluster/report.rs"]
mod report;
#[path = "cluster/system.rs"]
mod system;

use std::process::ExitCode;

mod allocations {
    use std::alloc::System;

    use stats_alloc::StatsAlloc;

    #[global_allocator]
    static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

    /// The number of allocations so far.
    pub(crate) fn count() -> String {
        let stats = ALLOCATOR.stats();
        (stats.allocations + stats.reallocations).to_string()
    }
}

fn main() -> ExitCode {
    harness::main(drive::run_role, drive::drive)
}

//! The global allocator: mimalloc, as in the binary; the system's, as in most programs; or one that
//! counts allocations.
//!
//! Counting costs time, since all threads contend for the same counters. So variables choose the
//! allocator at compile time. When they change, cargo rebuilds only this program.

use std::alloc::System;
use std::process::Command;

use mimalloc::MiMalloc;
use stats_alloc::StatsAlloc;

/// If this variable is set during the build, allocations are counted.
pub(crate) const SWITCH: &str = "STATEKEEPER_BENCH_COUNTS";
pub(crate) const IS_COUNTING: bool = option_env!("STATEKEEPER_BENCH_COUNTS").is_some();

/// If this variable is set during the build, the system allocator is used.
const IS_SYSTEM: bool = option_env!("STATEKEEPER_BENCH_SYSTEM_ALLOCATOR").is_some();

type Chosen = Switches<IS_COUNTING, IS_SYSTEM>;

#[cfg_attr(not(feature = "mimalloc"), global_allocator)]
static ALLOCATOR: <Chosen as Choice>::Allocator = Chosen::NEW;

/// The number of allocations so far, if they are counted.
pub(crate) fn count() -> Option<usize> {
    Chosen::count(&ALLOCATOR)
}

/// The command that builds this program with the counting allocator, and runs the benchmark
/// `allocations`. Further arguments are its options.
pub(crate) fn counting_build() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["bench", "--quiet", "--", "allocations"]);
    cargo
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env(SWITCH, "1");
    // Cargo has set these for this process. The build script of ring watches them, so they would
    // rebuild the library.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo
}

/// Maps constants to a type, since `cfg` cannot read a variable.
trait Choice {
    type Allocator;
    const NEW: Self::Allocator;

    fn count(_: &Self::Allocator) -> Option<usize> {
        None
    }
}

struct Switches<const IS_COUNTING: bool, const IS_SYSTEM: bool>;

impl Choice for Switches<false, false> {
    type Allocator = MiMalloc;
    const NEW: MiMalloc = MiMalloc;
}

impl Choice for Switches<false, true> {
    type Allocator = System;
    const NEW: System = System;
}

impl<const IS_SYSTEM: bool> Choice for Switches<true, IS_SYSTEM> {
    type Allocator = StatsAlloc<System>;
    #[allow(clippy::declare_interior_mutable_const, reason = "one static uses it")]
    const NEW: StatsAlloc<System> = StatsAlloc::system();

    fn count(allocator: &StatsAlloc<System>) -> Option<usize> {
        let stats = allocator.stats();
        Some(stats.allocations + stats.reallocations)
    }
}

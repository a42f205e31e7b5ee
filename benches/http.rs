//! Measures the overhead of the HTTP API on calls that do not use it. Each node counts and times
//! its calls, and its metrics are scraped twice a second. One node is polled as often for the
//! vitals of all members, as by an open dashboard. `harness/pairs.rs` describes the method.
//!
//! `cargo bench --bench http [-- --pairs N] [--players N] [--in-flight N,N] [--seconds N]
//! [--control]`

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::process::ExitCode;

use harness::fleet::Mode;
use harness::options::Options;
use harness::{Res, pairs};

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    harness::main(harness::node::run_role, drive)
}

fn drive() -> Res<()> {
    let mode = |has_http| Mode {
        shared: true,
        has_http,
        ..Mode::default()
    };
    let options = Options::parse(&pairs::OPTIONS, &["--control"])?;
    pairs::compare(&options, [false, true].map(mode), "the HTTP API")
}

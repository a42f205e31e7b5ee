//! Measures the overhead of the HTTP API on calls that do not use it. Each node counts and times
//! its calls, and its metrics are scraped twice a second. One node is polled as often for the
//! vitals of all members, as by an open dashboard. `bench/pairs.rs` describes the method.
//!
//! `cargo bench -- http [--pairs N] [--players N] [--in-flight N,N] [--seconds N] [--control]`

use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player_node::Settings;
use statekeeper_harness::bench::{Res, pairs};

pub(crate) fn run() -> Res<()> {
    let options = Options::parse(pairs::OPTIONS, "--control")?;
    let without = Settings::new(true);
    let with = Settings {
        has_http: true,
        ..without
    };
    pairs::compare(&options, [without.role(), with.role()], "the HTTP API")
}

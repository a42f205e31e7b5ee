//! Measures allocations per reward: the systems of the benchmark `cluster`, with a counting
//! allocator. Counting costs time, so the rates are not those of the product.
//!
//! It has the options of `cluster`. It builds this program again, unless the variable is set:
//!
//! `STATEKEEPER_BENCH_COUNTS=1 cargo bench -- allocations [OPTIONS]`

use statekeeper_harness::bench::{Res, options};

use crate::{allocator, cluster};

pub(crate) fn run() -> Res<()> {
    if allocator::IS_COUNTING {
        return cluster::run();
    }
    let mut cargo = allocator::counting_build();
    match cargo.args(options::arguments().skip(1)).status()?.success() {
        true => Ok(()),
        false => Err("the build that counts allocations failed".into()),
    }
}

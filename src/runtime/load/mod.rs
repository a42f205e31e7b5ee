//! Measures the load of a node, and acts on it. The members exchange their loads in pings.
//!
//! | file | job |
//! | --- | --- |
//! | `sampler.rs` | sums the counters of the shards |
//! | `memory.rs` | memory admission control |
//! | `budget.rs` | the memory budget, which follows the container's limit |
//! | `cgroup.rs` | measures the child processes and the tmpfs of the container |
//! | `heap.rs` | decides when and how the free pages of the heap return to the kernel |
//! | `glibc.rs` | returns them |
//! | `rebalancer.rs` | decides when actors move, and how many |
//! | `job_mover.rs` | picks the actors that move because their jobs wait |

pub(crate) mod budget;
mod cgroup;
mod glibc;
mod heap;
mod job_mover;
pub(crate) mod memory;
pub(crate) mod rebalancer;
pub(crate) mod sampler;

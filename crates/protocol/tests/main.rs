//! Model checks, deterministic simulation of whole clusters, and messages that no correct node
//! sends. No real node runs in this process, so its hash tables keep their fixed seed, and a seed
//! reproduces its run.

/// The models allocate for every state, which is faster with this allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod hostile;
mod model;
mod sim;
mod simulation;
mod support {
    pub(crate) mod depth;
    pub(crate) mod rng;
}

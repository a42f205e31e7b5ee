//! The tests of the protocol alone: model checks, deterministic simulation of whole clusters, and
//! messages that no correct node sends. A real node seeds the hash tables of its process with a
//! secret, which changes their order. So these tests have their own binary without nodes, in which
//! a seed reproduces its run.

#[path = "../support"]
mod support {
    pub(crate) mod depth;
    pub(crate) mod rng;
}

/// The models allocate for every state, which is faster with this allocator.
#[cfg(feature = "cli")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod hostile;
mod model;
mod sim;
mod simulation;

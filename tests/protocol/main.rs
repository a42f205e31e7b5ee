//! The tests of the protocol alone: model checks, deterministic simulation of whole clusters, and
//! messages that no correct node sends. A real node seeds the hash tables of its process with a
//! secret, which changes their order. So these tests have their own binary without nodes, in which
//! a seed reproduces its run.

#[path = "../support"]
mod support {
    pub(crate) mod depth;
    pub(crate) mod rng;
}

mod hostile;
mod model;
mod sim;
mod simulation;

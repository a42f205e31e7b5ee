//! The tests of the protocol alone: models, whole clusters in virtual time, and messages that nobody sends. A real node gives the tables
//! of its process a secret, which changes their order. So these tests have a program without nodes, and a seed gives the same run again.

mod support {
    pub(crate) mod depth;
    pub(crate) mod dice;
}

mod hostile;
mod model;
mod model_data;
mod model_disks;
mod model_ids;
mod model_lease;
mod model_outage;
mod model_part;
mod model_views;
mod model_waves;
mod model_whole;
mod sim;
mod simulation;
mod whole;

//! The containers of a part. They make its steps fast, and have no rules of the protocol. `naive` has plain versions of the
//! larger ones, and tests compare the two, input by input.

pub(crate) mod bases;
pub(crate) mod index;
pub(crate) mod lagging;
#[cfg(test)]
mod naive;
pub(crate) mod peer_requests;
pub(crate) mod queue;
pub(crate) mod table;
pub(crate) mod timers;

//! The send path of a link: frame format, queueing, coalescing, and writing to the socket.

pub(crate) mod coalesce;
pub(crate) mod frames;
pub(crate) mod outgoing;
mod queue;
#[cfg(feature = "ractor_cluster")]
pub(crate) mod stream;

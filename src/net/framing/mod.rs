//! The send path of a link: frame format, queueing, coalescing, and writing to the socket.
//!
//! | file | job |
//! | --- | --- |
//! | `frames.rs` | the frame format, which the receive path shares |
//! | `queue.rs` | batching, fragmentation and flow control |
//! | `coalesce.rs` | decides which frames of the shards leave together |
//! | `pace.rs` | decides how many such groups are in flight |
//! | `outgoing.rs` | decides which thread writes to the socket, and when |
//! | `stream.rs` | an ordered byte stream beside the frames, for the ractor tunnel |

pub(crate) mod coalesce;
pub(crate) mod frames;
pub(crate) mod outgoing;
mod pace;
mod queue;
#[cfg(feature = "ractor_cluster")]
pub(crate) mod stream;

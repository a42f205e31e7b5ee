//! One part of the key space at one node.

mod exchange;
mod frame;
mod keys;
mod outbox;
mod pace;

pub use exchange::{Exchange, Out};
pub use frame::{Copies, FRAME_BYTES, FrameWriter, Head, Read, Taken};
pub use outbox::Outbox;

//! The API for events. `protocol/src/history/` has their rules.
//!
//! | file | job |
//! | --- | --- |
//! | `emit.rs` | what an actor type declares, and how a handler emits an event |
//! | `event.rs` | what readers get: events, and errors |
//! | `source.rs` | sends the queries of readers |
//! | `events.rs` | the handle that reads pages of the past |
//! | `stream.rs` | the live stream, and the task that fills a node's feed |
//! | `pages.rs` | the built-in actor types that hold archived pages |

pub(crate) mod emit;
pub(crate) mod event;
pub(crate) mod events;
pub(crate) mod pages;
mod source;
mod stream;

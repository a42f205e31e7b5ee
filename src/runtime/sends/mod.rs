//! The sender's side of reliable sends. `runtime/actor/sends.rs` has the receiver's side, and
//! `protocol/src/sends/` the rules.
//!
//! | file | job |
//! | --- | --- |
//! | `outbox.rs` | prepares a handler's sends for the commit |
//! | `courier.rs` | drives the courier, which delivers them |
//! | `state.rs` | what a node shares with its courier |
//! | `waiting_pages.rs` | limits the memory of the pages in all outboxes |

pub(crate) mod courier;
pub(crate) mod outbox;
pub(crate) mod state;
pub(crate) mod waiting_pages;

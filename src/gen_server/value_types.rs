//! The types of an actor type's events and replies, type-erased for the checks of a deploy.

use std::fmt;

use serde::de::DeserializeOwned;

use crate::stored::shapes::{self, Shapes};

/// The value of [`GenServer::EVENTS`](crate::GenServer::EVENTS).
#[derive(Clone, Copy)]
pub struct EventType {
    pub(crate) version: u32,
    pub(crate) has_migration: fn() -> bool,
    pub(crate) shapes: fn() -> Shapes,
    /// Checks that a stored event is readable.
    pub(crate) check: fn(&[u8]) -> Result<(), String>,
}

/// An entry of [`GenServer::REPLIES`](crate::GenServer::REPLIES).
#[derive(Clone, Copy)]
pub struct ReplyType {
    pub(crate) call: &'static str,
    pub(crate) shapes: fn() -> Shapes,
}

impl ReplyType {
    /// The entry for the call with this name, which is answered with a `T`.
    pub const fn of<T: DeserializeOwned>(call: &'static str) -> Self {
        let shapes = shapes::of::<T>;
        Self { call, shapes }
    }
}

impl fmt::Debug for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventType").finish_non_exhaustive()
    }
}

impl fmt::Debug for ReplyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplyType").field(&self.call).finish()
    }
}

//! The deletion of one actor, as a call or as a send.

use std::fmt;
use std::pin::Pin;
use std::task::{self, Poll};

use futures_util::future::BoxFuture;

use crate::error::CallError;
use crate::protocol::sends::SendOptions;

use super::raw_handle::RawHandle;
use super::send::Sent;
use super::{Context, GenServer};

/// Stands for the call of a deletion in listings and exports. No receiver reads it.
const SHOWN_CALL: &str = "delete";

/// The deletion of one actor: see [`Server::delete`](crate::Server::delete). Await it to learn
/// whether the actor existed, or [send](Self::send) it.
#[must_use = "a deletion does nothing until it is awaited or sent"]
pub struct Deletion<'a> {
    actor: &'a RawHandle,
    /// None until the first poll.
    call: Option<BoxFuture<'a, Result<bool, CallError>>>,
}

impl<'a> Deletion<'a> {
    pub(super) fn new(actor: &'a RawHandle) -> Self {
        Self { actor, call: None }
    }

    /// Deletes the actor exactly once, if the running handler succeeds. Like any
    /// [send](Context::send), it comes after this actor's earlier sends to the receiver, and before
    /// its later ones. An awaited deletion could overtake a send, which would revive the receiver.
    ///
    /// ```
    /// # use statekeeper::{CallError, Context, GenServer};
    /// # fn close<User: GenServer, Inbox: GenServer>(cx: &Context<User>) -> Result<(), CallError> {
    /// cx.actor::<Inbox>(cx.key()).delete().send(cx)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The key is invalid. Or [`CallError::OtherRelease`], while a member runs an earlier release.
    pub fn send<S: GenServer>(self, cx: &Context<S>) -> Result<Sent<'_, S>, CallError> {
        if !cx.transport().conditions().knows_holds_and_deletions() {
            return Err(cx.given(CallError::OtherRelease));
        }
        let mut send = cx.queued(
            self.actor.spec.name,
            &self.actor.name,
            &SHOWN_CALL.to_owned(),
        )?;
        send.options = Some(Box::new(SendOptions {
            deletes: true,
            ..self.actor.send_options()
        }));
        Ok(cx.push_send(send))
    }
}

impl Future for Deletion<'_> {
    type Output = Result<bool, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Self::Output> {
        let actor = self.actor;
        let call = self.call.get_or_insert_with(|| Box::pin(actor.delete()));
        call.as_mut().poll(cx)
    }
}

impl fmt::Debug for Deletion<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Deletion").field(&self.actor.name).finish()
    }
}

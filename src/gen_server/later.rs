//! The API with which a handler defers its reply, and a later one gives it. The rule is in
//! `protocol/src/later_replies.rs`.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::PoisonError;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::call;
use crate::encoding::hidden_null::{HIDDEN_NULL, has_hidden_null};
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::dedup::REMEMBERED_MS;
use crate::protocol::later_replies::ReplyTicket;
use crate::util::clock;
use crate::util::sync::lock;

use super::{Answer, BoxError, Context, GenServer, ReplyTo};

/// A ticket has only so many bits, so that tools for JSON do not round it in an export.
const TICKET_BITS: u32 = 53;

/// What a method returns in place of its reply: see [`Context::later`].
///
/// `T` is what the caller gets. In a block with the attribute `actor`, write only the type of the
/// value, as in `Reply<Later<Bid>, Refused>`. The attribute then makes `T` the whole reply,
/// `Result<Bid, Refused>`.
#[must_use = "the caller waits only if the method returns this"]
pub struct Later<T>(Pending<T>);

/// The handle with which a later method gives the reply `T`: see [`Context::later`].
///
/// It is an ordinary value. It can wait in the state or in a table, or be an argument of a timer, a
/// job, or the call that takes the result of a send. Only its own actor can reply with it.
#[doc(alias = "From", alias = "deferred reply")]
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
#[cfg_attr(
    feature = "openapi",
    derive(schemars::JsonSchema),
    schemars(
        bound = "",
        rename = "PendingReply",
        description = "A reply that is not given yet."
    )
)]
pub struct Pending<T> {
    ticket: u64,
    deadline_ms: u64,
    /// Some bits of the hash of the actor's type and key.
    actor: u32,
    #[serde(skip)]
    of: PhantomData<fn(T) -> T>,
}

impl<G: GenServer> Context<G> {
    /// Lets this method end without its reply, like `noreply` in a `gen_server`. Return the
    /// [`Later`], and pass the [`Pending`] to the method that will [reply](Pending::reply). The
    /// actor handles other calls meanwhile. The caller just waits, also through a failover.
    ///
    /// ```
    /// use statekeeper::{CallError, Context, Later, Pending};
    ///
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Lobby(Option<(String, Pending<String>)>);
    ///
    /// #[statekeeper::actor(name = "lobby")]
    /// impl Lobby {
    ///     /// Replies with the name of the opponent.
    ///     fn join(&mut self, cx: &Context<Self>, me: String) -> Result<Later<String>, CallError> {
    ///         let (later, pending) = cx.later();
    ///         match self.0.take().filter(|(_, first)| cx.now() < first.deadline()) {
    ///             Some((name, first)) => {
    ///                 first.reply(cx, &me)?;
    ///                 pending.reply(cx, &name)?;
    ///             }
    ///             None => self.0 = Some((me, pending)),
    ///         }
    ///         Ok(later)
    ///     }
    /// }
    /// ```
    ///
    /// This method's change commits now, and no later reply undoes it. If the method refuses or
    /// fails, its caller learns that at once, and the handle does nothing. The same holds for the
    /// handle if nobody waits, as in a send, a cast or a timer.
    ///
    /// The caller waits within its own [timeout](crate::Server::timeout). A retry with the same
    /// [id](crate::Server::with_id) waits for the same reply, and does not run the method again.
    /// The reply has a deadline, which is five minutes from now. At that time, or when the actor is
    /// deleted, the caller gets [`CallError::Abandoned`]. An export or a backup has no pending
    /// replies, so restored handles do nothing.
    ///
    /// The call fails, and changes nothing, in these cases:
    ///
    /// - A handler awaits it, or [`send_with_result`](Self::send_with_result) has made it. Both
    ///   could deadlock, since they would hold up the work that leads to the reply. A job may wait.
    /// - The actor has [`PENDING_REPLIES_MAX`](crate::PENDING_REPLIES_MAX) pending replies:
    ///   [`CallError::Overloaded`].
    /// - A member runs an earlier release of this crate: [`CallError::OtherRelease`].
    #[doc(alias = "noreply", alias = "defer")]
    pub fn later<T>(&self) -> (Later<T>, Pending<T>) {
        self.later_within(Duration::from_millis(REMEMBERED_MS))
    }

    /// Like [`later`](Self::later), with a deadline that is this time from now.
    pub fn later_within<T>(&self, time: Duration) -> (Later<T>, Pending<T>) {
        let transport = self.transport();
        let pending = Pending {
            ticket: transport.random() as u64 % (1 << TICKET_BITS),
            deadline_ms: transport.now_ms().saturating_add(clock::ms_of(time)),
            actor: self.key.hash() as u32,
            of: PhantomData,
        };
        (Later(pending), pending)
    }

    /// Takes the later replies that the handler has given.
    pub(crate) fn take_given_replies(&mut self) -> BTreeMap<ReplyTicket, Blob> {
        let given = self.given_replies.get_mut();
        std::mem::take(given.unwrap_or_else(PoisonError::into_inner))
    }
}

impl<T> Pending<T> {
    /// From this time on, the handle does nothing. So the state need not keep it.
    pub fn deadline(&self) -> SystemTime {
        clock::from_ms(self.deadline_ms)
    }
}

impl<T: Serialize> Pending<T> {
    /// Gives the reply, if the running handler succeeds. It commits with the handler's change.
    /// Only the first reply counts, and none after the deadline.
    ///
    /// An `Err` is a reply like any other. It rolls nothing back, so undo the first method's change
    /// yourself. Over HTTP it has its usual status, and the outcome `done`.
    ///
    /// The replies of one handler may have 2 MiB together. A reply waits for its caller until the
    /// deadline, unless later ones need its space. A deleted actor keeps it for five minutes, like
    /// the ids of its calls.
    ///
    /// # Errors
    /// The handle belongs to another actor, or the reply cannot be serialized.
    pub fn reply<G: GenServer>(&self, cx: &Context<G>, reply: &T) -> Result<(), CallError> {
        if cx.transport().now_ms() >= self.deadline_ms {
            return Ok(());
        }
        if self.actor != cx.key.hash() as u32 {
            let advice = "a pending reply belongs to another actor; send it back to that one";
            return Err(CallError::Invalid(advice.to_owned()));
        }
        let outcome = call::answered(reply).map_err(|error| cx.given(error))?;
        if has_hidden_null(reply, &outcome) {
            return Err(CallError::Codec(format!("the reply: {HIDDEN_NULL}")));
        }
        let ticket = ReplyTicket(self.ticket);
        lock(&cx.given_replies).entry(ticket).or_insert(outcome);
        Ok(())
    }
}

impl<T> ReplyTo<T> {
    /// Lets the caller wait for a [later reply](Context::later).
    ///
    /// ```
    /// # use statekeeper::{Answer, BoxError, Context, GenServer, Pending, ReplyTo};
    /// # fn wait<G: GenServer>(cx: &Context<G>, to: ReplyTo<u64>, waiting: &mut Vec<Pending<u64>>)
    /// # -> Result<Answer, BoxError> {
    /// let (later, pending) = cx.later();
    /// waiting.push(pending);
    /// to.reply_later(later)
    /// # }
    /// ```
    ///
    /// # Errors
    /// None so far. The type is that of [`reply`](Self::reply).
    pub fn reply_later(self, Later(pending): Later<T>) -> Result<Answer, BoxError> {
        let mut answer = Answer::NONE;
        answer.outcome = call::deferred(ReplyTicket(pending.ticket), pending.deadline_ms);
        Ok(answer)
    }
}

impl<T> Clone for Pending<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Pending<T> {}

impl<T> PartialEq for Pending<T> {
    fn eq(&self, other: &Self) -> bool {
        self.ticket == other.ticket
    }
}

impl<T> Eq for Pending<T> {}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pending").field(&self.ticket).finish()
    }
}

impl<T> fmt::Debug for Later<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Later").field(&self.0.ticket).finish()
    }
}

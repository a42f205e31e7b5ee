//! The API with which a client subscribes to an actor's changes.

use std::mem;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::call::mode::CallMode;
use crate::call::shared_reads::ReadId;
use crate::call::{self, Operation, Version};
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Request, RequestKind};
use crate::protocol::types::KeyRef;
use crate::trace::Trace;

use super::handle::Server;
use super::raw_handle::{RawHandle, decode_reply};
use super::{GenServer, ReplyTo, retry};

/// After this many `Loop` errors for one answer, the deadlock counts as real, not as a chance
/// collision.
const LOOPS_MAX: u32 = 10;

/// Builds the request of a follower for a call chain.
type RequestBuilder = Box<dyn FnMut(&RawHandle, &[u64]) -> Result<Request, CallError> + Send>;

/// Whose equal reads a follower joins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadScope {
    Caller,
    AllCallers,
}

impl<G: GenServer> Server<G> {
    /// A stream of answers to a call: one now, and a new one after each change of the actor,
    /// whichever nodes are lost meanwhile. The stream ends as soon as this node begins to leave, so
    /// a web server with open streams can shut down in time.
    ///
    /// ```no_run
    /// use futures_util::TryStreamExt;
    /// # use statekeeper::{CallError, GenServer, Node, ReplyTo};
    /// # enum Call { Free(ReplyTo<Vec<u32>>) }
    ///
    /// # async fn run<Hall: GenServer<Call = Call>>(node: Node) -> Result<(), CallError> {
    /// let mut lists = node.actor::<Hall>("opera").follow(Call::Free);
    /// while let Some(free) = lists.try_next().await? {
    ///     println!("{} seats are free", free.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The stream calls only when it is polled: changes are coalesced for a slow reader, and
    /// nothing piles up. Two answers in a row can be equal. The call must change neither state nor
    /// timers, or it follows its own changes forever. It has no id.
    ///
    /// The streams of a node share equal calls: those with the same arguments and timeout. Callers
    /// share one only if its handler does not ask for the [caller](crate::Context::caller).
    /// Different calls take turns, so that they do not fill the mailbox. The wait for a turn has no
    /// timeout. The first answer is from a call that began after the first poll. A handler that
    /// follows makes its own calls.
    ///
    /// The owner sends one notification to each node, however many streams that node has. An actor
    /// with followers is passivated only if memory is short.
    ///
    /// # Errors
    /// The stream retries while an error is [temporary](CallError::is_temporary). Any other error
    /// is its last item, and so is [`CallError::Loop`] after ten tries. A
    /// [refusal](ReplyTo::refuse) is an answer, so a stream can follow an actor that does not exist
    /// yet, or no longer exists. A call that replies [may create](GenServer::CREATED_BY_READS) the
    /// actor, even after a deletion.
    #[doc(alias = "subscribe", alias = "watch")]
    pub fn follow<T: DeserializeOwned + Send + 'static>(
        &self,
        mut ask: impl FnMut(ReplyTo<T>) -> G::Call + Send + 'static,
    ) -> BoxStream<'static, Result<T, CallError>> {
        self.raw.follow_with(
            Box::new(move |actor, waiting| actor.encode(None, waiting, &ask(ReplyTo::NOBODY))),
            |_, reply| decode_reply(&reply),
        )
    }

    /// Waits until the actor has a later version than `since`, and stores that version in `since`.
    /// So a loop of this and a call misses no change, whichever nodes are lost meanwhile. Several
    /// changes may be coalesced into one.
    ///
    /// The first wait, with [`Version::default`], ends at once. An actor that has moved to another
    /// node also counts as changed.
    ///
    /// ```no_run
    /// # use statekeeper::{CallError, GenServer, ReplyTo, Server, Version};
    /// # async fn follow<Room: GenServer>(
    /// #     room: Server<Room>,
    /// #     lines_after: fn(usize, ReplyTo<Vec<String>>) -> Room::Call,
    /// # ) -> Result<(), CallError> {
    /// let (mut seen, mut count) = (Version::default(), 0);
    /// loop {
    ///     room.changed(&mut seen).await?;
    ///     for line in room.call(|to| lines_after(count, to)).await? {
    ///         println!("{line}");
    ///         count += 1;
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// The key is invalid, or this node is leaving. While the node cannot answer, this waits.
    pub async fn changed(&self, since: &mut Version) -> Result<(), CallError> {
        let mut versions = self.raw.transport.versions(self.raw.key()?)?;
        *since = later(&mut versions, *since).await?;
        Ok(())
    }

    /// Reads the state for a follower: see [`shared_read`](RawHandle::shared_read).
    #[cfg(feature = "http")]
    pub(crate) async fn shared_state(
        &self,
        needed: Option<Version>,
    ) -> Result<Option<G::State>, CallError> {
        let request = (self.raw.key()?, call::state());
        let actor = self.raw.for_reads();
        let reply = actor
            .shared_read(request, needed, ReadScope::Caller)
            .await?;
        self.decode_state(decode_reply(&reply)?).await
    }
}

impl RawHandle {
    /// A version that includes all changes until now. `node` is this node.
    #[cfg(feature = "http")]
    pub(crate) async fn version_now(
        &self,
        node: &crate::protocol::types::NodeName,
    ) -> Result<Version, CallError> {
        let request = crate::protocol::shard::requests::watch(node);
        let asked = self.transport.ask(self.key()?, request, None)?;
        decode_reply(&asked.outcome().await?)
    }

    /// Like [`follow`](Server::follow), with the call and the replies serialized. Each reply
    /// includes the version beside it.
    pub(crate) fn follow_encoded(
        &self,
        call: Vec<u8>,
    ) -> BoxStream<'static, Result<(Version, Blob), CallError>> {
        self.follow_with(
            Box::new(move |actor, waiting| actor.request_of(None, waiting, &call)),
            |version, reply| Ok((version, reply)),
        )
    }

    /// Builds the stream of a follower. `decode` gets each serialized reply.
    fn follow_with<T: Send + 'static>(
        &self,
        ask: RequestBuilder,
        decode: fn(Version, Blob) -> Result<T, CallError>,
    ) -> BoxStream<'static, Result<T, CallError>> {
        let versions = match self.key().and_then(|key| self.transport.versions(key)) {
            Ok(versions) => versions,
            Err(CallError::Leaving) => return stream::empty().boxed(),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        // The stream does its own retries.
        let mut actor = self.for_reads();
        actor.retries = None;
        let begin = (actor, ask, versions, Version::default(), ReadScope::Caller);
        let answers = stream::try_unfold(
            begin,
            move |(mut actor, mut ask, mut versions, before, mut scope)| async move {
                let Ok(seen) = later(&mut versions, before).await else {
                    return Ok(None);
                };
                let needed = (before != Version::default()).then_some(seen);
                let may_share =
                    actor.caller.is_some() && actor.transport.conditions().shares_reads();
                actor.mode.set(CallMode::MARKS_SHARED, may_share);
                let answer = match select(
                    pin!(closed(&mut versions)),
                    pin!(actor.read(&mut ask, needed, &mut scope)),
                )
                .await
                {
                    Either::Left(_) => return Ok(None),
                    Either::Right((answer, _)) => decode(seen, answer?)?,
                };
                Ok(Some((answer, (actor, ask, versions, seen, scope))))
            },
        );
        answers.boxed()
    }

    /// Makes one try of a read, together with the node's other followers. The reply includes the
    /// `needed` version, or without one all that was written until now.
    async fn shared_read(
        &self,
        (key, mut request): (KeyRef<'_>, Request),
        needed: Option<Version>,
        scope: ReadScope,
    ) -> Result<Blob, CallError> {
        // In the queue, the read of a handler would hide its deadlock.
        if call::of_handler(&request).is_some() {
            return self.encoded_reply(Ok((key, request))).await;
        }
        let (payload, mode, caller) = match (scope, Operation::read(request.call())) {
            (ReadScope::AllCallers, Some(Operation::Call { call, mode, .. })) => {
                (request.payload.slice(call), mode, None)
            }
            _ => (
                request.payload.clone(),
                CallMode::empty(),
                self.caller.clone(),
            ),
        };
        let id = ReadId {
            payload,
            mode,
            caller,
            timeout: self.call_timeout,
            durability: self.durability,
        };
        request.trace = Trace::of_caller();
        let call = || {
            let mut actor = self.clone();
            actor.kind = RequestKind::Follow;
            let reply = async move { actor.encoded_reply(Ok((actor.key()?, request))).await };
            reply.boxed()
        };
        let reads = &self.transport.feeds().shared_reads;
        let (ticket, task) = reads.join(key.to_key(), id, needed, call);
        if let Some(task) = task {
            let node = Arc::clone(&self.transport);
            let rounds = async move { task.run(|| node.now_ms(), |time| node.sleep(time)).await };
            self.transport.spawn(rounds.boxed());
        }
        ticket.outcome().await
    }

    /// Makes the read of a follower, and retries it with backoff after each temporary error.
    ///
    /// A read for all callers runs in the name of one. So its outcome counts only with the mark
    /// that its handler has not asked for that name. Only after such an outcome is the follower's
    /// next read one for all callers.
    async fn read(
        &self,
        ask: &mut RequestBuilder,
        needed: Option<Version>,
        scope: &mut ReadScope,
    ) -> Result<Blob, CallError> {
        let (mut pauses, mut loops) = (0_u32, 0);
        loop {
            let request = self.prepare(|_, waiting| ask(self, waiting))?;
            let outcome = self.shared_read(request, needed, *scope).await;
            if let Some(reply) = outcome.as_ref().ok().and_then(call::without_shared_mark) {
                *scope = ReadScope::AllCallers;
                return Ok(reply);
            }
            if mem::replace(scope, ReadScope::Caller) == ReadScope::AllCallers {
                continue;
            }
            match outcome {
                Err(CallError::Loop) if loops == LOOPS_MAX => return Err(CallError::Loop),
                Err(CallError::Loop) => loops += 1,
                Err(error) if error.is_temporary() => {}
                known => return known,
            }
            self.transport
                .sleep(retry::backoff(pauses, self.transport.random()))
                .await;
            pauses = pauses.saturating_add(1);
        }
    }
}

/// Waits for a later version than `since`.
pub(super) async fn later(
    versions: &mut watch::Receiver<Version>,
    since: Version,
) -> Result<Version, CallError> {
    let later = versions.wait_for(|version| *version > since).await;
    later
        .map(|version| *version)
        .map_err(|_| CallError::Leaving)
}

/// Waits until the node leaves.
async fn closed(versions: &mut watch::Receiver<Version>) {
    while versions.changed().await.is_ok() {}
}

//! How a client hears of a server's changes.

use std::pin::pin;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::{self, BoxStream};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::call::Version;
use crate::error::CallError;

use super::handle::Server;
use super::{GenServer, ReplyTo, tries};

/// So many errors `Loop` for one answer are a real circle, not chance.
const LOOPS_MAX: u32 = 10;

impl<G: GenServer> Server<G> {
    /// The answers to a call: one now, and a new one after each change of the server, whichever nodes are lost meanwhile. The stream
    /// ends as soon as this node begins to leave, so a web server with open streams stops in time.
    ///
    /// ```no_run
    /// use futures_util::TryStreamExt;
    /// # use statekeeper::{CallError, GenServer, Node, ReplyTo};
    /// # enum Call { Free(ReplyTo<Vec<u32>>) }
    ///
    /// # async fn run<Hall: GenServer<Call = Call>>(node: Node) -> Result<(), CallError> {
    /// let mut lists = node.server::<Hall>("opera").follow(Call::Free);
    /// while let Some(free) = lists.try_next().await? {
    ///     println!("{} seats are free", free.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The stream calls only when it is polled: a slow reader gets one answer for several changes, and nothing piles up. Two answers in
    /// a row can be equal. The call must change neither state nor timers, or it follows its own changes without end. It has no id.
    ///
    /// # Errors
    /// The stream waits while an error is [temporary](CallError::is_temporary). Any other error is its last item, and so is
    /// [`CallError::Loop`] after ten tries. A
    /// [refusal](ReplyTo::refuse) is an answer, so a stream can follow a server that does not exist yet, or no longer. A call that
    /// replies creates the server, also after a deletion.
    pub fn follow<T: DeserializeOwned + Send + 'static>(
        &self,
        ask: impl FnMut(ReplyTo<T>) -> G::Call + Send + 'static,
    ) -> BoxStream<'static, Result<T, CallError>> {
        let versions = match self.key().and_then(|key| self.calls.versions(key)) {
            Ok(versions) => versions,
            Err(CallError::Leaving) => return stream::empty().boxed(),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let begin = (self.for_reads(), ask, versions, Version::default());
        let answers =
            stream::try_unfold(begin, |(server, mut ask, mut versions, seen)| async move {
                let Ok(seen) = later(&mut versions, seen).await else {
                    return Ok(None);
                };
                let answer =
                    match select(pin!(closed(&mut versions)), pin!(server.read(&mut ask))).await {
                        Either::Left(_) => return Ok(None),
                        Either::Right((answer, _)) => answer?,
                    };
                Ok(Some((answer, (server, ask, versions, seen))))
            });
        answers.boxed()
    }

    /// Waits until the server has a later version than `since`, and notes it there. So a loop of this and a call misses no change,
    /// whichever nodes are lost meanwhile. Several changes may count as one.
    ///
    /// The first wait, with [`Version::default`], ends at once. A server that has moved to another node counts as changed, too.
    ///
    /// ```no_run
    /// # use statekeeper::{CallError, GenServer, ReplyTo, Server, Version};
    /// # async fn follow<Room: GenServer>(room: Server<Room>, lines_after: fn(usize, ReplyTo<Vec<String>>) -> Room::Call)
    /// #     -> Result<(), CallError> {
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
    /// The key is no name, or this node leaves. While the node cannot answer, this waits.
    pub async fn changed(&self, since: &mut Version) -> Result<(), CallError> {
        let mut versions = self.calls.versions(self.key()?)?;
        *since = later(&mut versions, *since).await?;
        Ok(())
    }

    /// Makes a call that changes nothing, again after each temporary error.
    async fn read<T: DeserializeOwned>(
        &self,
        mut ask: impl FnMut(ReplyTo<T>) -> G::Call,
    ) -> Result<T, CallError> {
        let (mut pauses, mut loops) = (0_u32, 0);
        loop {
            match self.call(&mut ask).await {
                Err(CallError::Loop) if loops == LOOPS_MAX => return Err(CallError::Loop),
                Err(CallError::Loop) => loops += 1,
                Err(error) if error.is_temporary() => {}
                known => return known,
            }
            self.calls
                .sleep(tries::pause(pauses, self.calls.random()))
                .await;
            pauses = pauses.saturating_add(1);
        }
    }
}

/// Waits for a later version than `since`.
async fn later(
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

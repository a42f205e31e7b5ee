//! The live stream of a history. It takes its events from the node's [`Feed`] of that actor, and
//! reads the history by itself while it is behind.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Abortable, Either, select};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;

use crate::call::Version;
use crate::call::feeds::{Feed, FeedHandle, FeedLimit, FeedRead, KEPT_MS};
use crate::error::CallError;
use crate::protocol::defect::Planted;
use crate::protocol::history::{
    HistoryPage, HistoryQuery, HistoryReader, Position, ReadProgress, StoredEvent,
};
use crate::protocol::types::Key;

use super::super::follow::later;
use super::event::{Event, HistoryError};
use super::source::HistorySource;
use crate::stored::decoder::Decoder;

/// The state of one stream.
struct LiveReader {
    source: HistorySource,
    handle: Arc<FeedHandle>,
    /// Its position is that of the last event in `batch`.
    reader: HistoryReader,
    batch: VecDeque<StoredEvent>,
}

/// The stream of the events after this position.
pub(super) fn of<E: DeserializeOwned + Send + 'static>(
    source: HistorySource,
    position: Position,
    decoder: Decoder<E>,
) -> BoxStream<'static, Result<Event<E>, HistoryError>> {
    if let Err(reason) = Key::check(source.actor.name()) {
        return stream::iter([Err(CallError::Key(reason).into())]).boxed();
    }
    let live = LiveReader {
        handle: join_feed(&source),
        source,
        reader: HistoryReader::new(position, Planted::NONE),
        batch: VecDeque::new(),
    };
    let next = move |mut live: LiveReader| async move {
        match live.next().await {
            Ok(event) => Ok(Some((live.source.decode(decoder, &event)?, live))),
            Err(HistoryError::Call(CallError::Leaving)) => Ok(None),
            Err(error) => Err(error),
        }
    };
    stream::try_unfold(live, next).boxed()
}

impl LiveReader {
    async fn next(&mut self) -> Result<StoredEvent, HistoryError> {
        loop {
            if let Some(event) = self.batch.pop_front() {
                return Ok(event);
            }
            // A reader that finds events at once must still yield the thread.
            tokio::task::coop::consume_budget().await;
            let feed = &self.handle.feed;
            let mut changed = pin!(feed.changed.notified());
            changed.as_mut().enable();
            match feed.read(self.reader.position()) {
                FeedRead::Events(events) => {
                    self.reader =
                        HistoryReader::new(events[events.len() - 1].position, Planted::NONE);
                    self.batch = events.into();
                }
                FeedRead::Nothing => changed.await,
                FeedRead::Ended(error) => return Err(error.into()),
                FeedRead::Elsewhere => {
                    let Ok(permit) = Box::pin(self.source.admit(0)).await else {
                        continue;
                    };
                    let reply = Box::pin(self.source.ask(self.reader.query())).await?;
                    drop(permit);
                    match self.reader.advance(reply)? {
                        ReadProgress::Events(pages) => {
                            self.batch = pages.iter().flat_map(HistoryPage::events).collect();
                        }
                        // This reader is ahead of the feed.
                        ReadProgress::AtEnd => changed.await,
                        ReadProgress::Continues => {}
                    }
                }
            }
        }
    }
}

/// Joins the node's feed of an actor, and starts it if it is new.
fn join_feed(source: &HistorySource) -> Arc<FeedHandle> {
    let (transport, key) = (&source.transport, (source.actor.clone(), source.durability));
    let (handle, registration) = transport.feeds().join(key);
    if let Some(registration) = registration {
        let (source, feed) = (source.clone(), Arc::clone(&handle.feed));
        let task = async move {
            let Err(error) = fill(&source, &feed).await;
            feed.end(error);
        };
        transport.spawn(Abortable::new(task, registration).map(drop).boxed());
    }
    // A node that has stopped runs no task.
    if transport.is_leaving() {
        handle.feed.end(CallError::Leaving);
    }
    handle
}

/// Fetches the new events of an actor after each of its changes.
async fn fill(source: &HistorySource, feed: &Feed) -> Result<Infallible, CallError> {
    let transport = &source.transport;
    let mut versions = transport.versions(source.actor.borrowed())?;
    let (mut seen, mut reader) = (Version::default(), None);
    loop {
        // The events that are fetched now include those of this version.
        seen = seen.max(*versions.borrow());
        reader = catch_up(source, feed, reader).await?;
        if reader.is_none() {
            continue;
        }
        let mut changed = pin!(later(&mut versions, seen));
        seen = loop {
            if !feed.shrink(0, limit_of(source)) {
                break changed.await?;
            }
            let pause = transport.sleep(Duration::from_millis(KEPT_MS));
            if let Either::Left((version, _)) = select(&mut changed, pause).await {
                break version?;
            }
        };
    }
}

fn limit_of(source: &HistorySource) -> FeedLimit {
    let transport = &source.transport;
    FeedLimit {
        now_ms: transport.now_ms(),
        share: transport.feeds().share(),
    }
}

/// Brings a feed to the end of its history. Returns None after a gap: the feed then begins again
/// with the recent events, and each reader meets the gap by itself.
async fn catch_up(
    source: &HistorySource,
    feed: &Feed,
    reader: Option<HistoryReader>,
) -> Result<Option<HistoryReader>, CallError> {
    let Some(mut reader) = reader else {
        let recent = source.ask((None, HistoryQuery::Recent)).await?;
        let before = recent.pages.first().map_or(recent.end, |it| it.before);
        feed.push(before, &recent.pages, 0, limit_of(source));
        return Ok(Some(HistoryReader::new(recent.end, Planted::NONE)));
    };
    loop {
        let (before, query) = (reader.position(), reader.query());
        let is_of_actor = query.0.is_none();
        let reply = source.ask(query).await?;
        let bounds = is_of_actor.then_some((reply.floor.number(), reply.end));
        let floor = bounds.map_or(0, |it| it.0);
        match reader.advance(reply) {
            Ok(ReadProgress::Events(pages)) => feed.push(before, &pages, floor, limit_of(source)),
            Ok(ReadProgress::AtEnd) => _ = feed.shrink(floor, limit_of(source)),
            Ok(ReadProgress::Continues) => {}
            Err(_) => return Ok(None),
        }
        if bounds.is_some_and(|(_, end)| end == reader.position()) {
            return Ok(Some(reader));
        }
    }
}

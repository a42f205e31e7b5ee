//! The handle through which clients read a history.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::call::reads::ReadPermit;
use crate::protocol::blob::VALUE_BYTES_MAX;
use crate::protocol::defect::Planted;
use crate::protocol::history::{
    EVENT_BYTES_MAX, HistoryPage, HistoryQuery, HistoryReader, Position, ReadProgress, StoredEvent,
};
use crate::protocol::types::{ActorKind, DurabilityMode, Key};

use super::super::GenServer;
use super::super::handle::Server;
use super::emit::{self, History};
use super::event::{Event, EventPage, HistoryError};
use super::source::HistorySource;
use super::stream;
use crate::stored::decoder::Decoder;

/// A handle to the [history](History) of one actor: see [`Server::events`].
///
/// ```no_run
/// use futures_util::TryStreamExt;
/// # use statekeeper::{History, HistoryError, Node};
///
/// # async fn run<Room: History<Event = String>>(node: Node) -> Result<(), HistoryError> {
/// let lines = node.actor::<Room>("kitchen").events();
/// let mut stream = lines.stream(lines.last(50).await?.start);
/// while let Some(line) = stream.try_next().await? {
///     println!("{}: {}", line.position.number(), line.value);
/// }
/// # Ok(())
/// # }
/// ```
///
/// A page has at most `limit` events, and ends early at about 4 MiB, or at 256 KiB if the node is
/// short of memory. A read sees the events of every call that was answered before it began, and
/// does not wait for a running handler. An actor that does not exist has no events, and is not
/// created.
pub struct Events<E> {
    source: HistorySource,
    decoder: Decoder<E>,
}

impl<G: History> Server<G> {
    /// A handle to the actor's history. It has the [retries](Self::retry_for) and the
    /// [timeout](Self::timeout) of this handle, for each record that it reads. It returns only
    /// events that are on the disks, unless it is [write-behind](Self::write_behind).
    pub fn events(&self) -> Events<G::Event> {
        Events {
            decoder: emit::events::<G>(),
            ..self.events_as(G::EVENT_VERSION)
        }
    }
}

impl<G: GenServer> Server<G> {
    /// The history as events of any type, up to this schema version.
    pub(crate) fn events_as<E: DeserializeOwned>(&self, version: u32) -> Events<E> {
        let source = HistorySource {
            transport: Arc::clone(&self.raw.transport),
            actor: Key::new(ActorKind::of(G::NAME), self.raw.name.clone()),
            durability: if G::ON_DISK {
                self.raw.durability
            } else {
                DurabilityMode::WriteBehind
            },
            timeout: self.raw.call_timeout,
            retries: self.raw.retries.unwrap_or_default(),
        };
        Events::unmigrated(source, version)
    }
}

impl<E: DeserializeOwned> Events<E> {
    fn unmigrated(source: HistorySource, version: u32) -> Self {
        let decoder = Decoder::untyped(version);
        Self { source, decoder }
    }

    /// The same history without the values, so that no event is unreadable.
    pub(crate) fn positions(&self) -> Events<IgnoredAny> {
        Events::unmigrated(self.source.clone(), u32::MAX)
    }
}

impl<E: DeserializeOwned + Send + 'static> Events<E> {
    /// The events after this position. The page is empty if there is no later event yet.
    ///
    /// # Errors
    /// See [`HistoryError`]. A page ends before a gap or an unreadable event, so the next read
    /// reports that.
    pub async fn after(
        &self,
        position: Position,
        limit: usize,
    ) -> Result<EventPage<E>, HistoryError> {
        let permit = self.source.admit(limit).await?;
        let mut reader = HistoryReader::new(position, Planted::NONE);
        let (mut events, mut bytes) = (Vec::new(), 0);
        loop {
            match reader.advance(self.source.ask(reader.query()).await?) {
                Ok(ReadProgress::Events(pages)) => {
                    bytes += pages.iter().map(HistoryPage::bytes).sum::<usize>();
                    events.extend(pages.iter().flat_map(HistoryPage::events));
                    if events.len() >= limit || is_large(bytes, &permit) {
                        break;
                    }
                }
                Ok(ReadProgress::Continues) => {}
                Err(gap) if events.is_empty() => return Err(gap.into()),
                Ok(ReadProgress::AtEnd) | Err(_) => break,
            }
        }
        events.truncate(limit);
        // The readable events come first, so that a resumption after the error skips only one.
        let is_readable = |it: &StoredEvent| self.source.decode(self.decoder, it).is_ok();
        self.page(position, &events).or_else(|error| {
            match events.iter().take_while(|it| is_readable(it)).count() {
                0 => Err(error),
                count => self.page(position, &events[..count]),
            }
        })
    }

    /// The latest events.
    ///
    /// # Errors
    /// See [`HistoryError`].
    #[doc(alias = "tail")]
    pub async fn last(&self, limit: usize) -> Result<EventPage<E>, HistoryError> {
        let permit = self.source.admit(limit).await?;
        let mut tries = 0;
        loop {
            let recent = self.source.ask((None, HistoryQuery::Recent)).await?;
            let start = recent.pages.first().map_or(recent.end, |it| it.before);
            let events = recent.pages.iter().flat_map(HistoryPage::events).collect();
            match self.extend_back(start, events, limit, &permit).await {
                // The history was replaced during the read.
                Err(HistoryError::Diverged) if tries == 0 => tries += 1,
                page => return page,
            }
        }
    }

    /// The latest events up to and including this position. Pass the [`start`](EventPage::start) of
    /// a page to get the page before it. That is empty if no earlier event is stored; unless its
    /// `start` is [`Position::START`], earlier events were dropped.
    ///
    /// # Errors
    /// See [`HistoryError`].
    #[doc(alias = "before")]
    pub async fn until(
        &self,
        position: Position,
        limit: usize,
    ) -> Result<EventPage<E>, HistoryError> {
        let permit = self.source.admit(limit).await?;
        self.extend_back(position, Vec::new(), limit, &permit).await
    }

    /// All events after this position, and then each new one: each once and in order, whichever
    /// nodes are lost meanwhile. The stream retries after each temporary error. It ends when this
    /// node begins to leave, so a web server with open streams can shut down in time.
    ///
    /// The streams of one node share the fetching of new events. A stream that is not polled holds
    /// up nothing, and later catches up from the history.
    ///
    /// A slow handler delays the news of earlier events. An actor with streams is passivated only
    /// if memory is short.
    ///
    /// # Errors
    /// An error is the last item. See [`HistoryError`] for where to resume.
    #[doc(alias = "subscribe", alias = "follow")]
    pub fn stream(&self, position: Position) -> BoxStream<'static, Result<Event<E>, HistoryError>> {
        let source = HistorySource {
            retries: Duration::MAX,
            timeout: None,
            ..self.source.clone()
        };
        stream::of(source, position, self.decoder)
    }

    /// Puts earlier events before `events`, which follow `start`.
    async fn extend_back(
        &self,
        mut start: Position,
        mut events: Vec<StoredEvent>,
        limit: usize,
        permit: &ReadPermit,
    ) -> Result<EventPage<E>, HistoryError> {
        let mut bytes = 0;
        events.reverse();
        while events.len() < limit && !is_large(bytes, permit) && start != Position::START {
            let Some(page) = self.page_of(start).await? else {
                break;
            };
            let mut earlier = Vec::from_iter(page.events());
            earlier.retain(|it| it.position.number() <= start.number());
            if earlier.last().is_none_or(|it| it.position != start) {
                return Err(HistoryError::Diverged);
            }
            events.extend(earlier.into_iter().rev());
            (start, bytes) = (page.before, bytes + page.bytes());
        }
        let start = events.get(limit).map_or(start, |it| it.position);
        events.truncate(limit);
        events.reverse();
        self.page(start, &events)
    }

    /// The stored page that should have this position. None if it was dropped.
    async fn page_of(&self, position: Position) -> Result<Option<HistoryPage>, HistoryError> {
        let query = HistoryQuery::PageOf(position.number());
        let mut slice = self.source.ask((None, query)).await?;
        let index = position.page();
        match slice.archived.filter(|_| slice.pages.is_empty()) {
            _ if position.number() > slice.end.number() || slice.is_foreign(position) => {
                return Err(HistoryError::Diverged);
            }
            Some(run) if (run.first_page..=run.last.page()).contains(&index) => {
                let query = (Some(run.id.key(index)), HistoryQuery::Recent);
                slice = self.source.ask(query).await?;
            }
            Some(_) => return Err(HistoryError::Diverged),
            None => {}
        }
        Ok(slice.pages.pop())
    }

    fn page(&self, start: Position, stored: &[StoredEvent]) -> Result<EventPage<E>, HistoryError> {
        let events = stored.iter().map(|it| self.source.decode(self.decoder, it));
        Ok(EventPage {
            events: events.collect::<Result<_, _>>()?,
            start,
            end: stored.last().map_or(start, |it| it.position),
        })
    }
}

impl<E> Clone for Events<E> {
    fn clone(&self) -> Self {
        Self {
            source: self.source.clone(),
            ..*self
        }
    }
}

impl<E> fmt::Debug for Events<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Events")
            .field(&self.source.actor.name())
            .finish()
    }
}

/// Whether a page of this size must end. That size is lower while the node is short of memory.
fn is_large(bytes: usize, permit: &ReadPermit) -> bool {
    bytes >= VALUE_BYTES_MAX || bytes >= EVENT_BYTES_MAX && !permit.allows(bytes)
}

//! What an actor type with a history declares, and how its handlers emit events.

use std::sync::PoisonError;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding;
use crate::encoding::hidden_null::has_hidden_null;
use crate::error::CallError;
use crate::protocol::history::{EVENT_BYTES_MAX, HistoryEdit, NewEvent, Retention};
use crate::round_trip;
use crate::stored::decoder::{Decoder, NoMigration, ReadPurpose, StoredValue};
use crate::stored::shapes;
use crate::util::sync::lock;

use super::super::value_types::EventType;
use super::super::{BoxError, Context, GenServer};

/// The most bytes of the events that one call emits, and what each counts beside its data. Their
/// pages must fit into an empty outbox.
const CALL_BYTES_MAX: usize = 1024 * 1024;
const OVERHEAD_BYTES: usize = 16;

/// An actor type whose actors each have a history: a numbered log of events, which anybody can read
/// and follow. For a type with methods, the option `event` implements this. See
/// [events](crate::guide::events).
///
/// ```
/// # use serde::{Deserialize, Serialize};
/// use statekeeper::{Answer, BoxError, Context, EventType, GenServer, History, Retention};
///
/// struct Room;
///
/// impl History for Room {
///     type Event = String;
///     const RETENTION: Retention = Retention::UNLIMITED.count(100_000);
/// }
///
/// impl GenServer for Room {
///     const NAME: &'static str = "room";
///     const EVENTS: Option<EventType> = Some(EventType::of::<Self>());
///     type State = ();
///     type Call = String;
///
///     async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> {
///         Ok(())
///     }
///
///     async fn handle_call(&self, cx: &Context<Self>, line: String, _: &mut ())
///     -> Result<Answer, BoxError> {
///         cx.emit(&line)?;
///         Ok(Answer::NONE)
///     }
/// }
/// ```
#[doc(alias = "event log", alias = "journal", alias = "pub/sub")]
#[diagnostic::on_unimplemented(
    message = "the actor type `{Self}` has no events",
    note = "add the option `event = YourEvent` to its attribute, or implement `History`"
)]
pub trait History: GenServer {
    /// The type of the events. It is serialized like a [state](GenServer::State), and follows the
    /// same rules for [changing types](crate::guide::migrations).
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// The schema version of the events. Events of earlier versions go through
    /// [`migrate_event`](Self::migrate_event). An event of a later version is
    /// [unreadable](crate::HistoryError::Unreadable). Raise [`GenServer::VERSION`] with it, so that
    /// the old nodes of a rolling upgrade know of the new release. Their readers then get
    /// [`OtherRelease`](crate::CallError::OtherRelease) for such an event, and do not skip it.
    const EVENT_VERSION: u32 = 0;

    /// Which events each actor keeps. A type that emits events does not compile without this.
    ///
    /// An actor adopts a change with its next event. That works in a full cluster too. To apply a
    /// lower limit, the actor reads the events that it keeps once, in the background.
    const RETENTION: Retention = panic!(
        "say which events to keep: `const RETENTION: Retention = Retention::UNLIMITED;` for all, or `Retention::DEFAULT` for the latest 16 MiB of each actor"
    );

    /// Like [`GenServer::migrate`], for an event. Stored events are never rewritten, so keep each
    /// case while retention keeps such events.
    ///
    /// This runs twice at each read, and both results must be equal. The HTTP API shows events as
    /// they were stored, so serve a changed event type from the typed API or a route of your own.
    ///
    /// # Errors
    /// The event is then [unreadable](crate::HistoryError::Unreadable).
    #[doc(alias = "upcast")]
    fn migrate_event(
        _from_version: u32,
        _stored: StoredValue<'_>,
    ) -> Result<Self::Event, BoxError> {
        Err(NoMigration.into())
    }
}

impl EventType {
    /// The events of this actor type.
    pub const fn of<G: History>() -> Self {
        Self {
            version: G::EVENT_VERSION,
            has_migration: || events::<G>().has_migration(),
            shapes: shapes::of::<G::Event>,
            check: |event| {
                let decoded =
                    events::<G>().decode_entry(StoredValue::parse(event)?, ReadPurpose::Show);
                decoded.map(drop)
            },
        }
    }
}

/// The decoder of an actor type's events.
pub(super) fn events<G: History>() -> Decoder<G::Event> {
    Decoder {
        version: G::EVENT_VERSION,
        migrate: G::migrate_event,
        ..Decoder::new(G::DROPPED)
    }
}

impl<G: GenServer> Context<G> {
    /// Appends an event to this actor's history, and returns its [number](crate::Position::number).
    /// The event is stored with this handler's change, and no reader sees it before that is
    /// replicated. If the handler fails, refuses or deletes the actor, there is no event.
    ///
    /// Events do not count towards the size limit of the state. If they cannot be archived as fast
    /// as they come, the caller gets [`CallError::Overloaded`], and nothing has changed.
    ///
    /// Older events are archived in pages, which are actors of the built-in type
    /// `statekeeper.page`. A hung disk stalls that.
    ///
    /// # Errors
    /// The event cannot be serialized, does not survive a round trip, or has more than
    /// [`EVENT_BYTES_MAX`](crate::EVENT_BYTES_MAX). Or this call's events have more than 1 MiB.
    #[doc(alias = "publish", alias = "append")]
    pub fn emit(&self, event: &G::Event) -> Result<u64, CallError>
    where
        G: History,
    {
        let about = |error: CallError| self.given(error.about("an event"));
        let data = encoding::write_state(G::EVENT_VERSION, event).map_err(about)?;
        let len = data.len();
        if len > EVENT_BYTES_MAX {
            return Err(about(CallError::TooLarge(format!(
                "it has {len} bytes, and the limit is {EVENT_BYTES_MAX}; split it"
            ))));
        }
        // An event that cannot be read would stop every reader, and is never rewritten.
        let unreadable = |reason| about(CallError::Codec(reason));
        let again = events::<G>().read_unchecked(&data).map_err(unreadable)?;
        if cfg!(debug_assertions) || has_hidden_null(event, &data) {
            round_trip::check_state(event, &data, again, drop).map_err(unreadable)?;
        }
        let nonce = self.transport().random() as u64;
        let mut emitted = lock(&self.emitted);
        let (edit, bytes) = &mut **emitted
            .get_or_insert_with(|| Box::new((HistoryEdit::Append(Vec::new(), G::RETENTION), 0)));
        let HistoryEdit::Append(events, _) = edit else {
            unreachable!("only a page replaces its history, and it emits nothing");
        };
        if *bytes + len + OVERHEAD_BYTES > CALL_BYTES_MAX {
            return Err(about(CallError::TooLarge(format!(
                "one call may emit {CALL_BYTES_MAX} bytes; emit the rest in a later call"
            ))));
        }
        *bytes += len + OVERHEAD_BYTES;
        events.push(NewEvent { nonce, data });
        Ok(self.last_event + events.len() as u64)
    }

    /// Tells the handler the number of its actor's latest event.
    pub(crate) fn set_last_event(&mut self, number: u64) {
        self.last_event = number;
    }

    /// Takes what the handler has done to the history.
    #[inline]
    pub(crate) fn take_history_edit(&mut self) -> Option<HistoryEdit> {
        let emitted = self
            .emitted
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        emitted.take().map(|it| it.0)
    }
}

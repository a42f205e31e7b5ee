//! An actor type that stores a value in each place that a program has. A [`Release`] chooses the
//! value's type. The calls carry JSON, so a client of any release can make them.

use std::marker::PhantomData;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{
    Answer, CallError, Context, EventType, GenServer, History, Job, JobContext, JobFailure,
    JobType, Node, NodeBuilder, ReplyTo, Retention, StoredValue, Table, TableKey, TableType,
};

use crate::actors::{Res, actor, steady};

pub(super) trait Release: Send + Sync + Sized + 'static {
    type Value: Serialize + DeserializeOwned + Send + Sync + 'static;
    type Key: TableKey;
    const NAME: &'static str = "holder";
    const TABLE: &'static str = "rows";
    const DROPPED: &'static [&'static str] = &[];
    const VERSION: u32 = 0;

    fn migrate(stored: StoredValue<'_>) -> Res<Held<Self::Value>> {
        stored.read()
    }
}

/// Defines a release by the type of its value, and further items of [`Release`].
macro_rules! release {
    ($name:ident: $value:ty, $key:ty $(, $($item:item)*)?) => {
        struct $name;

        impl Release for $name {
            type Value = $value;
            type Key = $key;
            $($($item)*)?
        }
    };
}
pub(super) use release;

/// The release of the clients.
pub(super) struct AnyRelease;

impl Release for AnyRelease {
    type Value = ();
    type Key = String;
}

pub(super) struct Holder<R>(PhantomData<R>);

/// A state, a row, an event or the input of a job.
#[derive(Serialize, Deserialize)]
pub(super) struct Held<V> {
    pub(super) value: Option<V>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Place {
    State,
    Row,
    Event,
    Timer,
    Job,
    /// A send to the actor `send`, which emits the value.
    Send,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Call<V> {
    /// Stores a value. A row gets the key.
    Put(Place, Value, Value, ReplyTo<()>),
    /// Removes the row with the first key, and inserts it with the second, if there is one.
    Move(Value, Option<Value>, ReplyTo<()>),
    /// Replies with the state's value, or with each key and row.
    Get(Place, ReplyTo<Value>),
    /// Refuses with the state's value.
    Refuse(ReplyTo<Result<(), Value>>),
    Tick(Option<V>),
    /// Emits the value.
    Take(Option<V>),
}

impl<R: Release> Holder<R> {
    const ROWS: Table<R::Key, Held<R::Value>> = Table::new(R::TABLE);
}

impl<R: Release> GenServer for Holder<R> {
    const NAME: &'static str = R::NAME;
    const VERSION: u32 = R::VERSION;
    const DROPPED: &'static [&'static str] = R::DROPPED;
    const TABLES: &'static [TableType] = &[TableType::of(&Self::ROWS)];
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Endless<R>>()];
    const EVENTS: Option<EventType> = Some(EventType::of::<Self>());
    type State = Held<R::Value>;
    type Call = Call<R::Value>;

    async fn init(&self, _: &Context<Self>) -> Res<Self::State> {
        Ok(Held { value: None })
    }

    fn migrate(_: u32, stored: StoredValue<'_>) -> Res<Self::State> {
        R::migrate(stored)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Self::Call,
        state: &mut Self::State,
    ) -> Res<Answer> {
        match call {
            Call::Put(place, key, value, to) => {
                let value = Some(serde_json::from_value(value)?);
                match place {
                    Place::State => state.value = value,
                    Place::Row => {
                        let mut rows = cx.table(Self::ROWS).await?;
                        rows.insert(serde_json::from_value(key)?, &Held { value })?;
                    }
                    Place::Event => _ = cx.emit(&Held { value })?,
                    Place::Timer => cx
                        .timer("tick")
                        .every(Duration::from_millis(200), Call::Tick(value))?,
                    Place::Send => _ = cx.send::<Self>("send", Call::Take(value))?,
                    Place::Job => _ = cx.job("endless").start(Endless(Held { value }))?,
                }
                to.reply(&())
            }
            Call::Move(from, key, to) => {
                let mut rows = cx.table(Self::ROWS).await?;
                let row = rows.remove::<R::Key>(&serde_json::from_value(from)?)?;
                if let Some((key, row)) = key.zip(row) {
                    rows.insert(serde_json::from_value(key)?, &row)?;
                }
                to.reply(&())
            }
            Call::Get(Place::Row, to) => {
                let rows = cx.table(Self::ROWS).await?;
                let rows: Vec<_> = rows.iter().map(|(key, row)| (key, row.value)).collect();
                to.reply(&serde_json::to_value(rows)?)
            }
            Call::Get(_, to) => Ok(to.reply(&serde_json::to_value(&state.value)?)?.unchanged()),
            Call::Refuse(to) => to.refuse(serde_json::to_value(&state.value)?),
            Call::Tick(_) => Ok(Answer::NONE),
            Call::Take(value) => Ok(cx.emit(&Held { value }).map(|_| Answer::NONE)?),
        }
    }
}

impl<R: Release> History for Holder<R> {
    type Event = Held<R::Value>;
    const RETENTION: Retention = Retention::UNLIMITED;
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Endless<R: Release>(Held<R::Value>);

impl<R: Release> Job for Endless<R> {
    type Actor = Holder<R>;
    const NAME: &'static str = "endless";
    const STOP_TIME: Duration = Duration::ZERO;

    async fn run(self, _: &Holder<R>, _: &JobContext<Holder<R>>) -> Res<Call<R::Value>> {
        std::future::pending().await
    }

    fn failed(self, _: JobFailure) -> Call<R::Value> {
        Call::Tick(None)
    }
}

impl<R: Release> Holder<R> {
    pub(super) fn new() -> Self {
        Self(PhantomData)
    }

    pub(super) fn builder(config: Config) -> NodeBuilder {
        steady(config).register(Self::new())
    }

    /// Upgrades all three nodes to this release, one after the other.
    pub(super) async fn deploy(cluster: &Cluster) -> Res {
        for node in 0..3 {
            cluster.upgrade(node, Self::builder).await?;
        }
        Ok(())
    }
}

/// Makes one call. It is not retried, so that a test sees a temporary error.
pub(super) async fn call<T: DeserializeOwned>(
    node: &Node,
    key: &str,
    call: impl FnOnce(ReplyTo<T>) -> Call<()>,
) -> Result<T, CallError> {
    node.actor::<Holder<AnyRelease>>(key).call(call).await
}

/// Stores a value. A row gets the key `"7"`.
pub(super) async fn put(
    node: &Node,
    key: &str,
    place: Place,
    value: &Value,
) -> Result<(), CallError> {
    call(node, key, |to| {
        Call::Put(place, "7".into(), value.clone(), to)
    })
    .await
}

/// The value of the state, or of the first row.
pub(super) async fn get(node: &Node, key: &str, place: Place) -> Result<Value, CallError> {
    let value = call(node, key, |to| Call::Get(place, to)).await?;
    Ok(if place == Place::Row {
        value[0][1].clone()
    } else {
        value
    })
}

/// The value of the latest event.
pub(super) async fn event<R: Release>(node: &Node, key: &str) -> Res<Value> {
    let page = actor::<Holder<R>>(node, key).events().last(1).await?;
    Ok(serde_json::to_value(&page.events[0].value.value)?)
}

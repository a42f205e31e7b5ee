//! A `Some` of null would be read back as `None`, so it fails wherever it is serialized.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, JobFailure, Retention, Table, testing};

use crate::actors::Res;

type Nested = Option<Option<u8>>;

const ROWS: Table<u8, Nested> = Table::new("rows");

#[derive(Default, Serialize, Deserialize)]
struct Places(Nested);

#[statekeeper::actor(name = "places", tables(ROWS), event = Nested)]
impl Places {
    const RETENTION: Retention = Retention::UNLIMITED;

    async fn put(
        &mut self,
        cx: &Context<Self>,
        place: String,
        inner: Option<u8>,
    ) -> Result<Nested, BoxError> {
        let value = Some(inner);
        match &*place {
            "state" => self.0 = value,
            "row" => cx.table(ROWS).await?.insert(0, &value)?,
            "event" => _ = cx.emit(&value)?,
            "timer" => cx
                .timer("later")
                .after(Duration::ZERO, cx.me().take(value))?,
            "send" => _ = cx.me().take(value).send(cx)?,
            "job" => _ = cx.job("work").start(WorkJob { value })?,
            "call" => cx.actor::<Self>("other").take(value).await?,
            _ => return Ok(value),
        }
        Ok(None)
    }

    fn take(&mut self, _value: Nested) {}

    /// Nobody reads the reply of a cast, so this one is no fault there.
    fn set(&mut self, inner: u8) -> Option<()> {
        self.0 = Some(Some(inner));
        Some(())
    }

    #[job(result = done)]
    async fn work(value: Nested) -> Result<bool, BoxError> {
        Ok(value.is_some())
    }

    fn done(&mut self, result: Result<bool, JobFailure>) {
        assert!(result.is_ok());
    }
}

#[tokio::test]
async fn a_some_of_null_fails_in_each_place_and_says_why() -> Res {
    let node = testing::solo().register(Places::actor()).start().await?;
    for place in [
        "state", "row", "event", "timer", "send", "job", "call", "reply",
    ] {
        let actor = node.actor::<Places>(place);
        actor.put(place.to_owned(), Some(1)).await?;
        let error: CallError = actor.put(place.to_owned(), None).await.expect_err(place);
        assert!(
            error.to_string().contains("`Some(None)`"),
            "{place}: {error}"
        );
    }
    let actor = node.actor::<Places>("state");
    assert_eq!(
        actor.state().await?.map(|state| state.0),
        Some(Some(Some(1)))
    );
    actor.set(2).cast()?;
    assert_eq!(
        actor.state().await?.map(|state| state.0),
        Some(Some(Some(2)))
    );
    Ok(())
}

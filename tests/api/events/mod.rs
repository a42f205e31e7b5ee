//! Events on real nodes and in the simulation. This file has the actor of these tests.

mod disks;
mod export;
mod reading;
mod simulated;
mod survival;

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use statekeeper::testing::{self, Simulation};
use statekeeper::{
    Answer, CallError, Context, EVENT_BYTES_MAX, Event, EventPage, GenServer, History,
    HistoryError, Node, Position, ReplyTo, Retention, Server,
};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::exports::export;
use crate::actors::pages::has_pages;
use crate::actors::{self, Res, actor};

type Lines = BoxStream<'static, Result<Event<Line>, HistoryError>>;

/// The values of `Room::KIND`.
const ALL: u8 = 0;
const THOUSAND: u8 = 1;
const ONE_MINUTE: u8 = 2;
const LATER_RELEASE: u8 = 3;
const OFF_DISK: u8 = 4;

/// An actor whose state is the number of its events. All kinds have one name.
#[derive(Clone, Default)]
struct Room<const KIND: u8 = ALL>;

/// An event: its number, as the state has counted it, and a text.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Line(u64, String);

#[derive(Serialize, Deserialize)]
enum Call {
    /// Emits this many events with a text of this length, and replies with the last number.
    Say(u64, usize, ReplyTo<u64>),
    SayAndRefuse(ReplyTo<Result<(), ()>>),
    SayAndFail(ReplyTo<()>),
    SayAndPanic(ReplyTo<()>),
    SayAndDelete(ReplyTo<()>),
    SayAndHang(ReplyTo<()>),
}

impl<const KIND: u8> History for Room<KIND> {
    type Event = Line;
    const EVENT_VERSION: u32 = (KIND == LATER_RELEASE) as u32;
    const RETENTION: Retention = match KIND {
        THOUSAND => Retention::UNLIMITED.count(1_000),
        ONE_MINUTE => Retention::UNLIMITED.age(Duration::from_secs(60)),
        _ => Retention::UNLIMITED,
    };
}

impl<const KIND: u8> GenServer for Room<KIND> {
    const NAME: &'static str = "room";
    const ON_DISK: bool = KIND != OFF_DISK;
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, count: &mut u64) -> Res<Answer> {
        let (events, len) = match call {
            Call::Say(events, len, _) => (events, len),
            _ => (1, 1),
        };
        for _ in 0..events {
            *count += 1;
            assert_eq!(cx.emit(&Line(*count, "x".repeat(len)))?, *count);
        }
        match call {
            Call::Say(.., to) => to.reply(count),
            Call::SayAndRefuse(to) => to.refuse(()),
            Call::SayAndFail(_) => Err("no luck".into()),
            Call::SayAndPanic(_) => panic!("on purpose"),
            Call::SayAndDelete(to) => {
                cx.delete();
                to.reply(&())
            }
            Call::SayAndHang(_) => {
                testing::sleep(WAIT_TIMEOUT).await;
                Err("too late".into())
            }
        }
    }
}

async fn solo<const KIND: u8>() -> Res<(Node, Server<Room<KIND>>)> {
    let node = actors::solo(Room::<KIND>).await?;
    Ok((node.clone(), room(&node)))
}

fn room<const KIND: u8>(node: &Node) -> Server<Room<KIND>> {
    actor(node, "kitchen")
}

/// Emits this many events of about 100 bytes, in calls of at most 250. Returns the last number.
async fn say<const KIND: u8>(room: &Server<Room<KIND>>, mut events: u64) -> Res<u64> {
    loop {
        let batch = events.min(250);
        let last = room.call(|to| Call::Say(batch, 96, to)).await?;
        events -= batch;
        if events == 0 {
            return Ok(last);
        }
    }
}

/// The numbers of events, after checking that their positions and their values agree.
fn numbers(events: &[Event<Line>]) -> Vec<u64> {
    assert!(events.iter().all(|it| it.position.number() == it.value.0));
    events.iter().map(|it| it.value.0).collect()
}

#[track_caller]
fn assert_has(page: &EventPage<Line>, wanted: RangeInclusive<u64>) {
    assert_eq!(page.start.number() + 1, *wanted.start());
    assert_eq!(page.end.number(), *wanted.end());
    assert_eq!(numbers(&page.events), Vec::from_iter(wanted));
}

/// Checks that the next events of a stream have these numbers, and returns the last position.
async fn expect(lines: &mut Lines, wanted: RangeInclusive<u64>) -> Res<Position> {
    let events = lines.take(wanted.clone().count()).try_collect::<Vec<_>>();
    let events = tokio::time::timeout(WAIT_TIMEOUT, events).await??;
    assert_eq!(numbers(&events), Vec::from_iter(wanted));
    Ok(events.last().ok_or("no event")?.position)
}

async fn next_error(lines: &mut Lines) -> Res<HistoryError> {
    let next = tokio::time::timeout(WAIT_TIMEOUT, lines.next()).await?;
    let next = next.ok_or("the stream has ended")?;
    Ok(next.err().ok_or("the stream has an event")?)
}

//! Tests of refusals, timers, retries, key listing and `follow`, with a theatre hall as the example
//! actor.

mod following;
mod names;
mod refusals;
mod retries;
mod ticks;
mod time;
mod traces;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, Context, GenServer, Node, NodeBuilder, ReplyTo, Server};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::time::{sleep, timeout};

use crate::actors::counter::{Counter, add};
use crate::actors::gate::Gate;
use crate::actors::{Res, actor, cluster, solo, steady};

const MOMENT: Duration = Duration::from_millis(20);
const HOUR: Duration = Duration::from_secs(3_600);

/// The actor type. All nodes of a test share its data.
#[derive(Clone, Default)]
struct Hall {
    /// The time that each run of `Stall`, `Round` and `Ask` saw.
    runs: Arc<Mutex<Vec<SystemTime>>>,
    gate: Arc<Gate>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Seats {
    taken: BTreeSet<u32>,
    notes: Vec<(String, SystemTime)>,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Refusal {
    Taken(u32),
    Empty,
}

#[derive(Serialize, Deserialize)]
enum Call {
    /// Takes all of these seats, or none. Each seat gets a timer, and a note in the hall "office".
    Take(Vec<u32>, ReplyTo<Result<usize, Refusal>>),
    Taken(ReplyTo<Result<usize, Refusal>>),
    Show(ReplyTo<Seats>),
    Set(Vec<(String, When)>, ReplyTo<SystemTime>),
    Note(String),
    /// Of every three runs, one fails, one panics, and one adds a note.
    Round,
    /// Calls an actor type that no node hosts.
    Ask,
    /// Waits until the gate is open, and adds a note.
    Stall(ReplyTo<SystemTime>),
    Fail(ReplyTo<()>),
}

#[derive(Serialize, Deserialize)]
enum When {
    After(Duration),
    At(SystemTime),
    Every(Duration),
    FullHours,
    Unnamed(Duration),
    Asking,
    Never,
}

impl GenServer for Hall {
    const NAME: &'static str = "hall";
    type State = Seats;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<Seats> {
        Ok(Seats::default())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, seats: &mut Seats) -> Res<Answer> {
        let note = |seats: &mut Seats, text: &str| {
            seats.notes.push((text.to_owned(), cx.now()));
            Ok(Answer::NONE)
        };
        if matches!(call, Call::Round | Call::Ask | Call::Stall(_)) {
            self.runs.lock().expect("a lock").push(cx.now());
        }
        match call {
            Call::Take(wanted, to) => {
                for seat in wanted {
                    if !seats.taken.insert(seat) {
                        return to.refuse(Refusal::Taken(seat));
                    }
                    let reported = || Call::Note(seat.to_string());
                    cx.timer(seat.to_string()).after(HOUR, reported())?;
                    cx.actor::<Self>("office").cast(reported())?;
                }
                to.reply(&Ok(seats.taken.len()))
            }
            Call::Taken(to) => {
                let count = Some(seats.taken.len()).filter(|count| *count > 0);
                to.reply_or_refuse(count.ok_or(Refusal::Empty))
            }
            Call::Show(to) => to.reply(seats),
            Call::Set(timers, to) => {
                for (name, when) in timers {
                    let (timer, call) = (cx.timer(&name), Call::Note(name));
                    match when {
                        When::After(delay) => timer.after(delay, call)?,
                        When::At(time) => timer.at(time, call)?,
                        When::Every(period) => timer.every(period, Call::Round)?,
                        When::FullHours => timer.every_from(SystemTime::UNIX_EPOCH, HOUR, call)?,
                        When::Unnamed(delay) => cx.send_after(delay, call)?,
                        When::Asking => timer.after(Duration::ZERO, Call::Ask)?,
                        When::Never => timer.cancel(),
                    }
                }
                to.reply(&cx.now())
            }
            Call::Note(text) => note(seats, &text),
            Call::Round => match self.runs().len() % 3 {
                1 => Err("no luck".into()),
                2 => panic!("no luck at all"),
                _ => note(seats, "round"),
            },
            Call::Ask => {
                add(&cx.actor::<Counter>("nobody"), 0).await?;
                Ok(Answer::NONE)
            }
            Call::Stall(to) => {
                self.gate.pass().await;
                note(seats, "stalled").and_then(|_| to.reply(&cx.now()))
            }
            Call::Fail(_) => Err("as asked".into()),
        }
    }
}

impl Hall {
    /// Starts three nodes. The first one owns the opera.
    async fn cluster(&self, builder: fn(Config) -> NodeBuilder) -> Res<Cluster> {
        let cluster = cluster(3, self, builder).await?;
        opera(&cluster.node(0)).call(Call::Show).await?;
        Ok(cluster)
    }

    fn runs(&self) -> Vec<SystemTime> {
        self.runs.lock().expect("a lock").clone()
    }
}

fn opera(node: &Node) -> Server<Hall> {
    actor(node, "opera")
}

async fn take(hall: &Server<Hall>, seats: &[u32]) -> Result<usize, Refusal> {
    let answer = hall.call(|to| Call::Take(seats.to_vec(), to)).await;
    answer.expect("the hall answers")
}

/// Waits until the hall has that many notes.
async fn notes(hall: &Server<Hall>, count: usize) -> Res<Vec<(String, SystemTime)>> {
    let mut states = hall.follow(Call::Show);
    let enough = async {
        while let Some(Seats { notes, .. }) = states.try_next().await? {
            if notes.len() >= count {
                return Ok(notes);
            }
        }
        Err("the node has left".into())
    };
    timeout(WAIT_TIMEOUT, enough).await?
}

async fn timer_names(hall: &Server<Hall>) -> Res<Vec<String>> {
    Ok(hall.timers().await?.into_iter().map(|it| it.name).collect())
}

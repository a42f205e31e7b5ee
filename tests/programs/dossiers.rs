//! The application of the tests of work on offloaded actors. Each piece of work has a number, and
//! each dossier lists the work that has reached it.

mod accounts;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};
use statekeeper::{
    Answer, BoxError, Context, GenServer, History, Job, JobContext, JobFailure, JobType, Node,
    ReplyTo, Retention, Server, StoredValue, Table, TableType,
};

/// For how long a client repeats a call.
const RETRY_TIME: Duration = Duration::from_secs(120);

const SHEETS: Table<usize, String> = Table::new("sheets");

struct Dossier<const VERSION: u32>;

#[derive(Default, Serialize, Deserialize)]
struct Papers {
    text: String,
    done: Vec<u8>,
}

/// An order for the work with this number. The reply says how often that work is listed.
#[derive(Serialize, Deserialize)]
struct Call(Order, u8, ReplyTo<usize>);

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Order {
    /// Appends so many bytes to the text.
    Append(usize),
    Read,
    /// Reports the work if it is listed.
    Report,
    /// Lists the work.
    Do,
    /// Lists the work unless it is listed, for a source that may lose or repeat it.
    DoOnce,
    /// Lists the work with an event, and leaves the report to the reader of that.
    Emit,
    /// Lists the work once here, and by a call in the dossier whose number is so much higher.
    CallOther(usize),
    /// Sets a timer for this Unix time in seconds.
    SetTimer(u64),
    StartJob,
    /// These two pass the work to so many dossiers.
    SendToAll(usize),
    CastToAll(usize),
    /// Adds so many rows of 1,000 bytes to the table.
    AddRows(usize),
    /// Lists the work if the table has so many rows.
    DoWithRows(usize),
    /// The client opens a stream of the dossier's events, in place of a call.
    Follow,
}

/// A job that waits while the file `gate` exists.
#[derive(Serialize, Deserialize)]
struct Gated<const VERSION: u32>(u8);

impl<const VERSION: u32> Job for Gated<VERSION> {
    const NAME: &'static str = "gated";
    const LOST_NODES: u32 = 100;
    type Actor = Dossier<VERSION>;

    async fn run(self, _: &Self::Actor, cx: &JobContext<Self::Actor>) -> Result<Call, BoxError> {
        while fs::exists(shared_file("gate"))? {
            cx.sleep(Duration::from_millis(200)).await;
        }
        Ok(Call(Order::Do, self.0, ReplyTo::NOBODY))
    }

    fn failed(self, _: JobFailure) -> Call {
        Call(Order::Read, self.0, ReplyTo::NOBODY)
    }
}

impl<const VERSION: u32> History for Dossier<VERSION> {
    type Event = u8;
    const RETENTION: Retention = Retention::UNLIMITED;
}

impl<const VERSION: u32> GenServer for Dossier<VERSION> {
    const NAME: &'static str = "dossier";
    const VERSION: u32 = VERSION;
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Gated<VERSION>>()];
    const TABLES: &'static [TableType] = &[TableType::of(&SHEETS)];
    type State = Papers;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Papers, BoxError> {
        Ok(Papers::default())
    }

    fn migrate(_: u32, stored: StoredValue<'_>) -> Result<Papers, BoxError> {
        let mut papers: Papers = stored.read()?;
        papers
            .done
            .push(fs::read_to_string(shared_file("migration"))?.parse()?);
        Ok(papers)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        Call(order, work, to): Call,
        papers: &mut Papers,
    ) -> Result<Answer, BoxError> {
        let later = |order| Call(order, work, ReplyTo::NOBODY);
        match order {
            Order::Append(len) => papers.text += &"x".repeat(len),
            Order::Report if papers.done.contains(&work) => report(cx.key(), work)?,
            Order::Read | Order::Report | Order::Follow => {}
            Order::DoOnce if papers.done.contains(&work) => {}
            Order::Do | Order::DoOnce => {
                papers.done.push(work);
                report(cx.key(), work)?;
            }
            Order::Emit => {
                papers.done.push(work);
                cx.emit(&work)?;
            }
            Order::AddRows(count) => {
                let mut sheets = cx.table(SHEETS).await?;
                for _ in 0..count {
                    sheets.insert(sheets.len(), &"x".repeat(1_000))?;
                }
            }
            Order::DoWithRows(count) => {
                assert_eq!(cx.table(SHEETS).await?.len(), count);
                papers.done.push(work);
            }
            Order::CallOther(distance) => {
                let other = (cx.key().parse::<usize>()? + distance).to_string();
                cx.actor::<Self>(&other)
                    .call(|to| Call(Order::DoOnce, work, to))
                    .await?;
                papers.done.push(work);
            }
            Order::SetTimer(due) => cx
                .timer("timer")
                .at(UNIX_EPOCH + Duration::from_secs(due), later(Order::Do))?,
            Order::StartJob => _ = cx.job("job").start(Gated::<VERSION>(work))?,
            Order::SendToAll(count) => {
                for number in 0..count {
                    cx.send::<Self>(&number.to_string(), later(Order::Do))?;
                }
            }
            Order::CastToAll(count) => {
                let reported =
                    fs::read_to_string(shared_file(&format!("done-{work}"))).unwrap_or_default();
                let reported = std::collections::BTreeSet::from_iter(reported.lines());
                for key in (0..count)
                    .map(|number| number.to_string())
                    .filter(|key| !reported.contains(&**key))
                {
                    cx.actor::<Self>(&key).cast(later(Order::DoOnce))?;
                }
            }
        }
        to.reply(&papers.done.iter().filter(|done| **done == work).count())
    }
}

/// One order for each of these keys, from so many clients.
#[derive(Deserialize)]
struct Each {
    keys: Vec<String>,
    order: Order,
    work: u8,
    clients: usize,
    /// With an id, the clients repeat a call that fails.
    id: Option<u64>,
    timeout: Option<Duration>,
}

/// Responds with a line for each reply or error.
async fn each<const VERSION: u32>(State(node): State<Node>, body: String) -> String {
    let Each {
        keys,
        order,
        work,
        clients,
        id,
        timeout,
    } = serde_json::from_str(&body).expect("a request of the test");
    let calls = stream::iter(keys).map(|key| {
        let mut dossier = node.actor::<Dossier<VERSION>>(&key);
        if let Some(id) = id {
            dossier = dossier.with_id(id).retry_for(RETRY_TIME);
        }
        if let Some(timeout) = timeout {
            dossier = dossier.timeout(timeout);
        }
        async move {
            let reply = match order {
                Order::Follow => follow(dossier, key).await.map(|()| 0),
                _ => dossier
                    .call(|to| Call(order, work, to))
                    .await
                    .map_err(BoxError::from),
            };
            reply.map_or_else(|error| format!("{error}\n"), |count| format!("{count}\n"))
        }
    });
    calls.buffer_unordered(clients).collect().await
}

/// Opens a stream that reports the next event of a dossier.
async fn follow<const VERSION: u32>(
    dossier: Server<Dossier<VERSION>>,
    key: String,
) -> Result<(), BoxError> {
    let events = dossier.events();
    let mut stream = events.stream(events.last(1).await?.end);
    tokio::spawn(async move {
        let event = stream.try_next().await?.ok_or("the stream has ended")?;
        report(&key, event.value)
    });
    Ok(())
}

/// Tells the test that work has reached a dossier. A call to find that out would activate it.
fn report(key: &str, work: u8) -> Result<(), BoxError> {
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(shared_file(&format!("done-{work}")))?;
    Ok(file.write_all(format!("{key}\n").as_bytes())?)
}

fn shared_file(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("SHARED_DIR").unwrap_or_default()).join(name)
}

fn hosting<const VERSION: u32>(app: App) -> App {
    let routes = |node| {
        Router::new()
            .route("/each", post(each::<VERSION>))
            .with_state(node)
    };
    app.register(Dossier::<VERSION>).routes(routes)
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        if std::env::var_os("ACCOUNTS").is_some() {
            return Ok(accounts::hosting(App::new(options)));
        }
        Ok(match shared_file("migration").exists() {
            true => hosting::<1>(App::new(options)),
            false => hosting::<0>(App::new(options)),
        })
    })
}

//! The application of the tests and the benchmark of backups: accounts that pay each other by
//! sends. The program `dossiers.rs` hosts it if the variable `ACCOUNTS` is set.

use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use futures_util::{StreamExt, stream};
use rand::distr::{Alphanumeric, SampleString};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statekeeper::app::App;
use statekeeper::{
    Answer, BoxError, Context, GenServer, History, Job, JobContext, JobFailure, JobType, Node,
    ReplyTo, Retention, Table, TableType,
};
use tokio::sync::Semaphore;

/// For how long a client of `/each` repeats a call, and how many clients it has.
const RETRY_TIME: Duration = Duration::from_secs(100);
const CLIENTS: usize = 64;
/// A transfer of `/load` beyond so many open ones counts as failed.
const OPEN_TRANSFERS_MAX: usize = 10_000;

/// The figures of this node since the last request for them.
static TRANSFERS: AtomicU64 = AtomicU64::new(0);
static FAILED_CALLS: AtomicU64 = AtomicU64::new(0);
static LONGEST_SEND_MS: AtomicU64 = AtomicU64::new(0);

const RECEIPTS: Table<u32, String> = Table::new("receipts");

struct Account<const IS_HOSTED: bool = true>;

#[derive(Default, Serialize, Deserialize)]
struct Funds {
    balance: i64,
    text: String,
}

/// The reply is the balance.
#[derive(Serialize, Deserialize)]
enum Call {
    Do { order: Order, to: ReplyTo<i64> },
    Credit(i64),
}

#[derive(Clone, Serialize, Deserialize)]
enum Order {
    Read,
    Deposit(i64),
    /// Sends an amount to that account. A balance may be negative.
    Pay(String, i64),
    /// Sends an amount to a type that no node hosts, so that the send stays under way.
    PayNobody(i64),
    /// Sends the balance to that account, and deletes this one.
    Close(String),
    /// Replaces the text by so many random letters and digits.
    Write(usize),
    /// Emits so many events of 1,000 bytes.
    Emit(usize),
    /// Sets a timer that deposits 1 after so many milliseconds.
    DepositIn(u64),
    /// Starts a job that never ends.
    StartJob,
    /// Adds so many rows of 1,000 bytes to a table, and replies with the number of its rows.
    AddRows(u32),
    /// Overwrites the row with this key, or removes it.
    SetRow(u32, Option<String>),
}

#[derive(Serialize, Deserialize)]
struct Audit<const IS_HOSTED: bool>;

impl<const IS_HOSTED: bool> Job for Audit<IS_HOSTED> {
    const NAME: &'static str = "audit";
    const LOST_NODES: u32 = 100;
    type Actor = Account<IS_HOSTED>;

    async fn run(self, _: &Self::Actor, _: &JobContext<Self::Actor>) -> Result<Call, BoxError> {
        pending().await
    }

    fn failed(self, _: JobFailure) -> Call {
        Call::Credit(0)
    }
}

impl<const IS_HOSTED: bool> History for Account<IS_HOSTED> {
    type Event = String;
    const RETENTION: Retention = Retention::UNLIMITED;
}

impl<const IS_HOSTED: bool> GenServer for Account<IS_HOSTED> {
    const NAME: &'static str = if IS_HOSTED { "account" } else { "nobody" };
    const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Audit<IS_HOSTED>>()];
    const TABLES: &'static [TableType] = &[TableType::of(&RECEIPTS)];
    type State = Funds;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Funds, BoxError> {
        Ok(Funds::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        funds: &mut Funds,
    ) -> Result<Answer, BoxError> {
        let (order, to) = match call {
            Call::Do { order, to } => (order, to),
            Call::Credit(amount) => {
                let delay = cx.now().elapsed().unwrap_or_default();
                LONGEST_SEND_MS.fetch_max(delay.as_millis().try_into()?, Relaxed);
                (Order::Deposit(amount), ReplyTo::NOBODY)
            }
        };
        match order {
            Order::Read => {}
            Order::Deposit(amount) => funds.balance += amount,
            Order::Pay(payee, amount) => {
                funds.balance -= amount;
                cx.send::<Self>(&payee, Call::Credit(amount))?;
            }
            Order::PayNobody(amount) => {
                funds.balance -= amount;
                cx.send::<Account<false>>("nobody", Call::Credit(amount))?;
            }
            Order::Close(heir) => {
                if funds.balance != 0 {
                    cx.send::<Self>(&heir, Call::Credit(funds.balance))?;
                }
                cx.delete();
            }
            Order::Write(bytes) => funds.text = random_text(bytes),
            Order::Emit(count) => {
                for _ in 0..count {
                    cx.emit(&random_text(1_000))?;
                }
            }
            Order::DepositIn(ms) => {
                let delay = Duration::from_millis(ms);
                cx.timer("deposit").after(delay, Call::Credit(1))?;
            }
            Order::StartJob => _ = cx.job("audit").start(Audit::<IS_HOSTED>)?,
            Order::SetRow(key, Some(row)) => cx.table(RECEIPTS).await?.insert(key, &row)?,
            Order::SetRow(key, None) => _ = cx.table(RECEIPTS).await?.remove(&key)?,
            Order::AddRows(count) => {
                let mut receipts = cx.table(RECEIPTS).await?;
                for _ in 0..count {
                    receipts.insert(receipts.len().try_into()?, &random_text(1_000))?;
                }
                return to.reply(&receipts.len().try_into()?);
            }
        }
        to.reply(&funds.balance)
    }
}

pub(crate) fn hosting(app: App) -> App {
    let routes = |node| {
        Router::new()
            .route("/each", post(each))
            .route("/load", post(load))
            .route("/figures", post(async || take_figures().to_string()))
            .with_state(node)
    };
    app.register(Account::<true>)
        .expose::<Account>()
        .routes(routes)
}

/// Gives an order to the accounts with a prefix and these numbers. Responds with the errors.
async fn each(State(node): State<Node>, body: String) -> String {
    let (prefix, numbers, order): (String, Range<u64>, Order) =
        serde_json::from_str(&body).expect("a request of the test");
    let calls = stream::iter(numbers).map(|number| {
        let account = node.actor::<Account>(&format!("{prefix}{number}"));
        let account = account.with_id(rand::random::<u64>()).retry_for(RETRY_TIME);
        let order = order.clone();
        async move {
            let reply = account.call(|to| Call::Do { order, to }).await;
            reply.map_or_else(|error| format!("{error}\n"), |_| String::new())
        }
    });
    calls.buffer_unordered(CLIENTS).collect().await
}

/// Makes transfers between the accounts with a prefix at a fixed rate, until the node ends.
async fn load(State(node): State<Node>, body: String) {
    let (prefix, accounts, per_second): (String, u64, f64) =
        serde_json::from_str(&body).expect("a request of the benchmark");
    let any_key = move || format!("{prefix}{}", rand::random_range(0..accounts));
    let permits = Arc::new(Semaphore::new(OPEN_TRANSFERS_MAX));
    let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / per_second));
    tokio::spawn(async move {
        loop {
            ticks.tick().await;
            let permit = Arc::clone(&permits).try_acquire_owned();
            let payer = node.actor::<Account>(&any_key());
            let order = Order::Pay(any_key(), rand::random_range(1..100));
            tokio::spawn(async move {
                match permit.is_ok() && payer.call(|to| Call::Do { order, to }).await.is_ok() {
                    true => TRANSFERS.fetch_add(1, Relaxed),
                    false => FAILED_CALLS.fetch_add(1, Relaxed),
                }
            });
        }
    });
}

fn take_figures() -> Value {
    json!({
        "transfers": TRANSFERS.swap(0, Relaxed),
        "failed_calls": FAILED_CALLS.swap(0, Relaxed),
        "longest_send_ms": LONGEST_SEND_MS.swap(0, Relaxed),
    })
}

fn random_text(bytes: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), bytes)
}

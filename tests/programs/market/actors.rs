//! The actors of one release. Each operation of an account that works in the background ends with
//! an order in a book. So the books show that all work has ended, and no account must be activated
//! to find that out.
//!
//! ```text
//!   deposit
//!   pay     ──▶ a send to the payee ──▶ its result ─┐
//!   remind  ──▶ a timer ────────────────────────────┼──▶ a send to a book ──▶ a row of its table
//!   charge  ──▶ a job ──────────────────────────────┘
//! ```
//!
//! `pay` replies only with its result. A closed book turns its orders into dead letters.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use serde::{Deserialize, Serialize};
use statekeeper::app::App;
use statekeeper::http::{Access, Denial, Grant, TypedApi};
use statekeeper::{
    BoxError, Context, JobContext, JobFailure, Later, Pending, Retention, SendResult, StoredValue,
    Table, TableIndex,
};

use super::{SCHEMA, Settings};

/// How many stored units are one euro.
const EURO: i64 = if SCHEMA == 0 { 1 } else { 100 };

/// A book removes its oldest row at this number, so that the data stops growing.
const ROWS_MAX: usize = 1_000;

const ORDERS: Table<u64, Order> = Table::new("orders").version(SCHEMA, |_, stored| {
    let mut order: Order = stored.read()?;
    order.amount *= EURO;
    Ok(order)
});
const BY_AMOUNT: TableIndex<Order, i64> = TableIndex::new("by_amount", |order| order.amount);

/// What all operations have in common.
#[derive(Clone, Serialize, Deserialize)]
struct Ticket {
    id: u64,
    euros: i64,
    book: String,
    /// A free text, which also reaches the events and the rows.
    note: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    profile: String,
    balance: i64,
    /// The number of its operations, and so of its events.
    count: u64,
    settings: Settings,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    count: u64,
    note: String,
}

#[derive(Serialize, Deserialize)]
struct Statement {
    count: u64,
    euros: i64,
    profile_hash: u64,
    tag: Option<u64>,
}

/// Each operation replies with its number.
#[statekeeper::actor(name = "account", event = Entry)]
impl Account {
    const VERSION: u32 = SCHEMA;
    const RETENTION: Retention = Retention::UNLIMITED.count(400);

    fn migrate(_: u32, stored: StoredValue<'_>) -> Result<Self, BoxError> {
        let mut account: Self = stored.read()?;
        account.balance *= EURO;
        Ok(account)
    }

    #[public]
    fn open(&mut self, profile: String) {
        self.profile = profile;
    }

    #[public]
    fn statement(&self) -> Statement {
        Statement {
            count: self.count,
            euros: self.balance / EURO,
            profile_hash: BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.profile),
            tag: self.settings.tag(),
        }
    }

    #[public]
    fn tag(&mut self, tag: u64) {
        self.settings.set_tag(tag);
    }

    #[helper]
    fn record(&mut self, cx: &Context<Self>, ticket: &Ticket) -> Result<u64, BoxError> {
        self.count += 1;
        cx.emit(&Entry {
            count: self.count,
            note: ticket.note.clone(),
        })?;
        Ok(self.count)
    }

    #[public]
    fn deposit(&mut self, cx: &Context<Self>, ticket: Ticket) -> Result<u64, BoxError> {
        self.balance += ticket.euros * EURO;
        self.record(cx, &ticket)
    }

    #[public]
    fn pay(
        &mut self,
        cx: &Context<Self>,
        ticket: Ticket,
        payee: String,
    ) -> Result<Later<u64>, BoxError> {
        self.balance -= ticket.euros * EURO;
        let number = self.record(cx, &ticket)?;
        let (later, pending) = cx.later_within(Duration::from_hours(1));
        let credit = cx.actor::<Self>(&payee).credit(ticket.euros);
        credit.send_with_result(cx, |result| cx.me().paid(ticket, pending, number, result))?;
        Ok(later)
    }

    fn credit(&mut self, euros: i64) -> Result<(), String> {
        self.balance += euros * EURO;
        match euros % 5 {
            0 => Err("no multiples of five".into()),
            _ => Ok(()),
        }
    }

    fn paid(
        &mut self,
        cx: &Context<Self>,
        ticket: Ticket,
        pending: Pending<u64>,
        number: u64,
        result: SendResult<Result<(), String>>,
    ) -> Result<(), BoxError> {
        pending.reply(cx, &number)?;
        if !matches!(result.into_result(), Ok(Ok(()))) {
            self.balance += ticket.euros * EURO;
        }
        order(cx, ticket)
    }

    #[public]
    fn remind(&mut self, cx: &Context<Self>, ticket: Ticket, at_ms: u64) -> Result<u64, BoxError> {
        let due = UNIX_EPOCH + Duration::from_millis(at_ms);
        cx.timer(ticket.id.to_string())
            .at(due, cx.me().reminded(ticket.clone()))?;
        self.record(cx, &ticket)
    }

    fn reminded(&mut self, cx: &Context<Self>, ticket: Ticket) -> Result<(), BoxError> {
        self.balance += ticket.euros * EURO;
        order(cx, ticket)
    }

    #[public]
    fn charge(&mut self, cx: &Context<Self>, ticket: Ticket) -> Result<u64, BoxError> {
        let count = self.record(cx, &ticket)?;
        cx.job(ticket.id.to_string()).start(CollectJob { ticket })?;
        Ok(count)
    }

    /// Takes up to three seconds, and the first attempt of some fails.
    #[job(result = charged, lost_nodes = 100)]
    async fn collect(cx: &JobContext<Self>, ticket: Ticket) -> Result<i64, BoxError> {
        cx.sleep(Duration::from_millis(ticket.id % 3_000)).await;
        match ticket.id.is_multiple_of(20) && cx.attempt() == 1 {
            true => Err("the bank is busy".into()),
            false => Ok(ticket.euros),
        }
    }

    fn charged(
        &mut self,
        cx: &Context<Self>,
        ticket: Ticket,
        result: Result<i64, JobFailure>,
    ) -> Result<(), BoxError> {
        self.balance += result.unwrap_or_default() * EURO;
        order(cx, ticket)
    }
}

fn order(cx: &Context<AccountActor>, ticket: Ticket) -> Result<(), BoxError> {
    let book = cx.actor::<Book>(&ticket.book);
    book.place(ticket.euros, ticket.note).send(cx)?;
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Order {
    amount: i64,
    note: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Book {
    count: u64,
    removed_euros: i64,
    is_closed: bool,
}

#[derive(Serialize, Deserialize)]
struct Orders {
    count: u64,
    euros: i64,
}

#[statekeeper::actor(name = "book", tables(ORDERS))]
impl Book {
    const VERSION: u32 = SCHEMA;

    #[public]
    fn close(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    #[public]
    async fn place(
        &mut self,
        cx: &Context<Self>,
        euros: i64,
        note: String,
    ) -> Result<(), BoxError> {
        if self.is_closed {
            return Err("the book is closed".into());
        }
        let mut orders = cx.table(ORDERS).await?;
        let amount = euros * EURO;
        orders.insert(self.count, &Order { amount, note })?;
        if orders.len() > ROWS_MAX {
            let oldest = orders.remove(&(self.count - ROWS_MAX as u64))?;
            self.removed_euros += oldest.ok_or("a row is missing")?.amount / EURO;
        }
        self.count += 1;
        Ok(())
    }

    /// The number of all orders, and the sum of the ten largest rows.
    #[public]
    async fn largest(&self, cx: &Context<Self>) -> Result<Orders, BoxError> {
        Ok(Orders {
            count: self.count,
            euros: sum_of_largest(cx, 10).await?,
        })
    }

    /// The number and the sum of all orders.
    #[public]
    async fn total(&self, cx: &Context<Self>) -> Result<Orders, BoxError> {
        Ok(Orders {
            count: self.count,
            euros: self.removed_euros + sum_of_largest(cx, usize::MAX).await?,
        })
    }
}

async fn sum_of_largest(cx: &Context<BookActor>, rows: usize) -> Result<i64, BoxError> {
    let by_amount = cx.table(ORDERS).await?.index(BY_AMOUNT).await?;
    let largest = by_amount.iter().rev().take(rows);
    Ok(largest.map(|(_, order)| order.amount / EURO).sum())
}

/// The hot actor. It handles four calls a second.
#[derive(Default, Serialize, Deserialize)]
struct Turnstile {
    count: u64,
}

#[statekeeper::actor(name = "turnstile")]
impl Turnstile {
    #[public]
    async fn pass(&mut self) {
        tokio::time::sleep(Duration::from_millis(250)).await;
        self.count += 1;
    }

    #[public]
    fn count(&self) -> u64 {
        self.count
    }
}

async fn authorize(access: Access) -> Result<Grant, Denial> {
    let user = access.request().headers.get("x-user");
    let user = user.and_then(|name| name.to_str().ok());
    user.map(Grant::to).ok_or(Denial::Unauthenticated)
}

pub(crate) fn hosting(app: App) -> App {
    let api = TypedApi::new("/actors")
        .expose::<Account>()
        .expose_events::<Account>()
        .expose_deletion::<Account>()
        .expose::<Book>()
        .expose_deletion::<Book>()
        .expose::<Turnstile>()
        .allow_all();
    let users = TypedApi::new("/users")
        .expose::<Account>()
        .expose_events::<Account>()
        .expose::<Book>()
        .expose_subscriptions()
        .authorize(authorize);
    app.register(Account::actor())
        .register(Book::actor())
        .register(Turnstile::actor())
        .routes_with_api(api, move |node, actors| {
            Router::new()
                .nest_service("/actors", actors)
                .nest_service("/users", users.service(&node))
        })
}

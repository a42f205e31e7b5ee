//! A complete production program: accounts with interest, as a JSON API and with a route and a
//! shell command of its own. The page "Production" of the guide explains it.

use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App, Options};
use statekeeper::{Answer, BoxError, CallFilter, Context, GenServer, Node, ReplyTo};

/// A bank.
#[derive(clap::Parser)]
#[command(name = "bank", version = "1.0.0")]
struct Args {
    #[command(flatten)]
    node: Options,
    /// The balance with which an account opens
    #[arg(long, env = "BANK_BONUS", default_value_t = 0)]
    bonus: u64,
}

fn main() -> ExitCode {
    app::main(async |Args { node, bonus }| {
        Ok(App::new(node)
            .register(Account { bonus })
            .expose::<Account>()
            .routes(|node| Router::new().route("/", get(home)).with_state(node))
            .command("accounts [PREFIX]", "counts the accounts", count))
    })
}

async fn home(State(node): State<Node>) -> Result<String, StatusCode> {
    let count = node.names::<Account>("").count().await;
    let count = count.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(format!("accounts: {count}\n"))
}

async fn count(node: Node, prefix: Vec<String>) -> Result<String, BoxError> {
    let accounts = node.names::<Account>(&prefix.concat());
    Ok(accounts.count().await?.to_string())
}

struct Account {
    bonus: u64,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Deposit(u64, ReplyTo<u64>),
    /// Only the timer may pay interest.
    Interest,
}

impl GenServer for Account {
    const NAME: &'static str = "account";
    const PUBLIC_CALLS: CallFilter<Call> =
        CallFilter::only(|call| matches!(call, Call::Deposit(..)));
    type State = u64;
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Result<u64, BoxError> {
        let year = Duration::from_secs(365 * 24 * 3_600);
        cx.timer("interest").every(year, Call::Interest)?;
        Ok(self.bonus)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        balance: &mut u64,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Deposit(amount, to) => {
                *balance = balance
                    .checked_add(amount)
                    .expect("no account is that rich");
                to.reply(balance)
            }
            Call::Interest => {
                *balance = balance.saturating_add(*balance / 100);
                Ok(Answer::NONE)
            }
        }
    }
}

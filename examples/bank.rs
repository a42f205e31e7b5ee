//! A complete production program: accounts with interest, as a JSON API and with a route and a
//! shell command of its own.

use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App, Options};
use statekeeper::{BoxError, Context, Node};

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
            .register(Account::actor(Terms { bonus }))
            .expose::<Account>()
            .routes(|node| Router::new().route("/", get(home)).with_state(node))
            .command("accounts [PREFIX]", "counts the accounts", count))
    })
}

async fn home(State(node): State<Node>) -> Result<String, StatusCode> {
    let count = node.keys_with_prefix::<Account>("").count().await;
    let count = count.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(format!("accounts: {count}\n"))
}

async fn count(node: Node, prefix: Vec<String>) -> Result<String, BoxError> {
    let accounts = node.keys_with_prefix::<Account>(&prefix.concat());
    Ok(accounts.count().await?.to_string())
}

struct Terms {
    bonus: u64,
}

#[derive(Serialize, Deserialize)]
struct Account(u64);

#[statekeeper::actor(name = "account", services = Terms)]
impl Account {
    fn init(cx: &Context<Self>, terms: &Terms) -> Result<Self, BoxError> {
        let year = Duration::from_secs(365 * 24 * 3_600);
        cx.timer("interest").every(year, cx.me().pay_interest())?;
        Ok(Self(terms.bonus))
    }

    #[public(backend)]
    fn deposit(&mut self, amount: u64) -> u64 {
        self.0 = self.0.checked_add(amount).expect("no account is that rich");
        self.0
    }

    fn pay_interest(&mut self) {
        self.0 = self.0.saturating_add(self.0 / 100);
    }
}

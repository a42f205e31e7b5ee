//! Measures a typed route against the route of the HTTP API for the same call. Both services run
//! in this process on a solo node, and are called without a socket. So no cost that they share
//! hides a difference. The rounds alternate, and the figure is the median of their ratios.
//!
//! `cargo bench -- typed [--rounds N] [--calls N]`

use std::time::Instant;

use axum::body::Body;
use axum::http::Request;
use serde::{Deserialize, Serialize};
use statekeeper::Node;
use statekeeper::http::{Grant, Http, Service, Token, TypedApi};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::median;
use tower::ServiceExt;

#[derive(Default, Serialize, Deserialize)]
struct Wallet(u64);

#[statekeeper::actor(name = "wallet")]
impl Wallet {
    #[public]
    fn deposit(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

/// A service, and the path and the body of its call.
type Subject = (Service, &'static str, &'static str);

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--rounds --calls", "")?;
    let (rounds, calls) = (
        options.value("--rounds", 300)?,
        options.value("--calls", 2_000)?,
    );
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_all()
        .build()?
        .block_on(compare(rounds, calls))
}

async fn compare(rounds: usize, calls: u32) -> Res<()> {
    let dir = tempfile::tempdir()?;
    let node = Node::builder("solo")
        .no_disk()
        .solo()
        .register(Wallet::actor());
    let (node, token) = (
        node.start().await?,
        Token::read_or_create(dir.path().join("token"))?,
    );
    let bearer = format!("Bearer {}", token.as_str());
    let generic = Http::new(&node, token).expose::<Wallet>();
    let typed = || TypedApi::new("").expose::<Wallet>();
    let authorized = typed().authorize(async |_| Ok(Grant::to("ann")));
    let (path, body) = ("/wallet/ann/deposit", r#"{"amount":5}"#);
    let subjects: [Subject; 3] = [
        (
            generic.service(),
            "/servers/wallet/ann",
            r#"{"deposit":{"amount":5}}"#,
        ),
        (typed().allow_all().service(&node), path, body),
        (authorized.service(&node), path, body),
    ];
    let mut times = [const { Vec::new() }; 3];
    for round in 0..rounds {
        for at in (0..3).map(|step| (round + step) % 3) {
            times[at].push(micros_per_call(&subjects[at], &bearer, calls).await?);
        }
    }
    let names = [
        "HTTP API",
        "typed",
        "typed, with a function that names the caller",
    ];
    for (name, own) in names.iter().zip(&times) {
        let ratios = own.iter().zip(&times[0]).map(|(own, base)| own / base);
        let (micros, ratio) = (median(own), median(&Vec::from_iter(ratios)));
        println!("{name}: {micros:.2} µs a call, {ratio:.3} of the first");
    }
    Ok(())
}

async fn micros_per_call((service, path, body): &Subject, bearer: &str, calls: u32) -> Res<f64> {
    let begun = Instant::now();
    for _ in 0..calls {
        let request = Request::post(*path)
            .header("host", "localhost")
            .header("authorization", bearer)
            .header("content-type", "application/json");
        let response = service
            .clone()
            .oneshot(request.body(Body::from(*body))?)
            .await?;
        if response.status() != 200 {
            return Err(format!("{path} has responded with {}", response.status()).into());
        }
    }
    Ok(begun.elapsed().as_secs_f64() * 1e6 / f64::from(calls))
}

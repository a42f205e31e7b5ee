//! A slow answer, word by word: a job reads it from a mock service, the actor emits each word as an
//! event, and a browser follows them. Kill the node in mid-sentence, and the sentence continues.
//!
//! ```text
//! cargo run --example answers --features http    # http://127.0.0.1:21580
//! ```
//! The three nodes run in this process, behind a stand-in for a load balancer.

mod answer;
mod web;

use std::time::Duration;

use statekeeper::BoxError;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let listener = TcpListener::bind("127.0.0.1:21580").await?;
    let routes = web::start(Duration::from_millis(250)).await?;
    println!("open http://{}", listener.local_addr()?);
    let stop = async { _ = tokio::signal::ctrl_c().await };
    tokio::select! {
        served = axum::serve(listener, routes) => Ok(served?),
        () = stop => Ok(()),
    }
}

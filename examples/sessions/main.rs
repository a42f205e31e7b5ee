//! A session store for web servers in any language. `client.py` uses it, and the page "Programs" of
//! the guide shows how.
//!
//! The arguments are the port of this node, and those of the others on this machine.

mod store;

use std::future::IntoFuture;
use std::time::Duration;

use axum::Router;
use statekeeper::config::Config;
use statekeeper::http::{Http, Token};
use statekeeper::{BoxError, Node};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use store::Session;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let mut ports = std::env::args().skip(1);
    let port: u16 = ports.next().map_or(Ok(8301), |port| port.parse())?;
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let token = Token::read_or_create(
        std::env::home_dir()
            .ok_or("no home")?
            .join(".sessions-token"),
    )?;
    let mut config = Config::new(format!("sessions{port}"));
    config.connect = ports.map(|port| format!("sessions{port}")).collect();
    let builder = match config.connect.is_empty() {
        true => Node::builder(config).solo(),
        false => Node::builder(config).drain(Duration::from_secs(1)),
    };
    let node = builder.register_shared(Session).start().await?;
    println!(
        "the page: http://127.0.0.1:{port}/?token={}",
        token.as_str()
    );

    let api = Http::new(&node, token).expose::<Session>();
    let app = Router::new().fallback_service(api.service());
    tokio::spawn(axum::serve(listener, app).into_future());

    let (mut term, mut int) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    tokio::select! {
        _ = term.recv() => {}
        _ = int.recv() => {}
        stopped = node.stopped() => return Err(stopped.into()),
    }
    Ok(node.leave().await?)
}

//! A shop: stateless frontends that serve HTTP, and backends that host the store. The frontends
//! start without knowing any backend. The backends are given the frontends, and connect to them.
//!
//! ```text
//! cargo run --example shop                     # all in one, at once: http://localhost:8001
//! cargo run --example shop -- frontend 8001    # or each in a terminal of its own:
//! cargo run --example shop -- frontend 8002
//! cargo run --example shop -- backend backend1 --frontends 8001,8002
//! cargo run --example shop -- backend backend2 --frontends 8001,8002
//! ```
//! Until a backend joins, the frontends answer `503 waiting for a backend`. Kill the active
//! backend: the other one takes over with the same stock and orders.

mod store;
mod web;

use std::time::Duration;

use clap::{Parser, Subcommand};
use statekeeper::{BoxError, GenServer, Node, NodeName};
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

use store::Store;

/// A shop.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Subcommand)]
enum Role {
    /// Serves HTTP, and has no state
    Frontend {
        /// The HTTP port
        port: u16,
    },
    /// Hosts the store, or is a standby for it
    Backend {
        /// The name of this backend
        name: String,
        /// The ports of the frontends on this machine
        #[arg(long, value_delimiter = ',', required = true)]
        frontends: Vec<u16>,
    },
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let role = Args::parse().role;
    let filter = EnvFilter::new("statekeeper=warn,statekeeper::journal=info");
    tracing_subscriber::fmt().with_env_filter(filter).init();
    let (node, port) = match role {
        None => {
            let node = Node::builder("shop").register(Store).solo().start();
            (node.await?, Some(8001))
        }
        Some(Role::Frontend { port }) => (Node::builder(frontend(port)).start().await?, Some(port)),
        Some(Role::Backend { name, frontends }) => {
            let node = Node::builder(name).register(Store).start().await?;
            tokio::spawn(introduce(node.clone(), frontends));
            (node, None)
        }
    };
    let served = async {
        let Some(port) = port else {
            return std::future::pending().await;
        };
        let listener = TcpListener::bind(("0.0.0.0", port)).await?;
        println!("http://localhost:{port}");
        tokio::spawn(print_backends(node.clone()));
        axum::serve(listener, web::routes(node.clone())).await
    };
    tokio::select! {
        served = served => served?,
        signal = tokio::signal::ctrl_c() => signal?,
        stopped = node.stopped() => return Err(stopped.into()),
    }
    Ok(node.leave().await?)
}

fn frontend(port: u16) -> String {
    format!("frontend{port}")
}

/// Connects a backend to all frontends, now and whenever one of them is missing.
async fn introduce(node: Node, frontends: Vec<u16>) {
    loop {
        let members = node.nodes();
        let is_member = |name: &String| members.iter().any(|member| member.short() == name);
        let names = frontends.iter().map(|port| frontend(*port));
        for name in names.filter(|name| !is_member(name)) {
            // If this fails, the frontend is not running yet, or has restarted and rejoins by
            // itself.
            let _ = node.connect(&name).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Prints which backends come and go.
async fn print_backends(node: Node) {
    let mut known: Vec<NodeName> = Vec::new();
    loop {
        let of = |hosts: Option<&Vec<NodeName>>| hosts.cloned().unwrap_or_default();
        let view = node.wait_for(|view| of(view.hosts.get(Store::NAME)) != known);
        let now = of(view.await.hosts.get(Store::NAME));
        for backend in now.iter().filter(|backend| !known.contains(backend)) {
            println!("backend server registered: {backend}");
        }
        for backend in known.iter().filter(|backend| !now.contains(backend)) {
            println!("backend server gone: {backend}");
        }
        known = now;
    }
}

//! A chat of small services: HTTP, rooms, log, database, reporting, analytics. Each runs on a node
//! of its own, or all on one, with the same code; they find each other through the cluster.
//!
//! ```text
//! cargo run --example chat    # all in one, at once: http://localhost:8101
//! cargo run --example chat -- --port 8101 --services rooms,log     # or some here,
//! cargo run --example chat -- --port 8102 --services rooms,database
//! cargo run --example chat -- --port 8103 --services reporting,analytics
//! ```
//! Every node serves HTTP. If a node is lost, another one that hosts the service takes over, and
//! the lost node's browsers reconnect to another node by themselves.

mod rooms;
mod services;
mod web;

use clap::{Parser, ValueEnum};
use statekeeper::{BoxError, Node, NodeBuilder};
use tokio::net::TcpListener;

use rooms::Room;
use services::{Analytics, Database, Log, Reporting};

/// A chat.
#[derive(Parser)]
struct Args {
    /// Serve HTTP on this port, as a node of a cluster: start at least two, each with its own port
    #[arg(long)]
    port: Option<u16>,

    /// The services that this node hosts
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "rooms,log,database,reporting,analytics"
    )]
    services: Vec<Service>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Service {
    Rooms,
    Log,
    Database,
    Reporting,
    Analytics,
}

impl Service {
    fn register(self, builder: NodeBuilder) -> NodeBuilder {
        match self {
            Self::Rooms => builder.register(Room),
            Self::Log => builder.register(Log),
            Self::Database => builder.register(Database),
            Self::Reporting => builder.register(Reporting),
            Self::Analytics => builder.register(Analytics),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    let port = args.port.unwrap_or(8101);
    let mut builder = Node::builder(format!("{}{port}", web::NAME));
    if args.port.is_none() {
        builder = builder.solo();
    }
    for service in args.services {
        builder = service.register(builder);
    }
    let node = builder.start().await?;
    for other in node.neighbours() {
        if other.as_str().starts_with(web::NAME) && node.connect(other.as_str()).await.is_ok() {
            break;
        }
    }
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    println!("http://localhost:{port}");
    tokio::select! {
        served = axum::serve(listener, web::routes(node.clone())) => served?,
        signal = tokio::signal::ctrl_c() => signal?,
        stopped = node.stopped() => return Err(stopped.into()),
    }
    Ok(node.leave().await?)
}

//! A to-do service: one actor for each list, and every node serves HTTP.
//!
//! ```text
//! cargo run --example todo                    # alone, at once: http://localhost:5454
//! cargo run --example todo -- --port 5454     # in one terminal,
//! cargo run --example todo -- --port 5555     # and in another: two nodes of one cluster
//! curl -X POST 'localhost:5454/add_entry?list=bob&date=2026-12-19&title=Dentist'
//! curl 'localhost:5555/entries?list=bob&date=2026-12-19'
//! ```
//! With a third node, any one can be killed, and nothing is lost.

mod list;
mod web;

use std::net::SocketAddr;

use clap::Parser;
use statekeeper::config::Config;
use statekeeper::{BoxError, Node};
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

use list::List;

/// The prefix of all node names.
const NAME: &str = "todo";

/// A to-do service.
#[derive(Parser)]
struct Args {
    /// Serve HTTP on this port, as a node of a cluster: start at least two, each with its own port
    #[arg(long)]
    port: Option<u16>,

    /// Listen for nodes of other machines, for example at 0.0.0.0:21500
    #[arg(long, requires = "port")]
    listen: Option<SocketAddr>,

    /// All nodes of the cluster, if they are on several machines: todo5454@host1,todo5454@host2
    #[arg(long, requires = "port", value_delimiter = ',')]
    connect: Vec<String>,

    /// Serve HTTP, but host no lists
    #[arg(long, requires = "port")]
    observer: bool,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    let filter = EnvFilter::new("statekeeper=warn,statekeeper::journal=info");
    tracing_subscriber::fmt().with_env_filter(filter).init();
    let port = args.port.unwrap_or(5454);
    let listener = TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], port))).await?;
    let mut config = Config::new(format!("{NAME}{port}"));
    config.listen = args.listen;
    config.connect = args.connect;
    let several_machines = !config.connect.is_empty();
    let mut builder = Node::builder(config);
    if !args.observer {
        builder = builder.register(List);
    }
    let node = match args.port {
        Some(_) => builder.start().await?,
        None => builder.solo().start().await?,
    };
    // Without --connect, the nodes of this machine find each other.
    for other in node.neighbours() {
        if !several_machines && other.as_str().starts_with(NAME) {
            match node.connect(other.as_str()).await {
                Ok(()) => break,
                Err(error) => eprintln!("{other}: {error}"),
            }
        }
    }
    println!("http://localhost:{port}");
    let server = axum::serve(listener, web::routes(node.clone()));
    tokio::select! {
        served = server => served?,
        signal = tokio::signal::ctrl_c() => signal?,
        stopped = node.stopped() => return Err(stopped.into()),
    }
    // Hands the lists over.
    Ok(node.leave().await?)
}

//! A chat of small services: HTTP, rooms, log, reporting, analytics. Each runs on a node of its
//! own, or all on one, with the same code; they find each other through the cluster.
//!
//! ```text
//! cargo run --example chat -F mimalloc -- --cluster 3    # all services: http://127.0.0.1:21580
//! ```
//! `docs/build/examples.md` divides the services among nodes that are named after their HTTP ports, such
//! as `chat8101`. If a node is lost, another one that hosts the service takes over, and the lost
//! node's browsers reconnect to another node by themselves.

mod rooms;
mod services;
mod web;

use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use statekeeper::app::{self, App, Options};

use rooms::Room;
use services::{Analytics, Log, Reporting};

/// A chat.
#[derive(Parser)]
struct Args {
    #[command(flatten)]
    node: Options,

    /// The services that this node hosts
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "rooms,log,reporting,analytics"
    )]
    services: Vec<Service>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Service {
    Rooms,
    Log,
    Reporting,
    Analytics,
}

impl Service {
    fn register(self, app: App) -> App {
        match self {
            Self::Rooms => app.register(Room::actor()),
            Self::Log => app.register(Log::actor()),
            Self::Reporting => app.register(Reporting::actor()),
            Self::Analytics => app.register(Analytics::actor()),
        }
    }
}

fn main() -> ExitCode {
    app::main(async |Args { node, services }| {
        let chat = App::new(node).routes(web::routes);
        Ok(services
            .into_iter()
            .fold(chat, |chat, service| service.register(chat)))
    })
}

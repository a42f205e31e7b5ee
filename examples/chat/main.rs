//! A chat of small services: HTTP, rooms, log, reporting, analytics. Each runs on a node of its
//! own, or all on one, with the same code; they find each other through the cluster.
//!
//! ```text
//! cargo run --example chat -F mimalloc -- --cluster 3    # all services: http://127.0.0.1:21580
//! ```
//! Or divide the services among nodes that are named after their HTTP ports:
//!
//! ```text
//! cargo run --example chat -- chat8101 --http 127.0.0.1:8101 --services rooms,log
//! cargo run --example chat -- chat8102 --http 127.0.0.1:8102 --connect chat8101 --services rooms
//! cargo run --example chat -- chat8103 --http 127.0.0.1:8103 --connect chat8101 \
//!     --services log,reporting,analytics
//! ```
//! Enter the same room on the first two nodes, and kill one of them. The other takes over, the
//! browser reconnects by itself, and no line is lost or duplicated. `/reports` shows who writes
//! when.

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

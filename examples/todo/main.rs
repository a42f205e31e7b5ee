//! A to-do service: one actor for each list, and every node serves HTTP.
//!
//! ```text
//! cargo run --example todo -F mimalloc -- --cluster 3    # three nodes: http://127.0.0.1:21580
//! curl -X POST '127.0.0.1:21580/add_entry?list=bob&date=2026-12-19&title=Dentist'
//! curl '127.0.0.1:21580/entries?list=bob&date=2026-12-19'
//! ```
//!
//! To kill a node, start each in its own terminal. Add an entry through one, kill that one, and
//! read the entry through another:
//!
//! ```text
//! cargo run --example todo -- todo1 --http 127.0.0.1:5454
//! cargo run --example todo -- todo2 --http 127.0.0.1:5555 --connect todo1
//! cargo run --example todo -- todo3 --http 127.0.0.1:5656 --connect todo1
//! ```
//! To start empty, set `STATEKEEPER_DATA` to the same new directory in every terminal.
//!
//! `add_entry` returns the entry's number, which `change_entry` and `delete_entry` take as `id`.

mod list;
mod web;

use std::process::ExitCode;

use statekeeper::app::{self, App};

use list::List;

fn main() -> ExitCode {
    app::main(async |options| {
        Ok(App::new(options)
            .register(List::actor())
            .routes(web::routes))
    })
}

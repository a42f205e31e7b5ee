//! A to-do service: one actor for each list, and every node serves HTTP.
//!
//! ```text
//! cargo run --example todo -F mimalloc -- --cluster 3    # three nodes: http://127.0.0.1:21580
//! curl -X POST '127.0.0.1:21580/add_entry?list=bob&date=2026-12-19&title=Dentist'
//! curl '127.0.0.1:21580/entries?list=bob&date=2026-12-19'
//! ```
//! `docs/build/examples.md` starts the nodes one by one, and kills one.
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

//! A shop: stateless frontends that serve HTTP, and backends that host the store. The frontends
//! start without knowing any backend. The backends are given the frontends, and connect to them.
//!
//! ```text
//! cargo run --example shop -F mimalloc -- --cluster 3      # all at once: http://127.0.0.1:21580
//! # or one by one:
//! cargo run --example shop -F mimalloc -- frontend1 --no-actors --http 127.0.0.1:8001
//! cargo run --example shop -F mimalloc -- frontend2 --no-actors --http 127.0.0.1:8002
//! cargo run --example shop -F mimalloc -- backend1 --connect frontend1,frontend2
//! cargo run --example shop -F mimalloc -- backend2 --connect frontend1,frontend2
//! ```
//! Until a backend joins, the frontends answer `503 waiting for a backend`. Kill the active
//! backend: the other one takes over with the same stock and orders. An order is idempotent,
//! since the store remembers the latest order numbers:
//!
//! ```text
//! curl -X POST localhost:8001/item/buy/3 -d order=1
//! curl localhost:8002/item/show/3
//! ```

mod store;
mod web;

use std::process::ExitCode;

use statekeeper::app::{self, App};
use statekeeper::{Node, NodeName};

use store::Store;

fn main() -> ExitCode {
    app::main(async |options| {
        let shop = App::new(options)
            .register(Store::actor())
            .routes(web::routes);
        Ok(shop.spawn(log_backends))
    })
}

/// Logs which backends come and go.
async fn log_backends(node: Node) {
    let mut known: Vec<NodeName> = Vec::new();
    loop {
        let of = |hosts: Option<&Vec<NodeName>>| hosts.cloned().unwrap_or_default();
        let view = node.wait_for(|view| of(view.hosts.get(Store::NAME)) != known);
        let now = of(view.await.hosts.get(Store::NAME));
        for backend in now.iter().filter(|backend| !known.contains(backend)) {
            tracing::info!("backend server registered: {backend}");
        }
        for backend in known.iter().filter(|backend| !now.contains(backend)) {
            tracing::info!("backend server gone: {backend}");
        }
        known = now;
    }
}

//! A session store for web servers in any language. Each session is an actor with a JSON value and
//! an expiry timer. `client.py` uses it over the HTTP API, and `docs/build/examples.md` shows how.

mod store;

use std::process::ExitCode;

use statekeeper::app::{self, App};

use store::Session;

fn main() -> ExitCode {
    app::main(async |options| {
        let store = App::new(options).register_shared(Session::actor());
        Ok(store.expose::<Session>())
    })
}

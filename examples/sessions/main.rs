//! A session store for web servers in any language. `client.py` uses it, and `docs/build/examples.md`
//! shows how.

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

//! The application of the soak test. The variable `MIGRATED` selects its second release, which
//! stores cents in place of euros.

#![expect(clippy::duplicate_mod, reason = "each release compiles the actors")]

use std::env;
use std::time::Duration;

use statekeeper::app::{self, App};

#[path = "."]
mod first {
    const RELEASE: u32 = 0;
    pub(super) mod actors;
}

#[path = "."]
mod second {
    const RELEASE: u32 = 1;
    pub(super) mod actors;
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        let mut app = App::new(options);
        if let Ok(seconds) = env::var("GRACE_SECONDS") {
            let period = Duration::from_secs(seconds.parse()?);
            app = app.configure_node(move |node| node.grace_period(period));
        }
        Ok(match env::var_os("MIGRATED") {
            None => first::actors::hosting(app),
            Some(_) => second::actors::hosting(app),
        })
    })
}

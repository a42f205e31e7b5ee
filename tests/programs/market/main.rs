//! The application of the soak test. The variable `RELEASE` selects one of its three releases. The
//! second adds a field, and the third also stores cents in place of euros.

#![expect(clippy::duplicate_mod, reason = "each release compiles the actors")]

use std::env;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};

#[derive(Default, Serialize, Deserialize)]
struct FirstSettings {
    is_public: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct LaterSettings {
    is_public: bool,
    #[serde(default)]
    tag: u64,
}

impl FirstSettings {
    fn tag(&self) -> Option<u64> {
        None
    }

    fn set_tag(&mut self, _: u64) {
        panic!("this release has no tags");
    }
}

impl LaterSettings {
    fn tag(&self) -> Option<u64> {
        Some(self.tag)
    }

    fn set_tag(&mut self, tag: u64) {
        self.tag = tag;
    }
}

#[path = "."]
mod first {
    const SCHEMA: u32 = 0;
    type Settings = super::FirstSettings;
    pub(super) mod actors;
}

#[path = "."]
mod second {
    const SCHEMA: u32 = 0;
    type Settings = super::LaterSettings;
    pub(super) mod actors;
}

#[path = "."]
mod third {
    const SCHEMA: u32 = 1;
    type Settings = super::LaterSettings;
    pub(super) mod actors;
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        let mut app = App::new(options);
        if let Ok(seconds) = env::var("GRACE_SECONDS") {
            let period = Duration::from_secs(seconds.parse()?);
            app = app.configure_node(move |node| node.grace_period(period));
        }
        Ok(match env::var("RELEASE").as_deref() {
            Ok("2") => second::actors::hosting(app),
            Ok("3") => third::actors::hosting(app),
            _ => first::actors::hosting(app),
        })
    })
}

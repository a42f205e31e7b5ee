//! The binary: the players demo, on the entry point that every application can use.
//!
//! | file | job |
//! | --- | --- |
//! | `players.rs` | the actor type and its interface |
//! | `shell/` | the shell commands about players |
//! | `erlang.rs` | the players in Erlang |
//! | `drill/` | a failover drill, which kills a node while players are rewarded |

// The default features must leave the choice of an allocator to each application.
#[cfg(not(feature = "mimalloc"))]
#[path = "../../allocator.rs"]
mod allocator;
mod drill;
mod erlang;
mod players;
mod shell;

use std::process::ExitCode;

use statekeeper::app::internal::{Demo, quoted};
use statekeeper::app::{self, App, Options};

use crate::players::Player;

/// Starts a node with its shell: stateful actors whose state survives their node.
#[derive(clap::Parser)]
#[command(name = "statekeeper", version)]
struct Args {
    #[command(flatten)]
    options: Options,
}

const DEMO: Demo = Demo {
    http_request: |api| {
        format!(
            "a reward: curl {}/servers/player/player1 -H \"Authorization: Bearer {}\" -H 'Content-Type: application/json' -d '{{\"Reward\": [5]}}'",
            api.site, api.token
        )
    },
    erlang_call: |node| {
        format!("rpc:call('{node}', interface, reward_player, [<<\"player1\">>, 5])")
    },
    create_command: |player| format!("reward_player {} 0", quoted(player)),
    translate: shell::erlang_lines::translate,
};

fn main() -> ExitCode {
    app::main(async |Args { options }| {
        players::set_durable(options.is_durable());
        drill::victim::record_start(options.restart_method());
        let app = App::new(options)
            .register(Player)
            .expose::<Player>()
            .crash_files()
            .demo(DEMO)
            .configure_erlang(erlang::expose)
            .commands(shell::PlayerCommand::run);
        #[cfg(debug_assertions)]
        let app = with_faults(app)?;
        Ok(app)
    })
}

/// Injects the faults that a test asks for in the environment.
#[cfg(debug_assertions)]
fn with_faults(mut app: App) -> anyhow::Result<App> {
    use anyhow::Context;

    if let Ok(defect) = std::env::var("STATEKEEPER_DEFECT") {
        let defect = defect.parse().context("STATEKEEPER_DEFECT")?;
        app = app.configure_node(move |node| node.plant(defect));
    }
    // The value is how many milliseconds the node waits for a missing store if the others have all
    // records.
    if let Ok(ms) = std::env::var("STATEKEEPER_POWER_CUTS") {
        let wait = std::time::Duration::from_millis(ms.parse().context("STATEKEEPER_POWER_CUTS")?);
        app = app.configure_node(move |node| node.simulate_power_losses().wait_for_stores(wait));
    }
    if std::env::var_os("STATEKEEPER_BREAKS_DOWN").is_some() {
        app = app.spawn(async |node| node.break_down());
    }
    Ok(app)
}

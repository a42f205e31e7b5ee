//! The options of the Erlang listener, its shutdown, and the log line that says how to connect.

use std::path::{self, PathBuf};
use std::time::Duration;

use crate::NodeName;
use crate::erlang::{Door, Erlang, Term};
use anyhow::{Result, ensure};
use clap::builder::FalseyValueParser;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Short enough that, with the leave that follows, the binary exits before `docker stop` kills it.
const CLOSE_MAX: Duration = Duration::from_millis(700);

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Erlang")]
#[group(skip)]
pub(crate) struct ErlangOptions {
    /// Act as an Erlang node for erl and iex on this machine. --cluster passes it on
    #[arg(id = "erlang", long, env = "STATEKEEPER_ERLANG", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) is_on: bool,

    /// The file with the cookie of those Erlang nodes, never that of --cookie-file [default:
    /// ~/.erlang.cookie]
    #[arg(
        id = "erlang-cookie-file",
        long,
        value_name = "FILE",
        env = "STATEKEEPER_ERLANG_COOKIE_FILE",
        hide_env_values = true
    )]
    pub(crate) cookie_file: Option<PathBuf>,
}

impl ErlangOptions {
    /// Validates the options before the node joins a cluster.
    pub(crate) fn check(&self) -> Result<()> {
        let has_use = self.is_on || self.cookie_file.is_none();
        ensure!(
            has_use,
            "--erlang-cookie-file does not start the Erlang listener by itself; add --erlang"
        );
        Ok(())
    }
}

/// Starts the Erlang listener.
pub(crate) async fn open(options: &ErlangOptions, mut listener: Erlang) -> Result<Door> {
    if let Some(file) = &options.cookie_file {
        listener = listener.cookie_file(file);
    }
    Ok(listener.open().await?)
}

/// Lets the listener finish the requests that it has read, for at most [`CLOSE_MAX`]. If this node
/// is about to stop all others, it waits for the full time: their listeners are not notified, and
/// need that time too.
pub(crate) async fn close(listener: Option<Door>, stops_all: bool) {
    let Some(listener) = listener else { return };
    let deadline = Instant::now() + CLOSE_MAX;
    // The log reports any unfinished requests.
    let _ = timeout_at(deadline, listener.close()).await;
    if stops_all {
        sleep_until(deadline).await;
    }
}

/// The log line that explains how to connect, and ends with an example of a `call`.
pub(crate) fn connect_instructions(options: &ErlangOptions, node: &NodeName, call: &str) -> String {
    // Erlang separates hosts with a dot (long names) from those without (short names).
    let has_dot = node.as_str()[node.short().len()..].contains('.');
    let own = if node.short() == "shell" {
        "erlang"
    } else {
        "shell"
    };
    let shell = match has_dot {
        true => format!("-name {own}@127.0.0.1"),
        false => format!("-sname {own}"),
    };
    // With -setcookie, other users could read the cookie in the process list.
    let cookie = options.cookie_file.as_ref().map(|file| {
        let file = path::absolute(file).unwrap_or_else(|_| file.clone());
        let file = Term::Binary(file.into_os_string().into_encoded_bytes());
        format!("erlang:set_cookie('{node}', binary_to_atom(string:trim(element(2, file:read_file({file})), trailing, [$\\n, $\\r, \"\\r\\n\"]))), ")
    });
    let cookie = cookie.unwrap_or_default();
    format!("from Erlang: start 'erl {shell}', and type: {cookie}{call}.")
}

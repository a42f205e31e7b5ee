//! Starts the Erlang listener with the Erlang original's module `interface`, and prints how to
//! connect.

use std::path::{self, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::builder::FalseyValueParser;
use statekeeper::erlang::{Door, Erlang, Exception, Term};
use statekeeper::{CallError, Node, NodeName, Server};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::players::{self, Call, Player};

/// Short enough that, with the leave that follows, the binary exits before `docker stop` kills it.
const CLOSE_MAX: Duration = Duration::from_millis(700);

/// Whether the Erlang listener runs, and its cookie.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Erlang")]
#[group(skip)]
pub(crate) struct ErlangOptions {
    /// Act as an Erlang node for erl and iex on this machine, with the module `interface`.
    /// --cluster passes it on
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

/// Starts the Erlang listener if the options enable it.
pub(crate) async fn open(options: &ErlangOptions, node: &Node) -> Result<Option<Door>> {
    if !options.is_on {
        return Ok(None);
    }
    let mut listener = Erlang::new(node)
        .module("interface", interface)
        .expose_with(player);
    if let Some(file) = &options.cookie_file {
        listener = listener.cookie_file(file);
    }
    Ok(Some(listener.open().await?))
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

/// The log line that explains how to connect.
pub(crate) fn connect_instructions(options: &ErlangOptions, node: &NodeName) -> String {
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
    format!(
        "from Erlang: start 'erl {shell}', and type: {cookie}rpc:call('{node}', interface, reward_player, [<<\"player1\">>, 5])."
    )
}

/// Answers `interface:Function(Arguments)`.
async fn interface(node: Node, function: String, arguments: Vec<Term>) -> Result<Term, Exception> {
    let to_change = |player: &Term, id: &[Term]| {
        let player = node.server::<Player>(&player.key()?);
        Ok::<_, Exception>(players::for_changes(player, id.first().and_then(Term::id)))
    };
    Ok(match (function.as_str(), &arguments[..]) {
        ("reward_player", [player, amount, id @ ..]) if id.len() <= 1 => {
            let rewarded = reward(to_change(player, id)?, amount).await?;
            rewarded.map_err(|crash| {
                // In Erlang, this function would have called the player with `gen_server:call`.
                let request = Term::tuple([Term::atom("reward"), amount.clone()]);
                let arguments = Term::List(vec![player.clone(), request]);
                let call = Term::tuple([Term::atom("gen_server"), Term::atom("call"), arguments]);
                Exception::exit(Term::tuple([crash, call]))
            })?
        }
        ("delete_player", [player, id @ ..]) if id.len() <= 1 => {
            Term::of(&to_change(player, id)?.delete().await?)?
        }
        ("points", [player]) => points(players::points(&node, &player.key()?).await?),
        ("local_players", []) => {
            let local = players::local_players(&node).await?.into_iter();
            let pairs =
                local.map(|it| [Term::Binary(it.key.into()), points(Some(it.state.points))]);
            Term::List(pairs.map(Term::tuple).collect())
        }
        ("players", []) => Term::of(&players::players(&node, "", None, usize::MAX).await?.first)?,
        ("whereis", [player]) => match players::whereis(&node, &player.key()?).await? {
            Some(at) => {
                let owner = at.node.as_ref().map_or_else(undefined, name);
                Term::tuple([owner, Term::List(at.keepers.iter().map(name).collect())])
            }
            None => undefined(),
        },
        ("cluster", []) => Term::List(node.view().members.iter().map(name).collect()),
        _ => return Err(Exception::undefined()),
    })
}

/// Answers `{Name, {reward, Amount}}` and `{Name, points}`, as the player of the Erlang original
/// would.
async fn player(player: Server<Player>, call: Term) -> Result<Term, Exception> {
    match &call {
        Term::Tuple(elements) if elements.len() == 2 && elements[0].is_atom("reward") => {
            let player = players::for_changes(player, None::<u128>);
            reward(player, &elements[1]).await?.map_err(Exception::exit)
        }
        call if call.is_atom("points") => Ok(points(player.call(Call::Points).await?)),
        _ => Err(Exception::bad_call(format_args!(
            "a player takes {{reward, Amount}} or points, not {call:.200}"
        ))),
    }
}

/// Rewards a player. The inner error is the reason with which a player in Erlang would have
/// crashed.
async fn reward(player: Server<Player>, amount: &Term) -> Result<Result<Term, Term>, CallError> {
    let out_of_range = || Term::tuple(["error", "out_of_range"].map(Term::atom));
    if amount.is_integer() && !matches!(amount, Term::Integer(_)) {
        return Ok(Ok(out_of_range()));
    }
    // Only an integer term formats as a number: `"5"` and `'5'` keep their quotes.
    match player
        .call(|to| Call::Reward(format!("{amount:.200}"), to))
        .await
    {
        Ok(total) => Ok(Ok(
            total.map_or_else(|_| out_of_range(), |total| points(Some(total)))
        )),
        Err(error) => {
            let before = players::points_at_bad_amount(&error).ok_or(error)?;
            let arguments = Term::List(vec![points(Some(before)), amount.clone()]);
            let plus = [
                Term::atom("erlang"),
                Term::atom("+"),
                arguments,
                Term::List(Vec::new()),
            ];
            let stack = Term::List(vec![Term::tuple(plus)]);
            Ok(Err(Term::tuple([Term::atom("badarith"), stack])))
        }
    }
}

fn points(points: Option<i64>) -> Term {
    points.map_or_else(undefined, |points| Term::Integer(points.into()))
}

fn name(node: &NodeName) -> Term {
    Term::atom(node.as_str())
}

fn undefined() -> Term {
    Term::atom("undefined")
}

//! The shell commands about players. `verbs.rs` defines them, this file executes them, and
//! `render.rs` formats their results.

mod render;
#[cfg(test)]
mod tests;
mod verbs;

use statekeeper::admin::Answer;
use statekeeper::{Node, NodeName};

use crate::drill::{self, victim};
use crate::players;
use statekeeper::app::internal::render::error;
use statekeeper::app::internal::{AFTER, SHOWN_MAX, ShellCommand};

pub(crate) use verbs::VERBS;

/// Executes one of [`VERBS`].
pub(crate) async fn execute(node: Node, command: ShellCommand, is_interactive: bool) -> Answer {
    let (node, arguments) = (&node, command.arguments());
    let first = arguments.first().copied();
    let player = first.unwrap_or_default();
    let call_error = |failure| render::call_error(&failure);
    let line = match command.name {
        "reward_player" => {
            let (amount, id) = (&command.words[1].typed, command.id(is_interactive));
            match players::reward_player(node, player, amount, id).await {
                Ok(Ok(total)) => Ok(total.to_string()),
                Ok(Err(refused)) => Err(error(&refused)),
                Err(failure) => Err(render::reward_error(&failure, player, amount, id)),
            }
        }
        "points" => {
            let points = players::points(node, player).await;
            render::points(player, points.map_err(call_error)?)
        }
        "players" => {
            let most = if is_interactive {
                SHOWN_MAX
            } else {
                usize::MAX
            };
            let found = players::players(node, player, command.option(AFTER), most).await;
            let found = found.map_err(call_error)?;
            return render::listed(render::players(&found, player), found.missing.as_deref());
        }
        "local_players" => {
            let players = players::local_players(node).await.map_err(call_error)?;
            return Ok(render::local_players(&players, is_interactive));
        }
        "whereis" => {
            let found = players::whereis(node, player).await.map_err(call_error)?;
            render::whereis(player, found.as_ref()).map_err(|why| with_node_hint(node, player, why))
        }
        "kill" => {
            let killed = players::kill(node, player).await.map_err(call_error)?;
            render::killed(player, killed).map_err(|why| with_node_hint(node, player, why))
        }
        "delete_player" => {
            let id = command.id(is_interactive);
            match players::delete(node, player, id).await {
                Ok(deleted) => render::deleted(player, deleted),
                Err(failure) => Err(render::delete_error(&failure, player, id)),
            }
        }
        "counters" => return node.run_command(&["counters"]).await.map(render::counters),
        "drill" => return drill::run(node, first.map(str::to_owned)).await,
        victim::COMMAND => return victim::answer(node, first),
        other => unreachable!("'{other}' is not among the verbs"),
    };
    line.map(|line| vec![line])
}

/// The error for a player that was not found, with a hint if the name is that of a node.
fn with_node_hint(node: &Node, name: &str, why: String) -> String {
    let is_it = |member: &NodeName| member.as_str() == name || member.short() == name;
    if !node.view().members.iter().any(is_it) {
        return why;
    }
    error(&format!(
        "{name} is a node, not a player: 'view' shows its state; it ends with its process, or with 'leave' in its shell"
    ))
}

//! Executes shell commands: calls the node and renders the results. Handles the lines of the node's
//! own shell and of all attached shells.

use statekeeper::Node;
use statekeeper::NodeName;
use statekeeper::door::{Answer, Question};
use statekeeper::transfer;

use crate::drill::{self, victim};
use crate::language::command::{Command, parse};
use crate::language::complete::{self, Candidates};
use crate::language::render;
use crate::language::syntax::quoted;
use crate::players;

/// The page size of `players` in an interactive shell.
const SHOWN_MAX: usize = 100;

/// Handles a request from a shell.
pub(crate) async fn answer(node: Node, question: Question) -> Answer {
    match question {
        Question::Run { ref line, .. } if line.starts_with(transfer::REQUEST_PREFIX) => {
            node.answer(question).await
        }
        Question::Run { ref line, .. } if line.starts_with(victim::COMMAND_PREFIX) => {
            victim::answer(&node, &line[victim::COMMAND_PREFIX.len()..])
        }
        Question::Run { line, person } => match parse(&line) {
            Ok(Some(command)) => execute(&node, command, person).await,
            Ok(None) => Ok(Vec::new()),
            Err(failure) => Err(render::error(&failure)),
        },
        Question::Complete { line } => {
            let candidates = match complete::candidates(&line) {
                Candidates::Words(words) => words,
                Candidates::Nodes => {
                    let names = node.nodes().into_iter().chain(node.neighbours());
                    names.map(|name| name.to_string()).collect()
                }
                Candidates::Members => {
                    let members = node.view().members;
                    members.iter().map(NodeName::to_string).collect()
                }
                Candidates::Players => {
                    // Without a list there are no completions. The command itself will show the
                    // error.
                    let players = players::local_players(&node).await.unwrap_or_default();
                    players.iter().map(|player| quoted(&player.key)).collect()
                }
            };
            Ok(complete::matching(candidates, &line))
        }
    }
}

async fn execute(node: &Node, command: Command, person: bool) -> Answer {
    let one = |line: String| Ok(vec![line]);
    match command {
        Command::Connect { node: peer } => match node.connect(&peer).await {
            Ok(()) => one("true".to_owned()),
            Err(failure) => Err(render::error(&failure)),
        },
        Command::Ping { node: peer } => match node.connect(&peer).await {
            Ok(()) => one("pong".to_owned()),
            Err(_) => one("pang".to_owned()),
        },
        Command::Nodes => Ok(render::nodes(&node.view(), node.name())),
        Command::RewardPlayer { player, amount, id } => {
            let id = id.or_else(|| id_for(person));
            match players::reward_player(node, &player, &amount, id).await {
                Ok(Ok(total)) => one(total.to_string()),
                Ok(Err(refused)) => Err(render::error(&refused)),
                Err(failure) => Err(render::reward_error(&failure, &player, &amount, id)),
            }
        }
        Command::Points { player } => match players::points(node, &player).await {
            Ok(points) => render::points(&player, points).and_then(one),
            Err(failure) => Err(render::call_error(&failure)),
        },
        Command::Players { prefix, after } => {
            let most = if person { SHOWN_MAX } else { usize::MAX };
            match players::players(node, &prefix, after.as_deref(), most).await {
                Ok(found) => {
                    render::listed(render::players(&found, &prefix), found.missing.as_deref())
                }
                Err(failure) => Err(render::call_error(&failure)),
            }
        }
        Command::LocalPlayers => match players::local_players(node).await {
            Ok(players) => Ok(render::local_players(&players, person)),
            Err(failure) => Err(render::call_error(&failure)),
        },
        Command::Whereis { player } => match players::whereis(node, &player).await {
            Ok(found) => render::whereis(&player, found.as_ref())
                .and_then(one)
                .map_err(|error| with_node_hint(node, &player, error)),
            Err(failure) => Err(render::call_error(&failure)),
        },
        Command::View => run_builtin(node, "view").await,
        Command::Counters => run_builtin(node, "counters").await.map(render::counters),
        Command::Alarms => match run_builtin(node, "alarms").await? {
            none if none.is_empty() && person => one("no alarms".to_owned()),
            alarms => Ok(alarms),
        },
        Command::Drill { node: victim } => drill::run(node, victim).await,
        Command::Kill { player } => match players::kill(node, &player).await {
            Ok(killed) => render::killed(&player, killed)
                .and_then(one)
                .map_err(|error| with_node_hint(node, &player, error)),
            Err(failure) => Err(render::call_error(&failure)),
        },
        Command::DeletePlayer { player, id } => {
            let id = id.or_else(|| id_for(person));
            match players::delete(node, &player, id).await {
                Ok(deleted) => render::deleted(&player, deleted).and_then(one),
                Err(failure) => Err(render::delete_error(&failure, &player, id)),
            }
        }
        Command::Export { .. } | Command::Import { .. } => Err(transfer::FOR_THE_SHELL.to_owned()),
        Command::Forget { nodes } => {
            let names: Vec<&str> = nodes.iter().map(String::as_str).collect();
            match node.forget(&names).await {
                Ok(()) => one("ok".to_owned()),
                Err(failure) => Err(render::error(&failure)),
            }
        }
        Command::AcceptLoss => match node.accept_loss().await {
            Ok(()) => one("ok".to_owned()),
            Err(failure) => Err(render::error(&failure)),
        },
        Command::WaitSafe => run_builtin(node, "wait_safe").await,
        Command::Rebalance => run_builtin(node, "rebalance").await,
        Command::StopAll => run_builtin(node, "stop_all").await,
        Command::Help(None) => Ok(render::help()),
        Command::Help(Some(verb)) => Ok(render::help_on(verb)),
        Command::Leave => render::left(node.leave_for_good().await).and_then(one),
        // The shell handles this command itself.
        Command::Quit => Ok(Vec::new()),
    }
}

/// Executes a built-in command that the nodes of every application have.
async fn run_builtin(node: &Node, command: &str) -> Answer {
    let (line, person) = (command.to_owned(), false);
    Box::pin(node.answer(Question::Run { line, person })).await
}

/// A random request id for an interactive change, because a user cannot know in advance that a
/// retry will be needed.
fn id_for(person: bool) -> Option<u128> {
    person.then(|| rand::random::<u64>().into())
}

/// The error for a player that was not found, with a hint if the name is that of a node.
fn with_node_hint(node: &Node, name: &str, error: String) -> String {
    let is_it = |member: &NodeName| member.as_str() == name || member.short() == name;
    if !node.view().members.iter().any(is_it) {
        return error;
    }
    render::error(&format!(
        "{name} is a node, not a player: 'view' shows its state; it ends with its process, or with 'leave' in its shell"
    ))
}

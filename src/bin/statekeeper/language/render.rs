//! Formats the results of shell commands. The functions are pure.
//!
//! The lines are a contract with scripts: a result alone, an error as `error: …`, a crash as
//! `** CRASH …`. An error is an `Err`, which scripts receive on standard error. No line contains
//! control characters, whatever the players' names.

use statekeeper::NodeName;
use statekeeper::door::Answer;
use statekeeper::{CallError, Counters, LocalServer, ViewInfo, Whereis};
use statekeeper::{Failure, Status};

use crate::language::syntax::is_escaped;
use crate::language::syntax::quoted;
use crate::language::verb::Verb;
use crate::players::{PlayerNames, State};

/// The minimum width of a terminal, in columns.
const WIDTH: usize = 80;
/// The maximum width of the column of player names.
const NAME_WIDTH: usize = 24;
/// The text for an empty list.
const NONE: &str = "(none)";

/// A failure, in one line.
pub(crate) fn error(error: &impl ToString) -> String {
    one_line(&format!("error: {}", error.to_string()))
}

/// A number of actors, with the noun.
pub(crate) fn servers(count: u64) -> String {
    format!("{count} server{}", if count == 1 { "" } else { "s" })
}

/// Why a call has no reply, in one line.
pub(crate) fn call_error(failure: &CallError) -> String {
    match failure {
        CallError::Crashed(crash) => one_line(&format!(
            "** CRASH {} '{}' on {}: {}, restarted from its keeper",
            crash.kind, crash.key, crash.node, crash.reason
        )),
        CallError::Full => error(
            &"no room for a new player, a larger state or a missing backup: delete some with 'delete_player', start lost or further nodes, or start all with a larger --memory-max or --players-max; 'alarms' tells which limit is near",
        ),
        CallError::Alone
        | CallError::Suspended(_)
        | CallError::OtherCookie(_)
        | CallError::PossibleLoss(_)
        | CallError::Leaving
        | CallError::Unknown { .. }
        | CallError::Lost
        | CallError::Overloaded
        | CallError::Failed(_)
        | CallError::Loop
        | CallError::Key(_)
        | CallError::NotHosted
        | CallError::Codec(_)
        | CallError::Answer(_) => error(failure),
    }
}

/// Why a reward has no reply, in one line. With an id, the line says how to retry.
pub(crate) fn reward_error(
    failure: &CallError,
    player: &str,
    amount: &str,
    id: Option<u128>,
) -> String {
    let line = format!("reward_player {} {amount}", quoted(player));
    change_error(failure, player, &line, id)
}

/// The same for a deletion.
pub(crate) fn delete_error(failure: &CallError, player: &str, id: Option<u128>) -> String {
    let line = format!("delete_player {}", quoted(player));
    change_error(failure, player, &line, id)
}

fn change_error(failure: &CallError, player: &str, line: &str, id: Option<u128>) -> String {
    let what = match failure {
        CallError::Unknown { timeout_ms } => format!("no answer within {timeout_ms} ms"),
        CallError::Lost => "the answer got lost".to_owned(),
        other => return call_error(other),
    };
    let next = match id {
        Some(id) => format!("'{line} --id {id}' asks again, and counts once however often"),
        None => format!("'points {}' tells the points", quoted(player)),
    };
    error(&format!("{what}: the outcome is unknown; {next}"))
}

/// The other members that this node is connected to, one name per line.
pub(crate) fn nodes(view: &ViewInfo, me: &NodeName) -> Vec<String> {
    let is_lost =
        |name: &&NodeName| view.status == Status::Suspended && view.waiting_for.contains(name);
    let others = view.members.iter().filter(|name| *name != me);
    let nodes: Vec<String> = others
        .filter(|name| !is_lost(name))
        .map(|name| one_line(name.as_str()))
        .collect();
    if nodes.is_empty() {
        return vec![NONE.to_owned()];
    }
    nodes
}

/// The result of a leave.
pub(crate) fn left(result: Result<(), Failure>) -> Result<String, String> {
    match result {
        // A sole node has no peer to hand over to.
        Ok(()) | Err(Failure::NotMember) => Ok("left".to_owned()),
        Err(failure) => Err(error(&format!("not handed over: {failure}"))),
    }
}

/// `NAME POINTS` per player, with the name as it must be typed. With `columns`, aligned and with
/// the player's keepers and version.
pub(crate) fn local_players(players: &[LocalServer<State>], columns: bool) -> Vec<String> {
    if players.is_empty() {
        return vec![NONE.to_owned()];
    }
    if !columns {
        return players
            .iter()
            .map(|p| one_line(&format!("{} {}", quoted(&p.key), p.state.points)))
            .collect();
    }
    let cells: Vec<(String, String)> = players
        .iter()
        .map(|p| (one_line(&quoted(&p.key)), p.state.points.to_string()))
        .collect();
    let width =
        |of: fn(&(String, String)) -> &str| cells.iter().map(|c| of(c).chars().count()).max();
    // A longer name misaligns only its own line.
    let names = width(|c| &c.0).unwrap_or(0).min(NAME_WIDTH);
    let points = width(|c| &c.1).unwrap_or(0);
    cells
        .iter()
        .zip(players)
        .map(|((name, total), player)| {
            let (keepers, version) = (keepers(&player.keepers), player.version);
            format!("{name:<names$} {total:>points$}   keeper {keepers}  version {version}")
        })
        .collect()
}

/// One name per line, as it must be typed. If more follow, the last line has the command for the
/// next page.
pub(crate) fn players(found: &PlayerNames, prefix: &str) -> Vec<String> {
    let Some(last) = found.first.last() else {
        return vec![NONE.to_owned()];
    };
    let mut lines: Vec<String> = found
        .first
        .iter()
        .map(|name| one_line(&quoted(name)))
        .collect();
    if found.more > 0 {
        let prefix = match prefix {
            "" => String::new(),
            prefix => format!("{} ", quoted(prefix)),
        };
        let (more, last) = (found.more, quoted(last));
        lines.push(format!(
            "({more} more: 'players {prefix}--after {last}' goes on)"
        ));
    }
    lines
}

/// The lines of a list. If nodes are `missing`, an error precedes the lines, so that no script
/// takes the list as complete.
pub(crate) fn listed(lines: Vec<String>, missing: Option<&[NodeName]>) -> Answer {
    let Some(missing) = missing else {
        return Ok(lines);
    };
    let nodes = Vec::from_iter(missing.iter().map(NodeName::as_str)).join(", ");
    let why =
        format!("this list is incomplete: it lacks the players that wait for {nodes}; see 'view'");
    Err([vec![error(&why)], lines].concat().join("\n"))
}

/// The points of a player.
pub(crate) fn points(player: &str, points: Option<i64>) -> Result<String, String> {
    points
        .map(|points| points.to_string())
        .ok_or_else(|| missing(player))
}

/// Where a player is, in one line.
pub(crate) fn whereis(player: &str, found: Option<&Whereis>) -> Result<String, String> {
    match found {
        None => {
            let typed = quoted(player);
            Err(error(&format!(
                "no player called '{player}' yet; 'reward_player {typed} 1' creates it"
            )))
        }
        Some(found) => Ok(one_line(&found.to_string())),
    }
}

/// The result of `kill`.
pub(crate) fn killed(player: &str, killed: bool) -> Result<String, String> {
    if killed {
        return Ok("killed".to_owned());
    }
    let typed = quoted(player);
    Err(error(&format!(
        "player '{player}' is not on this node; 'whereis {typed}' tells where it is"
    )))
}

/// The result of `delete_player`.
pub(crate) fn deleted(player: &str, deleted: bool) -> Result<String, String> {
    if deleted {
        return Ok("deleted".to_owned());
    }
    Err(missing(player))
}

fn missing(player: &str) -> String {
    error(&format!("there is no player '{player}'"))
}

/// Splits an external text into lines, escaped so that none can control the terminal.
pub(crate) fn lines(text: &impl ToString) -> Vec<String> {
    text.to_string().lines().map(one_line).collect()
}

/// Formats the result of input line `number`, for results that arrive out of order. There is always
/// a last line, and it has a different mark.
pub(crate) fn numbered(number: u64, answer: &Answer) -> Vec<String> {
    let lines = match answer {
        Ok(lines) if lines.is_empty() => vec![""],
        Ok(lines) => lines.iter().map(String::as_str).collect(),
        Err(text) => text.split('\n').collect(),
    };
    let last = lines.len() - 1;
    let mark = |at| if at == last { ':' } else { '-' };
    let numbered = lines.iter().enumerate();
    numbered
        .map(|(at, line)| format!("{number}{} {line}", mark(at)))
        .collect()
}

/// The counters that every node has, one `name: value` per line, with `actors` renamed to
/// `players`.
pub(crate) fn counters(of_node: Vec<String>) -> Vec<String> {
    let renamed = |line: String| match line.strip_prefix("actors: ") {
        Some(count) => format!("players: {count}"),
        None => line,
    };
    of_node.into_iter().map(renamed).collect()
}

/// All commands, one line each, for a terminal of [`WIDTH`].
pub(crate) fn help() -> Vec<String> {
    let usages = Verb::ALL.map(|verb| verb.entry().usage());
    let width = usages.iter().map(String::len).max().unwrap_or(0);
    let line = |verb: Verb| format!("{:<width$}  {}", verb.entry().usage(), verb.entry().about);
    Verb::ALL.into_iter().map(line).collect()
}

/// One command: how it is typed in either syntax, an example, and what it does.
pub(crate) fn help_on(verb: Verb) -> Vec<String> {
    let entry = verb.entry();
    let mut lines = vec![
        format!("usage:   {}", entry.usage()),
        format!("Erlang:  {}", entry.erlang),
        format!("example: {}", entry.example),
    ];
    lines.extend(wrapped(entry.details));
    if entry.arguments.contains("PLAYER") {
        lines.extend(wrapped(
            "A name goes in double quotes if it has spaces, or could be taken for something else.",
        ));
    }
    if verb == Verb::Counters {
        for (name, about) in Counters::described() {
            lines.extend(wrapped(&format!("{name}: {about}")));
        }
    }
    lines
}

/// Word-wraps a text to [`WIDTH`], and indents it.
fn wrapped(text: &str) -> Vec<String> {
    const INDENT: &str = "        ";
    let mut lines = vec![INDENT.to_owned()];
    for word in text.split_whitespace() {
        if let Some(line) = lines.last_mut()
            && line.len() + 1 + word.len() <= WIDTH
        {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(format!("{INDENT} {word}"));
        }
    }
    lines
}

fn keepers(nodes: &[NodeName]) -> String {
    if nodes.is_empty() {
        NONE.to_owned()
    } else {
        list(nodes)
    }
}

fn list(nodes: &[NodeName]) -> String {
    nodes
        .iter()
        .map(NodeName::as_str)
        .collect::<Vec<_>>()
        .join(",")
}

/// Escapes characters that would end the line, control the terminal, change the direction of the
/// text, or make a name look like another.
pub(crate) fn one_line(text: &str) -> String {
    if !text.chars().any(is_escaped) {
        return text.to_owned();
    }
    let mut line = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_escaped(c) {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use statekeeper::Crash;
    use statekeeper::{ClusterId, Epoch};

    use super::*;

    fn names(names: &[&str]) -> Vec<NodeName> {
        names.iter().map(|name| NodeName::new(*name)).collect()
    }

    fn player(key: &str, points: i64) -> LocalServer<State> {
        LocalServer {
            key: key.into(),
            state: State {
                points,
                is_new: false,
            },
            keepers: names(&["b@h"]),
            version: 3,
        }
    }

    #[test]
    fn a_crash_is_one_line_that_says_so() {
        let crash = CallError::Crashed(Crash {
            kind: "player".into(),
            key: "player1".into(),
            node: "a@h".into(),
            reason: "bad argument: 5 + a\n (players.rs:42)".into(),
        });
        assert_eq!(
            call_error(&crash),
            "** CRASH player 'player1' on a@h: bad argument: 5 + a\\n (players.rs:42), restarted from its keeper"
        );
    }

    #[test]
    fn every_other_failure_is_one_line_that_says_error() {
        assert!(call_error(&CallError::Alone).starts_with("error: this node is alone"));
        assert_eq!(error(&"a\nb\x1b[2J"), "error: a\\nb\\u{1b}[2J");
        assert_eq!(error(&"\u{202e}5"), "error: \\u{202e}5");
    }

    #[test]
    fn nothing_is_said_as_none() {
        assert_eq!(nodes(&info(&["a@h"]), &NodeName::new("a@h")), ["(none)"]);
        assert_eq!(local_players(&[], false), ["(none)"]);
        assert_eq!(local_players(&[], true), ["(none)"]);
    }

    #[test]
    fn players_are_names_and_points_and_for_people_their_keepers_in_columns() {
        let players = [player("a", 5), player("player two", -100)];
        assert_eq!(
            local_players(&players, false),
            ["a 5", "\"player two\" -100"]
        );
        assert_eq!(
            local_players(&players, true),
            [
                "a               5   keeper b@h  version 3",
                "\"player two\" -100   keeper b@h  version 3"
            ]
        );
    }

    #[test]
    fn one_long_name_leaves_the_other_lines_short() {
        let lines = local_players(&[player("a", 5), player(&"x".repeat(200), 5)], true);
        assert!(lines[0].len() < WIDTH, "{}", lines[0]);
        assert!(lines[1].contains("x 5   keeper b@h"), "{}", lines[1]);
    }

    #[test]
    fn a_long_list_shows_the_command_for_the_next_page() {
        let found = PlayerNames {
            first: vec!["a".into(), "a b".into()],
            missing: None,
            more: 3,
        };
        assert_eq!(
            players(&found, "a"),
            [
                "a",
                "\"a b\"",
                "(3 more: 'players a --after \"a b\"' goes on)"
            ]
        );
    }

    #[test]
    fn whereis_tells_node_keeper_and_version_or_what_to_do() {
        let at = |node: Option<&str>| Whereis {
            node: node.map(NodeName::new),
            keepers: names(&["b@h"]),
            version: 7,
        };
        assert_eq!(
            whereis("x", Some(&at(Some("a@h")))).unwrap(),
            "node a@h keeper b@h version 7"
        );
        assert_eq!(
            whereis("x", Some(&at(None))).unwrap(),
            "node (at rest) keeper b@h version 7"
        );
        assert_eq!(
            whereis("x", None).unwrap_err(),
            "error: no player called 'x' yet; 'reward_player x 1' creates it"
        );
        let error = whereis("x y", None).unwrap_err();
        assert!(error.contains("'reward_player \"x y\" 1'"), "{error}");
    }

    fn info(members: &[&str]) -> ViewInfo {
        ViewInfo {
            cluster: ClusterId(1),
            epoch: Epoch(4),
            members: names(members),
            leaving: Vec::new(),
            hosts: Default::default(),
            status: Status::Serving,
            waiting_for: Vec::new(),
            other_cookie: Vec::new(),
            possible_loss: Vec::new(),
        }
    }

    #[test]
    fn a_view_is_loud_about_loss_and_what_it_waits_for() {
        let info = ViewInfo {
            leaving: names(&["b@h"]),
            status: Status::Suspended,
            waiting_for: names(&["c@h"]),
            possible_loss: vec![(Epoch(3), names(&["d@h", "e@h"]))],
            ..info(&["a@h", "b@h", "c@h"])
        };
        assert_eq!(
            lines(&info),
            [
                "cluster: 0000000000000001",
                "epoch: 4",
                "members: a@h b@h (leaving) c@h",
                "state: suspended",
                "waiting for: c@h",
                "POSSIBLE LOSS: since epoch 3: d@h,e@h vanished at once; what only they held is lost; 'accept_loss' ends this notice",
            ]
        );
    }

    #[test]
    fn a_suspended_node_is_not_connected_to_those_that_it_waits_for() {
        let mut info = info(&["a@h", "b@h", "c@h"]);
        info.waiting_for = names(&["c@h"]);
        let me = NodeName::new("a@h");
        assert_eq!(nodes(&info, &me), ["b@h", "c@h"], "it may answer yet");
        info.status = Status::Suspended;
        assert_eq!(nodes(&info, &me), ["b@h"]);
    }

    #[test]
    fn an_unknown_outcome_names_the_line_that_makes_it_known() {
        let unknown = CallError::Unknown { timeout_ms: 7 };
        assert_eq!(
            reward_error(&unknown, "x y", "5", Some(8213)),
            "error: no answer within 7 ms: the outcome is unknown; 'reward_player \"x y\" 5 --id 8213' asks again, and counts once however often"
        );
        let without = reward_error(&CallError::Lost, "p", "5", None);
        assert!(
            without.ends_with("unknown; 'points p' tells the points"),
            "{without}"
        );
    }

    #[test]
    fn a_numbered_answer_shows_its_end() {
        let lines = ["a", "b"].map(String::from).to_vec();
        assert_eq!(numbered(7, &Ok(lines)), ["7- a", "7: b"]);
        assert_eq!(numbered(7, &Err("error: c".into())), ["7: error: c"]);
        assert_eq!(numbered(7, &Ok(Vec::new())), ["7: "]);
    }

    #[test]
    fn counters_have_their_names() {
        let lines = counters(["actors: 5", "waiting_bytes: 7"].map(str::to_owned).into());
        assert_eq!(lines, ["players: 5", "waiting_bytes: 7"]);
    }

    #[test]
    fn help_fits_into_a_terminal() {
        assert_eq!(help().len(), Verb::ALL.len());
        let on = help_on(Verb::RewardPlayer);
        assert!(
            on.iter()
                .any(|line| line.contains("interface:reward_player("))
        );
        let counters = help_on(Verb::Counters);
        assert!(counters.iter().any(|line| line.contains("implausible: ")));
        for line in Verb::ALL.into_iter().flat_map(help_on).chain(help()) {
            assert!(line.len() <= WIDTH, "{line}");
        }
    }
}

//! Formats the results of the commands about players. The functions are pure.

use statekeeper::admin::Answer;
use statekeeper::{CallError, LocalServer, NodeName, Whereis};

use crate::players::{PlayerNames, State};
use statekeeper::app::internal::quoted;
use statekeeper::app::internal::render::{self, NONE, error, one_line};

/// The maximum width of the column of player names.
const NAME_WIDTH: usize = 24;

/// Why a call has no reply, in one line.
pub(crate) fn call_error(failure: &CallError) -> String {
    match failure {
        CallError::Full => error(
            &"no room for a new player, a larger state or a missing backup: delete some with 'delete_player', start lost or further nodes, or start all with a larger --memory-max or --actors-max; 'alarm list' tells which limit is near",
        ),
        other => render::call_error(other),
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
    let mut lines = render::names(&found.first);
    if let Some(last) = found.first.last().filter(|_| found.more > 0) {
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

/// The counters that every node has, one `name: value` per line, with `actors` renamed to
/// `players`.
pub(crate) fn counters(of_node: Vec<String>) -> Vec<String> {
    let renamed = |line: String| match line.strip_prefix("actors: ") {
        Some(count) => format!("players: {count}"),
        None => line,
    };
    of_node.into_iter().map(renamed).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<NodeName> {
        names.iter().map(|name| NodeName::new(*name)).collect()
    }

    fn player(key: &str, points: i64) -> LocalServer<State> {
        let mut player = LocalServer::<State>::default();
        player.key = key.into();
        player.state.points = points;
        player.keepers = names(&["b@h"]);
        player.version = 3;
        player
    }

    #[test]
    fn nothing_is_said_as_none() {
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
        assert!(lines[0].len() < 80, "{}", lines[0]);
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
        let at = |node: Option<&str>| {
            let mut place = Whereis::default();
            place.node = node.map(NodeName::new);
            place.keepers = names(&["b@h"]);
            place.version = 7;
            place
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
    fn counters_have_their_names() {
        let lines = counters(["actors: 5", "waiting_bytes: 7"].map(str::to_owned).into());
        assert_eq!(lines, ["players: 5", "waiting_bytes: 7"]);
    }
}

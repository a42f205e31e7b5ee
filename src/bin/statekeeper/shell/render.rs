//! Formats the results of the commands about players. The functions are pure.

use statekeeper::app::internal::{AdminError, NONE, names, quoted};
use statekeeper::{CallError, LocalServer, NodeName};

use crate::players::{PlayerNames, State};

/// The maximum width of the column of player names.
const NAME_WIDTH: usize = 24;

/// The message for a call that has no reply.
pub(crate) fn call_error(failure: CallError) -> AdminError {
    match failure {
        CallError::Full => AdminError::new(
            "no room for a new player, a larger state or a missing backup: delete some with 'delete_player', start lost or further nodes, or start all with a larger --memory-max or --actors-max; 'alarm list' tells which limit is near",
        ),
        other => other.into(),
    }
}

/// The message if the change of this `line` has no reply. With an id, it says how to retry.
pub(crate) fn change_error(
    failure: CallError,
    player: &str,
    line: &str,
    id: Option<u128>,
) -> AdminError {
    let what = match failure {
        CallError::Unknown { timeout_ms } => format!("no answer within {timeout_ms} ms"),
        CallError::Lost => "the answer got lost".to_owned(),
        other => return call_error(other),
    };
    let next = match id {
        Some(id) => format!("'{line} --id {id}' asks again, and counts once however often"),
        None => format!("'points {}' tells the points", quoted(player)),
    };
    format!("{what}: the outcome is unknown; {next}").into()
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
            .map(|p| format!("{} {}", quoted(&p.key), p.state.points))
            .collect();
    }
    let cells: Vec<(String, String)> = players
        .iter()
        .map(|p| (quoted(&p.key), p.state.points.to_string()))
        .collect();
    let width =
        |of: fn(&(String, String)) -> &str| cells.iter().map(|c| of(c).chars().count()).max();
    // A longer name misaligns only its own line.
    let name_width = width(|c| &c.0).unwrap_or(0).min(NAME_WIDTH);
    let points = width(|c| &c.1).unwrap_or(0);
    cells
        .iter()
        .zip(players)
        .map(|((name, total), player)| {
            let (keepers, version) = (keepers(&player.keepers), player.version);
            format!("{name:<name_width$} {total:>points$}   keeper {keepers}  version {version}")
        })
        .collect()
}

/// One name per line, as it must be typed. If more follow, the last line has the command for the
/// next page. If nodes are missing, an error precedes the lines, so that no script takes the list
/// as complete.
pub(crate) fn players(found: &PlayerNames, prefix: &str) -> Result<Vec<String>, AdminError> {
    let mut lines = names(&found.first);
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
    let Some(missing) = &found.missing else {
        return Ok(lines);
    };
    let nodes = list(missing);
    let why =
        format!("this list is incomplete: it lacks the players that wait for {nodes}; see 'view'");
    lines.insert(0, AdminError::new(why).line());
    Err(AdminError::Verbatim(lines.join("\n")))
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
            players(&found, "a").unwrap(),
            [
                "a",
                "\"a b\"",
                "(3 more: 'players a --after \"a b\"' goes on)"
            ]
        );
    }

    #[test]
    fn an_unknown_outcome_names_the_line_that_makes_it_known() {
        let unknown = CallError::Unknown { timeout_ms: 7 };
        assert_eq!(
            change_error(unknown, "x y", "reward_player \"x y\" 5", Some(8213)).line(),
            "error: no answer within 7 ms: the outcome is unknown; 'reward_player \"x y\" 5 --id 8213' asks again, and counts once however often"
        );
        let without = change_error(CallError::Lost, "p", "reward_player p 5", None).line();
        assert!(
            without.ends_with("unknown; 'points p' tells the points"),
            "{without}"
        );
    }
}

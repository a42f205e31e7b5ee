//! The three lines of the Erlang original, as lines of the shell.

use statekeeper::app::internal::quoted;

/// The shell's line for one of the three. None for any other line.
pub(crate) fn translate(line: &str) -> Option<String> {
    let (function, rest) = line.split_once('(')?;
    let (arguments, end) = rest.rsplit_once(')')?;
    if !matches!(end.trim(), "" | ".") {
        return None;
    }
    match (function, arguments.trim()) {
        ("interface:local_players", "") => Some("local_players".to_owned()),
        ("net_kernel:connect_node", node) => {
            Some(format!("node connect {}", quoted(node.trim_matches('\''))))
        }
        ("interface:reward_player", arguments) => {
            // A string has the same quotes and escapes in both syntaxes.
            let (name, amount) = arguments.strip_prefix("<<\"")?.rsplit_once("\">>")?;
            let amount = amount.trim_start().strip_prefix(',')?.trim();
            Some(format!("reward_player \"{name}\" {}", quoted(amount)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_three_lines_are_translated() {
        for (typed, meant) in [
            ("net_kernel:connect_node('a@h').", Some("node connect a@h")),
            ("interface:local_players().", Some("local_players")),
            (
                r#"interface:reward_player(<<"p 1">>, -5)."#,
                Some(r#"reward_player "p 1" "-5""#),
            ),
            (
                r#"interface:reward_player(<<"p">>, "5")"#,
                Some(r#"reward_player "p" "\"5\"""#),
            ),
            ("interface:reward_player(<<“p”>>, 5).", None),
            ("interface:reward_player(Player, 5).", None),
            ("interface:local_players(). q().", None),
            ("nodes().", None),
            ("points p(1)", None),
        ] {
            assert_eq!(translate(typed).as_deref(), meant, "{typed}");
        }
    }
}

//! The shell's command parser: turns a line into a command. The functions are pure.
//!
//! There are two syntaxes, distinguished by a parenthesis after the first word:
//!
//! ```text
//!   reward_player "player 1" 5                    words; one in double quotes may hold anything
//!   interface:reward_player(<<"player 1">>, 5).   a call in the Erlang original's syntax
//! ```

use std::fmt;

use crate::language::pasted::is_typographic_quote;
use crate::language::syntax::{self, Word};
use crate::language::verb::{self, Verb};

/// The option that gives a request id, for deduplication.
pub(crate) const ID: &str = "--id";
/// The option that continues a listing (pagination).
pub(crate) const AFTER: &str = "--after";
/// The option that lets an import overwrite actors.
pub(crate) const REPLACE: &str = "--replace";
/// The option that lets an import accept an incomplete export.
pub(crate) const ALLOW_INCOMPLETE: &str = "--allow-incomplete";

/// A parsed shell command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    /// Join this node and another into one cluster.
    Connect {
        /// `NAME[@HOST[:PORT]]`.
        node: String,
    },
    /// Connect, and answer as Erlang's `net_adm:ping` does.
    Ping {
        /// `NAME[@HOST[:PORT]]`.
        node: String,
    },
    /// List the connected nodes.
    Nodes,
    /// Add to a player's points.
    RewardPlayer {
        /// The player's name.
        player: String,
        /// The amount, as it was typed.
        amount: String,
        /// The request id, if given. It makes a retry idempotent: requests with the same id, on any
        /// node, are executed only once.
        id: Option<u128>,
    },
    /// Show a player's points.
    Points {
        /// The player's name.
        player: String,
    },
    /// List the players of the cluster.
    Players {
        /// The prefix of their names.
        prefix: String,
        /// The last name of the previous page.
        after: Option<String>,
    },
    /// List the players of this node.
    LocalPlayers,
    /// Show where a player is.
    Whereis {
        /// The player's name.
        player: String,
    },
    /// Show the cluster.
    View,
    /// Show the counters of refusals and queues.
    Counters,
    /// Show the alarms that need an operator.
    Alarms,
    /// Kill a node on purpose, as a failover drill.
    Drill {
        /// The node's name. None if any node will do.
        node: Option<String>,
    },
    /// Kill a player's actor.
    Kill {
        /// The player's name.
        player: String,
    },
    /// Delete a player.
    DeletePlayer {
        /// The player's name.
        player: String,
        /// The request id, as for a reward.
        id: Option<u128>,
    },
    /// Export all actors to a file.
    Export {
        /// The path, on the shell's machine.
        file: String,
    },
    /// Create the actors listed in a file.
    Import {
        /// The path, on the shell's machine.
        file: String,
        /// Whether existing actors are overwritten.
        replaces: bool,
        /// Whether an incomplete export is accepted.
        allows_incomplete: bool,
    },
    /// Vouch that nodes are gone for good.
    Forget {
        /// Their names.
        nodes: Vec<String>,
    },
    /// Continue despite a possible loss of data.
    AcceptLoss,
    /// Wait until all copies are in place and on disk.
    WaitSafe,
    /// Move busy players now, and wait until they have moved.
    Rebalance,
    /// Stop all members together (a full shutdown).
    StopAll,
    /// Leave the cluster for good, and exit.
    Leave,
    /// Explain all commands, or one.
    Help(Option<Verb>),
    /// Exit, after leaving the cluster.
    Quit,
}

/// Why a line is not a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ParseError {
    /// No command has that name.
    Unknown {
        /// The name.
        name: String,
        /// The command that was probably meant.
        nearest: Option<&'static str>,
    },
    /// The command takes other arguments.
    Usage(Verb),
    /// The line mixes Erlang's notation for a name into the shell's own syntax, or has an unmatched
    /// typographic quote.
    Meant {
        /// What is wrong.
        why: &'static str,
        /// The corrected line.
        meant: String,
    },
    /// A quote or parenthesis is not closed, or the like.
    Syntax(String),
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { name, nearest } => {
                // A long text that was pasted by mistake is not repeated in full.
                let name: String = name.chars().take(40).collect();
                match nearest {
                    None if matches!(&*name, "clear" | "cls") => {
                        write!(f, "unknown command '{name}': Ctrl-L clears the screen")
                    }
                    None if name == "$" || name.contains('/') => {
                        let why = "this shell knows no commands of the system: type them in another terminal";
                        write!(f, "unknown command '{name}': {why}")
                    }
                    Some(nearest) => {
                        write!(
                            f,
                            "unknown command '{name}': did you mean '{nearest}'? ('help' lists all)"
                        )
                    }
                    None => write!(f, "unknown command '{name}': 'help' lists all"),
                }
            }
            Self::Usage(verb) => {
                let entry = verb.entry();
                if entry.arguments.is_empty() {
                    return write!(f, "usage: {}, and nothing after it", entry.name);
                }
                write!(
                    f,
                    "usage: {}, for example: {}",
                    entry.usage(),
                    entry.example
                )
            }
            Self::Meant { why, meant } => write!(f, "{why}: type {meant}"),
            Self::Syntax(what) => write!(f, "{what}"),
        }
    }
}

/// Parses one line. None if it is empty or a comment.
pub(crate) fn parse(line: &str) -> Result<Option<Command>, ParseError> {
    let words = syntax::words(line).map_err(ParseError::Syntax)?;
    let Some((name, arguments)) = words.split_first() else {
        return Ok(None);
    };
    let unknown = |name: &Word| ParseError::Unknown {
        name: name.text.clone(),
        nearest: verb::guess(&name.text),
    };
    let Some(verb) = Verb::named(&name.text) else {
        if arguments.first().is_some_and(|word| word.text == "=") {
            let why = "there are no variables: write the value where it is needed";
            return Err(ParseError::Syntax(why.to_owned()));
        }
        return Err(unknown(name));
    };
    match (verb, arguments) {
        (Verb::Help, [topic]) if Verb::named(&topic.text).is_none() => return Err(unknown(topic)),
        (_, [option]) if option.bare && option.text == "--help" => {
            return Ok(Some(Command::Help(Some(verb))));
        }
        _ => {}
    }
    if arguments.iter().any(Word::is_half_erlang) {
        return Err(half_erlang(verb, arguments));
    }
    if let Some(odd) = arguments.first().filter(|word| !word.whole) {
        let why = format!("{} is no name: write a name as <<\"player1\">>", odd.typed);
        return Err(ParseError::Syntax(why));
    }
    // An option in the place of a name was meant as an option.
    if verb.entry().arguments.starts_with("PLAYER") && arguments.first().is_some_and(is_option) {
        return Err(ParseError::Usage(verb));
    }
    command(verb, arguments)
        .map(Some)
        .ok_or(ParseError::Usage(verb))
}

/// Suggests the line without Erlang's brackets, stray quotes and commas, if that parses as a
/// command.
fn half_erlang(verb: Verb, arguments: &[Word]) -> ParseError {
    let bare = |word: &Word| {
        let is_erlang = |c: char| matches!(c, '<' | '>' | '"' | '\'' | ',' | '.');
        let text = word
            .text
            .trim_matches(|c| is_erlang(c) || is_typographic_quote(c));
        syntax::quoted(text)
    };
    let line: Vec<String> = std::iter::once(verb.entry().name.to_owned())
        .chain(arguments.iter().map(bare))
        .collect();
    let meant = line.join(" ");
    let why = match arguments.iter().any(Word::has_stray_quote) {
        true => "one quote without the other",
        false => "this is half Erlang, half a command",
    };
    match parse(&meant) {
        Ok(Some(_)) if !line.contains(&syntax::quoted("")) => ParseError::Meant { why, meant },
        _ => ParseError::Usage(verb),
    }
}

/// The command, if the arguments fit it.
fn command(verb: Verb, arguments: &[Word]) -> Option<Command> {
    let text = |word: &Word| word.text.clone();
    match (verb, arguments) {
        (Verb::Connect, [node]) => Some(Command::Connect { node: text(node) }),
        (Verb::Ping, [node]) => Some(Command::Ping { node: text(node) }),
        (Verb::Nodes, []) => Some(Command::Nodes),
        (Verb::RewardPlayer, [player, amount]) => Some(Command::RewardPlayer {
            player: text(player),
            amount: amount.typed.clone(),
            id: None,
        }),
        (Verb::RewardPlayer, [player, amount, option, id]) if option.text == ID => {
            Some(Command::RewardPlayer {
                player: text(player),
                amount: amount.typed.clone(),
                id: Some(id.text.parse().ok()?),
            })
        }
        (Verb::Points, [player]) => Some(Command::Points {
            player: text(player),
        }),
        (Verb::Players, _) => players(arguments),
        (Verb::LocalPlayers, []) => Some(Command::LocalPlayers),
        (Verb::Whereis, [player]) => Some(Command::Whereis {
            player: text(player),
        }),
        (Verb::View, []) => Some(Command::View),
        (Verb::Counters, []) => Some(Command::Counters),
        (Verb::Kill, [player]) => Some(Command::Kill {
            player: text(player),
        }),
        (Verb::DeletePlayer, [player]) => Some(Command::DeletePlayer {
            player: text(player),
            id: None,
        }),
        (Verb::DeletePlayer, [player, option, id]) if option.text == ID => {
            Some(Command::DeletePlayer {
                player: text(player),
                id: Some(id.text.parse().ok()?),
            })
        }
        (Verb::Export, [file]) if !is_option(file) => Some(Command::Export { file: text(file) }),
        (Verb::Import, _) => import(arguments),
        (Verb::Forget, [_, ..]) => Some(Command::Forget {
            nodes: arguments.iter().map(text).collect(),
        }),
        (Verb::Alarms, []) => Some(Command::Alarms),
        (Verb::Drill, [] | [_]) => Some(Command::Drill {
            node: arguments.first().map(text),
        }),
        (Verb::AcceptLoss, []) => Some(Command::AcceptLoss),
        (Verb::WaitSafe, []) => Some(Command::WaitSafe),
        (Verb::Rebalance, []) => Some(Command::Rebalance),
        (Verb::StopAll, []) => Some(Command::StopAll),
        (Verb::Leave, []) => Some(Command::Leave),
        (Verb::Help, []) => Some(Command::Help(None)),
        (Verb::Help, [topic]) => Verb::named(&topic.text).map(|verb| Command::Help(Some(verb))),
        (Verb::Quit, []) => Some(Command::Quit),
        (
            Verb::Connect
            | Verb::Ping
            | Verb::Nodes
            | Verb::RewardPlayer
            | Verb::Points
            | Verb::LocalPlayers
            | Verb::Whereis
            | Verb::View
            | Verb::Counters
            | Verb::Alarms
            | Verb::Drill
            | Verb::Kill
            | Verb::DeletePlayer
            | Verb::Export
            | Verb::Forget
            | Verb::AcceptLoss
            | Verb::WaitSafe
            | Verb::Rebalance
            | Verb::StopAll
            | Verb::Leave
            | Verb::Help
            | Verb::Quit,
            _,
        ) => None,
    }
}

fn is_option(word: &Word) -> bool {
    word.bare && word.text.starts_with("--")
}

/// Parses the arguments of `import`: one file, and options in any order.
fn import(arguments: &[Word]) -> Option<Command> {
    let (options, files): (Vec<&Word>, Vec<&Word>) = arguments.iter().partition(|it| is_option(it));
    let has = |option| options.iter().any(|word| word.text == option);
    let is_known = |word: &&Word| [REPLACE, ALLOW_INCOMPLETE].contains(&&*word.text);
    let [file] = files[..] else { return None };
    options.iter().all(is_known).then(|| Command::Import {
        file: file.text.clone(),
        replaces: has(REPLACE),
        allows_incomplete: has(ALLOW_INCOMPLETE),
    })
}

/// Parses the arguments of `players`: `[BEGINNING] [--after NAME]`.
fn players(arguments: &[Word]) -> Option<Command> {
    let (prefix, after) = match arguments {
        [prefix @ .., option, after] if option.bare && option.text == AFTER => {
            (prefix, Some(after.text.clone()))
        }
        prefix => (prefix, None),
    };
    let prefix = match prefix {
        [] => String::new(),
        [prefix] if !is_option(prefix) => prefix.text.clone(),
        [..] => return None,
    };
    Some(Command::Players { prefix, after })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::language::verb::HelpEntry;

    fn ok(line: &str) -> Command {
        parse(line).unwrap().unwrap()
    }

    fn error(line: &str) -> String {
        parse(line).unwrap_err().to_string()
    }

    fn reward(player: &str, amount: &str) -> Command {
        Command::RewardPlayer {
            player: player.into(),
            amount: amount.into(),
            id: None,
        }
    }

    #[test]
    fn each_command_has_its_own_syntax() {
        assert_eq!(
            ok("connect app_node2@host"),
            Command::Connect {
                node: "app_node2@host".into()
            }
        );
        assert_eq!(ok(" nodes "), Command::Nodes);
        assert_eq!(ok("reward_player player1 5"), reward("player1", "5"));
        assert_eq!(ok("local_players"), Command::LocalPlayers);
        assert_eq!(ok("whereis p"), Command::Whereis { player: "p".into() });
        assert_eq!(ok("view"), Command::View);
        assert_eq!(ok("counters"), Command::Counters);
        assert_eq!(ok("kill p"), Command::Kill { player: "p".into() });
        let delete = |id| Command::DeletePlayer {
            player: "p".into(),
            id,
        };
        assert_eq!(ok("delete_player p"), delete(None));
        assert_eq!(ok("delete_player p --id 7"), delete(Some(7)));
        let nodes = vec!["n".into(), "m".into()];
        assert_eq!(ok("forget n m"), Command::Forget { nodes });
        assert_eq!(ok("leave"), Command::Leave);
        assert_eq!(ok("help"), Command::Help(None));
        assert_eq!(
            ok("help reward_player"),
            Command::Help(Some(Verb::RewardPlayer))
        );
        assert_eq!(ok("quit"), Command::Quit);
        assert_eq!(ok("exit"), Command::Quit);
    }

    #[test]
    fn a_reward_can_have_a_request_id() {
        let id = Some(u128::MAX);
        let (player, amount) = ("--id".into(), "5".into());
        assert_eq!(
            ok(&format!("reward_player \"--id\" 5 --id {}", u128::MAX)),
            Command::RewardPlayer { player, amount, id }
        );
        for id in ["", "x", "-1", "340282366920938463463374607431768211456"] {
            let refused = error(&format!("reward_player p 5 --id {id}"));
            assert!(refused.starts_with("usage: reward_player "), "{refused}");
        }
    }

    #[test]
    fn the_lines_of_the_original_can_be_pasted() {
        let connect = Command::Connect {
            node: "app_node2@host".into(),
        };
        assert_eq!(ok("net_kernel:connect_node('app_node2@host')."), connect);
        assert_eq!(ok("net_kernel:connect_node( app_node2@host )"), connect);
        assert_eq!(ok("nodes()."), Command::Nodes);
        assert_eq!(
            ok("interface:reward_player(<<\"player1\">>, 5)."),
            reward("player1", "5")
        );
        assert_eq!(
            ok("interface:reward_player( << \"player 1\" >> ,-5 ) . % x"),
            reward("player 1", "-5")
        );
        assert_eq!(
            ok("interface:reward_player(<<\"ü\"/utf8>>, a)."),
            reward("ü", "a")
        );
        assert_eq!(
            ok("interface:reward_player(\"p\", {a, \"b)\"})."),
            reward("p", "{a, \"b)\"}")
        );
        assert_eq!(ok("interface:local_players()."), Command::LocalPlayers);
        let nodes = vec!["n@h".into(), "m".into()];
        assert_eq!(ok("forget('n@h', m)."), Command::Forget { nodes });
        assert_eq!(
            ok("net_adm:ping('app_node2@host')."),
            Command::Ping {
                node: "app_node2@host".into()
            }
        );
        assert_eq!(ok("q()."), Command::Quit);
        assert_eq!(ok("init:stop()."), Command::Quit);
    }

    #[test]
    fn every_command_understands_its_own_help() {
        for verb in Verb::ALL {
            let HelpEntry {
                name,
                erlang,
                example,
                ..
            } = verb.entry();
            assert_eq!(Verb::named(name), Some(verb));
            assert!(parse(erlang).is_ok_and(|c| c.is_some()), "{erlang}");
            assert!(parse(example).is_ok_and(|c| c.is_some()), "{example}");
            assert_eq!(ok(&format!("help {name}")), Command::Help(Some(verb)));
        }
    }

    #[test]
    fn half_erlang_is_refused_with_the_line_that_was_meant() {
        for line in [
            "reward_player <<\"player1\">> 5",
            "reward_player <<\"player1\">>, 5",
            "reward_player player1, 5",
            "reward_player 'player1' 5",
            "reward_player player1 5,",
            "reward_player player1 5.",
            "reward_player player1. 5",
        ] {
            let refused = error(line);
            assert!(
                refused.ends_with(": type reward_player player1 5"),
                "{line}: {refused}"
            );
        }
        for line in [
            "reward_player '' 1",
            "reward_player --id 1",
            "reward_player <<\"player 1\">> 5",
            "kill --force",
        ] {
            assert!(error(line).starts_with("usage: "), "{line}");
        }
        assert_eq!(
            ok("kill \"<<x>>,\""),
            Command::Kill {
                player: "<<x>>,".into()
            }
        );
    }

    #[test]
    fn there_are_no_variables() {
        assert!(error("P = <<\"player1\">>.").contains("no variables"));
        for line in [
            "interface:reward_player(P, 5).",
            "interface:reward_player(<<\"p\">>, Amount).",
            "net_kernel:connect_node(_Node).",
        ] {
            assert!(error(line).contains("variable"), "{line}");
        }
    }

    #[test]
    fn a_prompt_that_was_pasted_with_its_line_is_ignored() {
        let line = "(app_node1@host)6> reward_player player1 5";
        assert_eq!(ok(line), reward("player1", "5"));
        assert_eq!(ok("(a@h.example)10> nodes()."), Command::Nodes);
        assert_eq!(parse("(app_node1@host)6>"), Ok(None));
        assert_eq!(ok("1> nodes()."), Command::Nodes);
        assert_eq!(ok("app_node1> nodes"), Command::Nodes);
        assert_eq!(
            ok("whereis(a>b)."),
            Command::Whereis {
                player: "a>b".into()
            }
        );
        assert_eq!(ok("\u{feff}nodes"), Command::Nodes);
        assert!(error("(a)1 nodes").starts_with("unknown command"));
    }

    #[test]
    fn an_amount_arrives_as_it_was_typed() {
        for amount in ["a", "99999999999999999999", "+5", "1.5", "0x10", "--5"] {
            assert_eq!(
                ok(&format!("reward_player p {amount}")),
                reward("p", amount)
            );
            assert_eq!(
                ok(&format!("interface:reward_player(<<\"p\">>, {amount}).")),
                reward("p", amount)
            );
        }
        assert_eq!(
            ok("interface:reward_player(<<\"p\">>, \"5\")."),
            reward("p", "\"5\"")
        );
    }

    #[test]
    fn quotes_hold_spaces_comments_and_escapes() {
        assert_eq!(ok(r#"reward_player "player 1" 5"#), reward("player 1", "5"));
        assert_eq!(
            ok(r##"reward_player "#1 \"x\" \\ \n" 5"##),
            reward("#1 \"x\" \\ \n", "5")
        );
        assert_eq!(ok(r#"reward_player "" 5"#), reward("", "5"));
        assert_eq!(ok("reward_player o'brien 5"), reward("o'brien", "5"));
    }

    #[test]
    fn empty_lines_and_comments_are_no_commands() {
        for line in ["", "   ", "\t", "# x", "  % reward_player p 5", "%", "\r"] {
            assert_eq!(parse(line), Ok(None), "{line:?}");
        }
        assert_eq!(
            ok("reward_player player1 a   # it crashes there"),
            reward("player1", "a")
        );
        assert_eq!(ok("nodes(). % all"), Command::Nodes);
    }

    #[test]
    fn an_unknown_command_suggests_only_a_read_only_one() {
        assert_eq!(
            error("playres"),
            "unknown command 'playres': did you mean 'players'? ('help' lists all)"
        );
        assert_eq!(
            error("rewrd_player p 5"),
            "unknown command 'rewrd_player': 'help' lists all"
        );
        for foreign in ["io:format(\"hello~n\").", "interface:foo(1).", "clear"] {
            assert!(!error(foreign).contains("did you mean"), "{foreign}");
        }
        assert!(error("clear").contains("Ctrl-L"));
        assert_eq!(error("5)."), "unknown command '5).': 'help' lists all");
        assert_eq!(error("xyzzy"), "unknown command 'xyzzy': 'help' lists all");
        assert_eq!(
            error(&"x".repeat(1000)),
            format!("unknown command '{}': 'help' lists all", "x".repeat(40))
        );
    }

    #[test]
    fn help_is_found_where_people_look_for_it() {
        assert_eq!(ok("kill --help"), Command::Help(Some(Verb::Kill)));
        assert_eq!(ok("view --help"), Command::Help(Some(Verb::View)));
        let player = "--help".into();
        assert_eq!(ok("kill \"--help\""), Command::Kill { player });
        assert_eq!(
            error("help xyzzy"),
            "unknown command 'xyzzy': 'help' lists all"
        );
        assert!(error("help pionts").contains("did you mean 'points'?"));
    }

    #[test]
    fn a_command_of_the_system_is_told_where_it_belongs() {
        for line in ["$ ./start.sh status", "./start.sh a", "/bin/ls"] {
            assert!(
                error(line).ends_with("type them in another terminal"),
                "{line}"
            );
        }
    }

    #[test]
    fn pasted_text_means_the_same_name_or_is_refused() {
        for line in [
            "reward_player “player1” 5",
            "reward_player „player1“ −5",
            "reward_player «player1» 5 —id 7",
            "reward_player player1\u{200b} 5",
            "reward_\u{ad}player play\u{ad}er1 5",
            "reward_player \u{feff}player1 5",
            "reward_player \"player1\u{200b}\" 5",
            "interface:reward_player(<<“player1”>>, 5).",
            "interface:reward_player(“player1”, –5).",
            "interface:reward_player(‘player1’, 5).",
            "interface:reward_player(« \"player1\" », 5).",
            "interface:reward_player(<<\"player1\u{200d}\">>, 5).",
            "interface:reward_player(player1\u{ad}, 5).",
            "interface:re\u{ad}ward_player(play\u{ad}er1, 5).",
        ] {
            let Command::RewardPlayer { player, amount, id } = ok(line) else {
                panic!("{line}");
            };
            let amount = amount.trim_start_matches('-');
            assert_eq!((&*player, amount), ("player1", "5"), "{line}");
            assert_eq!(id.is_some(), line.contains("id"), "{line}");
        }
        for line in [
            "reward_player ‘player1’ 5",
            "reward_player `player1` 5",
            "reward_player player1” 5",
            "reward_player “player1 5",
            "reward_player «\"player1\"» 5",
        ] {
            let refused = error(line);
            assert!(
                refused.ends_with(": type reward_player player1 5"),
                "{line}: {refused}"
            );
        }
        assert!(error("kill x”").starts_with("one quote without the other: type kill x"));
        for line in [
            "interface:reward_player(player1”, 5).",
            "interface:reward_player(“player1, 5).",
            "interface:reward_player(\"player1\"x, 5).",
            "interface:reward_player(<<\"player1\"/binary>>, 5).",
            "whereis(player1’).",
        ] {
            assert!(
                error(line).contains("<<\"player1\">>"),
                "{line}: {}",
                error(line)
            );
        }
        let nodes = vec!["a".into(), "b@h".into()];
        assert_eq!(ok("forget “a” \u{200e}b@h"), Command::Forget { nodes });
    }

    #[test]
    fn a_list_of_players_takes_a_prefix_and_a_cursor() {
        let list = |prefix: &str, after: Option<&str>| Command::Players {
            prefix: prefix.into(),
            after: after.map(Into::into),
        };
        assert_eq!(ok("players"), list("", None));
        assert_eq!(ok("players pl"), list("pl", None));
        assert_eq!(ok("players --after p"), list("", Some("p")));
        assert_eq!(
            ok("players \"--after\" --after \"p 1\""),
            list("--after", Some("p 1"))
        );
        assert_eq!(ok("interface:players(<<\"pl\">>)."), list("pl", None));
        for line in ["players a b", "players --after", "players --all"] {
            assert!(error(line).starts_with("usage: players "), "{line}");
        }
    }

    #[test]
    fn a_wrong_number_of_arguments_shows_the_usage() {
        assert_eq!(
            error("reward_player p"),
            "usage: reward_player PLAYER AMOUNT [--id N], for example: reward_player player1 5"
        );
        for line in [
            "connect", "nodes x", "kill", "kill a b", "forget", "help a b",
        ] {
            assert!(error(line).starts_with("usage: "), "{line}");
        }
        assert_eq!(error("view 1"), "usage: view, and nothing after it");
        assert!(error("interface:reward_player(<<\"p\">>).").starts_with("usage: reward_player"));
    }

    #[test]
    fn what_is_not_closed_is_a_clear_error() {
        assert!(error("reward_player \"p 5").contains("quote"));
        assert!(error("reward_player \"p\"x 5").contains("space"));
        assert!(error("interface:reward_player(<<\"p\">>, 5").contains("')'"));
        assert!(error("nodes() x").contains("after"));
        assert!(error("connect_node('n@h).").contains("quote"));
        assert!(error("interface:reward_player(, 5).").contains("empty"));
    }

    proptest! {
        #[test]
        fn no_line_panics(line in "\\PC*") {
            let _ = parse(&line);
        }

        #[test]
        fn no_line_that_looks_like_a_command_panics(
            line in "(reward_player|interface:reward_player|kill|forget)?[ (]?[\"'<>a5,(){}\\[\\]\\\\.% #xé]*"
        ) {
            if let Err(error) = parse(&line) {
                prop_assert!(!error.to_string().is_empty());
            }
        }

        #[test]
        fn every_name_can_be_quoted(name in "(--)?[#%\"'<,.]?.*[,.>'\"]?") {
            let quoted = syntax::quoted(&name);
            prop_assert_eq!(ok(&format!("kill {quoted}")), Command::Kill { player: name });
        }
    }
}

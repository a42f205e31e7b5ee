//! Tests of the shell's language with the commands about players, in both syntaxes.

use proptest::prelude::*;

use super::VERBS;
use statekeeper::app::internal::render::{help, help_on};
use statekeeper::app::internal::{AFTER, Candidates, ParseError, ShellCommand, Vocabulary, quoted};

fn vocabulary() -> Vocabulary {
    Vocabulary::new(VERBS)
}

fn parse(line: &str) -> Result<Option<ShellCommand>, ParseError> {
    vocabulary().parse(line)
}

fn guess(name: &str) -> Option<&'static str> {
    vocabulary().guess(name)
}

fn command(line: &str) -> ShellCommand {
    parse(line).unwrap().unwrap()
}

/// The name of the command and its arguments. An amount is as it was typed.
fn ok(line: &str) -> Vec<String> {
    let ShellCommand {
        name, mut words, ..
    } = command(line);
    if name == "reward_player" {
        words[1].text = words[1].typed.clone();
    }
    let words = words.into_iter().map(|word| word.text);
    [name.to_owned()].into_iter().chain(words).collect()
}

fn error(line: &str) -> String {
    parse(line).unwrap_err().to_string()
}

fn reward<'a>(player: &'a str, amount: &'a str) -> [&'a str; 3] {
    ["reward_player", player, amount]
}

#[test]
fn help_fits_into_a_terminal() {
    for vocabulary in [&vocabulary(), Vocabulary::built_in()] {
        let lines = vocabulary.documented().flat_map(help_on);
        let lines = Vec::from_iter(lines.chain(help(vocabulary)));
        assert!(lines.iter().any(|line| line.contains("implausible: ")));
        assert!(
            lines
                .iter()
                .any(|line| line.contains("net_kernel:connect_node("))
        );
        for line in lines {
            assert!(line.len() <= 80, "{line}");
        }
    }
}

#[test]
fn the_names_of_players_and_the_calls_of_the_original_are_completed() {
    let candidates = |line| vocabulary().candidates(line);
    for line in ["kill pl", "players a --after "] {
        assert_eq!(candidates(line), Candidates::Keys("player"));
    }
    let call = "interface:reward_player(<<\"".to_owned();
    assert!(matches!(candidates("interface:r"), Candidates::Words(all) if all.contains(&call)));
}

#[test]
fn a_guess_never_changes_anything() {
    let vocabulary = vocabulary();
    for verb in vocabulary.documented().filter(|verb| !verb.is_read_only) {
        let name = verb.name;
        // Every prefix, and every omission of one letter.
        for at in 0..name.len() {
            for typed in [
                name[..at].to_owned(),
                format!("{}{}", &name[..at], &name[at + 1..]),
            ] {
                let guess = guess(&typed);
                let verb = vocabulary
                    .documented()
                    .find(|verb| Some(verb.name) == guess);
                assert!(verb.is_none_or(|it| it.is_read_only), "{typed}: {guess:?}");
            }
        }
    }
    for typed in ["clear", "exi", "stop", "reward", "delete", "kill_player"] {
        assert_eq!(guess(typed), None, "{typed}");
    }
}

#[test]
fn a_word_near_a_read_only_command_is_understood() {
    for (typed, meant) in [
        ("player", "players"),
        ("playrs", "players"),
        ("all_players", "players"),
        ("local_player", "local_players"),
        ("pionts", "points"),
        ("self", "view"),
        ("NODS", "nodes"),
        ("hlep", "help"),
        ("interface:where", "whereis"),
    ] {
        assert_eq!(guess(typed), Some(meant), "{typed}");
    }
}

#[test]
fn each_command_has_its_own_syntax() {
    for line in [
        "connect app_node2@host",
        "nodes",
        "reward_player player1 5",
        "local_players",
        "whereis p",
        "view",
        "counters",
        "kill p",
        "delete_player p",
        "forget n m",
        "leave",
        "help",
        "help reward_player",
        "quit",
    ] {
        assert_eq!(ok(&format!(" {line} ")), Vec::from_iter(line.split(' ')));
    }
    assert_eq!(command("delete_player p --id 7").id(false), Some(7));
    assert_eq!(ok("exit"), ["quit"]);
}

#[test]
fn a_reward_can_have_a_request_id() {
    let line = format!("reward_player \"--id\" 5 --id {}", u128::MAX);
    assert_eq!(ok(&line), reward("--id", "5"));
    assert_eq!(command(&line).id(false), Some(u128::MAX));
    for id in ["", "x", "-1", "340282366920938463463374607431768211456"] {
        let refused = error(&format!("reward_player p 5 --id {id}"));
        assert!(refused.starts_with("usage: reward_player "), "{refused}");
    }
}

#[test]
fn the_lines_of_the_original_can_be_pasted() {
    let connect = ["connect", "app_node2@host"];
    assert_eq!(ok("net_kernel:connect_node('app_node2@host')."), connect);
    assert_eq!(ok("net_kernel:connect_node( app_node2@host )"), connect);
    assert_eq!(ok("nodes()."), ["nodes"]);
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
    assert_eq!(ok("interface:local_players()."), ["local_players"]);
    assert_eq!(ok("forget('n@h', m)."), ["forget", "n@h", "m"]);
    assert_eq!(
        ok("net_adm:ping('app_node2@host')."),
        ["ping", "app_node2@host"]
    );
    assert_eq!(ok("q()."), ["quit"]);
    assert_eq!(ok("init:stop()."), ["quit"]);
}

#[test]
fn every_command_understands_its_own_help() {
    for verb in vocabulary().documented() {
        for line in [verb.erlang, verb.example]
            .into_iter()
            .filter(|it| !it.is_empty())
        {
            assert_eq!(command(line).dispatch_name, verb.dispatch_name(), "{line}");
        }
        let help = format!("help {}", verb.name);
        assert_eq!(ok(&help).join(" "), help);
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
    assert_eq!(ok("kill \"<<x>>,\""), ["kill", "<<x>>,"]);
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
    assert_eq!(ok("(a@h.example)10> nodes()."), ["nodes"]);
    assert_eq!(parse("(app_node1@host)6>"), Ok(None));
    assert_eq!(ok("1> nodes()."), ["nodes"]);
    assert_eq!(ok("app_node1> nodes"), ["nodes"]);
    assert_eq!(ok("whereis(a>b)."), ["whereis", "a>b"]);
    assert_eq!(ok("\u{feff}nodes"), ["nodes"]);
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
    assert_eq!(ok("nodes(). % all"), ["nodes"]);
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
    assert_eq!(ok("kill --help"), ["help", "kill"]);
    assert_eq!(ok("view --help"), ["help", "view"]);
    assert_eq!(ok("kill \"--help\""), ["kill", "--help"]);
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
        let [_, player, amount] = &ok(line)[..] else {
            panic!("{line}");
        };
        let id = command(line).id(false);
        let amount = amount.trim_start_matches('-');
        assert_eq!((&**player, amount), ("player1", "5"), "{line}");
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
            error(line).contains("<<\"name\">>"),
            "{line}: {}",
            error(line)
        );
    }
    assert_eq!(ok("forget “a” \u{200e}b@h"), ["forget", "a", "b@h"]);
}

#[test]
fn a_list_of_players_takes_a_prefix_and_a_cursor() {
    for (line, prefix, after) in [
        ("players", None, None),
        ("players pl", Some("pl"), None),
        ("players --after p", None, Some("p")),
        (
            "players \"--after\" --after \"p 1\"",
            Some("--after"),
            Some("p 1"),
        ),
        ("interface:players(<<\"pl\">>).", Some("pl"), None),
    ] {
        let list = command(line);
        assert_eq!(
            (list.arguments().pop(), list.option(AFTER)),
            (prefix, after)
        );
    }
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
        let quoted = quoted(&name);
        prop_assert_eq!(ok(&format!("kill {quoted}")), ["kill", &name]);
    }
}

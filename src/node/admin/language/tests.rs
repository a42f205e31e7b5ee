//! Lines of the shell: their commands, their errors, their help and their completions.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::arguments::line_of;
use super::complete::{Candidates, candidates, last_word};
use super::definition::{BUILT_IN, own_definition, own_words};
use super::vocabulary::{ParsedLine, Vocabulary};
use crate::node::admin::commands::ALIASES;
use crate::node::admin::words::quoted;

/// The vocabulary of an application.
fn vocabulary() -> Vocabulary {
    let usages = ["greet NAME [WORD...]", "node [WORD]", "top [WORD]"];
    let own = usages.map(|usage| own_definition(usage, "Is our own"));
    Vocabulary { own: own.into() }
}

/// The built-in command of a line, as JSON.
#[track_caller]
fn command(line: &str) -> Value {
    match Vocabulary::default().parse(line) {
        Ok(ParsedLine::BuiltIn(command)) => json!(command),
        other => panic!("{line}: {other:?}"),
    }
}

#[track_caller]
fn error(line: &str) -> String {
    let error = Vocabulary::default().parse(line).expect_err(line);
    assert!(!error.contains('\n'), "{error}");
    error
}

#[track_caller]
fn own(line: &str) -> Vec<String> {
    match vocabulary().parse(line) {
        Ok(ParsedLine::Own(matches)) => own_words(&matches),
        other => panic!("{line}: {other:?}"),
    }
}

fn help(line: &str) -> String {
    match vocabulary().parse(line) {
        Ok(ParsedLine::Help(lines)) => lines.join("\n"),
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn each_definition_is_consistent_and_its_help_fits_into_a_terminal() {
    for first in vocabulary().commands() {
        first.clone().debug_assert();
        let actions = first.get_subcommands().map(clap::Command::get_name);
        for action in actions.chain([""]) {
            let topic = format!("{} {action}", first.get_name());
            let text = help(&format!("help {topic}"));
            assert_eq!(text, help(&format!("{topic} --help")), "{topic}");
            assert!(text.contains(topic.trim()), "{topic}: {text}");
            let mut lines = text.lines().filter(|line| !line.starts_with("Usage: "));
            assert!(lines.all(|line| line.len() <= 80), "{text}");
        }
    }
    assert!(
        help("help").lines().all(|line| line.len() <= 80),
        "{}",
        help("help")
    );
    assert!(help("help counters").contains("implausible: "));
    assert!(help("help keys").contains("In the shell, 'keys' is short for it."));
}

#[test]
fn each_alias_means_its_command() {
    let vocabulary = Vocabulary::default();
    for (alias, words) in ALIASES {
        let help = vocabulary.help(alias).unwrap().join("\n");
        assert!(
            help.contains(&format!("Usage: {}", words.join(" "))),
            "{help}"
        );
    }
    assert_eq!(command("keys room a"), command("actor list room a"));
    assert!(matches!(vocabulary.parse("exit"), Ok(ParsedLine::Quit)));
}

#[test]
fn json_arrives_as_it_was_typed() {
    for json in [
        r#"{"Say": ["a, b.", "“c” # d", "\" \\"], "%": {}}"#,
        r#"[ "say" , 5 ]"#,
        r#""two words""#,
        "Points",
    ] {
        for (before, after) in [("", ""), ("(a@h)1> ", " --id 7 # once")] {
            let call =
                &command(&format!(r#"{before}call room "a \" b" {json}{after}"#))["Actor"]["Call"];
            assert_eq!(
                (&call["actor"]["key"], &call["call"]),
                (&json!("a \" b"), &json!(json))
            );
            assert_eq!(call["id"], json!((!after.is_empty()).then_some(7)));
        }
    }
    let malformed = command(r#"call room a --id 7 {"Say": "x"#);
    assert_eq!(malformed["Actor"]["Call"]["call"], r#"{"Say": "x"#);
}

#[test]
fn options_come_in_any_order_and_only_once() {
    let import = command("import --allow-incomplete f --replace");
    assert_eq!(
        import,
        command("cluster import f --replace --allow-incomplete")
    );
    assert_eq!(command("top --limit=3"), command("top --limit 3"));
    for (line, part) in [
        ("call a b C --id 1 --id 2", "multiple times"),
        ("import", "Usage: cluster import FILE [--replace]"),
        ("import f g", "unexpected argument 'g'"),
        ("top --by age", "calls, time, queue or size"),
        ("node ok-to-stop --wait soon", "give a duration"),
        ("erase --status --delete-old", "cannot be used with"),
    ] {
        assert!(error(line).contains(part), "{line}: {}", error(line));
    }
}

#[test]
fn a_mistyped_option_is_no_argument() {
    for option in ["-json", "—json", "–json", "---json"] {
        let error = error(&format!("actor list room {option}"));
        assert!(error.contains("is no option; type '--json'"), "{error}");
    }
    assert!(error("actor list room --jsn").contains("'--json'"));
    assert!(error("actor list room -j").contains("unexpected argument"));
    assert!(error("actor list room --after --json").contains("a value is required"));
    for line in [r#"keys room "-json""#, "keys room -- -json"] {
        assert_eq!(command(line)["Actor"]["List"]["prefix"], "-json");
    }
    assert_eq!(command("read room -5")["Actor"]["Read"]["key"], "-5");
}

#[test]
fn a_pasted_word_is_refused_and_not_repaired() {
    for word in [
        "“ann”",
        "ann’",
        "«ann»",
        "ann\u{200b}",
        "a\u{ad}nn",
        "<<\"ann\">>",
        ">file",
        "ann,",
    ] {
        let error = error(&format!("read room {word}"));
        assert!(error.contains(&quoted(word)), "{error}");
        assert_eq!(
            command(&format!("read room {}", quoted(word)))["Actor"]["Read"]["key"],
            word
        );
    }
    assert!(error("read room 'ann'").contains("no single quotes"));
    for word in [
        "o’brien",
        "a—b",
        "می\u{200c}روم",
        "👩\u{200d}💻",
        "❤\u{fe0f}",
    ] {
        assert_eq!(
            command(&format!("read room {word}"))["Actor"]["Read"]["key"],
            word
        );
    }
}

#[test]
fn a_prompt_and_a_comment_are_ignored() {
    for line in [
        "(app_node1@h.example)6> view",
        "1> view # x",
        "app_node1> view % x",
    ] {
        assert_eq!(command(line), "View");
    }
    for line in ["", " \t", "# view", "(a@h)6>"] {
        assert!(matches!(vocabulary().parse(line), Ok(ParsedLine::Nothing)));
    }
}

#[test]
fn an_error_says_what_to_type() {
    for (line, part) in [
        ("job lst", "there are: job list|run|fail"),
        ("help job lst", "there are: job list|run|fail"),
        ("job", "job list|run|fail"),
        ("jobs", "did you mean 'job'?"),
        ("HLEP", "did you mean 'help'?"),
        ("nodes().", "'help' lists all"),
        ("read room \"ann", "a closing quote"),
        ("read room \"a\"nn", "a space is missing"),
        (r#"read room "\q""#, "unknown escape"),
    ] {
        assert!(error(line).contains(part), "{line}: {}", error(line));
    }
    assert!(error(&"x".repeat(100_000)).len() < 100);
}

#[test]
fn an_own_command_replaces_a_noun_or_an_alias_and_leaves_the_other_name() {
    assert_eq!(own("node leave"), ["leave"]);
    assert_eq!(own("top ten"), ["ten"]);
    for line in ["leave", "actor top"] {
        assert!(!vocabulary().is_own(line));
        assert!(matches!(
            vocabulary().parse(line),
            Ok(ParsedLine::BuiltIn(_))
        ));
    }
}

#[test]
fn an_own_command_takes_any_words_in_the_number_of_its_usage() {
    assert_eq!(
        own(r#"greet -x --loud "a b" 'c'. --"#),
        ["-x", "--loud", "a b", "'c'.", "--"]
    );
    assert_eq!(own("node"), [""; 0]);
    for (line, part) in [
        ("greet", "Usage: greet NAME [WORD...]"),
        ("node a b", "Usage: node [WORD]"),
        ("greet --all", "no option --all"),
    ] {
        let error = vocabulary().parse(line).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn an_option_may_stand_between_the_arguments() {
    let parsed = |line| format!("{:?}", vocabulary().parse(line).unwrap());
    let usual = parsed("actor list note a --after ab --json");
    assert_eq!(parsed("actor list note --json a --after ab"), usual);
    assert_eq!(parsed("actor list --after ab --json note a"), usual);
}

#[test]
fn the_optional_words_of_an_own_command_may_be_several_in_one_bracket() {
    let own = vec![super::definition::own_definition("pay WHO [--id N]", "")];
    let is_parsed = |line| Vocabulary { own: own.clone() }.parse(line).is_ok();
    assert!(is_parsed("pay ann") && is_parsed("pay ann --id 5"));
    assert!(!is_parsed("pay") && !is_parsed("pay ann --id 5 6"));
}

#[test]
fn each_word_of_a_line_has_its_completions() {
    let offered = |line: &str| candidates(&Vocabulary::default(), &line[..last_word(line)]);
    let words =
        |words: &[&str]| Candidates::Words(words.iter().map(|word| (*word).into()).collect());
    let keys = || Candidates::Keys("room".into());
    for (line, wanted) in [
        ("job ", words(&["list", "run", "fail"])),
        ("help job r", words(&["list", "run", "fail"])),
        ("connect ", Candidates::Nodes),
        ("node forget a@h b", Candidates::Nodes),
        ("read u", Candidates::Types),
        ("actor show room \"the o", keys()),
        ("keys room h --after ", keys()),
        ("keys --json ", Candidates::Types),
        ("keys --after x room ", keys()),
        ("top --by q", words(&["calls", "time", "queue", "size"])),
        (
            "import f --replace ",
            words(&["--allow-incomplete", "--allow-unreadable"]),
        ),
        ("xyz ", words(&[])),
    ] {
        assert_eq!(offered(line), wanted, "{line}");
    }
    assert!(matches!(offered("  re"), Candidates::Words(all) if all.contains(&"read".into())));
    assert_eq!(last_word("forget \"the \\\" x\" a"), 18);
}

proptest! {
    #[test]
    fn the_arguments_of_a_process_give_a_line_that_means_the_same(
        key in "(--id|--)?[ \"'#“\\\\]?.{0,6}",
        user in "(--id)?.{0,6}",
    ) {
        let json = format!("{:#}", json!({ "say": key }));
        let noun = BUILT_IN.iter().find(|noun| noun.get_name() == "actor").unwrap();
        let words = ["actor", "call", &format!("--as={user}"), "--fail", "room", "--", &key, &json];
        let line = line_of(noun, &noun.clone().get_matches_from(words));
        let call = &command(&line)["Actor"]["Call"];
        prop_assert_eq!(&call["actor"]["key"], &key);
        prop_assert_eq!(&call["call"], &json);
        prop_assert_eq!(&call["caller"], &user);
        prop_assert_eq!(&call["fails_on_refusal"], true);
    }

    #[test]
    fn no_line_panics(line in "(call a|greet|job|help|keys)? ?[-\"'<a5,(){}\\[\\]:\\\\.% #xé—]*") {
        let _ = vocabulary().parse(&line);
        let _ = candidates(&vocabulary(), &line[..last_word(&line)]);
    }
}

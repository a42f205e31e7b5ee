//! Command lines, with and without the flags of an application.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use crate::config::{Config, Millis};
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches, Parser};

use super::admin::with_nouns;
use super::compat::{NEW_FLAG_PREFIX, retired_variable_error};
use super::parser::CommandLine;
use super::usage::error_text;
use super::{Options, Task};

fn parse(line: &str) -> Result<Options, clap::Error> {
    read::<Options>(line).map(|(options, _)| options)
}

fn read<A: Parser>(line: &str) -> Result<(Options, ArgMatches), clap::Error> {
    let words = std::iter::once("start.sh").chain(line.split_whitespace());
    CommandLine::new(A::command(), words.map(OsString::from)).parse()
}

/// The flags of an application. Their names are also those of fields of ours.
#[derive(Parser, Debug)]
struct Own {
    #[command(flatten)]
    node: Options,
    #[arg(long)]
    key: String,
    #[arg(long, short)]
    name: Option<String>,
}

#[test]
fn the_definition_is_consistent() {
    for command in [Options::command(), Own::command()] {
        CommandLine::new(command, []).definition.debug_assert();
    }
}

#[test]
fn a_command_in_the_place_of_a_name_starts_no_node() {
    let task = |line| parse(line).unwrap().task;
    let asked = |line| match task(line) {
        Some(Task::Status { node, .. }) => node,
        other => panic!("{line}: {other:?}"),
    };
    assert_eq!(asked("status"), None);
    assert_eq!(asked("status help").unwrap(), "help");
    assert!(matches!(task("help"), Some(Task::Help { .. })));
    let data_dir = |line| parse(line).unwrap().node.data;
    assert_eq!(data_dir("status --data /x"), Some("/x".into()));
    assert_eq!(data_dir("--data /x status a"), Some("/x".into()));
    assert!(error_text(parse("replay").unwrap_err()).contains("FILE"));
    assert!(task("help@host").is_none());
    assert!(task("a --connect help,status").is_none());
}

#[test]
fn the_defaults_are_the_librarys() {
    let config = parse("a").unwrap().node.config("a", "");
    let default = Config::new("a");
    assert_eq!(config.timings, default.timings);
    assert_eq!(config.backups, default.backups);
    assert_eq!(config.call_timeout, default.call_timeout);
    assert_eq!(config.idle, default.idle);
    assert_eq!(config.actors_max, default.actors_max);
    assert_eq!(config.awake_max, default.awake_max);
    assert_eq!(config.waiting_bytes_max, default.waiting_bytes_max);
}

#[test]
fn only_a_debug_build_writes_crash_files_unasked() {
    let writes = |line| parse(line).unwrap().node.config("a", "").crash_files;
    assert_eq!(writes("a"), cfg!(debug_assertions));
    assert!(writes("a --crash-files"));
    assert!(!writes("a --crash-files --no-crash-files"));
}

#[test]
fn a_promise_follows_its_lease() {
    assert_eq!(
        parse("a --lease 2000")
            .unwrap()
            .node
            .config("a", "")
            .timings
            .promise,
        Millis(2500)
    );
    assert_eq!(
        parse("a --lease 2000 --promise 2100")
            .unwrap()
            .node
            .config("a", "")
            .timings
            .promise,
        Millis(2100)
    );
}

#[test]
fn a_node_name_or_a_cluster_but_not_both() {
    assert!(parse("").is_err());
    assert!(parse("--cluster 3").is_ok());
    assert!(parse("a --cluster 3").is_err());
    assert!(parse("--cluster 1").is_err());
    assert!(parse("--cluster 10").is_err());
}

#[test]
fn bad_arguments_always_show_the_usage() {
    for line in [
        "",
        "a b",
        "a --bogus",
        "a --listen x",
        "a --log loud",
        "a --backups 0",
        "a --waiting-bytes 1000",
        "a --idle soon",
        "a --threads 0",
        "--cluster 3 --listen 127.0.0.1:1",
        "--eval view",
        "a --eval view",
        "a --remsh b",
        "a status",
        "--export-stores",
        "a --export-stores x",
        "--export-stores x --remsh a",
        "--remsh a status b",
        "--cluster 3 replay x",
    ] {
        let text = error_text(parse(line).unwrap_err());
        assert!(text.contains(" NODE_NAME [OPTIONS]"), "{line}: {text}");
    }
}

#[test]
fn a_bad_number_is_answered_with_the_good_ones() {
    let text = |line| error_text(parse(line).unwrap_err());
    for (line, wanted) in [
        ("a --backups two", "give a number from 1 to 7"),
        ("a --threads 1.", "give a number from 1 to 1024"),
        ("a --disk-max 500kB", "give at least 1MiB"),
        ("a --waiting-bytes 63M", "give at least 64MiB"),
        ("a --memory-max 63M", "give at least 64MiB"),
        ("a --memory-max 1.5G", "a whole number of bytes, MiB, GiB"),
        ("a --rebalance-after soon", "2m or 1h, or 'never'"),
        ("a --active-max 3", "give a number, at least 4"),
        ("a --idle 5x", "give a duration, such as 500ms"),
        ("a --http-drain 1h", "give at most 600s"),
        ("a --stop-time 60", "give at least 7000ms"),
        ("a --stop-time 2d", "give at most 86400s"),
        ("a --lease 0", "give at least 1ms"),
        ("--cluster 300", "give a number from 2 to 9"),
    ] {
        assert!(text(line).contains(wanted), "{}", text(line));
    }
}

#[test]
fn an_unknown_option_is_no_value_but_may_be_misspelt() {
    let text = |line| error_text(parse(line).unwrap_err());
    assert!(
        !text("--status").contains("as a value"),
        "{}",
        text("--status")
    );
    assert!(text("a --backup 2").contains("'--backups'"));
}

#[test]
fn a_required_flag_of_the_application_is_required_only_to_start_a_node() {
    for line in ["a", "--cluster 3"] {
        let text = error_text(read::<Own>(line).unwrap_err());
        assert!(text.contains("--key <KEY>"), "{text}");
    }
    for line in ["status", "--remsh a --eval view", "--export-stores x"] {
        assert!(read::<Own>(line).is_ok(), "{line}");
    }
    for line in ["replay file --key k", "--key k replay file"] {
        let own = Own::from_arg_matches(&read::<Own>(line).unwrap().1).unwrap();
        assert!(own.key == "k" && own.node.task.is_some(), "{line}");
    }
}

#[test]
fn the_flags_of_the_application_are_separate_from_ours() {
    let (options, matches) = read::<Own>("a --key k -nann --connect b").unwrap();
    let own = Own::from_arg_matches(&matches).unwrap();
    assert_eq!((&*own.key, own.name.as_deref()), ("k", Some("ann")));
    assert_eq!(
        (options.name.as_deref(), options.http.key),
        (Some("a"), None)
    );
    assert_eq!(own.node.node.connect, ["b"]);
    let own = Own::command();
    let key = own.get_arguments().find(|arg| arg.get_id() == "key");
    assert_eq!(key.unwrap().get_help_heading(), None);
}

#[test]
fn a_duration_with_a_unit_equals_the_bare_number() {
    let parsed = |flag, value| format!("{:?}", parse(&format!("a --{flag} {value}")).unwrap());
    let flags =
        "heartbeat lease promise suspicion call-timeout idle give-up-after http-drain stop-time";
    for flag in flags.split(' ') {
        assert_eq!(parsed(flag, "2m"), parsed(flag, "120000"));
    }
    assert_eq!(
        parsed("rebalance-after", "2m"),
        parsed("rebalance-after", "120")
    );
}

#[test]
fn a_two_word_command_takes_its_node_and_data_anywhere() {
    for line in [
        "job list --json --node node --data job",
        "--data job --node=node job list --json",
        "--zone node job --data=job list --node node --json",
    ] {
        let (options, _) = read::<Own>(line).unwrap();
        let Some(Task::Admin(given)) = options.task else {
            panic!("{line}");
        };
        assert_eq!(
            (&*given.line, given.node.as_deref()),
            ("job list --json", Some("node"))
        );
        assert_eq!(options.node.data, Some("job".into()));
    }
    for line in ["a job list", "--remsh a job list", "status job list"] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn a_near_miss_of_a_command_starts_no_node() {
    for (line, meant) in [
        ("stauts", " status'"),
        ("Status --no-disk", " status'"),
        ("hlep", " help'"),
        ("version", " --version'"),
        ("job", " job --help'"),
        ("--zone a node", " node --help'"),
        ("alarms", " alarm --help'"),
        ("bakup", " backup --help'"),
        ("top", " actor top'"),
        ("restore", " backup restore'"),
        ("wait_safe", " --eval wait_safe'"),
        ("rebalnce", " cluster rebalance'"),
        ("stop-all", " cluster stop'"),
        ("cluster-status", " cluster status'"),
        ("dead-letter", " dead-letter --help'"),
        ("cluster --no-disk", " cluster --help'"),
        ("exit", " --eval exit'"),
        ("keys account", "did you mean 'actor list'?"),
        ("status –json", "type '--json'"),
        (
            "--remsh a --eval cluster status",
            "the whole command in quotes",
        ),
        ("clsuter status", "did you mean 'cluster status'?"),
        ("jobs list", "did you mean 'job list'?"),
    ] {
        let text = error_text(parse(line).unwrap_err());
        assert!(text.contains(meant), "{line}: {text}");
    }
    for line in [
        "node1",
        "bob",
        "counter",
        "job@host",
        "node --connect a",
        "relay --listen=0.0.0.0:1",
    ] {
        assert!(parse(line).unwrap().starts_node(), "{line}");
    }
}

#[test]
fn a_mistyped_option_is_no_argument() {
    for line in [
        "actor list note -json",
        "actor list note —json",
        "backup create -full",
    ] {
        let text = error_text(parse(line).unwrap_err());
        assert!(text.contains("is no option; type '--"), "{text}");
    }
    assert!(parse("actor list note -- -json").is_ok() && parse("actor read note -5").is_ok());
    let latin1 = OsString::from_vec(b"caf\xe9".into());
    let words = [
        "start.sh".into(),
        "actor".into(),
        "read".into(),
        "note".into(),
        latin1,
    ];
    let error = CommandLine::new(Options::command(), words)
        .parse()
        .unwrap_err();
    assert!(error_text(error).contains("UTF-8"));
}

#[test]
fn the_names_of_the_application_win_over_new_ones() {
    let flag = |name: &'static str| Arg::new(name).long(name);
    let command = Options::command()
        .arg(flag("http-requests"))
        .arg(flag("token").alias("http-read-token-file"))
        .arg(flag("streams").env("STATEKEEPER_HTTP_STREAMS"))
        .arg(flag("sync").env("STATEKEEPER_DURABLE"))
        .args(["json", "node"].map(|name| flag(name).global(true)))
        .arg(Arg::new("world"))
        .subcommand(Command::new("job").subcommand(Command::new("list")));
    let line = |words: &str| CommandLine::new(command.clone(), words.split(' ').map(Into::into));
    let definition = line("app").definition;
    with_nouns(definition.clone()).debug_assert();
    let variable = |id: &str| {
        let mut args = definition.get_arguments();
        args.find(|arg| arg.get_id() == id).unwrap().get_env()
    };
    assert_eq!(variable("statekeeper-http-streams"), None);
    assert_eq!(variable("statekeeper-durable"), None);

    let parse = |words| line(words).parse().unwrap();
    let (options, own) = parse("app a --http-requests x --statekeeper-http-requests 7");
    assert_eq!(own.get_one::<String>("http-requests").unwrap(), "x");
    assert_eq!(options.http.requests_max, Some(7));
    assert!(matches!(
        parse("app actor top --json --node a").0.task,
        Some(Task::Admin(_))
    ));
    assert_eq!(parse("app a actor").0.name.unwrap(), "a");
    assert_eq!(parse("app job list").1.subcommand_name(), Some("job"));
    assert!(line("app job run a b c").parse().is_err());
}

#[test]
fn a_retired_variable_and_its_replacement_may_belong_to_the_application() {
    let error_if_declared = |variable: &'static str| {
        let command = Options::command().arg(Arg::new("own").long("own").env(variable));
        let definition = CommandLine::new(command, []).definition;
        retired_variable_error(&definition, |name| name == "STATEKEEPER_SURE")
    };
    assert_eq!(error_if_declared("STATEKEEPER_SURE"), None);
    let error = error_if_declared("STATEKEEPER_DURABLE").unwrap();
    assert!(error.ends_with("unset it, and use --durable"), "{error}");
}

#[test]
fn each_new_flag_yields_to_the_application() {
    let command = Options::command();
    let ids = command.get_arguments().map(|arg| arg.get_id().as_str());
    let released = ids.filter(|id| !id.starts_with(NEW_FLAG_PREFIX));
    assert_eq!(
        released.count(),
        51,
        "begin a new id with '{NEW_FLAG_PREFIX}'"
    );
}

//! Parses the command line of an application: our options, and its own flags.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, FromArgMatches};

use super::Options;
use super::usage::{USAGES, after_help, short_program, usage};
use crate::app::language::pasted;

/// The version of this crate, for an application that names none of its own.
const VERSION: &str = concat!("with statekeeper ", env!("CARGO_PKG_VERSION"));

/// The arguments of this process, with their clap definition.
#[derive(Clone, Debug)]
pub(crate) struct CommandLine {
    pub(crate) definition: Command,
    /// The first word is the binary's name.
    words: Vec<OsString>,
}

impl CommandLine {
    /// `command` is the application's definition, which contains [`Options`].
    pub(crate) fn new(command: Command, words: impl IntoIterator<Item = OsString>) -> Self {
        let shorts = Vec::from_iter(command.get_arguments().filter_map(Arg::get_short));
        // `-p80` and `-vv` are short flags of the application, not long ones with a single dash.
        let is_short = |word: &OsString| {
            let flags = word.to_str().and_then(|word| word.strip_prefix('-'));
            flags.is_some_and(|flags| flags.starts_with(&shorts[..]))
        };
        let words = words.into_iter().map(|word| match is_short(&word) {
            true => word,
            false => pasted::argument(word),
        });
        Self {
            words: words.collect(),
            definition: definition(command),
        }
    }

    /// The release of the application. Empty if it names none.
    pub(crate) fn release(&self) -> &str {
        let version = self.definition.get_version();
        version.filter(|it| *it != VERSION).unwrap_or_default()
    }

    /// The arguments, without the binary's name.
    pub(crate) fn arguments(&self) -> &[OsString] {
        self.words.get(1..).unwrap_or_default()
    }

    /// Parses the arguments. The application's required flags are required only if a node starts,
    /// so that `status` and `--remsh` work without them.
    ///
    /// # Errors
    /// clap's error. A request for help is an error, too.
    pub(crate) fn parse(&self) -> Result<(Options, ArgMatches), clap::Error> {
        let relaxed = self.definition.clone().mut_args(|arg| arg.required(false));
        let matches = relaxed.clone().try_get_matches_from(&self.words);
        let matches = matches.or_else(|error| match &self.words[..] {
            // `replay` needs the application's flags, which clap expects before a subcommand.
            [program, task, file, flags @ ..] if task == "replay" && error.use_stderr() => {
                let words = [program].into_iter().chain(flags).chain([task, file]);
                relaxed.try_get_matches_from(words).or(Err(error))
            }
            _ => Err(error),
        })?;
        let options = Options::from_arg_matches(&matches)?;
        if let Some((kind, why)) = contradiction(&options) {
            return Err(self.definition.clone().error(kind, why));
        }
        if options.starts_node() {
            self.definition.clone().try_get_matches_from(&self.words)?;
        }
        Ok((options, matches))
    }
}

/// Checks the rules between options that clap cannot express.
fn contradiction(options: &Options) -> Option<(ErrorKind, &'static str)> {
    let has_other_job = options.starts_node()
        || options.remsh.is_some()
        || options.eval.is_some()
        || options.print_openapi
        || !options.export_stores.is_empty();
    let needs_disk = options.keep || options.sure;
    if options.task.is_some() && has_other_job {
        let why = "a command such as 'status' comes first, and starts no node";
        Some((ErrorKind::ArgumentConflict, why))
    } else if options.eval.is_some() && options.remsh.is_none() {
        let why = "--eval needs --remsh NODE_NAME: it runs a command on a running node";
        Some((ErrorKind::MissingRequiredArgument, why))
    } else if needs_disk && options.starts_node() && !options.has_disk() {
        let why =
            "--keep and --durable need a disk: leave out --no-disk, and give --cluster with --keep";
        Some((ErrorKind::ArgumentConflict, why))
    } else {
        None
    }
}

/// Completes the application's definition with our usage and examples.
fn definition(mut command: Command) -> Command {
    if command.get_version().is_none() {
        command = command.display_name(short_program()).version(VERSION);
    }
    let after_help = after_help(command.get_after_help().map(ToString::to_string));
    command
        .max_term_width(110)
        .disable_help_subcommand(true)
        .subcommand_negates_reqs(true)
        .bin_name(short_program())
        .override_usage(usage())
        .after_help(after_help)
        .mut_subcommands(|task| {
            // The default usage would also list the options set by environment variables.
            let is_for_task = |usage: &&&str| usage.split(' ').next() == Some(task.get_name());
            match USAGES.iter().find(is_for_task) {
                Some(usage) => task.override_usage(format!("{} {usage}", short_program())),
                None => task,
            }
        })
        .mut_args(|arg| {
            let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|v| v.is_empty());
            // Compose files and the like forward unset variables as empty ones.
            match arg.get_env().is_some_and(is_empty) {
                true => arg.env(None::<&'static str>),
                false => arg,
            }
        })
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};
    use statekeeper::config::{Config, Millis};

    use super::*;
    use crate::app::options::Task;
    use crate::app::options::usage::error_text;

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
        let status = |node: &str| Task::Status {
            node: Some(node.into()),
        };
        let task = |line| parse(line).unwrap().task;
        assert_eq!(task("status"), Some(Task::Status { node: None }));
        assert_eq!(task("status a"), Some(status("a")));
        assert_eq!(task("status help"), Some(status("help")));
        assert_eq!(task("help"), Some(Task::Help { command: None }));
        let data_dir = |line| parse(line).unwrap().node.data;
        assert_eq!(data_dir("status --data /x"), Some("/x".into()));
        assert_eq!(data_dir("--data /x status a"), Some("/x".into()));
        assert!(error_text(parse("replay").unwrap_err()).contains("FILE"));
        assert_eq!(task("help@host"), None);
        assert_eq!(task("a --connect help,status"), None);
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
    fn an_alias_parses_like_its_flag() {
        let parsed = |option: &str| {
            let args = parse(&format!("a --connect b {option}")).unwrap();
            format!("{args:?}")
        };
        for (alias, flag) in [
            ("--durable", "--sure"),
            ("--active-max 40", "--awake-max 40"),
            ("--actors-max 40", "--players-max 40"),
            ("--no-actors", "--no-players"),
            ("--bootstrap-expect 3", "--begin-with 3"),
        ] {
            assert_eq!(parsed(alias), parsed(flag));
            assert_ne!(parsed(alias), parsed(""), "{alias} has no effect");
        }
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
            (
                "a --rebalance-after 5m",
                "give a whole number of seconds, or 'never'",
            ),
            ("a --awake-max 3", "give a number, at least 4"),
            ("a --idle 5m", "give a number of milliseconds, at least 0"),
            ("a --lease 0", "give a number of milliseconds, at least 1"),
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
        let (options, matches) = read::<Own>("a --key k -nann -connect b").unwrap();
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
}

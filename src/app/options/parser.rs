//! Parses the command line of an application: our options, and its own flags.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::admin::{AdminCommand, misspelt_command, take_option};
use super::compat::{globals, retired_variable_error, yield_to};
use super::usage::{TASK_USAGES, short_program, usage, with_after_help};
use super::{Options, Task};
use crate::app::language::pasted;

/// The version of this crate, for an application that names none of its own.
const VERSION: &str = concat!("with statekeeper ", env!("CARGO_PKG_VERSION"));

/// The arguments of this process, with their clap definition.
#[derive(Clone, Debug)]
pub(crate) struct CommandLine {
    pub(crate) definition: Command,
    /// The first word is the binary's name.
    words: Vec<OsString>,
    /// The words with their typographic dashes and quotes, which a key may have.
    raw_words: Vec<OsString>,
    /// Why the environment allows no node to start.
    environment_error: Option<String>,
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
        let raw_words = Vec::from_iter(words);
        let words = raw_words.iter().cloned().map(|word| match is_short(&word) {
            true => word,
            false => pasted::argument(word),
        });
        let definition = definition(command);
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        Self {
            words: words.collect(),
            raw_words,
            environment_error: retired_variable_error(&definition, is_set),
            definition: definition.mut_args(without_empty_variable),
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
        // clap comes first, so that the application's own positional arguments win.
        let (options, matches) = self
            .parse_words(&self.words)
            .or_else(|error| self.parse_admin_command().unwrap_or(Err(error)))
            .map_err(|error| self.with_suggestion(error))?;
        if let Some(why) = &self.environment_error
            && options.starts_node()
        {
            let kind = ErrorKind::UnknownArgument;
            return Err(self.definition.clone().error(kind, why));
        }
        Ok((options, matches))
    }

    /// Adds the two-word command that was probably meant to the first line of `error`.
    fn with_suggestion(&self, error: clap::Error) -> clap::Error {
        let meant = misspelt_command(self.arguments(), &self.definition);
        let text = error.to_string();
        let why = text
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("error: "));
        let Some((why, meant)) = why.zip(meant) else {
            return error;
        };
        let why = format!("{why}; did you mean '{meant}'?");
        self.definition.clone().error(error.kind(), why)
    }

    /// Parses a line with a two-word command. None if the line has none.
    fn parse_admin_command(&self) -> Option<Result<(Options, ArgMatches), clap::Error>> {
        let mut words = self.raw_words.clone();
        let node = take_option(&mut words, "--node");
        let data = take_option(&mut words, "--data");
        (1..words.len()).find_map(|at| {
            let mut command = AdminCommand::of(&words[at..], &self.definition)?;
            command.node = node.as_ref().map(|node| node.display().to_string());
            // clap does not know these commands. Parse the line with `status` in their place, and
            // then swap the task.
            let mut line = words[..at].to_vec();
            line.push("status".into());
            line.extend(data.iter().flat_map(|dir| ["--data".into(), dir.clone()]));
            match self.parse_words(&line) {
                Ok((mut options, matches)) => {
                    let replaced = options.task.replace(Task::Admin(command));
                    matches!(replaced, Some(Task::Status { node: None, .. }))
                        .then_some(Ok((options, matches)))
                }
                // A later word may be the value of an option, and no command.
                Err(error) => (at == 1).then_some(Err(error)),
            }
        })
    }

    fn parse_words(&self, words: &[OsString]) -> Result<(Options, ArgMatches), clap::Error> {
        let relaxed = self.definition.clone().mut_args(|arg| arg.required(false));
        let matches = relaxed.clone().try_get_matches_from(words);
        let matches = matches.or_else(|error| match words {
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
            self.definition.clone().try_get_matches_from(words)?;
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
    let has_no_disk = options.starts_node() && options.node.no_disk;
    if options.task.is_some() && has_other_job {
        let why = "a command such as 'status' comes first, and starts no node";
        Some((ErrorKind::ArgumentConflict, why))
    } else if options.eval.is_some() && options.remsh.is_none() {
        let why = "--eval needs --remsh NODE_NAME: it runs a command on a running node";
        Some((ErrorKind::MissingRequiredArgument, why))
    } else if has_no_disk && options.is_durable {
        let why = "--durable needs a disk: leave out --no-disk";
        Some((ErrorKind::ArgumentConflict, why))
    } else if has_no_disk && options.keep {
        let why = "--keep needs a disk: leave out --no-disk";
        Some((ErrorKind::ArgumentConflict, why))
    } else if options.is_fresh && !options.is_of_local_cluster() {
        let why = "--fresh needs --cluster N; to start another node empty, give it a new data directory (--data)";
        Some((ErrorKind::MissingRequiredArgument, why))
    } else {
        None
    }
}

/// Completes the application's definition with our usage and examples.
fn definition(mut command: Command) -> Command {
    if command.get_version().is_none() {
        command = command.display_name(short_program()).version(VERSION);
    }
    let ours = Options::command();
    let is_ours = |arg: &Arg| ours.get_arguments().any(|our| our.get_id() == arg.get_id());
    let own = Vec::from_iter(command.get_arguments().filter(|arg| !is_ours(arg)).cloned());
    let globals = globals(&command);
    with_after_help(command)
        .max_term_width(110)
        .disable_help_subcommand(true)
        .subcommand_negates_reqs(true)
        .bin_name(short_program())
        .override_usage(usage())
        .mut_subcommands(|task| {
            // The default usage would also list the options set by environment variables.
            let is_for_task = |usage: &&&str| usage.split(' ').next() == Some(task.get_name());
            match TASK_USAGES.iter().find(is_for_task) {
                Some(usage) => task
                    .override_usage(format!("{} {usage}", short_program()))
                    .mut_args(|arg| yield_to(arg, &globals)),
                None => task,
            }
        })
        .mut_args(|arg| match is_ours(&arg) {
            true => yield_to(arg, &own).hide_short_help(true),
            false => arg,
        })
}

/// Compose files and the like forward unset variables as empty ones.
fn without_empty_variable(arg: Arg) -> Arg {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    if arg.get_env().is_some_and(is_empty) {
        arg.env(None::<&'static str>)
    } else {
        arg
    }
}

//! Parses the command line of an application: our options, and its own flags.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::admin;
use super::compat::{globals, retired_variable_error, yield_to};
use super::near_miss::{meant_arguments, meant_by_alias, meant_noun};
use super::usage::{TASK_USAGES, program, short_program, usage, with_after_help};
use super::{Options, Task};
use crate::node::admin::language::arguments::check_dashes;
use crate::node::admin::language::vocabulary::Vocabulary;

/// The version of this crate, for an application that names none of its own.
const VERSION: &str = concat!("with statekeeper ", env!("CARGO_PKG_VERSION"));

/// The arguments of this process, with their clap definition.
#[derive(Clone, Debug)]
pub(crate) struct CommandLine {
    pub(crate) definition: Command,
    /// The first word is the binary's name.
    words: Vec<OsString>,
    /// Why the environment allows no node to start.
    environment_error: Option<String>,
}

impl CommandLine {
    /// `command` is the application's definition, which contains [`Options`].
    pub(crate) fn new(command: Command, words: impl IntoIterator<Item = OsString>) -> Self {
        let definition = definition(command);
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        Self {
            words: words.into_iter().collect(),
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
        if !self.names_peers()
            && let Some(parsed) = admin::parse(&self.definition, &self.words)
        {
            let (command, matches) = parsed?;
            let mut options = Options::from_arg_matches(&matches)?;
            options.task = Some(Task::Admin(Box::new(command)));
            return self.check(&options).map(|()| (options, matches));
        }
        // clap takes a word with the dash of a word processor for a name.
        let words = self.arguments().iter().take_while(|word| *word != "--");
        let words = words.filter_map(|word| word.to_str());
        words
            .filter(|word| !word.starts_with('-'))
            .try_for_each(check_dashes)
            .map_err(|why| self.error(ErrorKind::UnknownArgument, why))?;
        let parsed = self.parse_words(&self.words);
        parsed.map_err(|error| self.with_suggestion(error))
    }

    /// Refuses to start a node whose name is probably a mistyped command.
    pub(crate) fn check_node_name(
        &self,
        options: &Options,
        vocabulary: &Vocabulary,
    ) -> Result<(), clap::Error> {
        let Some(name) = options.name.as_ref().filter(|_| !self.names_peers()) else {
            return Ok(());
        };
        let Some(meant) = meant_arguments(name, &self.definition, vocabulary) else {
            return Ok(());
        };
        let why = format!(
            "no node was started: did you mean '{} {meant}'? To start a node called {name}, type {name}@HOST",
            program()
        );
        Err(self.error(ErrorKind::InvalidValue, why))
    }

    /// Whether the arguments have a flag that only a node needs. Its name may then be any word.
    fn names_peers(&self) -> bool {
        let words = self.arguments().iter().take_while(|word| *word != "--");
        let mut flags = words.filter_map(|word| word.to_str()?.split('=').next());
        flags.any(|flag| matches!(flag, "--listen" | "--connect"))
    }

    /// Names the command that was probably meant, if the first word is an alias or nearly a noun.
    fn with_suggestion(&self, error: clap::Error) -> clap::Error {
        let words: Vec<_> = self
            .arguments()
            .iter()
            .map(|word| word.to_string_lossy())
            .collect();
        if let [first, action, ..] = &words[..]
            && let Some(noun) = meant_noun(first, &self.definition)
            && Vocabulary::default()
                .help(&format!("{noun} {action}"))
                .is_ok()
            && !action.starts_with('-')
            && noun != first
        {
            let why = format!("'{first}' is not a command; did you mean '{noun} {action}'?");
            return self.error(error.kind(), why);
        }
        if let [first, _, ..] = &words[..]
            && error.kind() == ErrorKind::UnknownArgument
            && let Some(command) = meant_by_alias(first)
            && !self.names_peers()
        {
            let why = format!("'{first}' works only in the shell; did you mean '{command}'?");
            return self.error(error.kind(), why);
        }
        error
    }

    /// Checks the rules that clap cannot express.
    fn check(&self, options: &Options) -> Result<(), clap::Error> {
        if let Some((kind, why)) = contradiction(options) {
            return Err(self.error(kind, why));
        }
        match self
            .environment_error
            .as_ref()
            .filter(|_| options.starts_node())
        {
            Some(why) => Err(self.error(ErrorKind::UnknownArgument, why)),
            None => self.check_node_name(options, &Vocabulary::default()),
        }
    }

    fn error(&self, kind: ErrorKind, why: impl Display) -> clap::Error {
        self.definition.clone().error(kind, why)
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
        self.check(&options)?;
        if options.starts_node() {
            self.definition.clone().try_get_matches_from(words)?;
        }
        Ok((options, matches))
    }
}

/// The rule between options that these break, if any.
fn contradiction(options: &Options) -> Option<(ErrorKind, &'static str)> {
    let has_other_job = options.starts_node()
        || options.remsh.is_some()
        || options.eval.is_some()
        || options.print_openapi
        || options.print_typescript
        || !options.export_stores.is_empty();
    let has_no_disk = options.starts_node() && options.node.no_disk;
    if options.task.is_some() && options.eval.is_some() {
        let why = "--eval takes one argument: put the whole command in quotes";
        Some((ErrorKind::ArgumentConflict, why))
    } else if options.task.is_some() && has_other_job {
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

//! The shell's two-word commands as subcommands, such as `job list`. The command line adds only
//! `--node` and `--data`, which select the node to ask.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, FromArgMatches};

use super::compat::has_flag;
use crate::node::admin::commands;
use crate::node::admin::language::arguments::{check_dashes, line_of};
use crate::node::admin::language::definition::{BUILT_IN, usage};

/// The id of `--node`.
const NODE: &str = "statekeeper-node";

/// A command for a running node.
#[derive(Clone, Debug)]
pub(crate) struct AdminCommand {
    pub(crate) command: commands::Command,
    /// The same command as a line of the shell.
    pub(crate) line: String,
    /// The value of `--node`.
    pub(crate) node: Option<String>,
}

/// Parses the arguments of a process with a two-word command. None if they have none.
pub(super) fn parse(
    definition: &Command,
    words: &[OsString],
) -> Option<Result<(AdminCommand, ArgMatches), clap::Error>> {
    let mut parser = with_nouns(definition.clone());
    let probe = parser.clone().ignore_errors(true).disable_help_flag(true);
    let probed = probe.try_get_matches_from(words).ok()?;
    let noun = nouns(definition).find(|noun| probed.subcommand_name() == Some(noun.get_name()))?;
    let arguments = words.iter().skip_while(|word| *word != noun.get_name());
    // A noun without an action, or after the name of a node, is no command.
    let action = probed.subcommand().and_then(|(_, own)| own.subcommand());
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"--") && word != "--help";
    let is_alone = action.is_none() && arguments.clone().nth(1).is_none_or(is_flag);
    if probed.contains_id("node-name") || is_alone {
        return None;
    }
    let arguments = arguments.take_while(|word| *word != "--");
    if let Err(why) = arguments
        .filter_map(|word| word.to_str())
        .try_for_each(check_dashes)
    {
        return Some(Err(parser.error(ErrorKind::UnknownArgument, why)));
    }
    Some(parser.try_get_matches_from(words).and_then(|matches| {
        let own = matches.subcommand_matches(noun.get_name());
        let command = AdminCommand {
            command: commands::Command::from_arg_matches(&matches)?,
            line: line_of(noun, own.expect("the probe has found it")),
            node: matches.get_one(NODE).cloned(),
        };
        Ok((command, matches))
    }))
}

/// The first words of the commands. A subcommand of the application replaces all of ours that begin
/// with its name.
pub(super) fn nouns(definition: &Command) -> impl Iterator<Item = &'static Command> {
    let nouns = BUILT_IN.iter().filter(|command| command.has_subcommands());
    nouns.filter(|noun| definition.find_subcommand(noun.get_name()).is_none())
}

/// Adds the commands to the application's definition. Its own flags then reach no subcommand, where
/// they could collide with ours.
pub(crate) fn with_nouns(definition: Command) -> Command {
    let program = definition.get_bin_name().unwrap_or_default().to_owned();
    let with_program = |command: Command| {
        let usage = format!("{program} {}", usage(&command));
        command.override_usage(usage)
    };
    let nouns =
        nouns(&definition).map(|noun| with_program(noun.clone()).mut_subcommands(with_program));
    let nouns: Vec<Command> = nouns.collect();
    let node = Arg::new(NODE).long("node").value_name("NODE_NAME");
    let node = node.help("The member to ask [default: a node that runs on this machine]");
    let definition = definition.mut_args(|arg| match arg.get_id().as_str() {
        "data" => arg,
        _ if has_flag(&arg, "node") => arg.long("own-node").alias(None).global(false),
        _ => arg.global(false),
    });
    definition.arg(node.global(true)).subcommands(nouns)
}

//! Completes the clap definitions of commands with their usage lines and aliases, and lists them.

use std::sync::LazyLock;

use clap::{Arg, ArgAction, ArgMatches, Subcommand};

use crate::node::admin::commands::{ALIASES, Command};

/// The list of commands pads their usages to this width.
const USAGE_WIDTH: usize = 30;

/// The built-in commands and nouns.
pub(crate) static BUILT_IN: LazyLock<Vec<clap::Command>> = LazyLock::new(definitions::<Command>);

/// The definition of each variant.
pub(crate) fn definitions<C: Subcommand>() -> Vec<clap::Command> {
    let root = C::augment_subcommands(clap::Command::new(""));
    let commands = root.get_subcommands().cloned();
    commands.map(|command| described(command, "")).collect()
}

/// The definition of an application's command. `usage` has its name, and then words such as `NAME`,
/// `[OPTIONAL]` or `SEVERAL...`. They may look like options.
pub(crate) fn own_definition(usage: &'static str, about: &'static str) -> clap::Command {
    let mut words = usage.split_whitespace();
    let command = clap::Command::new(words.next().unwrap_or_default());
    let is_required = |word: &&str| !word.starts_with('[') && !word.ends_with(']');
    let least = words.clone().filter(is_required).count();
    let is_open = usage.contains("...");
    let most = if is_open { usize::MAX } else { words.count() };
    let words = (most > 0).then(|| {
        let words = Arg::new("words").value_name("WORD").num_args(least..=most);
        words
            .required(least > 0)
            .allow_hyphen_values(true)
            .hide(true)
    });
    command.args(words).about(about).override_usage(usage)
}

/// The arguments of a command with such a definition.
pub(crate) fn own_words(matches: &ArgMatches) -> Vec<String> {
    let words = matches
        .subcommand()
        .and_then(|(_, own)| own.try_get_many("words").ok()?);
    words.into_iter().flatten().cloned().collect()
}

/// The option that this word names, if it takes a value.
pub(super) fn valued_option<'a>(command: &'a clap::Command, word: &str) -> Option<&'a Arg> {
    let name = word.strip_prefix("--")?;
    let mut arguments = command.get_arguments();
    arguments.find(|arg| arg.get_long() == Some(name) && arg.get_action().takes_values())
}

/// The usage line of a command.
pub(crate) fn usage(command: &clap::Command) -> String {
    let usage = command.get_overridden_usage();
    usage.map(ToString::to_string).unwrap_or_default()
}

/// One line for each command, or for each action of a noun. It leaves the options out.
pub(crate) fn listing<'a>(commands: impl IntoIterator<Item = &'a clap::Command>) -> Vec<String> {
    let mut lines = Vec::new();
    for command in commands.into_iter().filter(|one| !one.is_hide_set()) {
        if command.has_subcommands() {
            lines.extend(listing(command.get_subcommands()));
            continue;
        }
        let usage = usage(command);
        let usage = usage
            .split(" [--")
            .flat_map(|part| part.split(" --"))
            .next()
            .unwrap_or_default();
        let about = command.get_about().cloned().unwrap_or_default();
        lines.push(format!("  {usage:<USAGE_WIDTH$}  {about}"));
    }
    lines
}

/// The actions of a noun, as in `list|run|fail`.
pub(crate) fn actions(noun: &clap::Command) -> String {
    let names: Vec<&str> = noun.get_subcommands().map(|one| one.get_name()).collect();
    names.join("|")
}

/// `before` is the noun with a space, or empty.
fn described(command: clap::Command, before: &str) -> clap::Command {
    let name = format!("{before}{}", command.get_name());
    if command.has_subcommands() {
        let usage = format!("{name} {} [ARGUMENTS]", actions(&command));
        let noun = command.override_usage(usage).arg_required_else_help(false);
        return noun.mut_subcommands(|action| described(action, &format!("{name} ")));
    }
    let alias = ALIASES.iter().find(|(_, words)| words.join(" ") == name);
    let command = match alias {
        Some((alias, _)) => command.after_help(format!("In the shell, '{alias}' is short for it.")),
        None => command,
    };
    let arguments = command.get_positionals();
    let arguments = arguments.chain(command.get_arguments().filter(|arg| !arg.is_positional()));
    let usage = arguments.fold(name, |usage, arg| usage + " " + &usage_of(arg));
    command.override_usage(usage).mut_args(|arg| {
        let takes_values = arg.get_action().takes_values();
        arg.allow_negative_numbers(takes_values)
    })
}

fn usage_of(arg: &Arg) -> String {
    let value = arg.get_value_names().and_then(<[_]>::first);
    let value = value.map(ToString::to_string).unwrap_or_default();
    match (arg.get_long(), arg.get_action()) {
        (Some(flag), ArgAction::SetTrue) => format!("[--{flag}]"),
        (Some(option), _) if arg.is_required_set() => format!("--{option} {value}"),
        (Some(option), _) => format!("[--{option} {value}]"),
        (None, ArgAction::Append) if arg.is_required_set() => format!("{value}..."),
        (None, _) if arg.is_required_set() => value,
        (None, _) => format!("[{value}]"),
    }
}

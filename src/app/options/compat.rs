//! Keeps existing command lines working. A renamed variable keeps its old name, a new flag or
//! variable of ours yields to one that the application has, and a single word still names a node.

use std::ffi::OsStr;

use clap::{Arg, Command};

use crate::app::language::verb::Verb;
use crate::app::language::vocabulary::Vocabulary;

/// The id of each flag that release 0.2.18 did not have is its name with this prefix. If the
/// application has a flag of that name, ours is called by its id.
pub(super) const NEW_FLAG_PREFIX: &str = "statekeeper-";

/// The standard name and the old name of each renamed variable.
const RENAMED: [(&str, &str); 5] = [
    ("STATEKEEPER_ACTIVE_MAX", "STATEKEEPER_AWAKE_MAX"),
    ("STATEKEEPER_ACTORS_MAX", "STATEKEEPER_PLAYERS_MAX"),
    ("STATEKEEPER_BOOTSTRAP_EXPECT", "STATEKEEPER_BEGIN_WITH"),
    ("STATEKEEPER_DURABLE", "STATEKEEPER_SURE"),
    ("STATEKEEPER_NO_ACTORS", "STATEKEEPER_NO_PLAYERS"),
];

/// The name by which to read a renamed variable: the old one if only that is set.
pub(super) fn variable(standard: &'static str) -> &'static str {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    match old_name(standard.as_ref()) {
        Some(old) if is_set(old) && !is_set(standard) => old,
        _ => standard,
    }
}

/// Takes from our argument `arg` each new name that one of the application's `own` arguments has.
pub(super) fn yield_to(mut arg: Arg, own: &[Arg]) -> Arg {
    let id = arg.get_id().clone();
    let new_flag = id.as_str().strip_prefix(NEW_FLAG_PREFIX);
    if let Some(variable) = arg.get_env()
        && own.iter().any(|own| own.get_env() == Some(variable))
    {
        arg = match (old_name(variable), new_flag) {
            (Some(old), _) => arg.env(old),
            (None, Some(_)) => arg.env(None::<&'static str>),
            (None, None) => arg,
        };
    }
    match new_flag {
        Some(flag) if own.iter().any(|own| has_flag(own, flag)) => arg.long(id.clone()),
        _ => arg,
    }
}

/// The warning for a node whose name looks like a command.
pub(crate) fn name_warning(program: &str, name: &str, vocabulary: &Vocabulary) -> Option<String> {
    let mut verbs = vocabulary.subcommands().chain(vocabulary.documented());
    let is_meant = |verb: &&Verb| {
        verb.dispatch_name() == name
            || verb.supersedes.contains(&name)
            || verb.synonyms.contains(&name)
    };
    let meant = match name {
        "version" => "--version".to_owned(),
        "serve" | "start" | "run" => "NODE_NAME".to_owned(),
        "dev" => "--cluster 3".to_owned(),
        "shell" | "attach" | "remsh" => "--remsh NODE_NAME".to_owned(),
        noun if !vocabulary.of_noun(noun).is_empty() => format!("{noun} --help"),
        _ => match verbs.find(is_meant)? {
            verb if verb.noun().is_some() => verb.name.to_owned(),
            verb => format!("--remsh NODE_NAME --eval {}", verb.name),
        },
    };
    Some(format!(
        "warning: this starts a node called '{name}'; did you mean '{program} {meant}'? \
         The name {name}@HOST avoids this warning"
    ))
}

/// The arguments that clap copies into each subcommand.
pub(super) fn globals(command: &Command) -> Vec<Arg> {
    let globals = command.get_arguments().filter(|arg| arg.is_global_set());
    globals.cloned().collect()
}

/// Whether `arg` has this long name or alias.
pub(super) fn has_flag(arg: &Arg, flag: &str) -> bool {
    arg.get_long() == Some(flag) || arg.get_all_aliases().unwrap_or_default().contains(&flag)
}

fn old_name(variable: &OsStr) -> Option<&'static str> {
    let renamed = RENAMED.iter().find(|(standard, _)| variable == *standard);
    renamed.map(|(_, old)| *old)
}

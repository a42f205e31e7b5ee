//! Guards command lines against a silent change of meaning. A new flag or variable of ours yields
//! to one that the application has, and a retired variable is refused.

use std::ffi::OsStr;

use clap::{Arg, Command};

/// An argument of ours yields to the application if its id is its flag with this prefix. Each new
/// one needs such an id. If the application has a flag of that name, ours is called by its id.
pub(super) const NEW_FLAG_PREFIX: &str = "statekeeper-";

/// Each retired variable, with the id of the argument that replaces it.
const RETIRED: [(&str, &str); 5] = [
    ("STATEKEEPER_AWAKE_MAX", "statekeeper-active-max"),
    ("STATEKEEPER_BEGIN_WITH", "statekeeper-bootstrap-expect"),
    ("STATEKEEPER_NO_PLAYERS", "statekeeper-no-actors"),
    ("STATEKEEPER_PLAYERS_MAX", "statekeeper-actors-max"),
    ("STATEKEEPER_SURE", "statekeeper-durable"),
];

/// Why no node may start, if a retired variable is set. A node that ignored it would behave
/// differently in silence: for example, it would no longer wait for fsync. A variable that the
/// application declares is its own.
pub(super) fn retired_variable_error(
    definition: &Command,
    is_set: impl Fn(&str) -> bool,
) -> Option<String> {
    let is_declared = |name: &str| {
        let mut args = definition.get_arguments();
        args.any(|arg| arg.get_env() == Some(OsStr::new(name)))
    };
    let (retired, id) = RETIRED
        .into_iter()
        .find(|(name, _)| is_set(name) && !is_declared(name))?;
    let arg = definition.get_arguments().find(|arg| arg.get_id() == id)?;
    let replacement = match arg.get_env() {
        Some(variable) => format!("rename it to {}", variable.display()),
        // The application has taken that name.
        None => format!("unset it, and use --{}", arg.get_long()?),
    };
    Some(format!(
        "the variable {retired} is no longer read, so no node was started; {replacement}"
    ))
}

/// Takes from our argument `arg` each new name that one of the application's `own` arguments has.
pub(super) fn yield_to(mut arg: Arg, own: &[Arg]) -> Arg {
    let id = arg.get_id().clone();
    let Some(flag) = id.as_str().strip_prefix(NEW_FLAG_PREFIX) else {
        return arg;
    };
    if own.iter().any(|own| own.get_env() == arg.get_env()) {
        arg = arg.env(None::<&'static str>);
    }
    if own.iter().any(|own| has_flag(own, flag)) {
        arg = arg.long(id.clone());
    }
    arg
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

//! The fallbacks for a command of two words that a node has not executed under that name. The shell
//! recognizes the node's error by its text, and repeats the line with the command's alias.
//!
//! | case | the node's error |
//! | --- | --- |
//! | The node has a `main` of its own. | [`NO_COMMAND`] |
//! | The command is `node leave`. | [`USE_LEAVE`] |

use crate::NodeName;
use crate::admin::NO_COMMAND;

use crate::app::language::builtin::{BACKUP, REPLACEABLE};
use crate::app::language::verb::Verb;
use crate::app::language::{render, syntax};
use crate::app::options::usage::not_in_shell;

/// The answer to the built-in `node leave`. The shell must end with the node, but only the node
/// knows whether `node` is a command of its application.
pub(super) const USE_LEAVE: &str = "error: nothing was done; in this shell, type 'leave'";

/// Whether `error` is one of the two cases.
pub(super) fn needs_alias(verb: &Verb, error: &str) -> bool {
    verb.noun().is_some_and(|noun| {
        error == USE_LEAVE || error.starts_with(&format!("error: {NO_COMMAND} '{noun}'"))
    })
}

/// The line with the alias in place of the two words. None if there is no alias, or if the
/// application may have a command of its own under that name.
pub(super) fn with_alias(verb: &Verb, line: &str) -> Option<String> {
    let line = syntax::without_prompt(line);
    let (name, arguments) = line.split_at(syntax::spans(line).get(1)?.end);
    let is_usable = !verb.alias.is_empty()
        && !REPLACEABLE.contains(&verb.alias)
        && name.split_whitespace().eq(verb.name.split(' '));
    is_usable.then(|| format!("{}{arguments}", verb.alias))
}

/// The error for a command that a node lacks.
pub(super) fn lacks(node: &NodeName, verb: &Verb) -> String {
    if verb.noun() == Some(BACKUP) {
        return not_in_shell(verb.name);
    }
    let nearest = verb.supersedes.first().unwrap_or(&"help");
    render::error(&format!(
        "{node} lacks the command '{}': it has a main of its own; \
         try '--remsh {node} --eval {nearest}'",
        verb.name
    ))
}

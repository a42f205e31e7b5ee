//! Finds the command that the name of a node was probably meant to be. A mistyped command must not
//! start a node, which could join the cluster.

use clap::Command;

use super::admin::nouns;
use crate::node::admin::commands::ALIASES;
use crate::node::admin::language::vocabulary::Vocabulary;

/// In a shorter word, most typos give another plausible name, as `bob` for `job`.
const LONG_WORD: usize = 5;
/// A shorter alias is near to plausible names too, as `export` is to `expert`.
const LONG_ALIAS: usize = 8;

/// The arguments that were probably meant in place of `name`.
pub(super) fn meant_arguments(
    name: &str,
    definition: &Command,
    vocabulary: &Vocabulary,
) -> Option<String> {
    let name = name.to_lowercase().replace('-', "_");
    let mut flags = ["version", "remsh"].into_iter();
    if let Some(flag) = flags.find(|flag| is_near(&name, flag)) {
        return Some(format!("--{flag}"));
    }
    if let Some(command) = meant_by_alias(&name) {
        return Some(command);
    }
    let mut tools = definition.get_subcommands().map(Command::get_name);
    if let Some(tool) = tools.find(|tool| is_near(&name, tool)) {
        return Some(tool.to_owned());
    }
    if let Some(noun) = meant_noun(&name.replace('_', "-"), definition) {
        return Some(format!("{noun} --help"));
    }
    for noun in nouns(definition) {
        for action in noun.get_subcommands().map(Command::get_name) {
            let command = format!("{} {action}", noun.get_name());
            if name == action.replace('-', "_") || name == command.replace([' ', '-'], "_") {
                return Some(command);
            }
        }
    }
    let mut words = vocabulary.first_words().chain(["exit"]);
    let word = words.find(|word| *word == name)?;
    Some(format!("--remsh NODE_NAME --eval {word}"))
}

/// The command whose alias a word is, or nearly is.
pub(super) fn meant_by_alias(word: &str) -> Option<String> {
    let is_meant = |alias: &str| word == alias || alias.len() >= LONG_ALIAS && is_near(word, alias);
    let (_, words) = ALIASES.iter().find(|(alias, _)| is_meant(alias))?;
    Some(words.join(" "))
}

/// The noun that a word is, or nearly is.
pub(super) fn meant_noun(word: &str, definition: &Command) -> Option<&'static str> {
    let mut nouns = nouns(definition).map(Command::get_name);
    nouns.find(|noun| is_near(word, noun))
}

/// Whether `name` is the word, its plural, or the word with one typo. A digit is no typo.
fn is_near(name: &str, word: &str) -> bool {
    if name == word || name.strip_suffix('s') == Some(word) {
        return true;
    }
    let has_same_letters = name.len() == word.len() && word.chars().all(|c| name.contains(c));
    strsim::osa_distance(name, word) == 1
        && (word.len() >= LONG_WORD || has_same_letters)
        && !name.contains(|c: char| c.is_ascii_digit())
}

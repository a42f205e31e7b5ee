//! Finds the command that the name of a node was probably meant to be. A mistyped command must not
//! start a node, which could join the cluster.

use clap::Command;

use super::admin::nouns;
use crate::node::admin::commands::ALIASES;
use crate::node::admin::language::vocabulary::Vocabulary;

/// In a shorter word, most typos give another plausible name, as `bob` for `job`.
const LONG_WORD: usize = 5;

/// The arguments that were probably meant in place of `name`.
pub(super) fn meant_arguments(
    name: &str,
    definition: &Command,
    vocabulary: &Vocabulary,
) -> Option<String> {
    let name = name.to_lowercase();
    if let Some((_, words)) = ALIASES.iter().find(|(alias, _)| *alias == name) {
        return Some(words.join(" "));
    }
    let mut tools = definition.get_subcommands().map(Command::get_name);
    if let Some(tool) = tools.find(|tool| is_near(&name, tool)) {
        return Some(tool.to_owned());
    }
    if let Some(noun) = meant_noun(&name, definition) {
        return Some(format!("{noun} --help"));
    }
    if let Some(noun) = nouns(definition).find(|noun| noun.find_subcommand(&name).is_some()) {
        return Some(format!("{} {name}", noun.get_name()));
    }
    if vocabulary.first_words().any(|word| word == name) {
        return Some(format!("--remsh NODE_NAME --eval {name}"));
    }
    let mut flags = ["version", "remsh"].into_iter();
    flags
        .find(|flag| is_near(&name, flag))
        .map(|flag| format!("--{flag}"))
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

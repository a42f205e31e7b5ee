//! Tab completion for the shell. The id of an argument says what it names.

use clap::{Arg, ArgAction};

use super::definition::valued_option;
use super::vocabulary::Vocabulary;
use crate::node::Node;
use crate::node::admin::words::{next_word, quoted};

/// How many candidates are offered at most.
const OFFERED_MAX: usize = 500;

/// The candidates that can complete the last word of a line.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Candidates {
    Words(Vec<String>),
    Nodes,
    Types,
    /// The actors of this type.
    Keys(String),
}

/// The words that complete the last one of `line`, sorted.
pub(crate) async fn complete(vocabulary: &Vocabulary, node: &Node, line: &str) -> Vec<String> {
    let (before, begun) = line.split_at(last_word(line));
    let mut words: Vec<String> = match candidates(vocabulary, before) {
        Candidates::Words(words) => words,
        Candidates::Nodes => {
            let names = node.view().members.into_iter().chain(node.neighbours());
            names.map(|name| name.to_string()).collect()
        }
        Candidates::Types => node.view().hosts.keys().map(|name| quoted(name)).collect(),
        Candidates::Keys(actor_type) if node.view().hosts.contains_key(&actor_type) => {
            let names = node.names_of(&actor_type, begun.trim_start_matches('"'));
            // Without a list there are no completions. The command itself will show the error.
            let keys = names.page("", OFFERED_MAX).await.unwrap_or_default();
            keys.iter().map(|key| quoted(key)).collect()
        }
        Candidates::Keys(_) => Vec::new(),
    };
    // A word that is begun without a quote also completes to a quoted name.
    words.retain(|word| word.starts_with(begun) || word.trim_start_matches('"').starts_with(begun));
    words.sort();
    words.dedup();
    words.truncate(OFFERED_MAX);
    words
}

/// Where the last word of a line begins. Its quote may be open.
pub(crate) fn last_word(line: &str) -> usize {
    let mut rest = line;
    loop {
        let start = line.len() - rest.trim_start().len();
        if !matches!(next_word(&mut rest), Ok(Some(_))) || rest.is_empty() {
            return start;
        }
    }
}

/// The candidates for the word that follows `before`.
pub(super) fn candidates(vocabulary: &Vocabulary, before: &str) -> Candidates {
    let mut rest = before.trim_start().trim_start_matches("help ");
    let command = match vocabulary.find(&mut rest) {
        Ok(Some(found)) => found.last,
        Ok(None) => return Candidates::Words(vocabulary.first_words().map(Into::into).collect()),
        Err(_) => return Candidates::Words(Vec::new()),
    };
    if command.has_subcommands() {
        let actions = command.get_subcommands();
        return Candidates::Words(actions.map(|action| action.get_name().into()).collect());
    }
    let words = std::iter::from_fn(|| next_word(&mut rest).ok().flatten());
    let words: Vec<String> = words.map(|word| word.text).collect();
    let option = |arg: &Arg| arg.get_long().map(|name| format!("--{name}"));
    let open = words.last().and_then(|last| valued_option(command, last));
    let values = values_of(command, &words);
    let next = command.get_positionals().nth(values.len());
    let mut positionals = command.get_positionals();
    let repeated = positionals.find(|arg| matches!(arg.get_action(), ArgAction::Append));
    let Some(arg) = open.or(next).or(repeated) else {
        let unused = command.get_arguments().filter_map(option);
        return Candidates::Words(unused.filter(|name| !words.contains(name)).collect());
    };
    match arg.get_id().as_str() {
        "node" => Candidates::Nodes,
        "actor_type" => Candidates::Types,
        "key" | "prefix" | "after" => {
            Candidates::Keys(values.first().copied().unwrap_or_default().to_owned())
        }
        "by" => Candidates::Words(["calls", "time", "queue", "size"].map(Into::into).into()),
        // An application's argument may have the name of an actor type.
        other => Candidates::Keys(other.to_owned()),
    }
}

/// The words that are neither an option nor its value.
fn values_of<'a>(command: &clap::Command, words: &'a [String]) -> Vec<&'a str> {
    let mut words = words.iter();
    let mut values = Vec::new();
    while let Some(word) = words.next() {
        if valued_option(command, word).is_some() {
            words.next();
        } else if !word.starts_with("--") {
            values.push(word.as_str());
        }
    }
    values
}

//! The shell's two-word commands as subcommands, such as `job list`. The shell defines and parses
//! them. The command line adds only `--node` and `--data`, which select the node to ask.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

use super::compat::{globals, has_flag};
use crate::app::language::verb::Verb;
use crate::app::language::vocabulary::Vocabulary;

/// A command for a running node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AdminCommand {
    /// Its two words. A request for help may have only the first.
    pub(crate) name: String,
    pub(crate) arguments: Vec<String>,
    /// The value of `--node`.
    pub(crate) node: Option<String>,
}

impl AdminCommand {
    /// The command with which `words` begin. A noun alone is the name of a node.
    pub(super) fn of(words: &[OsString], definition: &Command) -> Option<Self> {
        let words = words.iter().map(|word| word.to_str().map(str::to_owned));
        let mut words: Vec<String> = words.collect::<Option<_>>()?;
        let length = match &words[..] {
            [noun, ..] if !nouns(definition).contains(&noun.as_str()) => return None,
            [_, next, ..] if is_help(next) => 1,
            [_, next, ..] if !next.starts_with('-') => 2,
            _ => return None,
        };
        let arguments = words.split_off(length);
        Some(Self {
            name: words.join(" "),
            arguments,
            node: None,
        })
    }

    pub(crate) fn asks_for_help(&self) -> bool {
        let mut options = self.arguments.iter().take_while(|word| *word != "--");
        options.any(|word| is_help(word))
    }
}

/// The read-only command with which `words` would begin, but for one typo in the noun.
pub(super) fn misspelt_command(words: &[OsString], definition: &Command) -> Option<&'static str> {
    let typed = words.first()?.to_str()?;
    let action = words.get(1)?.to_str()?;
    if definition.find_subcommand(typed).is_some() {
        return None;
    }
    let is_close = |noun: &&str| strsim::damerau_levenshtein(typed, noun) == 1;
    let noun = nouns(definition).into_iter().find(is_close)?;
    let verb = Vocabulary::built_in().named(&format!("{noun} {action}"))?;
    verb.is_read_only.then_some(verb.name)
}

/// Removes an option with its value from the words before `--`, and returns the value.
pub(super) fn take_option(words: &mut Vec<OsString>, option: &str) -> Option<OsString> {
    let end = words.iter().take_while(|word| *word != "--").count();
    if let Some(at) = words[..end].windows(2).position(|pair| pair[0] == option) {
        return words.drain(at..at + 2).next_back();
    }
    let (at, value) = words[..end].iter().enumerate().find_map(|(at, word)| {
        let value = word.to_str()?.strip_prefix(option)?.strip_prefix('=')?;
        Some((at, value.into()))
    })?;
    words.remove(at);
    Some(value)
}

/// The first words of the commands, sorted. A subcommand of the application replaces all of ours
/// that begin with its name.
pub(super) fn nouns(definition: &Command) -> Vec<&'static str> {
    let mut nouns = Vec::from_iter(Vocabulary::built_in().subcommands().filter_map(Verb::noun));
    nouns.retain(|noun| definition.find_subcommand(noun).is_none());
    nouns.sort_unstable();
    nouns.dedup();
    nouns
}

/// Adds the commands and their options to clap's definition, for a completion script.
pub(crate) fn with_completions(definition: Command) -> Command {
    let globals = globals(&definition);
    let option = |(name, value): (&'static str, Option<&'static str>)| {
        let flag = name.trim_start_matches('-');
        let arg = match value {
            Some(value) => Arg::new(name).value_name(value),
            None => Arg::new(name).action(ArgAction::SetTrue),
        };
        let is_taken = globals.iter().any(|global| has_flag(global, flag));
        (!is_taken).then(|| arg.long(flag))
    };
    let action = |verb: &Verb| {
        let mut options = verb.signature().options;
        options.push(("--node", Some("NODE_NAME")));
        let options = options.into_iter().filter_map(option);
        Command::new(verb.action()).about(verb.about).args(options)
    };
    let nouns = nouns(&definition).into_iter().map(|noun| {
        let verbs = Vocabulary::built_in().of_noun(noun);
        Command::new(noun).subcommands(verbs.into_iter().map(action))
    });
    definition.subcommands(nouns)
}

fn is_help(word: &str) -> bool {
    matches!(word, "-h" | "--help")
}

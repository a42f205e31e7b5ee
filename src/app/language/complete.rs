//! Tab completion for the shell. The functions are pure.

use super::builtin::AFTER;
use super::syntax::spans;
use super::verb::{Argument, Verb};
use super::vocabulary::Vocabulary;

/// How many candidates are offered at most.
const OFFERED_MAX: usize = 500;

/// The names or words that can complete the last word of a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Candidates<'a> {
    /// One of these words.
    Words(Vec<String>),
    /// A node that is or could be connected.
    Neighbours,
    /// A member of the cluster.
    Members,
    /// An actor type.
    Types,
    /// An actor of this type on this node.
    Keys(&'a str),
}

impl Vocabulary {
    /// Determines what can complete the last word of `line`.
    pub fn candidates<'a>(&self, line: &'a str) -> Candidates<'a> {
        let (before, start) = split(line);
        if before.is_empty() {
            // Offers Erlang's forms (`interface:` and `net_kernel:`) only if no name fits.
            let fits = self
                .documented()
                .any(|verb| verb.name.starts_with(&line[start..]));
            return Candidates::Words(if fits {
                self.names()
            } else {
                self.erlang_forms()
            });
        }
        if let [noun] | ["help", noun] = before[..] {
            let verbs = self.of_noun(noun);
            if !verbs.is_empty() {
                let action = |verb: &Verb| verb.action().to_owned();
                return Candidates::Words(verbs.into_iter().map(action).collect());
            }
        }
        match self.leading(&before) {
            Some((verb, count)) => self.argument_of(verb, &before[count..]),
            None => Candidates::Words(Vec::new()),
        }
    }

    /// The candidates for the next argument of `verb`.
    fn argument_of<'a>(&self, verb: &Verb, before: &[&'a str]) -> Candidates<'a> {
        let signature = verb.signature();
        let mut options = signature.options.iter();
        if let Some((_, Some(choices))) = options.find(|(name, _)| before.last() == Some(name))
            && choices.contains('|')
        {
            return Candidates::Words(choices.split('|').map(str::to_owned).collect());
        }
        let repeats = signature.most == usize::MAX || before.last() == Some(&AFTER);
        let argument = match repeats {
            true => verb.completes.last(),
            false => verb.completes.get(before.len()),
        };
        match argument {
            Some(Argument::Command) => Candidates::Words(self.names()),
            Some(Argument::Neighbour) => Candidates::Neighbours,
            Some(Argument::Member) => Candidates::Members,
            Some(Argument::Type) => Candidates::Types,
            Some(Argument::Key) => Candidates::Keys(before.first().unwrap_or(&"")),
            Some(Argument::KeyOf(of)) => Candidates::Keys(of),
            None => {
                let options = signature.options.iter().map(|(name, _)| *name);
                let fits = |name: &&str| before.len() >= signature.least && !before.contains(name);
                Candidates::Words(options.filter(fits).map(str::to_owned).collect())
            }
        }
    }

    /// The first word of each command.
    fn names(&self) -> Vec<String> {
        let first = |verb: &Verb| verb.noun().unwrap_or(verb.name).to_owned();
        self.documented().map(first).collect()
    }

    /// The calls in Erlang's syntax, up to where their arguments begin.
    fn erlang_forms(&self) -> Vec<String> {
        let call = |verb: &Verb| {
            let form = verb.erlang;
            let arguments = form.find(['"', '\'']).map(|at| &form[..=at]);
            arguments.unwrap_or(form).to_owned()
        };
        self.documented().map(call).collect()
    }
}

/// Where the last word of `line` starts.
pub(crate) fn last_word(line: &str) -> usize {
    split(line).1
}

/// The words before the last one, and where the last one starts.
fn split(line: &str) -> (Vec<&str>, usize) {
    let mut words = spans(line);
    let last = words.pop_if(|word| word.end == line.len());
    let before = words.into_iter().map(|word| &line[word]).collect();
    (before, last.map_or(line.len(), |word| word.start))
}

/// The candidates that start with the last word of `line`, sorted and deduplicated.
pub(crate) fn matching(mut candidates: Vec<String>, line: &str) -> Vec<String> {
    let word = &line[last_word(line)..];
    // A word typed without a quote also completes to a quoted name.
    candidates.retain(|c| {
        c.starts_with(word)
            || (!word.starts_with('"') && c.trim_start_matches('"').starts_with(word))
    });
    candidates.sort();
    candidates.dedup();
    candidates.truncate(OFFERED_MAX);
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::language::syntax::quoted;

    fn offered(line: &str) -> (usize, Vec<String>) {
        let names = |names: &[&str]| names.iter().map(|name| quoted(name)).collect();
        let candidates = match Vocabulary::built_in().candidates(line) {
            Candidates::Words(words) => words,
            Candidates::Neighbours => names(&["b@h", "c@h", "b@h"]),
            Candidates::Members => names(&["a@h", "b@h"]),
            Candidates::Types => names(&["room", "user"]),
            Candidates::Keys("room") => names(&["hall1", "hall2", "the one"]),
            Candidates::Keys(_) => Vec::new(),
        };
        (last_word(line), matching(candidates, line))
    }

    #[test]
    fn the_first_word_is_a_command() {
        assert_eq!(offered("reb"), (0, vec!["rebalance".into()]));
        assert_eq!(
            offered("  re"),
            (
                2,
                ["read", "rebalance", "resume_imported"]
                    .map(Into::into)
                    .into()
            )
        );
        let all = offered("").1;
        for verb in Vocabulary::built_in().documented() {
            assert!(all.contains(&verb.noun().unwrap_or(verb.name).into()));
        }
        assert_eq!(offered("xyz "), (4, vec![]));
    }

    #[test]
    fn a_noun_is_followed_by_its_actions_and_their_arguments() {
        assert_eq!(offered("job ").1, ["fail", "list", "run"]);
        assert_eq!(offered("help job r").1, ["run"]);
        assert_eq!(offered("actor show room h").1, ["hall1", "hall2"]);
        assert_eq!(offered("actor top --by q").1, ["queue"]);
    }

    #[test]
    fn erlangs_calls_are_completed_to_their_first_argument() {
        assert_eq!(
            offered("net_k"),
            (0, vec!["net_kernel:connect_node('".into()])
        );
    }

    #[test]
    fn arguments_are_nodes_members_types_keys_options_or_commands() {
        assert_eq!(offered("connect "), (8, vec!["b@h".into(), "c@h".into()]));
        assert_eq!(offered("connect c"), (8, vec!["c@h".into()]));
        assert_eq!(offered("forget "), (7, vec!["a@h".into(), "b@h".into()]));
        assert_eq!(offered("forget a@h b"), (11, vec!["b@h".into()]));
        assert_eq!(offered("read u"), (5, vec!["user".into()]));
        assert_eq!(
            offered("read room h"),
            (10, vec!["hall1".into(), "hall2".into()])
        );
        assert_eq!(offered("keys room h --after hall2").1, ["hall2"]);
        assert_eq!(offered("call room hall1 "), (16, vec![]));
        assert_eq!(
            offered("call room hall1 Look -"),
            (21, vec!["--as".into(), "--id".into()])
        );
        assert_eq!(
            offered("import f --replace ").1,
            ["--allow-incomplete", "--allow-unreadable"]
        );
        assert_eq!(offered("help vi"), (5, vec!["view".into()]));
    }

    #[test]
    fn a_name_with_spaces_is_quoted() {
        assert_eq!(offered("read room the"), (10, vec!["\"the one\"".into()]));
        assert_eq!(
            offered("read room \"the o"),
            (10, vec!["\"the one\"".into()])
        );
        assert_eq!(offered("forget \"the \\\" x\" a"), (18, vec!["a@h".into()]));
    }
}

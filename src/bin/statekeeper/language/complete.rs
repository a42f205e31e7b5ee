//! Tab completion for the shell. The functions are pure.

use crate::language::command::{AFTER, ALLOW_INCOMPLETE, ID, REPLACE};
use crate::language::verb::Verb;

/// How many candidates are offered at most.
const OFFERED_MAX: usize = 500;

/// The names or words that can complete the last word of a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Candidates {
    /// One of these words.
    Words(Vec<String>),
    /// A node that is or could be connected.
    Nodes,
    /// A member of the cluster.
    Members,
    /// A player of this node.
    Players,
}

/// Determines what can complete the last word of `line`.
pub(crate) fn candidates(line: &str) -> Candidates {
    let (before, start) = split(line);
    match before.as_slice() {
        [] => {
            let own = verbs();
            // Offers Erlang's forms (`interface:` and `net_kernel:`) only if no command of our own
            // fits.
            let fits = own.iter().any(|verb| verb.starts_with(&line[start..]));
            Candidates::Words(if fits { own } else { erlang() })
        }
        [verb, arguments @ ..] => match Verb::named(verb) {
            Some(verb) => argument_of(verb, arguments),
            None => Candidates::Words(Vec::new()),
        },
    }
}

fn verbs() -> Vec<String> {
    Verb::ALL.map(|verb| verb.entry().name.to_owned()).to_vec()
}

/// Where the last word of `line` starts.
pub(crate) fn last_word(line: &str) -> usize {
    split(line).1
}

/// The words before the last one, and where the last one starts.
fn split(line: &str) -> (Vec<&str>, usize) {
    let mut before = Vec::new();
    let mut start = None;
    let (mut quoted, mut escaped) = (false, false);
    for (at, c) in line.char_indices() {
        if c.is_whitespace() && !quoted {
            before.extend(start.take().map(|start| &line[start..at]));
            continue;
        }
        // A quote opens only at the start of a word.
        quoted = match c {
            '"' if start.is_none() => true,
            '"' if !escaped => false,
            _ => quoted,
        };
        escaped = quoted && c == '\\' && !escaped;
        start.get_or_insert(at);
    }
    (before, start.unwrap_or(line.len()))
}

/// The candidates for the next argument of `verb`.
fn argument_of(verb: Verb, before: &[&str]) -> Candidates {
    match (verb, before) {
        (Verb::Connect | Verb::Ping, []) => Candidates::Nodes,
        (
            Verb::RewardPlayer
            | Verb::Points
            | Verb::Players
            | Verb::Whereis
            | Verb::Kill
            | Verb::DeletePlayer,
            [],
        )
        | (Verb::Players, [.., AFTER]) => Candidates::Players,
        (Verb::Players, [_]) => Candidates::Words(vec![AFTER.to_owned()]),
        (Verb::RewardPlayer, [_, _]) | (Verb::DeletePlayer, [_]) => {
            Candidates::Words(vec![ID.to_owned()])
        }
        (Verb::Import, [_, ..]) => {
            let options = [REPLACE, ALLOW_INCOMPLETE].into_iter();
            let unused = options.filter(|option| !before.contains(option));
            Candidates::Words(unused.map(str::to_owned).collect())
        }
        (Verb::Forget, _) | (Verb::Drill, []) => Candidates::Members,
        (Verb::Help, []) => Candidates::Words(verbs()),
        (
            Verb::Connect
            | Verb::Ping
            | Verb::Nodes
            | Verb::RewardPlayer
            | Verb::Points
            | Verb::Players
            | Verb::LocalPlayers
            | Verb::Whereis
            | Verb::View
            | Verb::Counters
            | Verb::Alarms
            | Verb::Drill
            | Verb::Kill
            | Verb::DeletePlayer
            | Verb::Export
            | Verb::Import
            | Verb::AcceptLoss
            | Verb::WaitSafe
            | Verb::Rebalance
            | Verb::StopAll
            | Verb::Leave
            | Verb::Help
            | Verb::Quit,
            _,
        ) => Candidates::Words(Vec::new()),
    }
}

/// The calls in Erlang's syntax, up to where their arguments begin.
fn erlang() -> Vec<String> {
    let call = |verb: Verb| {
        let form = verb.entry().erlang;
        let arguments = form.find(['"', '\'']).map(|at| &form[..=at]);
        arguments.unwrap_or(form).to_owned()
    };
    Verb::ALL.map(call).to_vec()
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
    use crate::language::syntax::quoted;

    fn offered(line: &str) -> (usize, Vec<String>) {
        let names = |names: &[&str]| names.iter().map(|name| quoted(name)).collect();
        let candidates = match candidates(line) {
            Candidates::Words(words) => words,
            Candidates::Nodes => names(&["b@h", "c@h", "b@h"]),
            Candidates::Members => names(&["a@h", "b@h"]),
            Candidates::Players => names(&["player1", "player2", "the one"]),
        };
        (last_word(line), matching(candidates, line))
    }

    #[test]
    fn the_first_word_is_a_command() {
        assert_eq!(offered("reb"), (0, vec!["rebalance".into()]));
        assert_eq!(offered("rew"), (0, vec!["reward_player".into()]));
        assert_eq!(
            offered("  l"),
            (2, vec!["leave".into(), "local_players".into()])
        );
        assert_eq!(offered("").1.len(), Verb::ALL.len());
        assert_eq!(offered("xyz "), (4, vec![]));
    }

    #[test]
    fn erlangs_calls_are_completed_to_their_first_argument() {
        assert_eq!(
            offered("interface:r"),
            (0, vec!["interface:reward_player(<<\"".into()])
        );
        assert_eq!(
            offered("net_k"),
            (0, vec!["net_kernel:connect_node('".into()])
        );
    }

    #[test]
    fn arguments_are_nodes_members_players_or_commands() {
        assert_eq!(offered("connect "), (8, vec!["b@h".into(), "c@h".into()]));
        assert_eq!(offered("connect c"), (8, vec!["c@h".into()]));
        assert_eq!(offered("forget "), (7, vec!["a@h".into(), "b@h".into()]));
        assert_eq!(offered("forget a@h b"), (11, vec!["b@h".into()]));
        assert_eq!(
            offered("kill player"),
            (5, vec!["player1".into(), "player2".into()])
        );
        assert_eq!(offered("reward_player player1 "), (22, vec![]));
        assert_eq!(
            offered("reward_player player1 5 -"),
            (24, vec!["--id".into()])
        );
        assert_eq!(offered("help vi"), (5, vec!["view".into()]));
    }

    #[test]
    fn a_name_with_spaces_is_quoted() {
        assert_eq!(offered("kill the"), (5, vec!["\"the one\"".into()]));
        assert_eq!(offered("kill \"the o"), (5, vec!["\"the one\"".into()]));
        assert_eq!(offered("forget \"the \\\" x\" a"), (18, vec!["a@h".into()]));
    }
}

//! Formats the results of shell commands. The functions are pure.
//!
//! The lines are a contract with scripts: a result alone, an error as `error: …`, a crash as
//! `** CRASH …`. An error is an `Err`, which scripts receive on standard error. No line contains
//! control characters, whatever the actors' keys.

use crate::admin::Answer;
use crate::http::json::escape;
use crate::{CallError, Counters, Failure, NodeName, Status, ViewInfo};
use serde::Serialize;

use super::syntax::{is_escaped, quoted};
use super::verb::{Argument, CommandGroup, Verb};
use super::vocabulary::Vocabulary;

/// The minimum width of a terminal, in columns.
const WIDTH: usize = 80;
/// The text for an empty list.
pub const NONE: &str = "(none)";

/// A failure, in one line.
pub fn error(error: &impl ToString) -> String {
    one_line(&format!("error: {}", error.to_string()))
}

/// The error for an actor that does not exist.
pub(crate) fn no_actor(actor_type: &str, key: &str) -> String {
    error(&format!("there is no {actor_type} '{key}'"))
}

/// The error for a type that is not among the `known` ones.
pub(crate) fn unknown_type<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let known = Vec::from_iter(known).join(", ");
    error(&format!("no actor type '{name}'; there are: {known}"))
}

/// Why a call has no reply, in one line.
pub fn call_error(failure: &CallError) -> String {
    match failure {
        CallError::Crashed(crash) => one_line(&format!(
            "** CRASH {} '{}' on {}: {}, restarted from its keeper",
            crash.kind, crash.key, crash.node, crash.reason
        )),
        _ => error(failure),
    }
}

/// A state, a reply or a view, as one line of JSON.
pub(crate) fn json(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("the value has only what JSON has");
    escape(text, is_escaped)
}

/// One name per line, as it must be typed.
pub fn names(names: &[String]) -> Vec<String> {
    if names.is_empty() {
        return vec![NONE.to_owned()];
    }
    names.iter().map(|name| one_line(&quoted(name))).collect()
}

/// The other members that this node is connected to, one name per line.
pub(crate) fn nodes(view: &ViewInfo, me: &NodeName) -> Vec<String> {
    let is_lost =
        |name: &&NodeName| view.status == Status::Suspended && view.waiting_for.contains(name);
    let others = view.members.iter().filter(|name| *name != me);
    let nodes: Vec<String> = others
        .filter(|name| !is_lost(name))
        .map(|name| one_line(name.as_str()))
        .collect();
    if nodes.is_empty() {
        return vec![NONE.to_owned()];
    }
    nodes
}

/// The result of a leave.
pub(crate) fn left(result: Result<(), Failure>) -> Result<String, String> {
    match result {
        // A sole node has no peer to hand over to.
        Ok(()) | Err(Failure::NotMember) => Ok("left".to_owned()),
        Err(failure) => Err(error(&format!("not handed over: {failure}"))),
    }
}

/// Splits an external text into lines, escaped so that none can control the terminal.
pub(crate) fn lines(text: &impl ToString) -> Vec<String> {
    text.to_string().lines().map(one_line).collect()
}

/// Formats the result of input line `number`, for results that arrive out of order. There is always
/// a last line, and it has a different separator.
pub(crate) fn numbered(number: u64, answer: &Answer) -> Vec<String> {
    let lines = match answer {
        Ok(lines) if lines.is_empty() => vec![""],
        Ok(lines) => lines.iter().map(String::as_str).collect(),
        Err(text) => text.split('\n').collect(),
    };
    let last = lines.len() - 1;
    let mark = |at| if at == last { ':' } else { '-' };
    let numbered = lines.iter().enumerate();
    numbered
        .map(|(at, line)| format!("{number}{} {line}", mark(at)))
        .collect()
}

/// The current commands, by task. The built-in ones fit into a terminal of `WIDTH`.
pub fn help(vocabulary: &Vocabulary) -> Vec<String> {
    grouped(vocabulary.documented())
}

/// One line for each command, without its options, under the title of its group.
pub(crate) fn grouped<'a>(verbs: impl IntoIterator<Item = &'a Verb>) -> Vec<String> {
    let verbs = Vec::from_iter(verbs);
    let usage = |verb: &Verb| {
        let usage = verb.usage();
        usage.split(" [--").next().unwrap_or_default().to_owned()
    };
    let mut sections = Vec::new();
    for group in CommandGroup::LISTED {
        let members = verbs.iter().filter(|verb| verb.group == group);
        let Some(width) = members.clone().map(|verb| usage(verb).len()).max() else {
            continue;
        };
        let mut lines = vec![format!("{}:", group.title())];
        lines.extend(members.map(|verb| format!("  {:<width$}  {}", usage(verb), verb.about)));
        sections.push(lines);
    }
    sections.join(&String::new())
}

/// Explains a command, or lists the commands of a noun. None if `topic` is neither.
pub(crate) fn help_about(vocabulary: &Vocabulary, topic: &str) -> Option<Vec<String>> {
    let mut lines = vocabulary.named(topic).map(help_on).unwrap_or_default();
    lines.extend(grouped(vocabulary.of_noun(topic)));
    (!lines.is_empty()).then_some(lines)
}

/// One command: how it is typed in either syntax, an example, and what it does.
pub fn help_on(verb: &Verb) -> Vec<String> {
    let mut lines = vec![format!("usage:   {}", verb.usage())];
    let other_form = match verb.noun() {
        Some(_) => ("alias:  ", verb.alias),
        None => ("Erlang: ", verb.erlang),
    };
    for (label, text) in [other_form, ("example:", verb.example)] {
        if !text.is_empty() {
            lines.push(format!("{label} {text}"));
        }
    }
    lines.extend(wrapped(verb.details));
    let is_key = |it: &Argument| matches!(it, Argument::Key | Argument::KeyOf(_));
    if verb.completes.iter().any(is_key) {
        lines.extend(wrapped(
            "A name goes in double quotes if it has spaces, or could be taken for something else.",
        ));
    }
    if verb.name == "counters" {
        for (name, about) in Counters::described() {
            lines.extend(wrapped(&format!("{name}: {about}")));
        }
    }
    lines
}

/// Word-wraps a text to [`WIDTH`], and indents it.
fn wrapped(text: &str) -> Vec<String> {
    const INDENT: &str = "        ";
    let mut lines = vec![INDENT.to_owned()];
    for word in text.split_whitespace() {
        if let Some(line) = lines.last_mut()
            && line.len() + 1 + word.len() <= WIDTH
        {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(format!("{INDENT} {word}"));
        }
    }
    lines
}

/// Escapes characters that would end the line, control the terminal, change the direction of the
/// text, or make a name look like another.
pub fn one_line(text: &str) -> String {
    if !text.chars().any(is_escaped) {
        return text.to_owned();
    }
    let mut line = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_escaped(c) {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use crate::{ClusterId, Crash, Epoch};

    use super::*;

    fn names(names: &[&str]) -> Vec<NodeName> {
        names.iter().map(|name| NodeName::new(*name)).collect()
    }

    fn info(members: &[&str]) -> ViewInfo {
        ViewInfo {
            cluster: ClusterId(1),
            epoch: Epoch(4),
            members: names(members),
            leaving: Vec::new(),
            hosts: Default::default(),
            status: Status::Serving,
            waiting_for: Vec::new(),
            other_cookie: Vec::new(),
            possible_loss: Vec::new(),
            has_stepped_out: false,
            durability: crate::ClusterDurability::Durable,
        }
    }

    #[test]
    fn a_crash_is_one_line_that_says_so() {
        let crash = CallError::Crashed(Crash {
            kind: "player".into(),
            key: "player1".into(),
            node: "a@h".into(),
            reason: "bad argument: 5 + a\n (players.rs:42)".into(),
            hashes_key: false,
        });
        assert_eq!(
            call_error(&crash),
            "** CRASH player 'player1' on a@h: bad argument: 5 + a\\n (players.rs:42), restarted from its keeper"
        );
    }

    #[test]
    fn every_other_failure_is_one_line_that_says_error() {
        assert!(call_error(&CallError::Alone).starts_with("error: this node is alone"));
        assert_eq!(error(&"a\nb\x1b[2J"), "error: a\\nb\\u{1b}[2J");
        assert_eq!(error(&"\u{202e}5"), "error: \\u{202e}5");
    }

    #[test]
    fn nothing_is_said_as_none() {
        assert_eq!(nodes(&info(&["a@h"]), &NodeName::new("a@h")), ["(none)"]);
        assert_eq!(super::names(&[]), ["(none)"]);
    }

    #[test]
    fn json_cannot_control_the_terminal_and_stays_json() {
        let text = "\u{202e}5\u{9b}\n";
        let line = json(&text);
        assert!(line.is_ascii(), "{line}");
        assert_eq!(serde_json::from_str::<String>(&line).unwrap(), text);
    }

    #[test]
    fn a_view_is_loud_about_loss_and_what_it_waits_for() {
        let info = ViewInfo {
            leaving: names(&["b@h"]),
            status: Status::Suspended,
            waiting_for: names(&["c@h"]),
            possible_loss: vec![(Epoch(3), names(&["d@h", "e@h"]))],
            ..info(&["a@h", "b@h", "c@h"])
        };
        assert_eq!(
            lines(&info),
            [
                "cluster: 0000000000000001",
                "epoch: 4",
                "members: a@h b@h (leaving) c@h",
                "state: suspended",
                "waiting for: c@h",
                "POSSIBLE LOSS: since epoch 3: d@h,e@h vanished at once or had unusable stores; what only they held is lost; 'backup recover' restores it from a backup, or 'accept_loss' ends this notice",
            ]
        );
    }

    #[test]
    fn a_suspended_node_is_not_connected_to_those_that_it_waits_for() {
        let mut info = info(&["a@h", "b@h", "c@h"]);
        info.waiting_for = names(&["c@h"]);
        let me = NodeName::new("a@h");
        assert_eq!(nodes(&info, &me), ["b@h", "c@h"], "it may answer yet");
        info.status = Status::Suspended;
        assert_eq!(nodes(&info, &me), ["b@h"]);
    }

    #[test]
    fn a_numbered_answer_shows_its_end() {
        let lines = ["a", "b"].map(String::from).to_vec();
        assert_eq!(numbered(7, &Ok(lines)), ["7- a", "7: b"]);
        assert_eq!(numbered(7, &Err("error: c".into())), ["7: error: c"]);
        assert_eq!(numbered(7, &Ok(Vec::new())), ["7: "]);
    }
}

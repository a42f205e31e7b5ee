//! Parses each command that a message, the help or a page advises.

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use clap::error::ErrorKind;

use super::Options;
use super::options::parser::CommandLine;
use crate::node::admin::language::definition::own_definition;
use crate::node::admin::language::vocabulary::Vocabulary;
use crate::node::admin::words::without_prompt;

/// The first words of the commands that only the command line has.
const TOOLS: [&str; 4] = ["--remsh", "status", "replay", "completions"];

/// The first words of the commands that 0.2.19 had. Advice that still has one is found by it.
const REMOVED: &str = "actors alarms jobs nodes ping sends servers slow_handlers timers";

/// Texts that look like a command of ours, but are Rust, or a program of the system.
const FOREIGN: [&str; 3] = ["type State", "type Call", "kill -9"];

/// A value for each placeholder that needs more than a word.
const PLACEHOLDERS: [(&str, &str); 8] = [
    ("SIGN", ":"),
    ("N", "1"),
    ("DURATION", "1m"),
    ("KIND", "job"),
    ("SHELL", "bash"),
    ("COMMAND", "job"),
    ("ACTION", "list"),
    (r"calls\|time\|queue\|size", "time"),
];

/// Checks texts, and collects the results.
struct Advice {
    vocabulary: Vocabulary,
    count: usize,
    refused: Vec<String>,
}

impl Advice {
    /// Knows the built-in commands, and those in the manual's table of the demo.
    fn new() -> Self {
        let page = include_str!("../../docs/reference/commands.md");
        let (_, rest) = page.split_once("## Commands of the demo").unwrap();
        let rows = rest.lines().take_while(|line| !line.starts_with("## "));
        let usages = rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next());
        let own = usages.filter(|usage| !usage.starts_with("whereis"));
        let own = own.map(|usage| own_definition(usage, "")).collect();
        Self {
            vocabulary: Vocabulary { own },
            count: 0,
            refused: Vec::new(),
        }
    }

    fn is_command(&self, text: &str) -> bool {
        let word = text.split(' ').next().unwrap_or_default();
        let mut known = self.vocabulary.first_words().chain(REMOVED.split(' '));
        known.any(|known| known == word) && !FOREIGN.iter().any(|other| text.starts_with(other))
    }

    /// Checks a text that may be a line of the shell. It may also only name a command.
    fn check_line(&mut self, path: &Path, text: &str) {
        if self.is_command(text) {
            let mut lines = variants(text).into_iter();
            let refusal = lines.find_map(|line| self.refusal_of_line(&line));
            self.record(path, text, refusal);
        }
    }

    /// Checks a line of the system's shell, if that runs a command of ours.
    fn check_invocation(&mut self, path: &Path, text: &str) {
        let Some((before, arguments)) = text.rsplit_once("statekeeper ") else {
            return;
        };
        let is_tool = TOOLS.iter().any(|tool| arguments.starts_with(tool));
        let is_program = before.is_empty() || before.ends_with([' ', '/']);
        if is_program && (is_tool || self.is_command(arguments)) {
            let mut lines = variants(arguments).into_iter();
            let refusal = lines.find_map(|line| self.refusal_of_arguments(&line));
            self.record(path, text, refusal);
        }
    }

    fn record(&mut self, path: &Path, text: &str, refusal: Option<String>) {
        self.count += 1;
        let described = refusal.map(|why| format!("{}: {text}: {why}", path.display()));
        self.refused.extend(described);
    }

    fn refusal_of_line(&self, line: &str) -> Option<String> {
        let refusal = self.vocabulary.parse(line).err()?;
        // A name may come with an option, as in 'backup restore --point', but without values.
        let (name, option) = line.split_once(" --").unwrap_or((line, ""));
        let help = self.vocabulary.help(name).map(|lines| lines.concat());
        let is_name = name.split(' ').count() <= 2 && help.is_ok_and(|help| help.contains(option));
        (!is_name).then_some(refusal)
    }

    fn refusal_of_arguments(&self, arguments: &str) -> Option<String> {
        let command = arguments.split(['|', '>', '<', '&', '#', ';']).next()?;
        let parts = command.trim_end_matches(" 2").split('\'').enumerate();
        let words = parts.flat_map(|(at, part)| match at % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        let words = words.filter(|word| !word.starts_with("${"));
        let words = ["statekeeper"].into_iter().chain(words).map(Into::into);
        match CommandLine::new(Options::command(), words).parse() {
            Ok((options, _)) => self.refusal_of_line(&options.eval?),
            Err(error) if error.kind() == ErrorKind::DisplayHelp => None,
            Err(error) => Some(error.to_string()),
        }
    }

    #[track_caller]
    fn assert_all_parse(&self, least: usize) {
        assert!(self.count > least, "only {} were found", self.count);
        assert!(self.refused.is_empty(), "{:#?}", self.refused);
    }
}

/// The lines that a text stands for. Options in brackets may exclude each other, so each gets a
/// line of its own.
fn variants(text: &str) -> Vec<String> {
    let mut parts = text.split(" [--");
    let required = parts.next().unwrap_or_default();
    let options = parts.map(|option| format!("{required} --{option}"));
    let lines = [required.to_owned()].into_iter().chain(options);
    lines.map(|line| with_values(&line)).collect()
}

/// Puts a value in the place of each placeholder, and of each argument of a format string.
fn with_values(line: &str) -> String {
    let words = line.split_whitespace().map(|word| {
        let word = word.trim_matches(['[', ']']).trim_end_matches("...");
        let is_argument = word.starts_with('{') && !word.contains('"');
        let known = PLACEHOLDERS.iter().find(|(name, _)| *name == word);
        known.map_or(if is_argument { "1" } else { word }, |(_, value)| value)
    });
    words.collect::<Vec<_>>().join(" ")
}

fn files(roots: &[&str], extensions: &[&str]) -> Vec<(PathBuf, String)> {
    let project = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut unread: Vec<PathBuf> = roots.iter().map(|root| project.join(root)).collect();
    let mut found = Vec::new();
    while let Some(path) = unread.pop() {
        let extension = path.extension().unwrap_or_default();
        if let Ok(entries) = fs::read_dir(&path) {
            unread.extend(entries.map(|entry| entry.unwrap().path()));
        } else if extensions.iter().any(|wanted| extension == *wanted) {
            let text = fs::read_to_string(&path).unwrap();
            found.push((path.strip_prefix(project).unwrap().to_owned(), text));
        }
    }
    found
}

/// Messages and the help put a command in single quotes.
#[test]
fn each_command_that_a_message_advises_can_be_typed() {
    let mut advice = Advice::new();
    for (path, text) in files(&["src", "crates/protocol/src"], &["rs"]) {
        if path.to_string_lossy().contains("tests") {
            continue;
        }
        let shipped = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = shipped.lines().map(str::trim);
        let lines = lines.map(|line| line.trim_start_matches("/// ").trim_end_matches(" \\"));
        let joined = lines.collect::<Vec<_>>().join(" ").replace("\"'", "\" '");
        for quote in joined.split(" '").skip(1) {
            if let Some((quoted, _)) = quote.split_once('\'') {
                advice.check_line(&path, quoted);
            }
        }
    }
    advice.assert_all_parse(120);
}

#[test]
fn each_command_that_a_page_or_a_script_shows_can_be_typed() {
    let mut advice = Advice::new();
    for (path, text) in files(&["README.md", "docs"], &["md"]) {
        for (at, part) in text.replace("\\\n", " ").split("```").enumerate() {
            if at % 2 == 1 {
                for line in part.lines() {
                    advice.check_invocation(&path, line);
                    if without_prompt(line) != line.trim() {
                        advice.check_line(&path, without_prompt(line));
                    }
                }
                continue;
            }
            // A single word may be any name.
            let spans = part.split('`').skip(1).step_by(2);
            for span in spans.filter(|span| span.contains(' ')) {
                advice.check_invocation(&path, span);
                advice.check_line(&path, span);
            }
        }
    }
    for (path, text) in files(&["examples"], &["sh", "service", "yaml"]) {
        let text = text.replace("\\\n", " ");
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|line| !line.starts_with('#')) {
            advice.check_invocation(&path, line);
        }
    }
    advice.assert_all_parse(200);
}

#[test]
fn outdated_advice_is_found() {
    let mut advice = Advice::new();
    let path = Path::new("page");
    for line in [
        "alarms",
        "job lst",
        "actor list note --jsno",
        "cluster status now",
    ] {
        advice.check_line(path, line);
        advice.check_invocation(path, &format!("statekeeper --remsh a --eval '{line}'"));
    }
    assert_eq!(advice.refused.len(), 8, "{:#?}", advice.refused);
}

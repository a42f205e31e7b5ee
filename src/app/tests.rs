//! Parses each command that a message, the help or a page advises.

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use clap::error::ErrorKind;

use super::Options;
use super::options::parser::CommandLine;
use crate::node::admin::language::definition::own_definition;
use crate::node::admin::language::vocabulary::Vocabulary;
use crate::node::admin::words::first_word;

/// The words that begin a text in quotes, and no command of ours: programs of the system, and values.
const OTHER_WORDS: [&str; 0] = [];

/// The commands that 0.2.19 had, and whose names are no ordinary words in the manual.
const REMOVED: [&str; 7] = [
    "actors",
    "alarms",
    "nodes",
    "ping",
    "servers",
    "slow_handlers",
    "timers",
];

/// A value for each placeholder that needs more than a word.
const PLACEHOLDERS: [(&str, &str); 5] = [
    ("N", "1"),
    ("DURATION", "1m"),
    ("KIND", "job"),
    ("SHELL", "bash"),
    ("calls|time|queue|size", "time"),
];

fn files(dir: &str, extension: &str) -> Vec<(PathBuf, String)> {
    let mut unread = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)];
    let mut found = Vec::new();
    while let Some(path) = unread.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            unread.extend(entries.map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|found| found == extension) {
            let text = fs::read_to_string(&path).unwrap();
            found.push((path, text));
        }
    }
    found
}

/// The commands of the demo, from their table.
fn vocabulary() -> Vocabulary {
    let page = include_str!("../../docs/reference/commands.md");
    let table = page
        .split("## ")
        .find(|part| part.starts_with("Commands of the demo"));
    let usages = table
        .unwrap()
        .lines()
        .filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    let own = usages
        .filter(|usage| !usage.starts_with("whereis"))
        .map(|usage| own_definition(usage, ""));
    Vocabulary { own: own.collect() }
}

/// The line with values in place of its placeholders.
fn filled(line: &str) -> String {
    let words = line.split_whitespace().map(|word| {
        let word = word
            .trim_matches(['[', ']'])
            .trim_end_matches("...")
            .replace("\\|", "|");
        let known = PLACEHOLDERS.iter().find(|(name, _)| *name == word);
        let is_argument = word.starts_with('{') && !word.contains('"');
        known.map_or(
            if is_argument { "1".to_owned() } else { word },
            |(_, value)| (*value).to_owned(),
        )
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Why the shell refuses a line. A text may name a command without its arguments.
fn refusal(vocabulary: &Vocabulary, line: &str) -> Option<String> {
    let line = filled(line);
    let is_name = line.split(' ').count() <= 2 && vocabulary.help(&line).is_ok();
    let mut options = line.split(' ').skip(2);
    let has_only_options =
        options.clone().count() > 0 && options.all(|word| word.starts_with("--"));
    let with_values = (0..=usize::from(has_only_options) * 2)
        .map(|count| format!("{line}{}", " 1".repeat(count)));
    let mut errors: Vec<String> = with_values
        .map(|line| vocabulary.parse(&line).err())
        .collect::<Option<_>>()?;
    (!is_name).then(|| errors.swap_remove(0))
}

/// Why the command line refuses these arguments, or the shell the line of `--eval`.
fn refusal_of_arguments(vocabulary: &Vocabulary, arguments: &str) -> Option<String> {
    let arguments = filled(arguments);
    let parts = arguments.split('\'').enumerate();
    let words = parts.flat_map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });
    let words = words
        .take_while(|word| !word.starts_with(['|', '>', '<', '&', '#']) && !word.starts_with("2>"));
    let words = words
        .filter(|word| !word.starts_with("${"))
        .map(|word| word.trim_end_matches(';'));
    let words = ["statekeeper"].into_iter().chain(words).map(Into::into);
    match CommandLine::new(Options::command(), words).parse() {
        Ok((options, _)) => refusal(vocabulary, &options.eval?),
        Err(error) if error.kind() == ErrorKind::DisplayHelp => None,
        Err(error) => Some(error.to_string()),
    }
}

#[test]
fn each_command_that_a_message_advises_can_be_typed() {
    let vocabulary = vocabulary();
    let mut refused = Vec::new();
    let mut count = 0;
    for (path, text) in [files("src", "rs"), files("crates/protocol/src", "rs")].concat() {
        if path.to_string_lossy().contains("tests") {
            continue;
        }
        let shipped = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = shipped.lines().map(|line| {
            line.trim()
                .trim_start_matches("/// ")
                .trim_end_matches(" \\")
        });
        let joined = lines.collect::<Vec<_>>().join(" ").replace("\"'", "\" '");
        for quote in joined.split(" '").skip(1) {
            let Some((advice, after)) = quote.split_once('\'') else {
                continue;
            };
            let word = first_word(advice).unwrap_or_default();
            let is_quote = word.len() > 1
                && !after.starts_with(char::is_alphanumeric)
                && !advice.contains(['(', ';', '>']);
            if !is_quote
                || !word.starts_with(char::is_lowercase)
                || !word.chars().all(|c| c.is_alphabetic() || "-_".contains(c))
            {
                continue;
            }
            if word != "static" && !OTHER_WORDS.contains(&&*word) {
                count += 1;
                refused.extend(
                    refusal(&vocabulary, advice)
                        .map(|why| format!("{}: '{advice}': {why}", path.display())),
                );
            }
        }
    }
    assert!(count > 150, "only {count} commands were found");
    assert!(refused.is_empty(), "{refused:#?}");
}

#[test]
fn each_command_that_a_page_or_a_script_shows_can_be_typed() {
    let vocabulary = vocabulary();
    let mut refused = Vec::new();
    let mut count = 0;
    let mut texts = [
        files("README.md", "md"),
        files("docs", "md"),
        files("examples", "sh"),
    ]
    .concat();
    texts.extend(
        ["service", "yaml", "yml"]
            .iter()
            .flat_map(|kind| files("examples", kind)),
    );
    for (path, text) in texts {
        let mut check = |shown: &str, why: Option<String>| {
            count += 1;
            refused.extend(why.map(|why| format!("{}: {shown}: {why}", path.display())));
        };
        let text = text.replace("\\\n", " ");
        let (blocks, prose): (Vec<_>, Vec<_>) = text
            .split("```")
            .enumerate()
            .partition(|(at, _)| at % 2 == 1 || path.extension().unwrap() != "md");
        let spans = prose
            .iter()
            .flat_map(|(_, prose)| prose.split('`').skip(1).step_by(2));
        let lines = blocks
            .iter()
            .flat_map(|(_, block)| block.lines())
            .filter(|line| !line.trim_start().starts_with(['#', '/']));
        for (shown, is_span) in spans
            .map(|span| (span, true))
            .chain(lines.map(|line| (line, false)))
        {
            let word = first_word(shown).unwrap_or_default();
            let arguments = shown
                .rsplit_once("statekeeper ")
                .filter(|(before, _)| before.is_empty() || before.ends_with([' ', '/']));
            let is_typed =
                is_span && shown.contains(' ') || shown.contains(")") && shown.contains("> ");
            if let Some((_, arguments)) =
                arguments.filter(|(_, arguments)| is_for_a_running_node(&vocabulary, arguments))
            {
                check(
                    shown,
                    refusal_of_arguments(&vocabulary, arguments.split("; ").next().unwrap()),
                );
            } else if is_typed
                && (vocabulary.first_words().any(|known| known == word)
                    || REMOVED.contains(&&*word))
            {
                check(
                    shown,
                    refusal(
                        &vocabulary,
                        crate::node::admin::words::without_prompt(shown),
                    ),
                );
            }
        }
    }
    assert!(count > 200, "only {count} commands were found");
    assert!(refused.is_empty(), "{refused:#?}");
}

fn is_for_a_running_node(vocabulary: &Vocabulary, arguments: &str) -> bool {
    let word = first_word(arguments).unwrap_or_default();
    let is_tool = ["--remsh", "status", "replay", "completions"].contains(&&*word);
    is_tool || vocabulary.first_words().any(|known| known == word) || REMOVED.contains(&&*word)
}

//! Converts between the words of a line and the arguments for clap. The functions are pure.
//!
//! Two things set a line apart from the arguments of a process. A word in quotes is never an
//! option, and an argument that is JSON needs no quotes.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use serde::de::IgnoredAny;

use super::definition::valued_option;
use crate::node::admin::commands::actor::JSON;
use crate::node::admin::words::{
    Word, has_pasted_marks, has_stray_punctuation, meant_option, next_word, quoted,
};

/// The arguments of `command` in the rest of a line: its options, `--`, and its values.
pub(super) fn arguments(command: &clap::Command, mut rest: &str) -> Result<Vec<String>, String> {
    // An application's command has no options, and its words may mean anything.
    let takes_any_word = command
        .get_positionals()
        .any(Arg::is_allow_hyphen_values_set);
    let value_of = |word: Word| {
        let is_doubtful =
            has_pasted_marks(&word.text) || !takes_any_word && has_stray_punctuation(&word.text);
        if is_doubtful && !word.is_quoted {
            if word.text.starts_with('\'') {
                return Err("nothing was done: this shell has no single quotes; put a name in double quotes, and JSON in none".to_owned());
            }
            return Err(format!(
                "nothing was done: a word has stray punctuation or an invisible character; remove that, or type {:.80} if it belongs to the name",
                quoted(&word.text)
            ));
        }
        Ok(word.text)
    };
    let mut options = Vec::new();
    let mut values = Vec::new();
    let mut has_options = true;
    loop {
        if command
            .get_positionals()
            .nth(values.len())
            .is_some_and(is_json)
        {
            values.extend(next_json(&mut rest));
        }
        let Some(word) = next_word(&mut rest)? else {
            return Ok([options, vec!["--".to_owned()], values].concat());
        };
        let may_be_option = has_options
            && !word.is_quoted
            && (!takes_any_word || values.is_empty() && word.text.starts_with("--"));
        if may_be_option && word.text == "--" {
            has_options = false;
        } else if may_be_option && meant_option(&word.text).is_some() {
            check_dashes(&word.text)?;
            if takes_any_word && word.text != "--help" {
                return Err(format!("this command has no option {:.40}", word.text));
            }
            let value = match valued_option(command, &word.text) {
                Some(_) => next_word(&mut rest)?,
                None => None,
            };
            match value {
                Some(value) if value.is_quoted => options.push(word.text + "=" + &value.text),
                value => {
                    options.push(word.text);
                    options.extend(value.map(value_of).transpose()?);
                }
            }
        } else {
            values.push(value_of(word)?);
        }
    }
}

/// Refuses a word that is an option but for its dashes. As an argument it would do something else.
pub(crate) fn check_dashes(word: &str) -> Result<(), String> {
    match meant_option(word) {
        Some(meant) if meant != word => Err(format!(
            "nothing was done: '{word:.40}' is no option; type '{meant:.40}', or put it after '--' if it is a name"
        )),
        _ => Ok(()),
    }
}

/// The line that runs `command` with the arguments of a process.
pub(crate) fn line_of(command: &clap::Command, matches: &ArgMatches) -> String {
    let mut words = vec![command.get_name().to_owned()];
    if let Some((name, matches)) = matches.subcommand() {
        words.extend(
            command
                .find_subcommand(name)
                .map(|one| line_of(one, matches)),
        );
    }
    let given = command.get_arguments().filter(|arg| {
        matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
    });
    for arg in given {
        words.extend(arg.get_long().map(|name| format!("--{name}")));
        let values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        for value in values.filter(|_| arg.get_action().takes_values()) {
            let value = value.to_string_lossy();
            let is_raw = is_json(arg) && next_json(&mut &*value).is_some();
            words.push(if is_raw { value.into() } else { quoted(&value) });
        }
    }
    words.join(" ")
}

fn is_json(arg: &Arg) -> bool {
    arg.get_value_names().is_some_and(|names| names[0] == JSON)
}

/// Reads an object, an array or a string. Malformed JSON extends to the end of the line, and the
/// command reports it.
fn next_json(rest: &mut &str) -> Option<String> {
    let text = Some(rest.trim_start()).filter(|text| text.starts_with(['{', '[', '"']))?;
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (json, after) = match values.next() {
        Some(Ok(_)) => text.split_at(values.byte_offset()),
        Some(Err(_)) | None => (text, ""),
    };
    *rest = after;
    Some(json.to_owned())
}

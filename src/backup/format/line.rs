//! The export format: one actor as one line of JSON. Users keep such files, so every later release
//! must read each line that this one writes.
//!
//! `docs/reference/formats.md` describes the fields that users write. These are the others:
//!
//! - `version` has `generation` and `number`. In the first line it also has `export_start`, and in
//!   the last `export_end` with the `count` of lines: see `trailer.rs`. Its `forms` and `checksum`
//!   are in `forms.rs`.
//! - `history` has the recent `events`, and the `segments` that list the archived pages.
//! - `tables` has for each its `name`, `rows`, `bytes`, and the `journal` of its edits.
//! - `sends`, `stream` and `last_send` are the sends under way, and their numbering.
//! - `received` has the latest send of each sender, so that none is handled twice.
//! - `dead_letters` has the timers, sends and jobs that have failed.
//! - `deleted` is `true` in place of `state`, for a deleted actor that still has `sends`,
//!   `received`, or sends among its `dead_letters`.
//!
//! An import also reads what other tools make of an export: UTF-16 with a byte order mark, `null`
//! for a missing field, and values of other types, such as `5.0` for an integer. A state, a call or
//! an input is converted at once, an event or a row when it is read, and the call of a send if the
//! importing node hosts its receiver. The node needs the feature `app`, `http`, `erlang` or `cli`
//! for that. Only a line without `version`, or with another checksum, gets all conversions.

use std::collections::BTreeSet;

use crate::node::admin::requests::transfer::CONTENT_BYTES_MAX;
use crate::saved::{Saved, SavedContent, SavedSendState};
use crate::{Version, untyped};
use rmpv::Value;
use serde::{Deserialize, Deserializer, Serialize};

use super::dead_letter::ExportDeadLetter;
use super::forms::ValueForms;
use super::history::{ExportEvents, ExportTable};
use super::job::ExportJob;
use super::sends::{ExportHighWaterMark, ExportSend, ExportStream};
use super::timer::ExportTimer;
use super::trailer::Delimiters;
use crate::untyped::json;

/// The longest name of a type or of an actor.
const NAME_BYTES_MAX: usize = 1_024;

/// The maximum length of an error text in characters, since it may quote the line.
const REASON_MAX: usize = 200;

/// An unknown field is an error: it may be misspelt, or hold data from a later release that must
/// not be lost.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportLine<V> {
    #[serde(rename = "type")]
    actor_type: String,
    key: String,
    /// Marks the line as exported. Without it, the line is invalid if this release cannot read it.
    #[serde(default)]
    version: V,
    #[serde(default)]
    timers: Vec<ExportTimer>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    jobs: Vec<ExportJob>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<ExportEvents>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tables: Vec<ExportTable>,
    /// The id of the actor's sequence of sends. It is there only with `sends` or `received`.
    #[serde(default, skip_serializing_if = "is_zero")]
    stream: ExportStream,
    /// The number of the last send in that sequence.
    #[serde(default, skip_serializing_if = "is_zero")]
    last_send: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sends: Vec<ExportSend>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    received: Vec<ExportHighWaterMark>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dead_letters: Vec<ExportDeadLetter>,
    #[serde(default, skip_serializing_if = "is_zero")]
    deleted: bool,
    #[serde(default, skip_serializing_if = "is_zero")]
    state_version: u32,
    /// None if the field is missing. Null is a valid state.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    state: Option<Value>,
}

/// The field `version` as an export writes it.
#[derive(Serialize)]
struct DelimitedVersion {
    #[serde(flatten)]
    version: Version,
    #[serde(flatten)]
    forms: ValueForms,
    #[serde(flatten)]
    delimiters: Delimiters,
}

/// The field `version` as an import reads it. `flatten` would convert no values.
#[derive(Default, Deserialize)]
struct ImportedVersion {
    generation: u64,
    number: u64,
    forms: Option<String>,
    checksum: Option<u32>,
}

/// Serializes an actor as a line with its newline. A restore compares the digests of such lines
/// with those of earlier releases, so the characters that are escaped here must stay the same.
pub(crate) fn write(saved: Saved, delimiters: Delimiters) -> Result<String, String> {
    let Saved {
        actor_type,
        key,
        version,
        mut content,
    } = saved;
    let forms = ValueForms::take(&mut content);
    let unreadable = |reason| format!("{actor_type} '{key}' cannot be read: {reason}");
    let value = |bytes: &[u8]| json::of_packed(bytes).map_err(unreadable);
    let timers = content.timers.into_iter().map(ExportTimer::of);
    let dead_letters = content.dead_letters.into_iter().map(ExportDeadLetter::of);
    let send_state = content.send_state.map(|it| *it).unwrap_or_default();
    let sends = send_state.sends.into_iter().map(ExportSend::of);
    let jobs = content.jobs.into_iter().map(ExportJob::of);
    let history = content.history.map(|it| ExportEvents::of(*it));
    let tables = content.tables.into_iter().map(ExportTable::of);
    let line = ExportLine {
        tables: tables.collect::<Result<_, _>>().map_err(unreadable)?,
        history: history.transpose().map_err(unreadable)?,
        jobs: jobs.collect::<Result<_, _>>().map_err(unreadable)?,
        timers: timers.collect::<Result<_, _>>().map_err(unreadable)?,
        dead_letters: dead_letters.collect::<Result<_, _>>().map_err(unreadable)?,
        stream: ExportStream(send_state.stream),
        last_send: send_state.last,
        sends: sends.collect::<Result<_, _>>().map_err(unreadable)?,
        received: send_state
            .marks
            .into_iter()
            .map(ExportHighWaterMark::of)
            .collect::<Result<_, _>>()?,
        deleted: send_state.is_deleted,
        state_version: content.state_version,
        state: (!send_state.is_deleted)
            .then(|| value(&content.state))
            .transpose()?,
        actor_type,
        key,
        version: DelimitedVersion {
            version,
            forms,
            delimiters,
        },
    };
    let line = serde_json::to_string(&line).map_err(|error| error.to_string())?;
    Ok(json::escape_line_breaks(line) + "\n")
}

/// Parses the text of an actor, which begins in line `first`.
pub(crate) fn read(text: &[u8], first: u64) -> Result<Saved, String> {
    if text.contains(&0) || str::from_utf8(text).is_err() {
        return Err("it is not UTF-8 text; unpack the file, or save it as UTF-8".to_owned());
    }
    if !text.starts_with(b"{") {
        return Err(
            r#"expected one object of JSON in each line: {"type": …, "key": …, "state": …}"#
                .to_owned(),
        );
    }
    let ExportLine {
        actor_type,
        key,
        version,
        timers,
        jobs,
        history,
        tables,
        stream,
        last_send,
        sends,
        received,
        dead_letters,
        deleted,
        state_version,
        state,
    } = serde_json::from_slice(text).or_else(|_| converted(text, first))?;
    let has_sends_or_marks = !sends.is_empty() || !received.is_empty();
    let has_rest = !timers.is_empty()
        || !jobs.is_empty()
        || history.is_some()
        || !tables.is_empty()
        || !dead_letters.iter().all(ExportDeadLetter::is_send);
    let state = match (state, deleted) {
        (Some(state), false) => json::packed(state)?,
        (None, false) => return Err("missing field `state`".to_owned()),
        (None | Some(Value::Nil), true)
            if (has_sends_or_marks || !dead_letters.is_empty()) && !has_rest =>
        {
            Vec::new()
        }
        (_, true) => {
            return Err(
                "a deleted actor must have `sends`, `received` or `dead_letters`, and no state, timers, jobs, history or tables"
                    .to_owned(),
            );
        }
    };
    let sends = sends.into_iter().map(ExportSend::into_saved);
    let send_state = SavedSendState {
        is_deleted: deleted,
        stream: stream.0,
        last: last_send,
        sends: sends.collect::<Result<_, _>>()?,
        marks: received
            .into_iter()
            .map(ExportHighWaterMark::into_saved)
            .collect::<Result<_, _>>()?,
    };
    if has_duplicates(timers.iter().map(|it| &it.name)) {
        return Err("two timers have one name, or none; give each its own".to_owned());
    }
    if has_duplicates(tables.iter().map(|table| &table.name)) {
        return Err("two tables have one name; give each its own".to_owned());
    }
    let tables = tables.into_iter().map(ExportTable::into_saved);
    let jobs = jobs.into_iter().map(ExportJob::into_saved);
    let timers = timers.into_iter().map(ExportTimer::into_saved);
    let dead_letters = dead_letters.into_iter().map(ExportDeadLetter::into_saved);
    let ImportedVersion {
        generation,
        number,
        forms,
        checksum,
    } = version;
    let version = Version { generation, number };
    let mut content = SavedContent {
        is_edited: version == Version::default(),
        state_version,
        state: state.into(),
        jobs: jobs.collect::<Result<_, _>>()?,
        history: history.map(ExportEvents::into_saved).transpose()?,
        tables: tables.collect::<Result<_, _>>()?,
        send_state: (has_sends_or_marks || deleted).then(|| Box::new(send_state)),
        timers: timers.collect::<Result<_, _>>()?,
        dead_letters: dead_letters.collect::<Result<_, _>>()?,
        ..SavedContent::default()
    };
    ValueForms { forms, checksum }.restore(&mut content);
    content.check_jobs()?;
    // A longer request would not reach the node, which then could not refuse this line alone.
    if content.approx_bytes() > CONTENT_BYTES_MAX
        || actor_type.len().max(key.len()) > NAME_BYTES_MAX
    {
        return Err(
            "its name, its state, its timers, its sends or its jobs are longer than any actor's"
                .to_owned(),
        );
    }
    Ok(Saved {
        actor_type,
        key,
        version,
        content,
    })
}

/// Parses a line that another tool has written: its values are converted, and null stands for a
/// missing field.
fn converted(text: &[u8], first: u64) -> Result<ExportLine<ImportedVersion>, String> {
    let mut line = serde_json::from_slice(text).map_err(|error| syntax(&error, first))?;
    remove_nulls(&mut line);
    untyped::convert(&line).map_err(|reason| reason.chars().take(REASON_MAX).collect())
}

/// Removes the fields that are null, except in the application's values.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Map(fields) => fields.retain_mut(|(name, value)| {
            matches!(name.as_str(), Some("state" | "call" | "input" | "event")) || {
                remove_nulls(value);
                !value.is_nil()
            }
        }),
        _ => {}
    }
}

/// Describes a syntax error in a text that begins in line `first` of its file.
fn syntax(error: &serde_json::Error, first: u64) -> String {
    let (text, column) = (error.to_string(), error.column());
    let what = text.rsplit_once(" at line ").map_or(&*text, |it| it.0);
    match error.line().saturating_sub(1) as u64 {
        0 => format!("{what}, at column {column}"),
        later => format!("{what}, in line {} at column {column}", first + later),
    }
}

fn has_duplicates<'a>(mut texts: impl Iterator<Item = &'a String>) -> bool {
    let mut seen = BTreeSet::new();
    !texts.all(|it| seen.insert(it))
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn each_recorded_export_is_read_and_written_alike() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/exports");
        let files = fs::read_dir(dir)
            .expect("a directory")
            .map(|file| file.expect("a file").path());
        let texts: Vec<String> = files
            .map(|file| fs::read_to_string(file).expect("a text"))
            .collect();
        assert!(!texts.is_empty());
        for text in texts {
            let mut again = String::new();
            for line in text.lines() {
                let saved = read(line.as_bytes(), 1).expect("it is read");
                again += &write(saved, Delimiters::default()).expect("it is written");
            }
            assert_eq!(again, text);
        }
    }

    #[test]
    fn a_line_needs_only_type_key_and_state() {
        let line = read(br#"{"state": 5, "key": "ann", "type": "player"}"#, 1);
        let Saved {
            actor_type,
            key,
            content,
            ..
        } = line.expect("it is read");
        assert_eq!(
            (&*actor_type, &*key, &*content.state),
            ("player", "ann", &[5][..])
        );
    }

    #[test]
    fn a_line_from_another_tool_equals_the_clean_one() {
        let other = r#"{"type":"a","key":7,"version":null,"state_version":2.0,"state":null,
            "timers":[{"name":null,"due_ms":1.7e12,"every_ms":"5","call":{"b":null}}]}"#;
        let clean = r#"{"type":"a","key":"7","state_version":2,"state":null,
            "timers":[{"due_ms":1700000000000,"every_ms":5,"call":{"b":null}}]}"#;
        let clean = read(clean.as_bytes(), 1).expect("it is read");
        assert_eq!(read(other.as_bytes(), 1), Ok(clean));
    }

    #[test]
    fn a_bad_line_says_what_is_wrong() {
        for (line, words) in [
            (r#"{"type":"player","key":"ann"}"#, "missing field `state`"),
            (
                r#"{"type":"player","key":"ann","timer":[],"state":5}"#,
                "unknown field `timer`",
            ),
            (
                r#"{"type":"player","key":"ann","state":{"points":"#,
                "EOF while parsing",
            ),
            (
                r#"{"type":"a","key":"b","timers":[{"due_ms":1,"call":1},{"due_ms":2,"call":1}],"state":5}"#,
                "two timers",
            ),
            ("{\n\"key\" 5}", "expected `:`, in line 2 at column 7"),
            (
                r#"{"type":"a","key":1001.0,"state":5}"#,
                "`key`: expected a string, found 1001.0",
            ),
            (
                r#"{"type":"a","key":"b","timers":[{"due_ms":"soon","call":1}],"state":5}"#,
                "`timers[0].due_ms`: expected an integer",
            ),
            (
                r#"{"type":"a","key":"b","deleted":true}"#,
                "a deleted actor must have",
            ),
            (
                r#"{"type":"a","key":"b","stream":"x","state":5}"#,
                "hexadecimal",
            ),
            ("5", "expected one object of JSON in each line"),
            ("{\0\"\0", "save it as UTF-8"),
        ] {
            let reason = read(line.as_bytes(), 1).expect_err("it is bad");
            assert!(reason.contains(words), "{reason}");
        }
    }
}

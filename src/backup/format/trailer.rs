//! The header and the trailer by which `import` detects a truncated or otherwise incomplete export.
//!
//! ```text
//!   {…,"version":{"generation":3,"number":1,"export_start":true},…}
//!   {…,"version":{"generation":3,"number":4},…}
//!   {…,"version":{"generation":3,"number":2,"export_end":{"count":3}},…}
//! ```
//! These *delimiters* are inside `version`, where an import ignores unknown fields. The check
//! ignores the order of the lines, so a user may sort an export, concatenate several, or add lines.
//!
//! An incomplete regular file fails before anything is imported, and a pipe after its lines. If a
//! filter has removed both delimiters, no gap can be detected.

use std::collections::BTreeSet;

use crate::node::admin::requests::transfer::LOST_ACTORS;
use crate::untyped;
use serde::{Deserialize, Serialize};

/// The delimiters of one line. An export of a single line has both.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Delimiters {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) export_start: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) export_end: Option<Trailer>,
}

/// The delimiter of the last line.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Trailer {
    /// How many lines the export has.
    pub(crate) count: u64,
    /// The nodes whose actors the export may lack, or [`LOST_ACTORS`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) missing: BTreeSet<String>,
}

/// Counts the lines and the delimiters of a file.
#[derive(Default)]
pub(crate) struct CompletenessCheck {
    lines: u64,
    starts: u64,
    ends: u64,
    /// The sum of all trailers.
    expected: Trailer,
    /// Whether the file ends within an array of actors.
    pub(crate) is_array_open: bool,
}

impl CompletenessCheck {
    /// Counts a line that is not blank. It need not be a valid actor.
    pub(crate) fn add(&mut self, line: &[u8]) {
        self.lines += 1;
        let delimiters = delimiters_of(line).unwrap_or_default();
        self.starts += u64::from(delimiters.export_start);
        if let Some(end) = delimiters.export_end {
            self.ends += 1;
            self.expected.count = self.expected.count.saturating_add(end.count);
            self.expected.missing.extend(end.missing);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines == 0
    }

    /// Why the file is incomplete. None if it is complete, or has no delimiters.
    pub(crate) fn gap(&self) -> Option<String> {
        let (lines, count) = (self.lines, self.expected.count);
        if self.is_array_open {
            Some("its array has no closing bracket, so it was truncated".into())
        } else if self.starts > self.ends {
            Some("the last line of the export is missing, so it was truncated or filtered".into())
        } else if lines < count {
            Some(format!("it has only {lines} of {count} exported lines"))
        } else if self.starts < self.ends {
            Some("the first line of the export is missing".into())
        } else if !self.expected.missing.is_empty() {
            Some(format!("it was exported without {}", self.expected.names()))
        } else {
            None
        }
    }
}

impl Trailer {
    /// The cause of an incomplete export, with advice. `for_nodes` is the advice for missing nodes.
    pub(crate) fn gap(&self, for_nodes: &str) -> Option<String> {
        let nodes = Vec::from_iter(self.missing.iter().filter(|it| *it != LOST_ACTORS).cloned());
        match (nodes.is_empty(), self.missing.is_empty()) {
            (_, true) => None,
            (true, _) => Some(format!(
                "it lacks {LOST_ACTORS}; 'unreadable list' lists them"
            )),
            _ => Some(format!(
                "these nodes are missing: {}; {for_nodes}",
                nodes.join(", ")
            )),
        }
    }

    /// The missing nodes, for a message.
    fn names(&self) -> String {
        Vec::from_iter(self.missing.iter().map(String::as_str)).join(", ")
    }
}

fn delimiters_of(line: &[u8]) -> Option<Delimiters> {
    #[derive(Deserialize)]
    struct DelimitedLine {
        version: Delimiters,
    }
    // The substring search saves almost all lines a second parse.
    let line = str::from_utf8(line).ok();
    let line = line.filter(|line| line.contains("\"export_"))?;
    let delimited: DelimitedLine = untyped::convert(&serde_json::from_str(line).ok()?).ok()?;
    Some(delimited.version)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = r#"{"version":{"number":1,"export_start":true}}"#;
    const PLAIN: &str = r#"{"version":{"number":1},"state":{"export_start":true}}"#;
    const LAST: &str = r#"{"version":{"number":1,"export_end":{"count":3}}}"#;

    fn gap(lines: &[&str]) -> Option<String> {
        let mut check = CompletenessCheck::default();
        lines.iter().for_each(|line| check.add(line.as_bytes()));
        check.gap()
    }

    #[test]
    fn undelimited_sorted_concatenated_and_extended_files_are_complete() {
        for lines in [
            &[PLAIN, "no JSON"][..],
            &[FIRST, PLAIN, LAST],
            &[LAST, FIRST, PLAIN],
            &[FIRST, PLAIN, LAST, FIRST, PLAIN, LAST],
            &[FIRST, PLAIN, LAST, PLAIN],
        ] {
            assert_eq!(gap(lines), None, "{lines:?}");
        }
    }

    #[test]
    fn a_missing_line_is_noticed_wherever_it_was() {
        for (lines, words) in [
            (&[FIRST, PLAIN][..], "the last line"),
            (&[FIRST, PLAIN, &LAST[..45]], "the last line"),
            (&[FIRST, PLAIN, FIRST, PLAIN, LAST], "the last line"),
            (&[FIRST, LAST], "only 2 of 3"),
            (&[FIRST, PLAIN, LAST, FIRST, LAST], "only 5 of 6"),
            (&[PLAIN, PLAIN, LAST], "the first line"),
        ] {
            assert!(gap(lines).is_some_and(|it| it.contains(words)), "{lines:?}");
        }
    }
}

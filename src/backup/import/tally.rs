//! Counts the outcomes of an import, and describes them.

use std::fmt;

use crate::backup::format::trailer::CompletenessCheck;
use crate::backup::progress::counted_actors;

/// How many bad lines are reported individually.
const NAMED_MAX: usize = 3;

/// The name of a line in a message.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LineName {
    /// Its number in a file, from 1.
    Number(u64),
    /// The type and the key of its actor.
    Actor(String, String),
}

/// The outcomes of the lines of an import.
#[derive(Default)]
pub(crate) struct ImportTally {
    pub(crate) new: u64,
    pub(crate) existed: u64,
    pub(super) refused: NamedLines,
    /// The lines that were imported with something that the nodes cannot read.
    pub(crate) unreadable: NamedLines,
    /// Whether an actor may have been paused, and is not resumed yet.
    pub(super) has_paused: bool,
    /// The type and the key of each actor that this import or an earlier one may have paused, and
    /// of each page that is still to be checked.
    pub(super) to_resume: Vec<(String, String)>,
    /// Whether the input was a complete export.
    pub(crate) check: CompletenessCheck,
}

/// A count of lines, and the first of them with their reasons.
#[derive(Default)]
pub(crate) struct NamedLines {
    pub(crate) count: u64,
    named: Vec<(LineName, String)>,
}

impl fmt::Display for LineName {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(to, "line {number}"),
            Self::Actor(actor_type, key) => write!(to, "{actor_type} '{key}'"),
        }
    }
}

impl NamedLines {
    pub(super) fn add(&mut self, line: LineName, reason: String) {
        self.merge(Self {
            count: 1,
            named: vec![(line, reason)],
        });
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.named.extend(other.named);
        self.named.sort_unstable();
        self.named.truncate(NAMED_MAX);
    }

    /// The lines, for a message. None if there are none.
    pub(crate) fn describe(&self) -> Option<String> {
        let named = self.named.iter();
        let named = Vec::from_iter(named.map(|(line, reason)| format!("{line}: {reason}")));
        match (named.join("; "), self.count - named.len() as u64) {
            _ if self.count == 0 => None,
            (named, 0) => Some(named),
            (named, more) => Some(format!("{named}; and {more} more")),
        }
    }
}

impl ImportTally {
    /// How many actors were imported, for a message.
    pub(crate) fn done(&self, replaces: bool) -> String {
        let (new, existed) = (counted_actors(self.new), self.existed);
        match (existed, replaces) {
            (0, _) => format!("imported {new}"),
            (_, true) => format!("imported {new}, and replaced {existed}"),
            (_, false) => format!(
                "imported {new}, and left alone {existed} that existed (--replace overwrites them)"
            ),
        }
    }

    /// The notice that imported actors are still paused. None if no actor is.
    pub(crate) fn paused(&self) -> Option<String> {
        let text = "the imported timers, jobs and sends stay paused until the import is repeated and succeeds, or until 'cluster resume-import'";
        self.has_paused.then(|| text.to_owned())
    }

    /// The warning about imported values that are unreadable. None if there are none.
    pub(crate) fn warning(&self) -> Option<String> {
        Some(format!(
            "imported, but unreadable in this release: {}; these parts wait for a release that \
             can read them; see 'help unreadable'",
            self.unreadable.describe()?
        ))
    }

    /// The lines that were refused, for a message. None if there are none.
    pub(crate) fn refusals(&self) -> Option<String> {
        Some(format!("refused {}", self.refused.describe()?))
    }
}

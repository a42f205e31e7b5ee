//! Prints a view as text or as JSON, and says what it lacks.
//!
//! Scripts rely on these fields of `--json`, so every later release keeps them:
//!
//! - `cluster status`: `is_healthy`, `problem_count`, `serving`, `restore_point_age_ms` (or null),
//!   `nodes`, `alarms`, `problems`, `notices` (which are not problems), `unanswered`, and the
//!   `node` that was asked with its `epoch`.
//! - A list, and `actor top`: `items`, `omitted` and `unanswered`, which has the `node` and the
//!   `reason` for each node that did not answer.
//! - An item of `backup list`: `id`, `time`, `cluster`, `level`, `parent`, `actors`, `bytes`,
//!   `pause_ms`, `marks` and `damage` (null, or what is broken).
//! - `type versions`: also `damaged`, the number of states that no disk can read.
//! - `actor show`: `owner`, `keepers`, `queue`, `state`, `tables`, `timers`, `jobs`, `sends`,
//!   `events`, `unanswered` and more. `state_error` and `events_error` say why those were not read.

use crate::inspect::{Listing, OnNode, UnansweredNode};
use serde::Serialize;

use super::table::{Column, table};
use crate::app::language::builtin::AS_JSON;
use crate::app::language::command::ShellCommand;
use crate::app::language::render;

/// The form in which a view is printed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ViewFormat {
    Text,
    Json,
}

impl ViewFormat {
    pub(crate) fn of(command: &ShellCommand) -> Self {
        command.option(AS_JSON).map_or(Self::Text, |_| Self::Json)
    }

    /// The lines of a view. None of them has a control character.
    pub(super) fn render<T: Serialize>(
        self,
        view: &T,
        text: impl FnOnce(&T) -> Vec<String>,
    ) -> Vec<String> {
        match self {
            Self::Json => vec![render::json(view)],
            Self::Text => Vec::from_iter(text(view).iter().map(|line| render::one_line(line))),
        }
    }

    pub(crate) fn list<T: Serialize>(
        self,
        listing: &Listing<T>,
        columns: &[(&str, impl Fn(&T) -> String)],
    ) -> Vec<String> {
        self.render(listing, |listing| {
            let mut lines = table(&listing.items, columns);
            if lines.is_empty() {
                lines.push(render::NONE.to_owned());
            }
            lines.extend(omitted(listing.omitted));
            lines.extend(listing.unanswered.iter().map(unanswered));
            lines
        })
    }

    /// Like [`list`](Self::list), with the node of each item in the first column.
    pub(super) fn list_with_nodes<T: Serialize>(
        self,
        listing: &Listing<OnNode<T>>,
        columns: &[Column<T>],
    ) -> Vec<String> {
        type CellOf<'a, T> = Box<dyn Fn(&OnNode<T>) -> String + 'a>;
        let node: CellOf<'_, T> = Box::new(|row| row.node.to_string());
        let mut all = vec![("NODE", node)];
        for (title, cell_of) in columns {
            all.push((*title, Box::new(move |row| cell_of(&row.item))));
        }
        self.list(listing, &all)
    }
}

pub(super) fn omitted(count: usize) -> Option<String> {
    (count > 0).then(|| format!("({count} more are not shown)"))
}

pub(super) fn unanswered(absent: &UnansweredNode) -> String {
    format!("{} did not answer: {}", absent.node, absent.reason)
}

//! Prints a view as text or as JSON, and says what it lacks.
//!
//! Scripts rely on these fields of `--json`, so every later release keeps them:
//!
//! - `cluster status`: `is_healthy`, `problem_count`, `serving`, `restore_point_age_ms` (or null),
//!   `repositories`, `nodes`, `alarms`, `problems`, `notices` (which are not problems),
//!   `unanswered`, and the `node` that was asked with its `epoch`.
//! - A list, and `actor top`: `items`, `omitted` and `unanswered`, which has the `node` and the
//!   `reason` for each node that did not answer.
//! - An item of `backup list`: `id`, `time`, `cluster`, `level`, `parent`, `actors`, `bytes`,
//!   `pause_ms`, `marks` and `damage` (null, or what is broken).
//! - `type versions`: also `damaged`, the number of states that no disk can read.
//! - `actor show`: `owner`, `keepers`, `queue`, `state`, `tables`, `timers`, `jobs`, `sends`,
//!   `events`, `unanswered` and more. `state_error` and `events_error` say why those were not read.

use serde::Serialize;

use super::table::{Column, table};
use crate::inspect::{Listing, OnNode};
use crate::log::{is_harmful, one_line};
use crate::node::admin::commands::reply::Format;
use crate::node::admin::words::quoted;
use crate::untyped::json::escape;

/// The text for an empty list.
pub const NONE: &str = "(none)";

impl Format {
    /// The lines of a view. None of them has a control character.
    pub(super) fn render<T: Serialize>(
        self,
        view: &T,
        text: impl FnOnce(&T) -> Vec<String>,
    ) -> Vec<String> {
        if self.is_json {
            return vec![json(view)];
        }
        text(view).iter().map(|line| one_line(line)).collect()
    }

    pub(crate) fn list<T: Serialize>(
        self,
        listing: &Listing<T>,
        columns: &[(&str, impl Fn(&T) -> String)],
    ) -> Vec<String> {
        self.render(listing, |listing| {
            let mut lines = table(&listing.items, columns);
            if lines.is_empty() {
                lines.push(NONE.to_owned());
            }
            lines.extend(omitted(listing.omitted));
            lines.extend(listing.unanswered.iter().map(ToString::to_string));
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

/// A state, a reply or a view, as one line of JSON.
pub(crate) fn json(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("the value has only what JSON has");
    escape(text, is_harmful)
}

/// One name per line, as it must be typed.
pub fn names(names: &[String]) -> Vec<String> {
    if names.is_empty() {
        return vec![NONE.to_owned()];
    }
    names.iter().map(|name| quoted(name)).collect()
}

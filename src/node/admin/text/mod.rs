//! Makes text of the replies of commands. The lines are a contract with scripts, and none has a
//! control character, whatever the keys of the actors.
//!
//! | file | job |
//! | --- | --- |
//! | `status.rs` | `cluster status` |
//! | `actor.rs` | `actor show` |
//! | `columns.rs` | the columns of each list |
//! | `format.rs` | chooses between text and JSON |
//! | `table.rs` | aligns tables |
//! | `units.rs` | gives figures their units |
//! | `output.rs` | prints results, errors and warnings |

mod actor;
mod columns;
pub(crate) mod format;
pub(crate) mod output;
mod status;
pub(crate) mod table;
pub(crate) mod units;

use self::format::{json, names};
use super::commands::reply::{CommandReply, CommandReport, Format, ListedKeys, VersionCounts};
use super::question::Answer;
use super::words::quoted;
use crate::error::waits_for;

/// The answer to `cluster export` and `cluster import` for anybody but a shell. One of 0.2.19 knows
/// this text, and runs the command itself.
pub(crate) const FOR_THE_SHELL: &str = "error: this command needs a shell that can read and write its file; install a later release of the program statekeeper";

impl CommandReply {
    pub(crate) fn answer(&self) -> Answer {
        let line = match self {
            Self::Done | Self::Safe(_) => "ok".to_owned(),
            Self::Connected => "true".to_owned(),
            Self::Deleted => "deleted".to_owned(),
            Self::Discarded => "discarded".to_owned(),
            Self::Left => "left".to_owned(),
            Self::StillWaiting(nodes) => {
                return Ok(vec!["ok".to_owned(), format!("still {}", waits_for(nodes))]);
            }
            Self::Retried(count) => format!(
                "retried: {count}; a retried send arrives after later ones; what fails again returns to 'dead-letter list'"
            ),
            Self::Counts(counts) => {
                let lines = counts
                    .iter()
                    .map(|(name, count)| format!("{name}: {count}"));
                return Ok(lines.collect());
            }
            Self::Value(value) => json(value),
            Self::Whereis(place) => place.to_string(),
            Self::Report(report, format) => return Ok(lines_of(report, *format)),
            Self::Lines(lines) => return Ok(lines.clone()),
            Self::ForShell => return Err(FOR_THE_SHELL.to_owned()),
        };
        Ok(vec![line])
    }

    /// Whether it says that no node serves. The command line then exits with 1.
    pub(crate) fn shows_outage(&self) -> bool {
        let Self::Report(report, _) = self else {
            return false;
        };
        matches!(&**report, CommandReport::Status(status) if status.serving == 0)
    }
}

fn lines_of(report: &CommandReport, format: Format) -> Vec<String> {
    match report {
        CommandReport::Status(status) => format.render(status, status::text),
        CommandReport::Alarms(alarms) => format.list_with_nodes(alarms, columns::ALARMS),
        CommandReport::Keys(page) => format.render(&page.keys, |_| keys(page)),
        CommandReport::Top(actors) => format.list(actors, columns::TOP),
        CommandReport::Actor(actor) => format.render(&**actor, actor::text),
        CommandReport::Methods(methods) => format.list(methods, columns::METHODS),
        CommandReport::Handlers(handlers) => format.list_with_nodes(handlers, columns::HANDLERS),
        CommandReport::Sends(sends) => format.list_with_nodes(sends, columns::SENDS),
        CommandReport::Jobs(jobs) => format.list_with_nodes(jobs, columns::JOBS),
        CommandReport::DeadLetters(letters) => format.list(letters, columns::DEAD_LETTERS),
        CommandReport::Types(types) => format.list(types, columns::TYPES),
        CommandReport::Versions(counts) => format.render(counts, versions),
        CommandReport::Unreadable(items) => format.list_with_nodes(items, columns::UNREADABLE),
    }
}

fn keys(page: &ListedKeys) -> Vec<String> {
    let mut lines = names(&page.keys.items);
    if let Some(last) = page.keys.items.last().filter(|_| page.has_more) {
        let [actor_type, prefix, last] =
            [&page.actor_type, &page.prefix, last].map(|name| quoted(name));
        lines.push(format!(
            "(more: 'actor list {actor_type} {prefix} --after {last}' goes on)"
        ));
    }
    lines
}

fn versions(VersionCounts { versions, damaged }: &VersionCounts) -> Vec<String> {
    let rows = versions.items.iter();
    let lines =
        rows.map(|row| format!("{} version {}: {}", row.actor_type, row.version, row.count));
    let damaged =
        (*damaged > 0).then(|| format!("unknown version, since no disk can read them: {damaged}"));
    lines.chain(damaged).collect()
}

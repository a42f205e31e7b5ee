//! `backup export --rows` and `actor rows`: the live rows of tables, in place of their journals.
//!
//! | file | job |
//! | --- | --- |
//! | `lines.rs` | the lines of one actor |
//! | `spool.rs` | keeps the pages of a point until their actor is written |

mod lines;
mod spool;

use std::collections::HashMap;
use std::io::{BufWriter, Write};

use self::lines::RowsError;
use self::spool::RecordSpool;
use super::fetch::ActorFetcher;
use super::progress::Progress;
use super::repository::{IndexEntry, PointReader};
use crate::node::admin::commands::actor::{RowsArguments, SHOWN_MAX};
use crate::node::admin::requests::backup::{Key, key_of};
use crate::node::admin::target::ShellTarget;
use crate::node::admin::text::output::warn;
use crate::protocol::types::is_page;
use crate::saved::Saved;

/// How often `actor rows` reads an actor that has dropped a page meanwhile.
const READS_MAX: usize = 5;

/// The counts of an export.
#[derive(Default)]
pub(super) struct ExportedRows {
    pub(super) actors: u64,
    /// The tables and the histories that it lacks, in whole or in part. Each has a warning.
    pub(super) gaps: u64,
}

/// Writes the states, the events and the rows of the selected actors.
pub(super) fn export(
    reader: &PointReader,
    select: &dyn Fn(&Key, &IndexEntry) -> bool,
    to: impl Write,
) -> Result<ExportedRows, String> {
    let mut to = BufWriter::with_capacity(1 << 16, to);
    let mut sink = |line: String| writeln!(to, "{line}").map_err(|error| error.to_string());
    let mut spool = RecordSpool::new()?;
    let mut counts = ExportedRows::default();
    let mut progress = Progress::of("read");
    let mut with_entries = Vec::new();
    reader.read(select, &mut |record| {
        progress.add(&record);
        let key = key_of(&record.actor_type, &record.key)?;
        let has_entries = record.content.histories().next().is_some();
        if !is_page(key.kind()) && !record.content.is_deleted() {
            counts.actors += 1;
            sink(lines::state(&record)?)?;
            with_entries.extend(has_entries.then(|| key.clone()));
        }
        if has_entries {
            spool.put(key, &record)
        } else {
            Ok(())
        }
    })?;
    for key in with_entries {
        let actor = spool.get(&key)?.expect("it was put there");
        let mut pages = |page: &Key| spool.get(page);
        let mut results = vec![(
            "the events".to_owned(),
            lines::events(&actor, &mut pages, &mut sink),
        )];
        for table in &actor.content.tables {
            let written = lines::rows(&actor, table, &mut pages, &mut sink);
            results.push((format!("the table '{}'", table.name), written));
        }
        for (name, result) in results {
            match result {
                Ok(()) => {}
                Err(RowsError::Failed(reason)) => return Err(reason),
                Err(gap) => {
                    counts.gaps += 1;
                    warn(&format!(
                        "{name} of {} '{}': {gap}",
                        actor.actor_type, actor.key
                    ));
                }
            }
        }
    }
    to.flush().map_err(|error| error.to_string())?;
    Ok(counts)
}

/// Runs `actor rows`, and returns the lines to print.
pub(crate) async fn list(
    target: &ShellTarget,
    arguments: &RowsArguments,
    is_interactive: bool,
) -> Result<Vec<String>, String> {
    let mut reads = 1;
    let mut lines = loop {
        match read_rows(target, arguments).await {
            Err(RowsError::MissingPage) if reads < READS_MAX => reads += 1,
            Err(RowsError::Failed(reason)) => return Err(reason),
            read => break read.map_err(|gap| format!("the rows cannot be listed: {gap}"))?,
        }
    };
    if is_interactive && lines.len() > SHOWN_MAX {
        let more = lines.split_off(SHOWN_MAX).len();
        lines.push(format!("({more} more: the command line lists all)"));
    }
    Ok(lines)
}

async fn read_rows(
    target: &ShellTarget,
    arguments: &RowsArguments,
) -> Result<Vec<String>, RowsError> {
    let key = arguments
        .actor
        .to_key()
        .map_err(|error| error.to_string())?;
    let actor = fetch(target, vec![key.hash()]).await?.remove(&key);
    let actor = actor.filter(|actor| !actor.content.is_deleted());
    let actor = actor.ok_or_else(|| arguments.actor.absent().to_string())?;
    let all = &actor.content.tables;
    let tables: Vec<_> = all
        .iter()
        .filter(|table| arguments.table.iter().all(|name| *name == table.name))
        .collect();
    if tables.is_empty() {
        let names: Vec<&str> = all.iter().map(|table| &*table.name).collect();
        warn(&match &names[..] {
            [] => "the actor has no rows".to_owned(),
            _ => format!("the actor has rows only in: {}", names.join(", ")),
        });
    }
    let mut lines = Vec::new();
    for table in tables {
        let mut pages = fetch(
            target,
            table.journal.pages().map(|page| page.hash()).collect(),
        )
        .await?;
        lines::rows(
            &actor,
            table,
            &mut |page| Ok(pages.remove(page)),
            &mut |line| {
                lines.push(line);
                Ok(())
            },
        )?;
    }
    Ok(lines)
}

async fn fetch(target: &ShellTarget, hashes: Vec<u64>) -> Result<HashMap<Key, Saved>, String> {
    let mut fetcher = ActorFetcher::new(target, hashes);
    let mut records = HashMap::new();
    while let Some(page) = fetcher.next_page().await? {
        for record in page {
            records.insert(key_of(&record.actor_type, &record.key)?, record);
        }
    }
    if !fetcher.unavailable.is_empty() {
        return Err(
            "the actor or one of its pages is unavailable; 'cluster status' shows why".to_owned(),
        );
    }
    Ok(records)
}

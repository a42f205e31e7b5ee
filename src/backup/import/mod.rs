//! Sends the actors of an export to the cluster. A bad line does not stop the others. Existing
//! actors are left alone, so the import is idempotent, and an interrupted one can simply be
//! repeated.
//!
//! Imported timers, sends and jobs are paused until all lines are durable: see
//! `protocol/src/shard/import_pause.rs`.
//!
//! This file imports from a reader. A restore uses the other files too.
//!
//! | file | job |
//! | --- | --- |
//! | `reader.rs` | reads an export in batches |
//! | `split.rs` | finds the actors in a file that another tool may have reformatted |
//! | `importer.rs` | the steps of an import, and the batches in flight |
//! | `batch.rs` | the requests for one batch |
//! | `guard.rs` | finds the unreadable states that would replace readable ones |
//! | `tally.rs` | counts and describes the outcomes |

mod batch;
mod guard;
mod importer;
mod reader;
mod split;
mod tally;

use self::reader::{ExportReader, LineReader};
use self::split::ActorText;
use crate::backup::format::line;
use crate::backup::progress::Progress;
use crate::node::admin::target::ShellTarget;
use crate::util::blocking::run_blocking;

pub(crate) use batch::ImportBatch;
pub(crate) use guard::{ExistingStates, StateGuard};
pub(crate) use importer::{ImportOptions, Importer};
use tally::{ImportTally, LineName, NamedLines};

/// Imports all lines. An error means that the import was interrupted, and says how far it came.
pub(crate) async fn read_all(
    target: &ShellTarget,
    from: ExportReader<'_>,
    options: ImportOptions,
) -> Result<ImportTally, String> {
    let mut lines = LineReader::new(from);
    let progress = Progress::new("read", Some(target));
    let mut importer = Importer::new(target, options, progress).await;
    let import = async {
        importer.begin().await?;
        let end = loop {
            match next_batch(&mut lines, &mut importer.tally.refused).await {
                Ok(Some(batch)) => importer.push(batch).await?,
                end => break end,
            }
        };
        importer.drain().await.and(end)?;
        let is_complete = options.allows_incomplete || lines.check.gap().is_none();
        let is_whole = importer.tally.refused.count == 0 && is_complete;
        if is_whole {
            importer.sync().await?;
        }
        Ok::<_, String>(is_whole)
    };
    let is_whole = import.await.map_err(|reason| {
        let done = importer.tally.done(options.replaces);
        let paused = importer.tally.paused().map(|it| format!("; {it}"));
        let paused = paused.unwrap_or_default();
        format!(
            "the import was interrupted: {reason}; so far {done}, and some more may have arrived{paused}; fix that, and the same command does the rest"
        )
    })?;
    if is_whole {
        let resumed = importer.resume().await;
        resumed.map_err(|reason| {
            let done = importer.tally.done(options.replaces);
            format!(
                "{done}, but some may stay paused: {reason}; fix that, and type 'cluster resume-import' on any node; do not repeat the import, since other actors already run"
            )
        })?;
    }
    importer.tally.check = lines.check;
    Ok(importer.tally)
}

/// Reads an export to its end without importing it, and returns why it is incomplete.
pub(crate) async fn find_gap(from: ExportReader<'_>) -> Option<String> {
    let mut lines = LineReader::new(from);
    // After an error, the import stops at the same line, and reports it.
    while lines.next_line().await.ok()?.is_some() {}
    lines.check.gap()
}

/// Reads an export to its end without importing it. Fails if an unreadable state of it would
/// replace a readable one.
pub(crate) async fn check_states(
    target: &ShellTarget,
    from: ExportReader<'_>,
) -> Result<(), String> {
    let mut lines = LineReader::new(from);
    let mut guard = StateGuard::new(target, ExistingStates::Fetched);
    let mut progress = Progress::new("checked", Some(target));
    // The import reports invalid lines and errors of the input.
    while let Ok(Some(batch)) = next_batch(&mut lines, &mut NamedLines::default()).await {
        batch
            .lines
            .iter()
            .for_each(|(_, saved)| progress.add(saved));
        guard.check(batch).await?;
    }
    guard.finish()
}

/// Parses the lines for one request. None at the end of the input.
async fn next_batch(
    lines: &mut LineReader<'_>,
    invalid: &mut NamedLines,
) -> Result<Option<ImportBatch>, String> {
    let texts = lines.next_batch().await?;
    if texts.is_empty() {
        return Ok(None);
    }
    let mut batch = ImportBatch {
        lines: Vec::new(),
        bytes: texts.iter().map(|actor| actor.text.len()).sum(),
    };
    let parse = |actor: ActorText| (actor.line, line::read(&actor.text, actor.line));
    let parsed = run_blocking(move || Vec::from_iter(texts.into_iter().map(parse))).await;
    for (number, saved) in parsed {
        match saved {
            Ok(saved) => batch.lines.push((LineName::Number(number), saved)),
            Err(reason) => invalid.add(LineName::Number(number), reason),
        }
    }
    Ok(Some(batch))
}

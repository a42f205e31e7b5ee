//! Reads the lines of a restore point: first to verify them, and then to carry out a plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Version;
use crate::node::admin::requests::backup::{Key, key_of};
use crate::saved::{Saved, SavedSendState};
use tokio::sync::mpsc;

use super::decision::{FoundContent, RestoreAction};
use super::options::RestoreOptions;
use super::plan::{RestorePlan, RestoreStep};
use super::survey::ClusterSurvey;
use crate::backup::import::{ExistingStates, ImportBatch, ImportOptions, Importer, StateGuard};
use crate::backup::progress::Progress;
use crate::backup::repository::{IndexEntry, PointReader};
use crate::node::admin::target::ShellTarget;
use crate::node::admin::text::output::warn;
use crate::util::blocking::run_blocking;

/// Checks all files that the restore may need, and that no unreadable state would replace a
/// readable one.
pub(super) async fn verify(
    target: &ShellTarget,
    reader: &Arc<PointReader>,
    survey: &ClusterSurvey,
    options: &RestoreOptions,
) -> Result<(), String> {
    let existing = match survey.is_incomplete && options.scope.is_recovery() {
        true => ExistingStates::AssumedReadable,
        false => ExistingStates::Fetched,
    };
    let may_replace = |key: Key| match survey.record(&key) {
        Some(found) => found.content == FoundContent::Different,
        None => survey.is_incomplete,
    };
    let mut guard = StateGuard::new(target, existing);
    let mut progress = Progress::of("verified");
    let check = async |mut batch: ImportBatch| {
        batch.lines.retain(|(_, saved)| {
            progress.add(saved);
            !options.allows_unreadable
                && key_of(&saved.actor_type, &saved.key).is_ok_and(may_replace)
        });
        guard.check(batch).await
    };
    let scope = options.scope.clone();
    read(
        reader,
        move |key, entry| scope.contains(key, Some(entry)),
        check,
    )
    .await?;
    guard.finish()
}

/// Removes and imports the actors of a plan. The caller resumes them through the returned importer.
pub(super) async fn apply<'a>(
    target: &'a ShellTarget,
    reader: &Arc<PointReader>,
    plan: &RestorePlan<'_>,
    options: &RestoreOptions,
    restore_epoch: Option<u64>,
) -> Result<Importer<'a>, String> {
    let options = ImportOptions {
        replaces: options.replaces || restore_epoch.is_some(),
        allows_incomplete: false,
        allows_unreadable: options.allows_unreadable,
        restore_epoch,
    };
    let mut importer = Importer::new(target, options, Progress::of("restored")).await;
    importer.begin().await?;
    // The removals come first, since they free memory.
    let mut removals = ImportBatch::default();
    let mut imported = BTreeSet::new();
    for (&key, step) in &plan.steps {
        if step.action.imports() {
            imported.insert(key.clone());
        } else if step.action != RestoreAction::Keep
            && let Some(full) = removals.push(removal(step))
        {
            importer.push(full).await?;
        }
    }
    importer.push(removals).await?;
    let import = async |batch| importer.push(batch).await;
    let pushed = read(reader, move |key, _| imported.contains(key), import).await;
    pushed.and(importer.drain().await)?;
    importer.tally.refusals().map_or(Ok(()), Err)?;
    importer.tally.warning().inspect(|warning| warn(warning));
    importer.sync().await?;
    Ok(importer)
}

/// A deleted actor without sends and high-water marks. Unlike a deletion, its import leaves only a
/// tombstone.
fn removal(step: &RestoreStep<'_>) -> Saved {
    let mut saved = Saved {
        actor_type: step.actor_type.to_owned(),
        key: step.key.to_owned(),
        // With any version, the import accepts a type that no node hosts.
        version: Version {
            generation: 1,
            number: 1,
        },
        content: Default::default(),
    };
    saved.content.send_state = Some(Box::new(SavedSendState {
        is_deleted: true,
        ..SavedSendState::default()
    }));
    saved
}

/// Passes the selected actors to `each`, while another thread reads the next batch.
async fn read(
    reader: &Arc<PointReader>,
    select: impl Fn(&Key, &IndexEntry) -> bool + Send + 'static,
    mut each: impl AsyncFnMut(ImportBatch) -> Result<(), String>,
) -> Result<(), String> {
    let (sender, mut batches) = mpsc::channel(1);
    let reader = Arc::clone(reader);
    let producer = run_blocking(move || {
        let send = |batch| {
            sender
                .blocking_send(batch)
                .map_err(|error| error.to_string())
        };
        let mut batch = ImportBatch::default();
        reader.read(&select, &mut |saved| batch.push(saved).map_or(Ok(()), send))?;
        send(batch)
    });
    let consumer = async move {
        while let Some(batch) = batches.recv().await {
            each(batch).await?;
        }
        Ok(())
    };
    let (consumed, produced) = tokio::join!(consumer, producer);
    consumed.and(produced)
}

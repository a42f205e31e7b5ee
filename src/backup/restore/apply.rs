//! Reads the lines of a restore point: first to verify them, and then to carry out a plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Version;
use crate::node::admin::requests::backup::{Key, key_of};
use crate::saved::{Saved, SavedSendState};
use tokio::sync::mpsc;

use super::decision::{FoundContent, RestoreAction};
use super::options::{NewerActors, RestoreOptions};
use super::plan::RestorePlan;
use super::survey::ClusterSurvey;
use crate::backup::import::{ExistingStates, ImportBatch, ImportOptions, Importer, StateGuard};
use crate::backup::progress::Progress;
use crate::backup::repository::{IndexEntry, PointReader};
use crate::node::admin::target::ShellTarget;
use crate::node::admin::text::output::warn;
use crate::util::blocking::run_blocking;

/// Checks all files that the restore may need, that its actors have their pages, and that no
/// unreadable state would replace a readable one.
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
        for (_, saved) in batch.lines.iter().filter(|_| !options.allows_unreadable) {
            let checked = reader.check_pages(saved);
            checked.map_err(|reason| format!("{reason}; or add --allow-unreadable"))?;
        }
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

/// Removes and imports the actors of a plan. The caller ends their pause through the importer.
pub(super) async fn apply<'a>(
    target: &'a ShellTarget,
    reader: &Arc<PointReader>,
    plan: &RestorePlan<'_>,
    options: &RestoreOptions,
    restore_epoch: Option<u64>,
) -> Result<Importer<'a>, String> {
    let removes_newer = options.newer == Some(NewerActors::Remove);
    let options = ImportOptions {
        replaces: options.replaces || removes_newer || restore_epoch.is_some(),
        allows_incomplete: false,
        allows_unreadable: options.allows_unreadable,
        restore_epoch,
    };
    let mut importer = Importer::new(target, options, Progress::of("restored")).await;
    importer.begin().await?;
    // The removals come first, since they free memory.
    let steps = plan.steps.iter();
    let imported: BTreeSet<Key> = steps
        .filter(|(_, step)| step.action.imports())
        .map(|(key, _)| (*key).clone())
        .collect();
    let removed = plan
        .steps
        .values()
        .filter(|step| !step.action.imports() && step.action != RestoreAction::Keep);
    push_removals(
        &mut importer,
        removed.map(|step| (step.actor_type, step.key)),
    )
    .await?;
    let import = async |batch| importer.push(batch).await;
    let pushed = read(reader, move |key, _| imported.contains(key), import).await;
    pushed.and(importer.drain().await)?;
    importer.tally.warning().inspect(|warning| warn(warning));
    confirm(&mut importer).await?;
    Ok(importer)
}

/// Removes further actors, each with its type and its key.
pub(super) async fn remove(
    importer: &mut Importer<'_>,
    actors: &[(String, String)],
) -> Result<(), String> {
    push_removals(
        importer,
        actors
            .iter()
            .map(|(actor_type, key)| (&**actor_type, &**key)),
    )
    .await?;
    importer.drain().await?;
    confirm(importer).await
}

async fn push_removals<'a>(
    importer: &mut Importer<'_>,
    actors: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), String> {
    let mut batch = ImportBatch::default();
    for (actor_type, key) in actors {
        if let Some(full) = batch.push(removal(actor_type, key)) {
            importer.push(full).await?;
        }
    }
    importer.push(batch).await
}

/// Fails unless all lines were accepted, and are durable.
async fn confirm(importer: &mut Importer<'_>) -> Result<(), String> {
    importer.tally.refusals().map_or(Ok(()), Err)?;
    importer.sync().await
}

/// A deleted actor without sends and high-water marks. Unlike a deletion, its import leaves only a
/// tombstone.
fn removal(actor_type: &str, key: &str) -> Saved {
    let mut saved = Saved {
        actor_type: actor_type.to_owned(),
        key: key.to_owned(),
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

//! The steps of an erasure that rewrite the files of a member's store, and that list or delete its
//! crash files and the stores that it has set aside.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use crate::crash_file;
use crate::node::admin::question::Answer;
use crate::protocol::engine::{Engine, SlotInfo};
use crate::protocol::stub::Stub;
use crate::storage::{delete_durably, delete_store, set_aside_stores};

use super::waiter::StepWaiter;
use super::walk::RecordWalk;
use crate::runtime::disk_writer::rewrites::RewriteProgress;
use crate::runtime::disk_writer::{DiskWriter, WriterCommand};
use crate::runtime::shared::Shared;
use crate::util::blocking::run_blocking;

/// Rewrites the log, and each value file that has any obsolete bytes.
pub(super) async fn rewrite(shared: &Shared, waiter: &mut StepWaiter<'_>) -> Result<(), String> {
    let Some(writer) = shared.disk.writer() else {
        return Ok(());
    };
    let mut current_bytes = BTreeMap::new();
    let mut walk = RecordWalk::of_all(shared).await?;
    let exact_stub = |_: &Engine, slot: SlotInfo<'_>| Stub::read(slot.data).filter(Stub::is_exact);
    while let Some(stubs) = walk.next(shared, exact_stub).await? {
        for stub in stubs {
            *current_bytes.entry(stub.file).or_default() += u64::from(stub.len);
        }
    }
    let (progress_tx, progress) = watch::channel(RewriteProgress::Log);
    writer.send(WriterCommand::Rewrite(current_bytes, progress_tx));
    loop {
        let has_ended = progress.has_changed().is_err();
        let report = match *progress.borrow() {
            RewriteProgress::Done => return Ok(()),
            _ if has_ended => {
                return Err(
                    "its store was replaced, or a file could not be deleted; see its log"
                        .to_owned(),
                );
            }
            RewriteProgress::ValueFiles(count) => format!("rewrites value files; left: {count}"),
            RewriteProgress::Log => "compacts its log".to_owned(),
            RewriteProgress::PreviousStores => {
                "waits until its previous store is deleted, which after a loss needs 'cluster accept-loss'"
                    .to_owned()
            }
        };
        let obstacle = obstacle(shared, writer).map(|text| format!(" ({text})"));
        waiter.pause(report + &obstacle.unwrap_or_default()).await?;
    }
}

/// Lists the crash files, and the stores that were set aside.
pub(super) async fn list_old(shared: &Arc<Shared>) -> Answer {
    blocking(shared, |shared| {
        let paths = [crash_files(shared)?, stores_set_aside(shared)?].concat();
        let line = |path: &PathBuf| {
            format!(
                "kept {}: 'cluster erase --delete-old' deletes it",
                path.display()
            )
        };
        Ok(paths.iter().map(line).collect())
    })
    .await
}

/// Deletes the files of [`list_old`], and lists them. Crash files from after `until_ms` stay, since
/// the operator cannot have seen them.
pub(super) async fn delete_old(
    shared: &Arc<Shared>,
    waiter: &mut StepWaiter<'_>,
    until_ms: u64,
) -> Answer {
    check_no_loss(shared)?;
    waiter.report("deletes crash files, and stores that were set aside".to_owned())?;
    let deleted = blocking(shared, move |shared| {
        let mut paths = crash_files(shared)?;
        paths.retain(|path| crash_file::time_of(path) <= Some(until_ms));
        for path in &paths {
            delete_durably(path).map_err(|error| format!("{error}; fix that"))?;
        }
        if let Some(writer) = shared.disk.writer() {
            for store in stores_set_aside(shared)? {
                check_no_loss(shared)?;
                let deleted = delete_store(writer.store_dir(), &store);
                deleted.map_err(|error| format!("{error}; delete it by hand"))?;
                paths.push(store);
            }
        }
        let line = |path: &PathBuf| format!("deleted {}", path.display());
        Ok(paths.iter().map(line).collect())
    });
    Ok([deleted.await?, list_old(shared).await?].concat())
}

/// Checks that no old store may be needed.
pub(super) fn check_no_loss(shared: &Shared) -> Result<(), String> {
    match shared.members.info().possible_loss.is_empty() {
        true => Ok(()),
        false => Err("there is a possible loss, and old stores may have the only copy of some actors; recover those and type 'cluster accept-loss', or omit --delete-old".to_owned()),
    }
}

/// Why a rewrite may make no progress.
fn obstacle(shared: &Shared, writer: &DiskWriter) -> Option<&'static str> {
    let values = writer.values();
    if writer.trouble().is_some() || values.error.is_some() || !shared.disk.failed().is_empty() {
        Some("a disk accepts no writes: see 'view' and 'alarm list'")
    } else if shared.offload_counts().damaged > 0 {
        Some("damaged records keep their files: see 'unreadable list'")
    } else if values.capacity == Some(0) {
        Some("its disk is short of space")
    } else {
        None
    }
}

/// Lists the crash files even if they are disabled, since an earlier run may have left some.
fn crash_files(shared: &Shared) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    if let Some(data) = &shared.config.data {
        for dir in [crash_file::CRASHES, crash_file::QUARANTINE].map(|name| data.join(name)) {
            let failed = |error| format!("cannot read {}: {error}; fix that", dir.display());
            files.extend(crash_file::list(&dir).map_err(failed)?);
        }
    }
    Ok(files)
}

fn stores_set_aside(shared: &Shared) -> Result<Vec<PathBuf>, String> {
    let Some(writer) = shared.disk.writer() else {
        return Ok(Vec::new());
    };
    set_aside_stores(writer.store_dir()).map_err(|error| format!("{error}; fix that"))
}

async fn blocking(
    shared: &Arc<Shared>,
    work: impl FnOnce(&Shared) -> Answer + Send + 'static,
) -> Answer {
    let shared = Arc::clone(shared);
    run_blocking(move || work(&shared)).await
}

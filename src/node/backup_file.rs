//! Keeps the status of the backups in the data directory. So a repository that is gone after a
//! restart of all machines is missed, like one that vanishes while they run.
//!
//! The file has the time of its writing and a `BackupStatus`, as a ping has it. It is only a
//! memory aid: a node that cannot read it learns the status from its peers and from the commands.

use std::convert::Infallible;
use std::fs::{self, OpenOptions};
use std::future::pending;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;

use crate::log::debug;
use crate::protocol::codec;
use crate::protocol::load::BackupStatus;
use crate::runtime::shared::Shared;
use crate::saved::serialize;
use crate::util::blocking::run_blocking;
use crate::util::clock;
use crate::util::sync::lock;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Loads the status, and then saves each new revision, until the future is dropped.
pub(super) async fn keep(shared: &Shared) -> Infallible {
    let Some(data) = &shared.config.data else {
        pending().await
    };
    let path = data.join(format!("{}.repo", shared.name));
    let tracker = &shared.stats.backup_status;
    let file = path.clone();
    let bytes = run_blocking(|| fs::read(file)).await.unwrap_or_default();
    if let Ok((saved_ms, status)) = codec::read::<(u64, BackupStatus)>(&bytes) {
        let age_ms = clock::now_ms().saturating_sub(saved_ms);
        lock(tracker).load(status, age_ms, shared.lease.now());
    }
    let mut saved = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let status = lock(tracker).status(shared.lease.now());
        let Some(status) = status.filter(|status| saved != Some(without_ages(status))) else {
            continue;
        };
        let (file, bytes) = (path.clone(), serialize(&(clock::now_ms(), &status)));
        match run_blocking(move || replace(&file, &bytes)).await {
            Ok(()) => saved = Some(without_ages(&status)),
            // A disk that fails has its own alarm.
            Err(error) => debug!(node = %shared.name, "{} is not written: {error}", path.display()),
        }
    }
}

fn without_ages(status: &BackupStatus) -> BackupStatus {
    let mut status = status.clone();
    for repository in &mut status.repositories {
        repository.age_ms = 0;
    }
    status
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    let mut options = OpenOptions::new();
    let mut file = options
        .create(true)
        .write(true)
        .truncate(true)
        .mode(0o600)
        .open(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(draft, path)
}

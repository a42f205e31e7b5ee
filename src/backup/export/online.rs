//! Writes all actors of the cluster as lines of JSON. While nodes are missing, the export is still
//! written, and its trailer names them.

use std::collections::BTreeSet;
use std::mem;

use crate::node::admin::requests::backup::{BackupReply, BackupRequest};
use crate::node::admin::requests::transfer::{TransferReply, TransferRequest};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::output::Output;
use crate::backup::client::{TransferClient, unexpected};
use crate::backup::format::trailer::Trailer;
use crate::node::admin::target::ShellTarget;
use crate::util::blocking::run_blocking;

/// Writes all actors, and returns the trailer. It flushes after each page.
pub(crate) async fn write_all(
    target: &ShellTarget,
    to: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<Trailer, String> {
    let (mut client, mut output) = (
        TransferClient::new(target),
        Output::new(Vec::new(), Some(target)),
    );
    let (mut from, mut all_missing) = (None, BTreeSet::new());
    loop {
        let request = TransferRequest::export(from);
        let (actors, next) = match client.send(&request).await? {
            TransferReply::Exported {
                actors,
                next,
                missing,
            } => {
                all_missing.extend(missing);
                (actors, next)
            }
            TransferReply::Later(reason) => {
                client.pause(reason).await?;
                continue;
            }
            _ => return Err(unexpected()),
        };
        client.record_progress();
        output = run_blocking(move || {
            let pushed = actors.into_iter().try_for_each(|it| output.push(it));
            pushed.map(|()| output)
        })
        .await?;
        from = next;
        if from.is_none() {
            let end = output.finish(all_missing)?;
            return write(&mut output, to).await.map(|()| end);
        }
        write(&mut output, to).await?;
    }
}

/// Why even a complete export of this cluster may be wrong.
pub(crate) async fn cluster_doubt(target: &ShellTarget) -> Option<&'static str> {
    let request = TransferRequest::Backup(BackupRequest::Describe);
    let reply = TransferClient::new(target).send(&request).await;
    let Ok(TransferReply::Backup(BackupReply::Cluster(cluster))) = reply else {
        return None;
    };
    if cluster.restoring_since.is_some() {
        return Some(
            "the cluster is in restore mode, so the export may mix restored actors with others; \
             export again after the restore",
        );
    }
    cluster.has_possible_loss.then_some(
        "the cluster reports a possible loss, so actors may be missing or outdated; keep your \
         earlier exports, and see 'alarm list'",
    )
}

/// Moves the buffered lines to their destination.
async fn write(
    output: &mut Output<Vec<u8>>,
    to: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<(), String> {
    let lines = mem::take(output.flush()?);
    let written = async { to.write_all(&lines).await.and(to.flush().await) };
    written.await.map_err(|error| error.to_string())
}

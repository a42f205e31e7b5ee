//! Export and import as functions of [`Node`], for a program with a `main` of its own.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use super::export::online;
use super::import;
use super::progress::counted_actors;
use crate::node::Node;
use crate::node::admin::target::ShellTarget;

/// The result of [`Node::import`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ImportCounts {
    /// How many actors were created.
    pub created: u64,
    /// How many actors existed already.
    pub existed: u64,
    /// How many of the created or replaced actors have something that this release
    /// [cannot read](Node::unreadable).
    pub unreadable: u64,
}

/// Why an export or an import has failed. The text says how far it came, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TransferError(String);

impl Node {
    /// Writes all actors of the cluster as lines of JSON, while the cluster serves, and returns
    /// their number. See [backup](crate::guide::backup#export-to-a-file). Needs the feature
    /// `app`.
    ///
    /// Each actor is exported as it was at some moment during the export, so the export is not a
    /// snapshot of all actors at one moment. But it is consistent with
    /// [sends](crate::Context::send): they pause meanwhile, and those under way are exported.
    /// The writer is flushed, but not fsynced.
    ///
    /// Use a fast writer. No page of events or rows is archived during the pause, so a busy actor
    /// can fill its outbox. The pause lapses 30 seconds after the last request, and at a cold start
    /// or a possible loss. The export then fails if an exported actor has ever sent or received a
    /// send. That check can miss the first sends of a cluster, if their sender deletes itself.
    ///
    /// ```no_run
    /// # async fn run(node: statekeeper::Node) -> Result<(), statekeeper::BoxError> {
    /// let mut file = tokio::fs::File::create("all.jsonl").await?;
    /// node.export(&mut file).await?;
    /// file.sync_all().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The writer fails, or the cluster does not serve. Or nodes are missing: then the output has
    /// the other actors, and is marked as incomplete. Or actors use sends, and the writer blocks
    /// for 30 seconds.
    #[doc(alias = "backup")]
    pub async fn export(
        &self,
        mut to: impl AsyncWrite + Send + Unpin,
    ) -> Result<u64, TransferError> {
        let end = Box::pin(online::write_all(&self.as_target(), &mut to)).await;
        let end = end.map_err(|why| {
            TransferError(format!(
                "the export is not whole: {why}; fix that, and export again"
            ))
        })?;
        match end.gap("start them, and export again") {
            None => Ok(end.count),
            Some(gap) => Err(TransferError(format!(
                "exported {}, but the export is incomplete: {gap}",
                counted_actors(end.count)
            ))),
        }
    }

    /// Creates the actors of an [export](Self::export), and leaves those alone that exist. So an
    /// interrupted import can be repeated, until clients return: later it would revive deleted
    /// actors. Needs the feature `app`.
    ///
    /// - No handler runs, not even `init`. If an actor has several lines, the first one wins.
    /// - Timers, sends and jobs are paused until all lines are durable, also across restarts. Calls
    ///   and casts are handled meanwhile, so keep the clients away. Then an overdue timer fires at
    ///   once, and a repeating one at its next tick.
    /// - A send takes effect exactly once only if its sender and its receiver come from the same
    ///   export. Remove `sends` from a line to drop them. A deleted sender stops existing some time
    ///   after its sends have arrived, and an import after that repeats them.
    /// - Events keep their positions. Start their readers afterwards, or they are told that the
    ///   missing pages were dropped. An imported page that its actor does not have is deleted, so
    ///   an import of only the pages removes those of lost actors.
    /// - Versions continue from those of this cluster. Call ids are not restored.
    /// - An exported actor is imported even if this release [cannot read](Self::unreadable) it.
    /// - If another node is lost meanwhile, some new actors may be counted as existing.
    ///
    /// # Errors
    /// The reader fails, or the cluster does not serve. Or some lines are invalid, or the export is
    /// incomplete: then all valid lines have been imported, but their timers, sends and jobs stay
    /// [paused](crate::guide::recovery#import-a-file).
    ///
    /// If the error says not to repeat the import, give the line `cluster resume-import` to
    /// [`reply`](Self::reply). Do so too if a power loss right after the import raises the alarm
    /// `import_paused`, or if the process has died after it logged `all lines of an import have
    /// arrived`.
    #[doc(alias = "restore")]
    pub async fn import(
        &self,
        mut from: impl AsyncRead + Send + Unpin,
    ) -> Result<ImportCounts, TransferError> {
        Box::pin(self.import_lines(&mut from, false)).await
    }

    /// Like [`import`](Self::import), but an actor that exists gets the state, tables, timers,
    /// sends, jobs and events of the export. If it has several lines, the last one wins.
    /// Needs the feature `app`.
    ///
    /// First stop the clients, and wait until no send has been under way for ten seconds. Otherwise
    /// such a send can still change a replaced actor. So can the casts and calls of timers that are
    /// not replaced yet. A repetition fires the timers again.
    ///
    /// A line discards the record of a [damaged](crate::guide::disks#damage) actor for good,
    /// even if the line is then refused as invalid. So first try to get its value file back.
    ///
    /// # Errors
    /// As for [`import`](Self::import). A line is also invalid if its state is unreadable at a
    /// known schema version, and would replace a readable one. To import it, delete that actor.
    pub async fn import_replacing(
        &self,
        mut from: impl AsyncRead + Send + Unpin,
    ) -> Result<ImportCounts, TransferError> {
        Box::pin(self.import_lines(&mut from, true)).await
    }

    async fn import_lines(
        &self,
        from: &mut (dyn AsyncRead + Send + Unpin),
        replaces: bool,
    ) -> Result<ImportCounts, TransferError> {
        let options = import::ImportOptions {
            replaces,
            ..Default::default()
        };
        let tally = import::read_all(&self.as_target(), from, options).await;
        let tally = tally.map_err(TransferError)?;
        let gap = tally.check.gap().map(|gap| {
            format!("the input is incomplete: {gap}; import a complete export to get the rest")
        });
        let errors = [tally.refusals(), gap, tally.paused()];
        let errors = Vec::from_iter(errors.into_iter().flatten());
        let (created, existed) = (tally.new, tally.existed);
        match errors.is_empty() {
            true => Ok(ImportCounts {
                created,
                existed,
                unreadable: tally.unreadable.count,
            }),
            false => Err(TransferError(format!(
                "{created} actors were created, and {existed} existed; {}",
                errors.join("; ")
            ))),
        }
    }

    fn as_target(&self) -> ShellTarget {
        ShellTarget::Local(self.clone(), Arc::default())
    }
}

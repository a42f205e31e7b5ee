//! Imports batches of actors from any source, several at a time.

use std::collections::HashSet;

use crate::Version;
use crate::node::admin::requests::transfer::TransferRequest;
use crate::saved::{PAGE_TYPES, Saved};
use tokio::task::{JoinError, JoinSet};

use super::batch::{ImportBatch, end_all, import_batch, sync};
use super::reader::BATCH_BYTES;
use super::tally::ImportTally;
use crate::backup::client::TransferClient;
use crate::backup::progress::Progress;
use crate::node::admin::target::ShellTarget;

/// A further batch is sent while those in flight weigh less than this. Each actor weighs more than
/// its line, since the node activates it.
const IN_FLIGHT_BYTES: usize = 5 * BATCH_BYTES;
const ACTOR_BYTES: usize = 2 << 10;

/// On a small node, this fraction of its memory budget replaces [`IN_FLIGHT_BYTES`]. The share is
/// small, since the node holds each batch in several encodings.
const IN_FLIGHT_SHARE: usize = 256;

/// The options of an import.
#[derive(Clone, Copy, Default)]
pub(crate) struct ImportOptions {
    pub(crate) replaces: bool,
    /// Whether the actors resume although the input is incomplete.
    pub(crate) allows_incomplete: bool,
    /// Whether an unreadable state may replace a readable one.
    pub(crate) allows_unreadable: bool,
    /// The epoch in which the caller got restore mode. None outside that mode.
    pub(crate) restore_epoch: Option<u64>,
}

/// One import. Its steps are `begin`, `push` for each batch, `drain`, `sync`, and `resume` or
/// `hold`.
pub(crate) struct Importer<'a> {
    target: &'a ShellTarget,
    client: TransferClient<'a>,
    options: ImportOptions,
    progress: Progress,
    /// The epoch in which the import began. None if it does not wait for the disks.
    since: Option<u64>,
    in_flight: BatchesInFlight,
    in_flight_bytes_max: usize,
    pub(crate) tally: ImportTally,
}

/// The batches in flight. No two have a line of the same actor, so such lines keep their order.
#[derive(Default)]
struct BatchesInFlight {
    tasks: JoinSet<EndedBatch>,
    keys: HashSet<String>,
    bytes: usize,
    /// Whether a batch has ended.
    has_begun: bool,
}

struct EndedBatch {
    keys: Vec<String>,
    bytes: usize,
    tally: ImportTally,
    result: Result<(), String>,
}

impl<'a> Importer<'a> {
    pub(crate) async fn new(
        target: &'a ShellTarget,
        options: ImportOptions,
        progress: Progress,
    ) -> Self {
        let client = TransferClient::new(target);
        let budget = client.memory_max().await.unwrap_or(usize::MAX);
        Self {
            target,
            client,
            options,
            progress,
            since: None,
            in_flight: BatchesInFlight::default(),
            in_flight_bytes_max: (budget / IN_FLIGHT_SHARE).clamp(1, IN_FLIGHT_BYTES),
            tally: ImportTally::default(),
        }
    }

    pub(crate) async fn begin(&mut self) -> Result<(), String> {
        // The end of restore mode waits for the disks.
        if self.options.restore_epoch.is_some() {
            self.in_flight.has_begun = true;
            return Ok(());
        }
        self.since = Some(sync(&mut self.client, TransferRequest::Begin).await?);
        Ok(())
    }

    /// Sends a batch, as soon as there is capacity for it.
    pub(crate) async fn push(&mut self, batch: ImportBatch) -> Result<(), String> {
        let mut open = batch.lines;
        let bytes = batch.bytes + open.len() * ACTOR_BYTES;
        open.iter_mut().for_each(|(_, saved)| self.prepare(saved));
        let in_flight = &mut self.in_flight;
        let keys = Vec::from_iter(open.iter().map(|(_, saved)| saved.key.clone()));
        // The first batch goes alone, with its short retry timeout.
        while in_flight.bytes >= self.in_flight_bytes_max
            || !in_flight.has_begun && !in_flight.tasks.is_empty()
            || keys.iter().any(|key| in_flight.keys.contains(key))
        {
            in_flight.end_next(&mut self.tally).await?;
        }
        let has_begun = in_flight.has_begun;
        in_flight.keys.extend(keys.iter().cloned());
        in_flight.bytes += bytes;
        let target = self.target.clone();
        let replaces = self.options.replaces;
        in_flight.tasks.spawn(async move {
            let mut client = TransferClient::new(&target);
            if has_begun {
                client.record_progress();
            }
            let mut tally = ImportTally::default();
            let result = import_batch(&mut client, open, replaces, &mut tally).await;
            EndedBatch {
                keys,
                bytes,
                tally,
                result,
            }
        });
        Ok(())
    }

    /// Waits for the outcomes of all batches.
    pub(crate) async fn drain(&mut self) -> Result<(), String> {
        while self.in_flight.end_next(&mut self.tally).await? {}
        self.client.record_progress();
        Ok(())
    }

    /// Waits until the actors are durable, if some are paused.
    pub(crate) async fn sync(&mut self) -> Result<(), String> {
        if let Some(since) = self.since.filter(|_| self.tally.has_paused) {
            sync(&mut self.client, TransferRequest::Sync(since)).await?;
        }
        Ok(())
    }

    pub(crate) async fn resume(&mut self) -> Result<(), String> {
        let request = |actors| TransferRequest::Resume { actors };
        end_all(&mut self.client, &mut self.tally.to_resume, request).await?;
        self.tally.has_paused = false;
        Ok(())
    }

    /// Like [`resume`](Self::resume), but the actors with timers, sends or jobs stay paused.
    /// Returns their number. Unless the cluster `can_hold`, only the pages resume.
    pub(crate) async fn hold(&mut self, can_hold: bool) -> Result<u64, String> {
        let paused = &mut self.tally.to_resume;
        if can_hold {
            return end_all(&mut self.client, paused, |actors| TransferRequest::Hold {
                actors,
            })
            .await;
        }
        let actors = paused.extract_if(.., |(actor_type, _)| !PAGE_TYPES.contains(&&**actor_type));
        let count = actors.count() as u64;
        self.resume().await.map(|()| count)
    }

    fn prepare(&mut self, saved: &mut Saved) {
        let options = self.options;
        let content = &mut saved.content;
        let has_work = content.has_timers()
            || content
                .histories()
                .any(|history| !history.segments.is_empty())
            || content.send_state.is_some()
            || !content.jobs.is_empty()
            || !content.dead_letters.is_empty();
        // Outside restore mode, an actor that is not replaced yet may send to any that is.
        content.is_paused = has_work || options.replaces && options.restore_epoch.is_none();
        self.tally.has_paused |= content.is_paused;
        // Only an export writes `version`. Elsewhere, an unreadable value is a mistake.
        content.keeps_unreadable = saved.version != Version::default();
        content.allows_unreadable = options.allows_unreadable;
        content.restore_epoch = options.restore_epoch;
        self.progress.add(saved);
    }
}

impl BatchesInFlight {
    /// Waits for the end of a batch, and adds its outcomes. Returns false if none is in flight.
    async fn end_next(&mut self, tally: &mut ImportTally) -> Result<bool, String> {
        let Some(ended) = self.tasks.join_next().await else {
            return Ok(false);
        };
        let result = self.add_outcomes(ended, tally);
        // An error says how many actors have arrived, so it waits for the other batches.
        while result.is_err()
            && let Some(ended) = self.tasks.join_next().await
        {
            let _ = self.add_outcomes(ended, tally);
        }
        result.map(|()| true)
    }

    fn add_outcomes(
        &mut self,
        ended: Result<EndedBatch, JoinError>,
        tally: &mut ImportTally,
    ) -> Result<(), String> {
        let ended = ended.map_err(|error| error.to_string())?;
        self.bytes -= ended.bytes;
        self.has_begun = true;
        for key in &ended.keys {
            self.keys.remove(key);
        }
        tally.new += ended.tally.new;
        tally.existed += ended.tally.existed;
        tally.refused.merge(ended.tally.refused);
        tally.unreadable.merge(ended.tally.unreadable);
        tally.to_resume.extend(ended.tally.to_resume);
        ended.result
    }
}

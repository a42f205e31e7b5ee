//! Sends the actors of an export to the cluster. A bad line does not stop the others. Existing
//! actors are left alone, so the import is idempotent, and an interrupted one can simply be
//! repeated.
//!
//! Imported timers, sends and jobs are paused until all lines are durable: see
//! `protocol/src/shard/import_pause.rs`.

use std::collections::HashSet;

use statekeeper::Version;
use statekeeper::export::{
    BATCH_ACTORS_MAX, Imported, NOT_UNDERSTOOD, PAGE_TYPES, Saved, TransferReply, TransferRequest,
};
use tokio::task::{JoinError, JoinSet};

use super::client::{TransferClient, run_blocking, unexpected};
use super::line;
use super::noun::ActorNoun;
use super::progress::Progress;
use super::reader::{BATCH_BYTES, ExportReader, LineReader};
use super::split::ActorText;
use super::trailer::CompletenessCheck;
use crate::app::target::ShellTarget;

/// A further batch is sent while those in flight weigh less than this. Each actor weighs more than
/// its line, since the node activates it.
const IN_FLIGHT_BYTES: usize = 5 * BATCH_BYTES;
const ACTOR_BYTES: usize = 2 << 10;

/// On a small node, this fraction of its memory budget replaces [`IN_FLIGHT_BYTES`]. The share is
/// small, since the node holds each batch in several encodings.
const IN_FLIGHT_SHARE: usize = 256;

/// How many bad lines are reported individually.
const NAMED_MAX: usize = 3;

/// The number of a line, from 1.
type Number = u64;

/// The outcomes of the lines of an import.
#[derive(Default)]
pub(crate) struct ImportTally {
    pub(crate) new: u64,
    pub(crate) existed: u64,
    refused: NamedLines,
    /// The lines that were imported with something that the nodes cannot read.
    pub(crate) unreadable: NamedLines,
    /// Whether an actor may have been paused, and is not resumed yet.
    has_paused: bool,
    /// The type and the key of each actor that this import or an earlier one may have paused, and
    /// of each page that is still to be checked.
    to_resume: Vec<(String, String)>,
    /// Whether the input was a complete export.
    pub(crate) check: CompletenessCheck,
}

/// A count of lines, and the first of them with their reasons.
#[derive(Default)]
pub(crate) struct NamedLines {
    pub(crate) count: u64,
    named: Vec<(Number, String)>,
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

/// Imports all lines. An error means that the import was interrupted, and says how far it came.
/// `allows_incomplete`: whether the actors resume although the input is incomplete.
pub(crate) async fn read_all(
    place: &ShellTarget,
    noun: ActorNoun,
    from: ExportReader<'_>,
    replaces: bool,
    allows_incomplete: bool,
) -> Result<ImportTally, String> {
    let (mut client, mut lines) = (TransferClient::new(place), LineReader::new(from));
    let mut tally = ImportTally::default();
    let import = async {
        let since = match sync(&mut client, TransferRequest::Begin).await {
            // A node of release 0.2.17 cannot wait for the disks.
            Err(reason) if reason == NOT_UNDERSTOOD => None,
            begun => Some(begun?),
        };
        import_all(
            place,
            &mut lines,
            replaces,
            &mut tally,
            Progress::new("read", noun, Some(place)),
        )
        .await?;
        client.record_progress();
        tally.check = std::mem::take(&mut lines.check);
        let is_whole =
            tally.refused.count == 0 && (allows_incomplete || tally.check.gap().is_none());
        if let Some(since) = since.filter(|_| is_whole && tally.has_paused) {
            sync(&mut client, TransferRequest::Sync(since)).await?;
        }
        Ok::<_, String>(is_whole)
    };
    let is_whole = import.await.map_err(|reason| {
        let done = tally.done(noun, replaces);
        let paused = tally.paused().map(|it| format!("; {it}"));
        let paused = paused.unwrap_or_default();
        format!(
            "the import was interrupted: {reason}; so far {done}, and some more may have arrived{paused}; fix that, and the same command does the rest"
        )
    })?;
    if is_whole {
        let resumed = resume_all(&mut client, &mut tally.to_resume).await;
        resumed.map_err(|reason| {
            let done = tally.done(noun, replaces);
            format!(
                "{done}, but some may stay paused: {reason}; fix that, and type 'resume_imported' on any node; do not repeat the import, since other actors already run"
            )
        })?;
        tally.has_paused = false;
    }
    Ok(tally)
}

/// Reads an export to its end without importing it, and returns why it is incomplete.
pub(crate) async fn find_gap(from: ExportReader<'_>) -> Option<String> {
    let mut lines = LineReader::new(from);
    // After an error, the import stops at the same line, and reports it.
    while lines.next_line().await.ok()?.is_some() {}
    lines.check.gap()
}

/// Repeats a request until its reply is [`TransferReply::Synced`], and returns that epoch.
async fn sync(client: &mut TransferClient<'_>, request: TransferRequest) -> Result<u64, String> {
    loop {
        match client.send(&request).await? {
            TransferReply::Synced(epoch) => return Ok(epoch),
            TransferReply::Later(reason) => client.pause(reason).await?,
            _ => return Err(unexpected()),
        }
    }
}

async fn import_all(
    place: &ShellTarget,
    lines: &mut LineReader<'_>,
    replaces: bool,
    tally: &mut ImportTally,
    mut progress: Progress,
) -> Result<(), String> {
    let budget = TransferClient::new(place).memory_max().await;
    let bytes_max = (budget.unwrap_or(usize::MAX) / IN_FLIGHT_SHARE).clamp(1, IN_FLIGHT_BYTES);
    let mut in_flight = BatchesInFlight::default();
    loop {
        let batch = match lines.next_batch().await {
            Ok(batch) if !batch.is_empty() => batch,
            end => {
                while in_flight.end_next(tally).await? {}
                return end.map(drop);
            }
        };
        let bytes = batch
            .iter()
            .map(|actor| actor.text.len() + ACTOR_BYTES)
            .sum();
        let parse = |it: ActorText| (it.line, line::read(&it.text, it.line));
        let read = run_blocking(move || Vec::from_iter(batch.into_iter().map(parse))).await;
        let mut open = Vec::new();
        for (number, saved) in read {
            match saved {
                Ok(mut saved) => {
                    let content = &mut saved.content;
                    let has_work = content.has_timers()
                        || content
                            .history
                            .as_ref()
                            .is_some_and(|it| !it.segments.is_empty())
                        || content.send_state.is_some()
                        || !content.jobs.is_empty();
                    // An actor that is not replaced yet may send to any that is.
                    content.is_paused = has_work || replaces;
                    tally.has_paused |= content.is_paused;
                    // Only an export writes `version`. Elsewhere, an unreadable value is a mistake.
                    content.keeps_unreadable = saved.version != Version::default();
                    progress.add(&saved);
                    open.push((number, saved));
                }
                Err(reason) => tally.refused.add(number, reason),
            }
        }
        let keys = Vec::from_iter(open.iter().map(|(_, saved)| saved.key.clone()));
        // The first batch goes alone, with its short retry timeout.
        while in_flight.bytes >= bytes_max
            || !in_flight.has_begun && !in_flight.tasks.is_empty()
            || keys.iter().any(|key| in_flight.keys.contains(key))
        {
            in_flight.end_next(tally).await?;
        }
        let has_begun = in_flight.has_begun;
        in_flight.keys.extend(keys.iter().cloned());
        in_flight.bytes += bytes;
        let place = place.clone();
        in_flight.tasks.spawn(async move {
            let mut client = TransferClient::new(&place);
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
    }
}

/// Sends actors to the node until each has an outcome.
async fn import_batch(
    client: &mut TransferClient<'_>,
    mut open: Vec<(Number, Saved)>,
    replaces: bool,
    tally: &mut ImportTally,
) -> Result<(), String> {
    while !open.is_empty() {
        let before = open.len();
        let later = send_batch(client, &mut open, replaces, tally).await?;
        if open.len() < before {
            client.record_progress();
        }
        if let Some(reason) = later {
            client.pause(reason).await?;
        }
    }
    Ok(())
}

/// Sends actors to the node. Those that need a retry stay in `open`, and the reason for one of them
/// is returned.
async fn send_batch(
    client: &TransferClient<'_>,
    open: &mut Vec<(Number, Saved)>,
    replaces: bool,
    tally: &mut ImportTally,
) -> Result<Option<String>, String> {
    let actors = open.iter().map(|(_, saved)| saved.clone()).collect();
    let mut contents = open.iter().map(|(_, it)| &it.content);
    let request = if contents.clone().any(|it| it.history.is_some()) {
        TransferRequest::ImportWithEvents { actors, replaces }
    } else if contents.clone().any(|it| !it.jobs.is_empty()) {
        TransferRequest::ImportWithJobs { actors, replaces }
    } else if contents.any(|it| it.send_state.is_some()) {
        TransferRequest::ImportWithSends { actors, replaces }
    } else {
        TransferRequest::Import { actors, replaces }
    };
    let outcomes = match client.send(&request).await? {
        TransferReply::Imported(outcomes) if outcomes.len() == open.len() => outcomes,
        TransferReply::Later(reason) => return Ok(Some(reason)),
        _ => return Err(unexpected()),
    };
    let mut later = None;
    for ((number, saved), outcome) in std::mem::take(open).into_iter().zip(outcomes) {
        let outcome = match outcome {
            Imported::Unreadable { existed, reason } => {
                tally.unreadable.add(number, reason);
                if existed {
                    Imported::Existed
                } else {
                    Imported::New
                }
            }
            other => other,
        };
        let needs_resume = saved.content.is_paused || PAGE_TYPES.contains(&&*saved.actor_type);
        // An earlier import may have paused an actor that exists.
        if outcome == Imported::Existed || outcome == Imported::New && needs_resume {
            let actor = (saved.actor_type.clone(), saved.key.clone());
            tally.to_resume.push(actor);
        }
        match outcome {
            Imported::New | Imported::Unreadable { .. } => tally.new += 1,
            Imported::Existed => tally.existed += 1,
            Imported::Refused(reason) => tally.refused.add(number, reason),
            Imported::Later(reason) => {
                open.push((number, saved));
                later = Some(reason);
            }
        }
    }
    Ok(later)
}

/// Resumes these actors, and removes each one for which that is done.
async fn resume_all(
    client: &mut TransferClient<'_>,
    paused: &mut Vec<(String, String)>,
) -> Result<(), String> {
    while !paused.is_empty() {
        let mut bytes = 0;
        let batch = paused
            .iter()
            .rev()
            .take(BATCH_ACTORS_MAX)
            .take_while(|(actor_type, key)| {
                bytes += actor_type.len() + key.len();
                bytes < BATCH_BYTES
            });
        let start = paused.len() - batch.count();
        let actors = paused[start..].to_vec();
        let outcomes = match client.send(&TransferRequest::Resume { actors }).await? {
            TransferReply::Imported(outcomes) if start + outcomes.len() == paused.len() => outcomes,
            _ => return Err(unexpected()),
        };
        let mut later = None;
        for (actor, outcome) in paused.split_off(start).into_iter().zip(outcomes) {
            match outcome {
                Imported::New | Imported::Existed | Imported::Unreadable { .. } => {
                    client.record_progress();
                }
                Imported::Refused(reason) => return Err(reason),
                Imported::Later(reason) => {
                    paused.push(actor);
                    later = Some(reason);
                }
            }
        }
        if let Some(reason) = later {
            client.pause(reason).await?;
        }
    }
    Ok(())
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

impl NamedLines {
    fn add(&mut self, line: Number, reason: String) {
        self.merge(Self {
            count: 1,
            named: vec![(line, reason)],
        });
    }

    fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.named.extend(other.named);
        self.named.sort_unstable();
        self.named.truncate(NAMED_MAX);
    }

    /// The lines, for a message. None if there are none.
    pub(crate) fn describe(&self) -> Option<String> {
        let named = self.named.iter();
        let named = Vec::from_iter(named.map(|(line, reason)| format!("line {line}: {reason}")));
        match (named.join("; "), self.count - named.len() as u64) {
            _ if self.count == 0 => None,
            (named, 0) => Some(named),
            (named, more) => Some(format!("{named}; and {more} more")),
        }
    }
}

impl ImportTally {
    /// How many actors were imported, for a message.
    pub(crate) fn done(&self, noun: ActorNoun, replaces: bool) -> String {
        let (new, existed) = (noun.counted(self.new), self.existed);
        match (existed, replaces) {
            (0, _) => format!("imported {new}"),
            (_, true) => format!("imported {new}, and replaced {existed}"),
            (_, false) => format!(
                "imported {new}, and left alone {existed} that existed (--replace overwrites them)"
            ),
        }
    }

    /// That imported actors have not been resumed, for a message. None if there are none.
    pub(crate) fn paused(&self) -> Option<String> {
        let text = "the imported timers, jobs and sends stay paused until the import is repeated and succeeds, or until 'resume_imported'";
        self.has_paused.then(|| text.to_owned())
    }

    /// The lines that were refused, for a message. None if there are none.
    pub(crate) fn refusals(&self) -> Option<String> {
        Some(format!("refused {}", self.refused.describe()?))
    }
}

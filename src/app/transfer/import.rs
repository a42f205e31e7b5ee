//! Sends the actors of an export to the cluster. A bad line does not stop the others. Existing
//! actors are left alone, so the import is idempotent, and an interrupted one can simply be
//! repeated.
//!
//! Imported timers, sends and jobs are paused until all lines are durable: see
//! `protocol/src/shard/import_pause.rs`.

use std::collections::VecDeque;

use statekeeper::Version;
use statekeeper::transfer::{
    BATCH_ACTORS_MAX, CONTENT_BYTES_MAX, Imported, NOT_UNDERSTOOD, PAGE_TYPES, Saved,
    TransferReply, TransferRequest,
};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use super::client::{TransferClient, run_blocking, unexpected};
use super::line;
use super::progress::Progress;
use super::split::{ActorText, Splitter};
use super::trailer::CompletenessCheck;
use crate::app::language::render;
use crate::app::target::ShellTarget;
use crate::http::text::TextDecoder;

/// Batch size: a request ends with the line that brings it to this many bytes. In MessagePack
/// they are less than 1 MiB, even if all are floats.
const BATCH_BYTES: usize = 400 << 10;

/// The longest line. JSON escapes a control character in six bytes.
const LINE_BYTES_MAX: usize = 8 * CONTENT_BYTES_MAX;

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

type ExportReader<'a> = &'a mut (dyn AsyncRead + Send + Unpin);

/// Reads an export actor by actor.
struct LineReader<'a> {
    input: BufReader<ExportReader<'a>>,
    decoder: TextDecoder,
    splitter: Splitter,
    /// The actors that were read, and not taken yet.
    ready: VecDeque<ActorText>,
    has_ended: bool,
    check: CompletenessCheck,
}

/// Imports all lines. An error means that the import was interrupted, and says how far it came.
/// `allows_incomplete`: whether the actors resume although the input is incomplete.
pub(crate) async fn read_all(
    place: &ShellTarget,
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
            &mut client,
            &mut lines,
            replaces,
            &mut tally,
            Progress::new("read", Some(place)),
        )
        .await?;
        tally.check = std::mem::take(&mut lines.check);
        let is_whole =
            tally.refused.count == 0 && (allows_incomplete || tally.check.gap().is_none());
        if let Some(since) = since.filter(|_| is_whole && tally.has_paused) {
            sync(&mut client, TransferRequest::Sync(since)).await?;
        }
        Ok::<_, String>(is_whole)
    };
    let is_whole = import.await.map_err(|reason| {
        let done = tally.done(replaces);
        let paused = tally.paused().map(|it| format!("; {it}"));
        let paused = paused.unwrap_or_default();
        format!(
            "the import was interrupted: {reason}; so far {done}, and some more may have arrived{paused}; fix that, and the same command does the rest"
        )
    })?;
    if is_whole {
        let resumed = resume_all(&mut client, &mut tally.to_resume).await;
        resumed.map_err(|reason| {
            let done = tally.done(replaces);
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
    client: &mut TransferClient<'_>,
    lines: &mut LineReader<'_>,
    replaces: bool,
    tally: &mut ImportTally,
    mut progress: Progress,
) -> Result<(), String> {
    loop {
        let batch = lines.next_batch().await?;
        if batch.is_empty() {
            return Ok(());
        }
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
    }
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

impl<'a> LineReader<'a> {
    fn new(from: ExportReader<'a>) -> Self {
        Self {
            // Each read of a file is a round trip to another thread.
            input: BufReader::with_capacity(BATCH_BYTES, from),
            decoder: TextDecoder::default(),
            splitter: Splitter::default(),
            ready: VecDeque::new(),
            has_ended: false,
            check: CompletenessCheck::default(),
        }
    }

    /// None at the end of the input.
    async fn next_line(&mut self) -> Result<Option<ActorText>, String> {
        while self.ready.is_empty() && !self.has_ended {
            self.read_more().await?;
        }
        let next = self.ready.pop_front();
        if let Some(actor) = &next {
            self.check.add(&actor.text);
        }
        Ok(next)
    }

    async fn read_more(&mut self) -> Result<(), String> {
        if let Some(ActorText { line, text }) = self.splitter.open()
            && text.len() >= LINE_BYTES_MAX
        {
            return Err(format!("line {line} is longer than any actor; remove it"));
        }
        let bytes = self.input.fill_buf().await;
        let bytes = bytes.map_err(|error| format!("the input cannot be read: {error}"))?;
        let (len, text) = (bytes.len(), self.decoder.decode(bytes));
        self.input.consume(len);
        self.splitter.push(&text, &mut self.ready);
        if len == 0 {
            let (last, is_array_open) = self.splitter.finish();
            self.ready.extend(last);
            (self.has_ended, self.check.is_array_open) = (true, is_array_open);
        }
        Ok(())
    }

    /// Reads the lines for one request. Empty at the end of the input.
    async fn next_batch(&mut self) -> Result<Vec<ActorText>, String> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_ACTORS_MAX
            && bytes < BATCH_BYTES
            && let Some(actor) = self.next_line().await?
        {
            bytes += actor.text.len();
            batch.push(actor);
        }
        Ok(batch)
    }
}

impl NamedLines {
    fn add(&mut self, line: Number, reason: String) {
        self.count += 1;
        self.named.push((line, reason));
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
    pub(crate) fn done(&self, replaces: bool) -> String {
        let (new, existed) = (render::actors(self.new), self.existed);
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

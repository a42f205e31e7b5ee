//! Sends the actors of an export to the cluster. A bad line does not stop the others. Existing
//! actors are left alone, so the import is idempotent, and an interrupted one can simply be
//! repeated.

use statekeeper::transfer::{
    CONTENT_BYTES_MAX, Imported, SERVERS_MAX, Saved, TransferReply, TransferRequest,
};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use super::client::{TransferClient, run_blocking, unexpected};
use super::line;
use super::marks::CompletenessCheck;
use crate::app::language::render;
use crate::app::target::ShellTarget;

/// Batch size: a request ends with the line that brings it to this many bytes. In MessagePack
/// they are less than 1 MiB, even if all are floats.
const BATCH_BYTES: usize = 400 << 10;

/// The longest line. JSON escapes a control character in six bytes.
const LINE_BYTES_MAX: u64 = 8 * CONTENT_BYTES_MAX as u64;

/// How many bad lines are reported individually.
const NAMED_MAX: usize = 3;

/// The number of a line, from 1.
type Number = u64;

/// The outcomes of the lines of an import.
#[derive(Default)]
pub(crate) struct ImportTally {
    pub(crate) new: u64,
    pub(crate) existed: u64,
    refused: u64,
    /// The first lines that were refused, each with the reason.
    named: Vec<(Number, String)>,
    /// Whether the input was a complete export.
    pub(crate) check: CompletenessCheck,
}

type ExportReader<'a> = &'a mut (dyn AsyncRead + Send + Unpin);

/// Reads an export line by line.
struct LineReader<'a> {
    input: BufReader<ExportReader<'a>>,
    last: Number,
    check: CompletenessCheck,
}

/// Imports all lines. An error means that the import was interrupted, and says how far it came.
pub(crate) async fn read_all(
    place: &ShellTarget,
    from: ExportReader<'_>,
    replaces: bool,
) -> Result<ImportTally, String> {
    let (client, mut lines) = (TransferClient::new(place), LineReader::new(from));
    let mut tally = ImportTally::default();
    if let Err(reason) = import_all(client, &mut lines, replaces, &mut tally).await {
        let done = tally.done(replaces);
        return Err(format!(
            "the import was interrupted: {reason}; so far {done}, and some more may have arrived; fix that, and the same command does the rest"
        ));
    }
    tally.check = lines.check;
    Ok(tally)
}

/// Reads an export to its end without importing it, and returns why it is incomplete.
pub(crate) async fn find_gap(from: ExportReader<'_>) -> Option<String> {
    let mut lines = LineReader::new(from);
    // After an error, the import stops at the same line, and reports it.
    while lines.next_line().await.ok()?.is_some() {}
    lines.check.gap()
}

async fn import_all(
    mut client: TransferClient<'_>,
    lines: &mut LineReader<'_>,
    replaces: bool,
    tally: &mut ImportTally,
) -> Result<(), String> {
    loop {
        let batch = lines.next_batch().await?;
        if batch.is_empty() {
            return Ok(());
        }
        let parse =
            |(number, text): (Number, Vec<u8>)| Some((number, line::read(&text).transpose()?));
        let read = run_blocking(move || Vec::from_iter(batch.into_iter().filter_map(parse))).await;
        let mut open = Vec::new();
        for (number, server) in read {
            match server {
                Ok(server) => open.push((number, server)),
                Err(reason) => tally.refuse(number, reason),
            }
        }
        while !open.is_empty() {
            let before = open.len();
            let later = send_batch(&client, &mut open, replaces, tally).await?;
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
    let servers = open.iter().map(|(_, server)| server.clone()).collect();
    let outcomes = match client
        .send(&TransferRequest::Import { servers, replaces })
        .await?
    {
        TransferReply::Imported(outcomes) if outcomes.len() == open.len() => outcomes,
        TransferReply::Later(reason) => return Ok(Some(reason)),
        TransferReply::Imported(_) | TransferReply::Exported { .. } => return Err(unexpected()),
    };
    let mut later = None;
    for ((number, server), outcome) in std::mem::take(open).into_iter().zip(outcomes) {
        match outcome {
            Imported::New => tally.new += 1,
            Imported::Existed => tally.existed += 1,
            Imported::Refused(reason) => tally.refuse(number, reason),
            Imported::Later(reason) => {
                open.push((number, server));
                later = Some(reason);
            }
        }
    }
    Ok(later)
}

impl<'a> LineReader<'a> {
    fn new(from: ExportReader<'a>) -> Self {
        Self {
            // Each read of a file is a round trip to another thread.
            input: BufReader::with_capacity(BATCH_BYTES, from),
            last: 0,
            check: CompletenessCheck::default(),
        }
    }

    /// None at the end of the input.
    async fn next_line(&mut self) -> Result<Option<Vec<u8>>, String> {
        self.last += 1;
        let (mut text, last) = (Vec::new(), self.last);
        let mut input = (&mut self.input).take(LINE_BYTES_MAX);
        match input.read_until(b'\n', &mut text).await {
            Ok(0) => Ok(None),
            Ok(len) if (len as u64) < LINE_BYTES_MAX => {
                match line::trimmed(&text) {
                    [] => {}
                    line => self.check.add(line),
                }
                Ok(Some(text))
            }
            Ok(_) => Err(format!("line {last} is longer than any actor; remove it")),
            Err(error) => Err(format!("line {last} cannot be read: {error}")),
        }
    }

    /// Reads the lines for one request. Empty at the end of the input.
    async fn next_batch(&mut self) -> Result<Vec<(Number, Vec<u8>)>, String> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < SERVERS_MAX
            && bytes < BATCH_BYTES
            && let Some(text) = self.next_line().await?
        {
            bytes += text.len();
            batch.push((self.last, text));
        }
        Ok(batch)
    }
}

impl ImportTally {
    fn refuse(&mut self, line: Number, reason: String) {
        self.refused += 1;
        self.named.push((line, reason));
        self.named.sort_unstable();
        self.named.truncate(NAMED_MAX);
    }

    /// How many actors were imported, for a message.
    pub(crate) fn done(&self, replaces: bool) -> String {
        let (new, existed) = (render::servers(self.new), self.existed);
        match (existed, replaces) {
            (0, _) => format!("imported {new}"),
            (_, true) => format!("imported {new}, and replaced {existed}"),
            (_, false) => format!(
                "imported {new}, and left alone {existed} that existed (--replace overwrites them)"
            ),
        }
    }

    /// The lines that were refused, for a message. None if there are none.
    pub(crate) fn refusals(&self) -> Option<String> {
        let named = self.named.iter();
        let named = Vec::from_iter(named.map(|(line, reason)| format!("line {line}: {reason}")));
        match (named.join("; "), self.refused - named.len() as u64) {
            _ if self.refused == 0 => None,
            (named, 0) => Some(format!("refused {named}")),
            (named, more) => Some(format!("refused {named}; and {more} more")),
        }
    }
}

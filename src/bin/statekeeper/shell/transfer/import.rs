//! `import`: sends the actors in a file to the cluster. A bad line does not stop the others.
//! Existing actors are left alone, so the import is idempotent, and an interrupted one can simply
//! be repeated.
//!
//! A regular file is checked for completeness before anything is imported. A pipe can only be
//! checked at its end.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::PathBuf;

use statekeeper::door::Answer;
use statekeeper::transfer::{
    CONTENT_BYTES_MAX, Imported, SERVERS_MAX, Saved, TransferReply, TransferRequest,
};

use super::files::{STANDARD, path, run_blocking, warn};
use super::line;
use super::marks::CompletenessCheck;
use super::orders::{TransferClient, unexpected};
use crate::language::command::ALLOW_INCOMPLETE;
use crate::language::render;
use crate::shell::target::ShellTarget;

/// Standard input, as a file.
const INPUT: &str = "/dev/stdin";

/// Batch size: a request ends with the actor that brings it to this many bytes.
const BATCH_BYTES: usize = 1 << 20;

/// The longest line. JSON escapes a control character in six bytes.
const LINE_BYTES_MAX: u64 = 8 * CONTENT_BYTES_MAX as u64;

/// How many bad lines are reported individually.
const NAMED_MAX: usize = 3;

/// The number of a line, from 1.
type Number = u64;

/// A line number, with the parsed actor or the reason why the line is invalid.
type ParsedLine = (Number, Result<Saved, String>);

/// The outcomes of the lines so far.
#[derive(Default)]
struct ImportTally {
    new: u64,
    existed: u64,
    refused: u64,
    /// The first lines that were refused, each with the reason.
    named: Vec<(Number, String)>,
}

/// Reads a file line by line.
struct LineReader {
    file: BufReader<File>,
    last: Number,
    check: CompletenessCheck,
}

/// Runs the command. `is_input_free`: the shell reads no commands from standard input.
pub(crate) async fn import(
    place: &ShellTarget,
    file: &str,
    replaces: bool,
    allows_incomplete: bool,
    is_input_free: bool,
) -> Answer {
    let path = match file {
        STANDARD | INPUT if is_input_free => INPUT.into(),
        STANDARD | INPUT => {
            return Err(render::error(
                &"nothing was imported: standard input has the commands of this shell; use --eval 'import -'",
            ));
        }
        name => path(name),
    };
    let opened = run_blocking(move || {
        let mut lines = LineReader::open(path)?;
        let gap = if allows_incomplete {
            None
        } else {
            lines.gap_ahead()?
        };
        io::Result::Ok((lines, gap))
    });
    let (lines, gap) = opened.await.map_err(|error| {
        render::error(&format!(
            "nothing was imported, {file} cannot be read: {error}"
        ))
    })?;
    let name = if file == STANDARD {
        "standard input"
    } else {
        file
    };
    if let Some(gap) = gap {
        return Err(render::error(&format!(
            "nothing was imported, {name} is incomplete: {gap}; use a complete export, or add {ALLOW_INCOMPLETE} to import what it has"
        )));
    }
    let mut tally = ImportTally::default();
    let ended = import_all(TransferClient::new(place), lines, replaces, &mut tally).await;
    let done = tally.done(replaces);
    let check = ended.map_err(|reason| {
        render::error(&format!(
            "the import was interrupted: {reason}; so far {done}, and some more may have arrived; fix that, and the same command does the rest"
        ))
    })?;
    let mut errors = Vec::from_iter((tally.refused > 0).then(|| tally.not_done()));
    match check.gap() {
        Some(gap) if allows_incomplete => warn(&format!("{name} is incomplete: {gap}")),
        Some(gap) => errors.push(format!(
            "{name} is incomplete: {gap}; import a complete export to get the rest, or add {ALLOW_INCOMPLETE} to accept such input"
        )),
        None if check.is_empty() => warn(&format!(
            "{name} is empty; unless the cluster had no actors, its export has failed, so export it again"
        )),
        None => {}
    }
    match errors.is_empty() {
        true => Ok(vec![done]),
        false => Err(render::error(&format!("{done}; {}", errors.join("; ")))),
    }
}

async fn import_all(
    mut client: TransferClient<'_>,
    mut lines: LineReader,
    replaces: bool,
    tally: &mut ImportTally,
) -> Result<CompletenessCheck, String> {
    loop {
        let read;
        (read, lines) = run_blocking(move || (lines.next_batch(), lines)).await;
        let read = read?;
        if read.is_empty() {
            return Ok(lines.check);
        }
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

impl LineReader {
    fn open(path: PathBuf) -> io::Result<Self> {
        let mut file = BufReader::new(File::open(path)?);
        // A directory can be opened, but not read.
        file.fill_buf()?;
        Ok(Self {
            file,
            last: 0,
            check: CompletenessCheck::default(),
        })
    }

    /// Reads a regular file to its end, rewinds it, and returns why it is incomplete. None for a
    /// pipe.
    fn gap_ahead(&mut self) -> io::Result<Option<String>> {
        if !self.file.get_ref().metadata()?.is_file() {
            return Ok(None);
        }
        let (start, mut text) = (self.file.stream_position()?, Vec::new());
        let gap = loop {
            match self.next_line(&mut text) {
                Ok(true) => {}
                Ok(false) => break self.check.gap(),
                // The import stops at the same line, and reports it.
                Err(_) => break None,
            }
        };
        self.file.seek(io::SeekFrom::Start(start))?;
        (self.last, self.check) = (0, CompletenessCheck::default());
        Ok(gap)
    }

    /// Replaces `text` by the next line. Returns false at the end of the file.
    fn next_line(&mut self, text: &mut Vec<u8>) -> Result<bool, String> {
        text.clear();
        self.last += 1;
        match (&mut self.file)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', text)
        {
            Ok(0) => Ok(false),
            Ok(len) if (len as u64) < LINE_BYTES_MAX => {
                match line::trimmed(text) {
                    [] => {}
                    line => self.check.add(line),
                }
                Ok(true)
            }
            Ok(_) => Err(format!(
                "line {} is longer than any actor; remove it",
                self.last
            )),
            Err(error) => Err(format!("line {} cannot be read: {error}", self.last)),
        }
    }

    /// Reads the lines for one request. Empty at the end of the file.
    fn next_batch(&mut self) -> Result<Vec<ParsedLine>, String> {
        let (mut read, mut bytes, mut text) = (Vec::new(), 0, Vec::new());
        while read.len() < SERVERS_MAX && bytes < BATCH_BYTES && self.next_line(&mut text)? {
            if let Some(server) = line::read(&text).transpose() {
                bytes += server.as_ref().map_or(0, |it| it.content.approx_bytes());
                read.push((self.last, server));
            }
        }
        Ok(read)
    }
}

impl ImportTally {
    fn refuse(&mut self, line: Number, reason: String) {
        self.refused += 1;
        self.named.push((line, reason));
        self.named.sort_unstable();
        self.named.truncate(NAMED_MAX);
    }

    fn done(&self, replaces: bool) -> String {
        let (new, existed) = (render::servers(self.new), self.existed);
        match (existed, replaces) {
            (0, _) => format!("imported {new}"),
            (_, true) => format!("imported {new}, and replaced {existed}"),
            (_, false) => format!(
                "imported {new}, and left alone {existed} that existed (--replace overwrites them)"
            ),
        }
    }

    fn not_done(&self) -> String {
        let named = self
            .named
            .iter()
            .map(|(line, reason)| format!("line {line}: {reason}"));
        let named = named.collect::<Vec<_>>().join("; ");
        match self.refused - self.named.len() as u64 {
            0 => format!("refused {named}"),
            more => format!("refused {named}; and {more} more"),
        }
    }
}

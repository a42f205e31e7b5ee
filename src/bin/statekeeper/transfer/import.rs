//! `import`: sends the actors in a file to the cluster. A bad line does not stop the others.
//! Existing actors are left alone, so the import is idempotent, and an interrupted one can simply
//! be repeated.
//!
//! A regular file is checked for completeness before anything is imported. A pipe can only be checked at its end.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::PathBuf;

use statekeeper::door::Answer;
use statekeeper::transfer::{CONTENT_BYTES_MAX, Imported, Order, Reply, SERVERS_MAX, Saved};

use super::files::{STANDARD, aside, path, warn};
use super::line;
use super::marks::Check;
use super::orders::{Orders, unexpected};
use crate::command::ALLOW_INCOMPLETE;
use crate::place::Place;
use crate::render;

/// Standard input, as a file.
const INPUT: &str = "/dev/stdin";

/// Batch size: a request ends with the actor that brings it to this many bytes.
const ORDER_BYTES: usize = 1 << 20;

/// The longest line. JSON escapes a control character in six bytes.
const LINE_BYTES_MAX: u64 = 8 * CONTENT_BYTES_MAX as u64;

/// How many bad lines are reported individually.
const NAMED_MAX: usize = 3;

/// The number of a line, from 1.
type Number = u64;

/// A line number, with the parsed actor or the reason why the line is invalid.
type Line = (Number, Result<Saved, String>);

/// The outcomes of the lines so far.
#[derive(Default)]
struct Tally {
    new: u64,
    existed: u64,
    refused: u64,
    /// The first lines that were refused, each with the reason.
    named: Vec<(Number, String)>,
}

/// Reads a file line by line.
struct Lines {
    file: BufReader<File>,
    last: Number,
    check: Check,
}

/// Runs the command. `is_input_free`: the shell reads no commands from standard input.
pub(crate) async fn import(
    place: &Place,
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
    let opened = aside(move || {
        let mut lines = Lines::open(path)?;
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
    let mut tally = Tally::default();
    let ended = take_all(Orders::new(place), lines, replaces, &mut tally).await;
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

async fn take_all(
    mut orders: Orders<'_>,
    mut lines: Lines,
    replaces: bool,
    tally: &mut Tally,
) -> Result<Check, String> {
    loop {
        let read;
        (read, lines) = aside(move || (lines.next_ones(), lines)).await;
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
            let later = give(&orders, &mut open, replaces, tally).await?;
            if open.len() < before {
                orders.went_on();
            }
            if let Some(reason) = later {
                orders.pause(reason).await?;
            }
        }
    }
}

/// Sends actors to the node. Those that need a retry stay in `open`, and the reason for one of them
/// is returned.
async fn give(
    orders: &Orders<'_>,
    open: &mut Vec<(Number, Saved)>,
    replaces: bool,
    tally: &mut Tally,
) -> Result<Option<String>, String> {
    let servers = open.iter().map(|(_, server)| server.clone()).collect();
    let outcomes = match orders.give(&Order::Import { servers, replaces }).await? {
        Reply::Imported(outcomes) if outcomes.len() == open.len() => outcomes,
        Reply::Later(reason) => return Ok(Some(reason)),
        Reply::Imported(_) | Reply::Exported { .. } => return Err(unexpected()),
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

impl Lines {
    fn open(path: PathBuf) -> io::Result<Self> {
        let mut file = BufReader::new(File::open(path)?);
        // A directory can be opened, but not read.
        file.fill_buf()?;
        Ok(Self {
            file,
            last: 0,
            check: Check::default(),
        })
    }

    /// Reads a regular file to its end, rewinds it, and returns why it is incomplete. None for a pipe.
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
        (self.last, self.check) = (0, Check::default());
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
    fn next_ones(&mut self) -> Result<Vec<Line>, String> {
        let (mut read, mut bytes, mut text) = (Vec::new(), 0, Vec::new());
        while read.len() < SERVERS_MAX && bytes < ORDER_BYTES && self.next_line(&mut text)? {
            if let Some(server) = line::read(&text).transpose() {
                bytes += server.as_ref().map_or(0, |it| it.content.weight());
                read.push((self.last, server));
            }
        }
        Ok(read)
    }
}

impl Tally {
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

//! Reads an export actor by actor, and groups the actors into batches.

use std::collections::VecDeque;

use crate::node::admin::requests::transfer::{BATCH_ACTORS_MAX, CONTENT_BYTES_MAX};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use super::split::{ActorText, Splitter};
use crate::backup::format::trailer::CompletenessCheck;
use crate::util::text::TextDecoder;

/// Batch size: a request ends with the line that brings it to this many bytes. In MessagePack
/// they are less than 1 MiB, even if all are floats.
pub(super) const BATCH_BYTES: usize = 400 << 10;

/// The longest line. JSON escapes a control character in six bytes.
const LINE_BYTES_MAX: usize = 8 * CONTENT_BYTES_MAX;

pub(super) type ExportReader<'a> = &'a mut (dyn AsyncRead + Send + Unpin);

/// Reads an export actor by actor.
pub(super) struct LineReader<'a> {
    input: BufReader<ExportReader<'a>>,
    decoder: TextDecoder,
    splitter: Splitter,
    /// The actors that were read, and not taken yet.
    ready: VecDeque<ActorText>,
    has_ended: bool,
    pub(super) check: CompletenessCheck,
}

impl<'a> LineReader<'a> {
    pub(super) fn new(from: ExportReader<'a>) -> Self {
        Self {
            // Each read of a file is a round trip to another thread.
            input: BufReader::with_capacity(BATCH_BYTES, from),
            decoder: TextDecoder::new(),
            splitter: Splitter::default(),
            ready: VecDeque::new(),
            has_ended: false,
            check: CompletenessCheck::default(),
        }
    }

    /// None at the end of the input.
    pub(super) async fn next_line(&mut self) -> Result<Option<ActorText>, String> {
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
    pub(super) async fn next_batch(&mut self) -> Result<Vec<ActorText>, String> {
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

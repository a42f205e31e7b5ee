//! Writes the lines of an export with the header and the trailer. It holds one actor back, since
//! only the last line gets the trailer.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};

use crate::saved::Saved;
use crate::untyped::json;

use crate::backup::format::line;
use crate::backup::format::trailer::{Delimiters, Trailer};
use crate::backup::progress::Progress;
use crate::node::admin::target::ShellTarget;

/// An export that is being written. Without [`finish`](Self::finish) it has no trailer.
pub(crate) struct Output<W: Write> {
    to: BufWriter<W>,
    held: Option<Saved>,
    /// This includes the held actor.
    count: u64,
    progress: Progress,
}

impl<W: Write> Output<W> {
    pub(crate) fn new(to: W, target: Option<&ShellTarget>) -> Self {
        Self {
            to: BufWriter::with_capacity(1 << 16, to),
            held: None,
            count: 0,
            progress: Progress::new("exported", target),
        }
    }

    pub(crate) fn push(&mut self, actor: Saved) -> Result<(), String> {
        self.write_held(None)?;
        self.progress.add(&actor);
        self.held = Some(actor);
        self.count += 1;
        Ok(())
    }

    /// Flushes the lines so far, and returns their destination.
    pub(crate) fn flush(&mut self) -> Result<&mut W, String> {
        self.to.flush().map_err(|error| error.to_string())?;
        Ok(self.to.get_mut())
    }

    /// Writes the last line, and returns the trailer. An export without actors stays empty.
    pub(crate) fn finish(&mut self, missing: BTreeSet<String>) -> Result<Trailer, String> {
        let count = self.count;
        let end = Trailer { count, missing };
        self.write_held(Some(end.clone()))?;
        self.flush().map(|_| end)
    }

    fn write_held(&mut self, export_end: Option<Trailer>) -> Result<(), String> {
        let Some(actor) = self.held.take() else {
            return Ok(());
        };
        let delimiters = Delimiters {
            export_start: self.count == 1,
            export_end,
        };
        let text = json::escape_controls(line::write(actor, delimiters)?);
        self.to
            .write_all(text.as_bytes())
            .map_err(|error| error.to_string())
    }
}

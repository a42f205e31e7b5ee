//! Prints the log above the line that is being edited, and draws that line again.
//!
//! rustyline has a printer for this. But it writes to the standard output, and holds a message back
//! until the next prompt if the line ends first.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::termios::tcgetwinsize;
use unicode_width::UnicodeWidthChar;

/// The width of a terminal that reports none.
const COLUMNS: usize = 80;

/// The editor's part of the terminal. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Screen(Arc<Mutex<Shown>>);

#[derive(Default)]
struct Shown {
    prompt: String,
    /// The prompt with the line, and the cursor's index in it. None while no line is being edited.
    text: Option<(String, usize)>,
}

impl Screen {
    /// Records that no line is being edited, and the prompt of the next one.
    pub(super) fn reset(&self, prompt: &str) {
        let prompt = prompt.to_owned();
        *self.lock() = Shown { prompt, text: None };
    }

    /// Records the line that the editor shows, and the index of its cursor.
    pub(super) fn show(&self, line: &str, cursor: usize) {
        let shown = &mut *self.lock();
        shown.text = Some((shown.prompt.clone() + line, shown.prompt.len() + cursor));
    }

    /// Prints whole lines of the log.
    pub(super) fn print(&self, log: String) -> io::Result<()> {
        let columns = tcgetwinsize(io::stderr()).map_or(0, |it| usize::from(it.ws_col));
        let columns = if columns == 0 { COLUMNS } else { columns };
        let shown = self.lock();
        let output = match &shown.text {
            Some((text, cursor)) => above(&log, text, *cursor, columns),
            None => log,
        };
        io::stderr().write_all(output.as_bytes())
    }

    fn lock(&self) -> MutexGuard<'_, Shown> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The output that erases `text`, prints `log`, and restores `text` with its cursor.
fn above(log: &str, text: &str, cursor: usize, columns: usize) -> String {
    let ((row, column), end) = (end_of(&text[..cursor], columns), end_of(text, columns));
    let moved = |cells, direction| match cells {
        0 => String::new(),
        _ => format!("\x1b[{cells}{direction}"),
    };
    // A terminal keeps its cursor in a full row until the next character.
    let wrap = if end.1 == 0 && !text.ends_with('\n') {
        "\n"
    } else {
        ""
    };
    let (to_start, up, right) = (moved(row, 'A'), moved(end.0 - row, 'A'), moved(column, 'C'));
    format!("{to_start}\r\x1b[J{log}{text}{wrap}{up}\r{right}")
}

/// The row and the column after a text that begins a row.
fn end_of(text: &str, columns: usize) -> (usize, usize) {
    let (mut row, mut column) = (0, 0);
    for character in text.chars() {
        let width = character.width().unwrap_or(0);
        if character == '\n' || column + width > columns {
            (row, column) = (row + 1, 0);
        }
        column += width;
    }
    (row + column / columns, column % columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_returns_to_its_place_in_a_line_of_several_rows() {
        assert_eq!(above("log\n", "> ab", 3, 10), "\r\x1b[Jlog\n> ab\r\x1b[3C");
        assert_eq!(
            above("log\n", "> abcdefghij", 5, 4),
            "\x1b[1A\r\x1b[Jlog\n> abcdefghij\n\x1b[2A\r\x1b[1C"
        );
        assert_eq!(end_of("> a\n界界", 3), (2, 2));
    }
}

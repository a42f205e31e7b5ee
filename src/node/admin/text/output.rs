//! Writes results to standard output, and errors and warnings to standard error.

use std::io::{self, Write};

use crate::log::one_line;

/// Prints lines, and flushes them.
pub(crate) fn print(lines: &[String]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in lines {
        writeln!(out, "{line}")?;
    }
    out.flush()
}

/// Prints the result of a command.
pub(crate) fn print_result(lines: &[String]) -> Result<(), String> {
    print(lines).or_else(unless_closed)
}

/// The error for a failed write. A pipe that its reader has closed, as `head` does, is none.
pub(crate) fn unless_closed(error: io::Error) -> Result<(), String> {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Ok(()),
        _ => Err(format!("the result could not be written: {error}")),
    }
}

/// Writes an error to standard error. If that fails, the exit code still signals the error.
pub(crate) fn print_error(why: &str) {
    let _ = writeln!(io::stderr(), "{why}");
}

/// Writes a warning to standard error, since scripts read the answer on standard output.
pub(crate) fn warn(text: &str) {
    print_error(&format!("warning: {}", one_line(text)));
}

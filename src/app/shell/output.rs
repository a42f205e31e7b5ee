//! Writes results to standard output, and errors and warnings to standard error.

use std::io::{self, Write};

use crate::admin::Answer;

use crate::app::language::render;

/// Prints lines, and flushes them. An error mostly means that the reader is gone, which ends the
/// shell.
pub(crate) fn print(lines: &[String]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in lines {
        writeln!(out, "{line}")?;
    }
    out.flush()
}

/// Writes a result for a script: output to standard output, errors to standard error.
pub(crate) fn print_answer(answer: &Answer) -> io::Result<()> {
    match answer {
        Ok(lines) => print(lines),
        Err(line) => {
            print_error(line);
            Ok(())
        }
    }
}

/// Writes an error to standard error. If that fails, the exit code still signals the error.
pub(crate) fn print_error(why: &str) {
    let _ = writeln!(io::stderr(), "{why}");
}

/// Writes a warning to standard error, since scripts read the answer on standard output.
pub(crate) fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "warning: {}", render::one_line(text));
}

//! File helpers for `export` and `import`: path expansion, blocking I/O on other threads, and
//! warnings.

use std::io::{self, Write};
use std::path::PathBuf;

use crate::language::render::one_line;

/// The name that stands for standard output, or standard input.
pub(super) const STANDARD: &str = "-";

/// Expands a leading `~`. No system shell has seen the name, so nothing has done that yet.
pub(super) fn path(name: &str) -> PathBuf {
    let path = PathBuf::from(name);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative), Some(home)) => home.join(relative),
        _ => path,
    }
}

/// Writes a warning to standard error, since scripts read the answer on standard output.
pub(super) fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "warning: {}", one_line(text));
}

/// Runs blocking work on another thread.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic()))
}

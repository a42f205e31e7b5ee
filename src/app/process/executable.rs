//! The path of this executable, for the processes that it spawns.

use std::env;
use std::path::PathBuf;

/// On Linux, a link to the running executable.
const RUNNING: &str = "/proc/self/exe";

/// The executable's path. Another build may have replaced the file since the start.
pub fn file() -> PathBuf {
    // Linux reads the path from `/proc`. Without `/proc`, fall back to `argv[0]`: a path, or a name
    // that the system looks up in `PATH`.
    let called = || env::args_os().next().unwrap_or_default().into();
    env::current_exe().unwrap_or_else(|_| called())
}

/// The running executable, even after another build has replaced the file. Only Linux has such a
/// path.
pub(crate) fn running() -> PathBuf {
    let running = PathBuf::from(RUNNING);
    if running.exists() { running } else { file() }
}

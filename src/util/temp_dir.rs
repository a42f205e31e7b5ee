//! The temporary directory of a test's nodes.

use std::path::{Path, PathBuf};
use std::{env, fs, process};

/// A random path in the system's temporary directory. Its user creates the directory, and dropping
/// this removes it.
#[derive(Debug)]
pub(crate) struct TempDir(PathBuf);

impl TempDir {
    pub(crate) fn new() -> Self {
        let name = format!(
            "statekeeper-{}-{:08x}",
            process::id(),
            rand::random::<u32>()
        );
        Self(env::temp_dir().join(name))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        // Any leftovers are in the system's temporary directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

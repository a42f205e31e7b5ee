//! The file of an export. It gets its name only when it is complete and fsynced, so an interrupted
//! export cannot be mistaken for a whole one.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// A temporary file beside the target. It is removed on drop.
pub(crate) struct PendingFile {
    file: NamedTempFile,
    target: PathBuf,
}

impl PendingFile {
    pub(crate) fn new(target: PathBuf) -> Result<Self, String> {
        if target.symlink_metadata().is_ok() {
            return Err(
                "it exists already; name another file, or '-' for standard output".to_owned(),
            );
        }
        // Only its owner can read a temporary file.
        let file = tempfile::Builder::new()
            .prefix("export.")
            .suffix(".part")
            .tempfile_in(parent_dir(&target));
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => "its directory does not exist".to_owned(),
            kind => format!("no file can be created in its directory: {kind}"),
        })?;
        Ok(Self { file, target })
    }

    /// Another handle of the temporary file.
    pub(crate) fn writer(&self) -> Result<File, String> {
        let file = self.file.as_file().try_clone();
        file.map_err(|error| error.to_string())
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        self.file.as_file().sync_all()?;
        // A rename that refuses to replace would need hard links on most mounts of buckets.
        if self.target.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.file.persist(&self.target)?;
        // Some file systems cannot fsync a directory. The file is complete there, too.
        let _ = File::open(parent_dir(&self.target)).and_then(|parent_dir| parent_dir.sync_all());
        Ok(())
    }
}

fn parent_dir(file: &Path) -> &Path {
    let parent_dir = file.parent().filter(|it| !it.as_os_str().is_empty());
    parent_dir.unwrap_or(Path::new("."))
}

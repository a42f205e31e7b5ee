//! Crash files: the state of a crashed actor, and the call that crashed it.
//! [`replay`](crate::testing::replay) reproduces the crash from such a file.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::call::Version;
use crate::encoding;
use crate::protocol::blob::Blob;

/// The directories in a data directory for the files of panics, and of poison messages.
pub(crate) const CRASHES: &str = "crashes";
pub(crate) const QUARANTINE: &str = "quarantine";

/// The most crash files in a directory. Files that a wrong clock has dated in the future are
/// deleted first, and then the oldest.
const FILES_MAX: usize = 100;

/// The contents of a crash file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CrashFile {
    /// The release of the application, as its configuration names it.
    pub(crate) release: String,
    /// The name of the actor type.
    #[serde(rename = "server")]
    pub(crate) actor_type: String,
    pub(crate) key: String,
    pub(crate) version: Version,
    /// The panic message, and its source location.
    pub(crate) reason: String,
    /// The state before the call. None if the actor was new.
    pub(crate) state: Option<Blob>,
    pub(crate) call: Blob,
    /// The name of the caller, if the call had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) caller: Option<String>,
    /// The Unix time that the handler saw. Files of 0.2.2 and before have none.
    pub(crate) now_ms: Option<u64>,
    /// The timers that were due by then.
    #[serde(default)]
    pub(crate) due: Vec<SmolStr>,
}

impl CrashFile {
    /// Writes the file. Its name begins with `time`, and only this user can read it.
    pub(crate) fn write(&self, dir: &Path, time: u64) -> io::Result<PathBuf> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut before: Vec<PathBuf> = fs::read_dir(dir)?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .collect();
        before.sort_by_cached_key(|path| {
            let of_file = time_of(path);
            (of_file.is_some_and(|of_file| of_file <= time), of_file)
        });
        let surplus = (before.len() + 1).saturating_sub(FILES_MAX);
        for old in &before[..surplus] {
            fs::remove_file(old)?;
        }
        let bytes = encoding::write(self).map_err(io::Error::other)?;
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        // Another file may have been written in the same millisecond.
        for time in time..=time + FILES_MAX as u64 {
            let path = dir.join(format!(
                "{time}-{}.crash",
                self.actor_type.replace('/', "-")
            ));
            match options.open(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                opened => {
                    // The file may have the only copy of a call.
                    let mut file = opened?;
                    file.write_all(&bytes)?;
                    return file.sync_all().map(|()| path);
                }
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Reads a file.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let named = |reason: String| format!("{}: {reason}", path.display());
        let bytes = fs::read(path).map_err(|error| named(error.to_string()))?;
        encoding::read(&bytes).map_err(|reason| named(format!("this is no crash file: {reason}")))
    }
}

/// The crash files in `dir`, in the order of their names.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths = entries.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<PathBuf>>>()?;
    paths.retain(|path| path.extension().is_some_and(|suffix| suffix == "crash"));
    paths.sort();
    Ok(paths)
}

/// The time at which a file was written, from its name.
pub(crate) fn time_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.split('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> CrashFile {
        CrashFile {
            release: "1".to_owned(),
            actor_type: "a/b".to_owned(),
            key: "c".to_owned(),
            version: Version::default(),
            reason: "because".to_owned(),
            state: None,
            call: Blob::from(b"call"),
            caller: Some("ann".to_owned()),
            now_ms: Some(7),
            due: vec!["end".into()],
        }
    }

    #[test]
    fn files_from_the_future_are_evicted_for_later_ones() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |time| file().write(dir.path(), time).expect("it is written");
        let ahead: Vec<PathBuf> = (0..FILES_MAX as u64).map(|n| write(900_000 + n)).collect();
        let since = [write(999), write(1_000)];
        assert!(since.iter().all(|path| path.exists()));
        assert!(ahead[..2].iter().all(|path| !path.exists()) && ahead[2].exists());
    }

    #[test]
    fn two_files_of_one_millisecond_are_both_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = [7, 7].map(|time| file().write(dir.path(), time).expect("it is written"));
        assert!(paths[0] != paths[1] && paths.iter().all(|path| path.exists()));
    }

    #[test]
    fn the_latest_files_are_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let dir = dir.path().join("crashes");
        let file = file();
        let write = |time| file.write(&dir, time).expect("it is written");
        let paths: Vec<PathBuf> = (1_000..1_000 + FILES_MAX as u64 + 2).map(write).collect();
        let is_there: Vec<bool> = paths.iter().map(|path| path.exists()).collect();
        assert_eq!(
            is_there.iter().filter(|is_there| **is_there).count(),
            FILES_MAX
        );
        assert!(!is_there[1] && is_there[2]);
        assert_eq!(CrashFile::read(&paths[2]), Ok(file));
        assert!(CrashFile::read(&dir).is_err());
    }
}

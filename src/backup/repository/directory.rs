//! A repository in a local directory. Only its user can read what it creates.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::backend::{Backend, FileContent, FileProblem, FileSizes, PARTIAL};
use super::manifest::{parse_hex, time_of_id};
use crate::storage::sync_dir;

/// The path is absolute.
pub(super) struct LocalDirectory(pub(super) PathBuf);

impl Backend for LocalDirectory {
    fn list(&self) -> Result<Option<FileSizes>, String> {
        let Some(clusters) = self.names_in("")? else {
            return Ok(None);
        };
        let mut sizes = FileSizes::new();
        for cluster in clusters.iter().filter(|name| parse_hex(name).is_some()) {
            let ids = self.names_in(cluster)?.unwrap_or_default();
            for id in ids.iter().filter(|name| time_of_id(name).is_some()) {
                sizes.append(&mut self.list_point(&format!("{cluster}/{id}"))?);
            }
        }
        Ok(Some(sizes))
    }

    fn list_point(&self, directory: &str) -> Result<FileSizes, String> {
        let mut sizes = FileSizes::new();
        for name in self.names_in(directory)?.unwrap_or_default() {
            let path = format!("{directory}/{name}");
            let metadata = self.if_found("list", &path, fs::metadata)?;
            sizes.extend(metadata.map(|metadata| (path, metadata.len())));
        }
        Ok(sizes)
    }

    fn is_remote(&self) -> bool {
        false
    }

    fn read(&self, paths: &[String]) -> Result<Vec<FileContent>, String> {
        let read = |path: &String| {
            Ok(self
                .if_found("read", path, fs::read)?
                .ok_or(FileProblem::Missing))
        };
        paths.iter().map(read).collect()
    }

    fn write(&self, files: &[(String, Vec<u8>)]) -> Result<(), String> {
        files.iter().try_for_each(|(path, bytes)| {
            self.create_file(path, bytes)
                .map_err(|error| self.failure("write", path, &error))
        })
    }

    fn delete(&self, paths: &[String]) -> Result<(), String> {
        for path in paths {
            self.if_found("delete", path, |file| {
                fs::remove_file(&file)?;
                fs::remove_dir(parent_of(&file)).or_else(|_| sync_parent(&file))
            })?;
        }
        Ok(())
    }
}

impl LocalDirectory {
    fn names_in(&self, path: &str) -> Result<Option<Vec<String>>, String> {
        self.if_found("list", path, |directory| {
            fs::read_dir(directory)?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        })
    }

    /// Runs an operation on a path. None if the path does not exist.
    fn if_found<T>(
        &self,
        verb: &str,
        path: &str,
        operation: impl FnOnce(PathBuf) -> io::Result<T>,
    ) -> Result<Option<T>, String> {
        match operation(self.0.join(path)) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failure(verb, path, &error)),
        }
    }

    /// The parent of the repository must exist, so that a mistyped path gets no new tree.
    fn create_file(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.0.join(path);
        let ancestors = path.ancestors().skip(1);
        let absent: Vec<&Path> = ancestors
            .take_while(|directory| directory.starts_with(&self.0) && !directory.exists())
            .collect();
        for directory in absent.into_iter().rev() {
            match DirBuilder::new().mode(0o700).create(directory) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                Ok(()) | Err(_) => sync_parent(directory)?,
            }
        }
        let mut file = tempfile::Builder::new()
            .suffix(PARTIAL)
            .tempfile_in(parent_of(&path))?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        // A rename that refuses to replace would need hard links on most mounts of buckets.
        file.persist(&path)?;
        sync_parent(&path)
    }

    fn failure(&self, verb: &str, path: &str, error: &io::Error) -> String {
        let path = self.0.join(path).display().to_string();
        let advice = match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                "add space, or let 'backup expire' keep fewer points, with --keep-minutes, \
                 --keep-hours and --keep-days; the points that later ones need always stay"
            }
            ErrorKind::NotFound => {
                "check the path, and mount or create the directory above the repository"
            }
            _ => "check the path, its permissions and its disk",
        };
        format!("cannot {verb} {path}: {error}; {advice}")
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    sync_dir(parent_of(path))
}

fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

//! A repository in a local directory. Only its user can read what it creates.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::backend::{Backend, FileContent, FileProblem, FileSizes, PARTIAL};
use super::manifest::{parse_hex, time_of_id};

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
                let point = format!("{cluster}/{id}");
                for name in self.names_in(&point)?.unwrap_or_default() {
                    let path = format!("{point}/{name}");
                    let metadata = self.if_found("list", &path, fs::metadata)?;
                    sizes.extend(metadata.map(|metadata| (path, metadata.len())));
                }
            }
        }
        Ok(Some(sizes))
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
            create_file(&self.0.join(path), bytes)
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

    fn failure(&self, verb: &str, path: &str, error: &io::Error) -> String {
        let path = self.0.join(path).display().to_string();
        format!("cannot {verb} {path}: {error}; check the path, its permissions and its disk")
    }
}

fn create_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = parent_of(path);
    let new = Vec::from_iter(directory.ancestors().take_while(|path| !path.exists()));
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    new.into_iter().try_for_each(sync_parent)?;
    let mut file = tempfile::Builder::new()
        .suffix(PARTIAL)
        .tempfile_in(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    // An earlier attempt may have created the file.
    if let Err(failure) = file.persist_noclobber(path)
        && !fs::read(path).is_ok_and(|existing| existing == bytes)
    {
        return Err(failure.error);
    }
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_of(path))?.sync_all()
}

fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

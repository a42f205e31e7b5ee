//! What can go wrong with a folder. Whoever tells it adds what to do, since that depends on the moment.

use std::io;
use std::path::{Path, PathBuf};

use super::file::FORMAT;

/// Why a folder cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The system refused it. What was on disk before is still there.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// A verb.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Another node has opened the folder.
    #[error("another node uses {}", .0.display())]
    Locked(PathBuf),
    /// The folder is not the one that this node has opened.
    #[error("{} was replaced while this node ran", .0.display())]
    Replaced(PathBuf),
    /// A later release wrote the file. Nothing was changed.
    #[error("a later release wrote {}: it has format {format}, and this release reads up to {FORMAT}", path.display())]
    Later { path: PathBuf, format: u32 },
    /// The `NAME.disk` has files that were never there together. Nothing was changed.
    #[error("the files in {} do not belong together, as if a backup was unpacked over a later store", .0.display())]
    Mixed(PathBuf),
    /// The records have as many bytes as they may have.
    #[error("the records have reached their limit of {0} bytes (--disk-max)")]
    AtLimit(u64),
    /// The rest of the disk is for others.
    #[error("only {0} bytes are free on the disk, and these are left for others")]
    Crowded(u64),
}

impl Error {
    /// Whether the disk has no room, or the user's quota has none.
    pub(crate) fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            Self::Io { source, .. } => matches!(source.kind(), StorageFull | QuotaExceeded),
            _ => matches!(self, Self::Crowded(_)),
        }
    }
}

/// Adds to an error what was being done, and where.
pub(super) fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io {
        doing,
        path: path.to_owned(),
        source,
    }
}

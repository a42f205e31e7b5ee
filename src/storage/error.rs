//! Storage errors. The caller that reports one adds the advice, because that depends on the
//! situation.

use std::io;
use std::path::{Path, PathBuf};

/// Why a store cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An I/O error. What was on disk before is still there.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Another node has locked the store directory.
    #[error("another node uses {}", .0.display())]
    Locked(PathBuf),
    /// The store directory is no longer the one that this node opened.
    #[error("{} was replaced while this node ran", .0.display())]
    Replaced(PathBuf),
    /// A later release wrote the file. Nothing was changed.
    #[error("a later release wrote {}: it has format {format}, which this release cannot read", path.display())]
    NewerFormat { path: PathBuf, format: u32 },
    /// The `NAME.disk` has files that never existed together. Nothing was changed.
    #[error("the files in {} do not belong together, as if a backup was unpacked over a later store", .0.display())]
    Mixed(PathBuf),
    /// Two reads of a store have found different damage.
    #[error("the disk has given different results for two reads of the same records")]
    Unstable,
    /// The store has reached its size limit.
    #[error("the records have reached their limit of {0} bytes (--disk-max)")]
    AtLimit(u64),
    /// The remaining free space is reserved for other programs.
    #[error("only {0} bytes are free on the disk, and these are left for others")]
    LowSpace(u64),
    /// The shards did not hand in all records of the final checkpoint.
    #[error("the final checkpoint was interrupted")]
    Interrupted,
}

impl Error {
    /// Whether the directory is no longer this node's, so that it must change nothing there.
    pub(crate) fn is_foreign_dir(&self) -> bool {
        matches!(self, Self::Replaced(_) | Self::Locked(_))
    }

    /// Whether the disk is full, or the user's quota is used up.
    pub(crate) fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            Self::Io { source, .. } => matches!(source.kind(), StorageFull | QuotaExceeded),
            _ => matches!(self, Self::LowSpace(_)),
        }
    }
}

/// Adds the operation and the path to an I/O error.
pub(super) fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io {
        doing,
        path: path.to_owned(),
        source,
    }
}

//! What a repository needs from the place of its files. Each operation takes many files, since a
//! run of rclone is slow. A path is `CLUSTER/POINT/NAME`, or the name of the settings.
//!
//! A backend that cannot tell whether a file exists returns an error.

use std::collections::BTreeMap;

/// The size of each file, by its path.
pub(super) type FileSizes = BTreeMap<String, u64>;

/// The bytes of a file, or why it has none.
pub(super) type FileContent = Result<Vec<u8>, FileProblem>;

/// Why a file is of no use. Its text is the end of a sentence about the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum FileProblem {
    #[error("is missing")]
    Missing,
    #[error("cannot be decrypted")]
    Undecryptable,
    #[error("is damaged: its checksum is wrong")]
    WrongChecksum,
    #[error("is damaged: it is not a point manifest")]
    NotAManifest,
    #[error("is damaged: it is too long")]
    TooLong,
    #[error("is not older than its child")]
    NotOlder,
    #[error("belongs to another point")]
    OfAnotherPoint,
    #[error("has a later format, which needs a later release")]
    LaterFormat,
}

/// The suffix of a file that is still being written. Rclone uses it too.
pub(super) const PARTIAL: &str = ".partial";

pub(super) trait Backend: Send + Sync {
    /// Lists at least the files of all points. None if the repository does not exist.
    fn list(&self) -> Result<Option<FileSizes>, String>;

    /// Lists the files in the directory of one point, which need not exist.
    fn list_point(&self, directory: &str) -> Result<FileSizes, String>;

    /// Whether a listing costs a request to a server.
    fn is_remote(&self) -> bool;

    /// Returns the content of each path, in order.
    fn read(&self, paths: &[String]) -> Result<Vec<FileContent>, String>;

    /// Creates or replaces files, in any order. They are as durable as the place makes them. After
    /// an error, any of them may exist, and the call can be repeated.
    fn write(&self, files: &[(String, Vec<u8>)]) -> Result<(), String>;

    /// Deletes files durably, in any order. A missing one is no error.
    fn delete(&self, paths: &[String]) -> Result<(), String>;

    /// Tries to remove the directories of these points of a cluster, if `delete` has emptied them.
    fn remove_empty_directories(&self, _cluster: &str, _points: &[&str]) {}
}

//! What a repository needs from the place of its files. Each operation takes many files, since a
//! run of rclone is slow. A path is `CLUSTER/POINT/NAME`.
//!
//! A backend that cannot tell whether a file exists returns an error.

use std::collections::BTreeMap;

/// The size of each file, by its path.
pub(super) type FileSizes = BTreeMap<String, u64>;

/// The bytes of a file, or the end of a sentence that says why it has none.
pub(super) type FileContent = Result<Vec<u8>, &'static str>;

pub(super) const MISSING: &str = "is missing";
pub(super) const UNDECRYPTABLE: &str = "cannot be decrypted";

/// The suffix of a file that is still being written. Rclone uses it too.
pub(super) const PARTIAL: &str = ".partial";

pub(super) trait Backend: Send + Sync {
    /// Lists at least the files of all points. None if the repository does not exist.
    fn list(&self) -> Result<Option<FileSizes>, String>;

    /// Returns the content of each path, in order.
    fn read(&self, paths: &[String]) -> Result<Vec<FileContent>, String>;

    /// Creates files durably, in any order. After an error, any of them may exist, and the call can
    /// be repeated.
    fn write(&self, files: &[(String, Vec<u8>)]) -> Result<(), String>;

    /// Deletes files durably, in any order. A missing one is no error.
    fn delete(&self, paths: &[String]) -> Result<(), String>;

    /// Tries to remove the directories that `delete` has left empty in that of a cluster.
    fn remove_empty_directories(&self, _cluster: &str) {}
}

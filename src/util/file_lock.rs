//! A file lock that ends when it is dropped.
//!
//! Closing the file is not enough. The lock belongs to all copies of its descriptor, and a child
//! that another thread is spawning has a copy until its `exec`.

use std::fs::File;
use std::ops::Deref;

/// An open file, which is unlocked when this is dropped. The operating system releases the lock
/// when the process ends, however it ends.
#[derive(Debug)]
pub(crate) struct LockFile(pub(crate) File);

impl Deref for LockFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // After a failure, closing the file releases the lock.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let path = tempfile::NamedTempFile::new().expect("a file");
        let open = || LockFile(File::open(&path).expect("it opens"));
        let first = open();
        first.try_lock().expect("it is free");
        let _inherited = first.try_clone().expect("a copy");
        assert!(open().try_lock().is_err());
        drop(first);
        open().try_lock().expect("it is free again");
    }
}

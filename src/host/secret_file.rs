//! Reads and creates the files that hold a secret: the cluster's cookie, Erlang's cookie, and the
//! token of the HTTP API. Each caller parses the contents and words the errors itself.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::geteuid;

use super::permissions::{is_mounted_secret, restrict_to_owner};
use crate::log::warn;

/// What to do if the group of a secret file has permissions on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupAccess {
    /// Accept the file. That is how containers get secrets.
    Allow,
    /// Accept the file, but remove the permissions if this user owns it. Kubernetes grants them at
    /// each mount of a volume.
    Revoke,
    /// Refuse the file.
    Refuse,
}

/// Why a secret file was not read.
#[derive(Debug)]
pub(crate) enum SecretFileError {
    /// The file cannot be opened or read.
    Io(io::Error),
    /// The path names a directory, a pipe or a device.
    NotAFile,
    /// Other users have permissions on the file.
    Exposed {
        /// Whether this user owns it.
        is_ours: bool,
    },
}

/// Reads the first `bytes_max` bytes of a secret file. All users may have permissions on it only if
/// a platform has mounted it into a container as a secret.
///
/// # Errors
/// See [`SecretFileError`].
pub(crate) fn read(
    path: &Path,
    group: GroupAccess,
    bytes_max: u64,
) -> Result<Vec<u8>, SecretFileError> {
    // Check the file type before opening: opening a pipe would block until it has a writer.
    if !fs::metadata(path).map_err(SecretFileError::Io)?.is_file() {
        return Err(SecretFileError::NotAFile);
    }
    let file = File::open(path).map_err(SecretFileError::Io)?;
    let meta = file.metadata().map_err(SecretFileError::Io)?;
    check_mode(path, group, geteuid().as_raw() == meta.uid(), meta.mode())?;
    let mut secret = Vec::new();
    let read = file.take(bytes_max).read_to_end(&mut secret);
    read.map(|_| secret).map_err(SecretFileError::Io)
}

/// Atomically creates a file that only this user can read, unless the file exists. Two nodes that
/// start at once must agree, and a crash must not leave an empty file. So the file gets its name
/// only when it is complete, and never replaces another.
///
/// # Errors
/// The file cannot be created.
pub(crate) fn create_if_missing(path: &Path, secret: &str) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        _ => return Ok(()),
    }
    let draft = path.with_extension(format!("{:016x}", rand::random::<u64>()));
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&draft)?;
    let created = writeln!(file, "{secret}").and_then(|()| {
        file.sync_all()?;
        // Some file systems have no such rename, and others have no hard links.
        renameat_with(CWD, &draft, CWD, path, RenameFlags::NOREPLACE)
            .or_else(|_| fs::hard_link(&draft, path))
    });
    // The draft does not exist any more if it was renamed.
    let _ = fs::remove_file(&draft);
    match created {
        Err(_) if fs::symlink_metadata(path).is_ok() => Ok(()),
        created => created,
    }
}

fn check_mode(
    path: &Path,
    group: GroupAccess,
    is_ours: bool,
    mode: u32,
) -> Result<(), SecretFileError> {
    let (has_group, has_others) = (mode & 0o070 != 0, mode & 0o007 != 0);
    if has_others || (has_group && group == GroupAccess::Refuse) {
        return match is_mounted_secret(path) {
            true => Ok(()),
            false => Err(SecretFileError::Exposed { is_ours }),
        };
    }
    if has_group && is_ours && group == GroupAccess::Revoke {
        let file = path.display();
        match restrict_to_owner(path) {
            Ok(()) => {
                warn!("its group could read the cookie {file}: this node has taken that right away")
            }
            // A mounted secret.
            Err(e) if e.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
            Err(e) => warn!(
                "its group can read the cookie {file}, and this node cannot change that ({e}): keep others out of this group"
            ),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_another_user_may_be_readable_by_its_group_unless_that_is_refused() {
        let is_taken = |group, mode| check_mode(Path::new("/nowhere"), group, false, mode).is_ok();
        for group in [GroupAccess::Allow, GroupAccess::Revoke, GroupAccess::Refuse] {
            assert!(is_taken(group, 0o100400));
            assert_eq!(is_taken(group, 0o100440), group != GroupAccess::Refuse);
            assert!(!is_taken(group, 0o100444));
        }
    }
}

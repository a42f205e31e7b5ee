//! Checks and tightens the file permissions of secrets and the data directory. Platforms change
//! these permissions, so they say little about the operator's intent: Kubernetes opens a volume to
//! a group at each mount, and a mounted secret to every user in the container.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use super::record::SUFFIX;
use crate::log::warn;
use crate::util::advice::shell_word;

/// The mounts that this process sees. Only Linux has this file.
const MOUNTS: &str = "/proc/self/mountinfo";

/// Removes the permissions of others from a data directory that they can write to. A persistent
/// volume may open it to a group at each mount.
///
/// # Errors
/// The problem and its remedy. Either the directory may have another use, like `/tmp`: it has the
/// sticky bit, or has files but none of a node. Or it is world-writable, and that cannot be
/// changed.
pub(super) fn secure_dir(dir: &Path, mode: u32) -> Result<(), String> {
    const STICKY: u32 = 0o1000;
    let shown = dir.display();
    if has_node_files(dir) && mode & STICKY != 0 {
        return Err(format!(
            "others can write to it; if only nodes use it, run 'chmod 700 {}'; otherwise move their files to a directory of their own, and name that with --data",
            shell_word(dir)
        ));
    }
    if mode & STICKY != 0 || !is_for_nodes(dir) {
        return Err(format!(
            "others can write to it; {}",
            subdirectory_advice(dir)
        ));
    }
    match restrict_to_owner(dir) {
        Ok(()) => {
            warn!(
                "others could write to the data directory {shown}: this node has taken that right away"
            );
            Ok(())
        }
        Err(e) if mode & 0o002 == 0 => {
            warn!(
                "its group can write to the data directory {shown}, and this node cannot change that ({e}): keep others out of this group"
            );
            Ok(())
        }
        Err(e) => Err(format!(
            "everybody can write to it, and this node cannot change that ({e}); mount it for this user alone"
        )),
    }
}

/// The advice for a directory of another user. A new directory would leave the data behind, so that
/// is advised only if there is none.
pub(super) fn owner_advice(dir: &Path, this_user: u32) -> String {
    match has_node_files(dir) || fs::read_dir(dir).is_err() {
        // The slash makes `chown` follow a symlink.
        true => format!(
            "run this as that user; to change the user of its nodes, stop them, and run 'chown -R {this_user} {}/'",
            shell_word(dir)
        ),
        false => format!("run this as that user, or {}", subdirectory_advice(dir)),
    }
}

/// The advice for a directory that has another use or another owner, such as the root of a volume.
fn subdirectory_advice(dir: &Path) -> String {
    let inside = shell_word(&dir.join("statekeeper"));
    format!("take a new one inside of it: --data {inside}")
}

/// Whether the directory is empty, or has been used by a node.
fn is_for_nodes(dir: &Path) -> bool {
    // The system creates `lost+found` on a new volume.
    let is_empty = |files: fs::ReadDir| files.flatten().all(|it| it.file_name() == "lost+found");
    fs::read_dir(dir).is_ok_and(is_empty) || has_node_files(dir)
}

/// Whether the directory has a node's file or a store. A restored one may have only the store.
fn has_node_files(dir: &Path) -> bool {
    let mut files = fs::read_dir(dir).into_iter().flatten().flatten();
    files.any(|file| {
        let name = file.file_name().to_string_lossy().into_owned();
        name.ends_with(SUFFIX) || name.ends_with(".disk") && file.path().join("records").is_dir()
    })
}

/// Removes all group and world permissions from a file or directory of ours.
///
/// # Errors
/// The system refuses the change, or the volume ignores it: on some volumes the mount fixes the
/// permissions of all files.
pub(super) fn restrict_to_owner(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    let ours = file.metadata()?.mode() & 0o700;
    file.set_permissions(Permissions::from_mode(ours))?;
    match file.metadata()?.mode() & 0o077 {
        0 => Ok(()),
        _ => Err(io::Error::other("its volume has fixed rights")),
    }
}

/// Whether the file is a secret that a platform has mounted into a container, which means that it
/// is in memory and read-only. Docker Swarm and Kubernetes make such files world-readable by
/// default, but they are invisible outside the container.
pub(super) fn is_mounted_secret(file: &Path) -> bool {
    let mounts = fs::read_to_string(MOUNTS).unwrap_or_default();
    // Kubernetes uses symlinks in the directory of a secret.
    fs::canonicalize(file).is_ok_and(|file| is_in_read_only_memory(&file, &mounts))
}

fn is_in_read_only_memory(file: &Path, mounts: &str) -> bool {
    // "36 35 98:0 /root /mount/point ro,noatime master:1 - tmpfs source rw"
    let mount = |line| {
        let (mount, system): (&str, &str) = str::split_once(line, " - ")?;
        let mut words = mount.split(' ').skip(4);
        let (point, mut options) = (Path::new(words.next()?), words.next()?.split(','));
        let is_memory = matches!(system.split(' ').next()?, "tmpfs" | "ramfs");
        let depth = point.components().count();
        let holds = file.starts_with(point);
        holds.then(|| (depth, is_memory && options.any(|option| option == "ro")))
    };
    // Of several mounts at one point, the last one is visible.
    let mounts = mounts.lines().filter_map(mount);
    mounts
        .max_by_key(|(depth, _)| *depth)
        .is_some_and(|(_, is_one)| is_one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mounted_secret_is_in_memory_and_read_only() {
        let mounts = "\
            1 0 0:1 / / ro,relatime - overlay overlay rw\n\
            2 1 0:2 / /run rw - tmpfs tmpfs rw\n\
            3 2 0:3 /x/1 /run/secrets/cookie ro,relatime master:1 - tmpfs tmpfs rw\n\
            4 1 8:1 /home/me/cookie /run/secrets/of_the_host ro - ext4 /dev/sda1 rw\n\
            5 1 0:5 / /etc/secret ro - tmpfs tmpfs rw\n\
            6 1 0:6 / /etc/secret rw - tmpfs tmpfs rw\n";
        let is_one = |file| is_in_read_only_memory(Path::new(file), mounts);
        assert!(is_one("/run/secrets/cookie"));
        for other in [
            "/cookie",
            "/run/cookie",
            "/run/secrets/cookie2",
            "/run/secrets/of_the_host",
            "/etc/secret/cookie",
        ] {
            assert!(!is_one(other), "{other}");
        }
        assert!(!is_in_read_only_memory(Path::new("/cookie"), ""));
    }
}

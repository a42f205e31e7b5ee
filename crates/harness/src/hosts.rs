//! Gives a program its own hosts file and no DNS server, in a mount namespace. Needs root.

use std::fs;
use std::process::Command;

use super::sandbox::Sandbox;

/// Writes the sandbox's hosts file. Running programs see the change.
pub fn write(sandbox: &Sandbox, text: &str) {
    fs::write(sandbox.path("hosts"), text).expect("a file");
}

/// A command that resolves names only through the sandbox's hosts file. Its first argument is the
/// program.
pub fn command(sandbox: &Sandbox) -> Command {
    sandbox.with_mounts(&mounts(sandbox))
}

/// Whether [`command`] works with the sandbox's hosts file. If not, reports the test as skipped.
pub fn is_permitted(sandbox: &Sandbox) -> bool {
    sandbox.can_mount(&mounts(sandbox))
}

fn mounts(sandbox: &Sandbox) -> String {
    let (hosts, names) = (sandbox.path("hosts"), sandbox.path("names"));
    fs::write(&names, "passwd: files\nhosts: files\n").expect("a file");
    let (hosts, names) = (hosts.display(), names.display());
    format!("mount --bind '{hosts}' /etc/hosts && mount --bind '{names}' /etc/nsswitch.conf")
}

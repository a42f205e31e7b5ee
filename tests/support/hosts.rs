//! Gives a program its own hosts file and no DNS server, in a mount namespace. Needs root.

use std::fs;
use std::process::Command;

use super::sandbox::{Sandbox, run};
use super::skipped::skipped;

/// Writes the sandbox's hosts file. Running programs see the change.
pub(crate) fn write(sandbox: &Sandbox, text: &str) {
    fs::write(sandbox.path("hosts"), text).expect("a file");
}

/// A command that resolves names only through the sandbox's hosts file. Its first argument is the
/// program.
pub(crate) fn command(sandbox: &Sandbox) -> Command {
    let (hosts, names) = (sandbox.path("hosts"), sandbox.path("names"));
    fs::write(&names, "passwd: files\nhosts: files\n").expect("a file");
    let mount = format!(
        "mount --bind '{}' /etc/hosts && mount --bind '{}' /etc/nsswitch.conf && exec \"$0\" \"$@\"",
        hosts.display(),
        names.display()
    );
    let mut command = sandbox.isolate(Command::new("unshare"));
    command.args(["-m", "sh", "-c", &mount]);
    command
}

/// Whether [`command`] works with the sandbox's hosts file. If not, reports the test as skipped.
pub(crate) fn is_permitted(sandbox: &Sandbox) -> bool {
    let mut trial = command(sandbox);
    trial.arg("true");
    let tried = run(trial, "");
    if tried.code != Some(0) {
        skipped("names of one's own, which need root", &tried.stderr);
    }
    tried.code == Some(0)
}

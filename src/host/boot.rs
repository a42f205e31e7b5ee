//! Identifies the machine and its current boot. A file lock is released when its process ends. But
//! a directory can be shared by machines that do not see each other's locks, or be cloned with a
//! whole machine. So a free lock proves that the process has ended only on the machine and in the
//! boot where the lock was taken.

use std::fs;
use std::sync::OnceLock;

use super::names;

/// The source of the boot id: a new random number each time the kernel starts.
#[cfg(not(target_os = "macos"))]
const BOOT: &str = "/proc/sys/kernel/random/boot_id";
/// The source of the boot id on macOS, a sysctl.
#[cfg(target_os = "macos")]
const BOOT: &str = "kern.bootsessionuuid";
/// The source of the machine id. The file may be missing or empty, and cloned machines may share
/// its content. It distinguishes machines that were cloned while running, and so share a boot id.
const MACHINE: &str = "/etc/machine-id";

/// Identifies this machine until it reboots. All containers of a machine share one kernel, and so
/// one boot id. A system without a boot id usually runs one node, so its host name serves instead.
pub(crate) fn machine() -> String {
    let boot = boot_id().unwrap_or_default();
    match boot.trim() {
        "" => names::short_host(),
        boot => boot.to_owned(),
    }
}

/// One boot of one machine, as one word: `BOOT/MACHINE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Boot(String);

impl Boot {
    /// The current boot. None if the kernel does not report it, as on Linux without `/proc`. A free
    /// lock then proves nothing: after all nodes of this machine have crashed, the first one to
    /// restart waits for the others, as if they could still be running elsewhere.
    pub(crate) fn current() -> Option<&'static Self> {
        static CURRENT: OnceLock<Option<Boot>> = OnceLock::new();
        let current = CURRENT.get_or_init(|| {
            let machine = fs::read_to_string(MACHINE).unwrap_or_default();
            Self::of(&boot_id()?, &machine)
        });
        current.as_ref()
    }

    /// Builds the identifier from the contents of the two id files.
    pub(crate) fn of(boot: &str, machine: &str) -> Option<Self> {
        let word = |text: &str| text.split_whitespace().next().map(str::to_owned);
        let machine = word(machine).unwrap_or_default();
        Self::parse(&format!("{}/{machine}", word(boot)?))
    }

    /// Parses the identifier. None if it is implausible: each of the two ids has about 36
    /// characters.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        let is_one = word.len() <= 128 && word.contains('/') && !word.starts_with('/');
        is_one.then(|| Self(word.to_owned()))
    }

    /// The identifier as text.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Reads the boot id from the kernel.
#[cfg(not(target_os = "macos"))]
fn boot_id() -> Option<String> {
    fs::read_to_string(BOOT).ok()
}

/// Reads the boot id from the kernel. Running `sysctl` is the only way without unsafe code.
#[cfg(target_os = "macos")]
fn boot_id() -> Option<String> {
    let mut command = std::process::Command::new("/usr/sbin/sysctl");
    let boot_id = command.args(["-n", BOOT]).output().ok()?;
    String::from_utf8(boot_id.stdout).ok()
}

//! Simulates machines and containers with Linux namespaces. Each has its own root directory, host
//! name and processes, and a cable to a shared switch.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::net::Ipv4Addr;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use statekeeper_harness::namespaces::{Namespaces, enter};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::{lock, wait_for, wait_until};

/// The script that makes a directory the root of a machine.
const MACHINE: &str = include_str!("machine.sh");

/// The cookie of all nodes.
pub(super) const COOKIE: &str = "a secret of thirty-two characters";

/// The machines of one test.
pub(super) struct Machines {
    pub(super) sandbox: Sandbox,
    /// The binary that is installed on each machine.
    pub(super) program: &'static Path,
    network: Namespaces,
    machines: Mutex<BTreeMap<String, Machine>>,
    /// Builds a machine's entry in the name service. None if the machines have a fixed hosts file.
    entry: Option<Entry>,
}

/// The line of a hosts file for a machine of that name, with that address.
type Entry = fn(&str, Ipv4Addr) -> String;

/// A running machine. When it is dropped, it vanishes with all its processes.
struct Machine {
    cable: usize,
    root: PathBuf,
    /// The host's pid of the machine's first process.
    first: u32,
    /// The process that started the first one, and that ends after it.
    parent: KillOnDrop,
}

impl Machines {
    /// Returns None, and reports the test as skipped, if this user or this system does not permit
    /// the setup.
    pub(super) fn new(cables: usize) -> Option<Self> {
        let cables: Vec<String> = (0..cables).map(|cable| cable.to_string()).collect();
        let cables: Vec<&str> = cables.iter().map(String::as_str).collect();
        let skip = |reason: &String| skipped("machines of a platform, which need root", reason);
        Some(Self {
            sandbox: Sandbox::with_short_leases(),
            program: Path::new(binary()),
            network: Namespaces::new(&cables).inspect_err(skip).ok()?,
            machines: Mutex::default(),
            entry: None,
        })
    }

    /// Like `new`, with a name service that lists the running machines.
    pub(super) fn named(cables: usize, entry: Entry) -> Option<Self> {
        let machines = Self::new(cables)?;
        Some(Self {
            entry: Some(entry),
            ..machines
        })
    }

    /// The address of the machine at that cable.
    pub(super) fn address(&self, cable: usize) -> Ipv4Addr {
        self.network.address(&cable.to_string())
    }

    /// Starts a machine: `root` is its root directory, and `command` its first process.
    pub(super) fn start(
        &self,
        name: &str,
        cable: usize,
        root: &Path,
        command: &[impl AsRef<OsStr>],
    ) {
        let log = self.sandbox.open_log(name);
        let mut parent = enter(&self.network.file(&cable.to_string()), "setpriv");
        // If this test is killed, its machines end as well.
        parent.args(["--pdeathsig", "KILL", "unshare", "--kill-child", "--fork"]);
        parent.args(["--mount", "--uts", "--ipc", "--pid"]);
        parent.args(["sh", "-c", MACHINE, "machine.sh"]).arg(root);
        parent
            .arg(name)
            .arg(self.program)
            .arg(self.sandbox.path("log"));
        parent.args(command).stdin(Stdio::null());
        parent.stdout(Stdio::null()).stderr(log);
        let parent = KillOnDrop::spawn(&mut parent);
        let children = format!("/proc/{0}/task/{0}/children", parent.0.id());
        let first = wait_for("the first process", || {
            fs::read_to_string(&children).ok()?.trim().parse().ok()
        });
        let machine = Machine {
            cable,
            root: root.to_owned(),
            first,
            parent,
        };
        lock(&self.machines).insert(name.to_owned(), machine);
        self.publish();
    }

    /// The running machines, and their addresses.
    pub(super) fn machines(&self) -> Vec<(String, Ipv4Addr)> {
        let machines = lock(&self.machines);
        let place =
            |(name, machine): (&String, &Machine)| (name.clone(), self.address(machine.cable));
        machines.iter().map(place).collect()
    }

    pub(super) fn names(&self) -> Vec<String> {
        lock(&self.machines).keys().cloned().collect()
    }

    /// A command beside the first process of a machine, as `docker exec` runs it. None if there is
    /// no such machine.
    pub(super) fn beside(&self, name: &str, command: &[impl AsRef<OsStr>]) -> Option<Command> {
        let first = lock(&self.machines).get(name)?.first.to_string();
        let mut enter = Command::new("nsenter");
        enter.args(["--all", "--target", &first]).args(command);
        Some(enter)
    }

    /// Sends SIGTERM to the first process of a machine, and waits until the machine has ended with
    /// it.
    pub(super) fn terminate(&self, name: &str) {
        let mut machine = self.take(name);
        machine.signal(Signal::SIGTERM);
        wait_until(&format!("{name} ends"), || !machine.runs());
        self.publish();
    }

    /// Kills the child of a container's first process, which is its node, and waits until the
    /// container has ended.
    pub(super) fn crash(&self, name: &str) {
        let mut machine = self.take(name);
        let node = fs::read_to_string(format!("/proc/{0}/task/{0}/children", machine.first));
        let node = node.expect("it runs").trim().parse().expect("one child");
        signal::kill(Pid::from_raw(node), Signal::SIGKILL).expect("a node to kill");
        wait_until(&format!("{name} ends"), || !machine.runs());
        self.publish();
    }

    /// Makes a machine and its network vanish at once, so that no peer is notified.
    pub(super) fn lose(&self, name: &str) {
        let machine = self.take(name);
        let cable = machine.cable.to_string();
        self.network.unplug(&cable);
        drop(machine);
        // Reconnect the cable for the next machine.
        self.network.plug_in(&cable);
        self.publish();
    }

    /// Writes the name service's entries into the hosts file of every machine.
    fn publish(&self) {
        let Some(entry) = self.entry else { return };
        let machines = self.machines().into_iter();
        let names: String = machines.map(|(name, at)| entry(&name, at)).collect();
        for machine in lock(&self.machines).values() {
            write_names(&machine.root, &names);
        }
    }

    fn take(&self, name: &str) -> Machine {
        let machine = lock(&self.machines).remove(name);
        machine.unwrap_or_else(|| panic!("no machine is called {name}"))
    }
}

impl Machine {
    fn runs(&mut self) -> bool {
        self.parent.exit_status().is_none()
    }

    /// Signals the first process, unless it has ended: its pid may then have been reused.
    fn signal(&mut self, signal: Signal) {
        if self.runs() {
            let first = Pid::from_raw(self.first.cast_signed());
            // It may end just now.
            let _ = signal::kill(first, signal);
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // With the first process, all others of the machine end.
        self.signal(Signal::SIGKILL);
        self.parent.0.wait().expect("its end");
    }
}

/// Writes a machine's hosts file. The machine uses no DNS.
pub(super) fn write_names(root: &Path, names: &str) {
    write(
        root,
        "etc/nsswitch.conf",
        "passwd: files\ngroup: files\nhosts: files\n",
    );
    write(root, "etc/hosts", &format!("127.0.0.1 localhost\n{names}"));
}

/// Sets the owner and the mode of a file or a directory.
pub(super) fn give(path: &Path, user: u32, group: u32, mode: u32) {
    chown(path, Some(user), Some(group)).expect("its owner");
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("its mode");
}

/// Writes a file of a machine atomically.
pub(super) fn write(root: &Path, file: &str, text: &str) {
    let (path, draft) = (root.join(file), root.join("draft"));
    fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
    fs::write(&draft, text).expect("a file");
    fs::rename(draft, path).expect("its name");
}

//! Machines with fixed names and addresses, on which systemd runs the unmodified unit.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use statekeeper_harness::http::TOKEN;
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::{lock, wait_until};

use super::Platform;
use super::files::{BACKUP_UNIT, NO_DRAIN, UNIT, as_user};
use super::machine::{COOKIE, Machines, give, write, write_names};

/// The names that the unit lists, and two more.
const MACHINES: [&str; 5] = ["host1", "host2", "host3", "host4", "host5"];
/// The script that starts systemd as the first process of a machine.
const BOOT: &str = include_str!("systemd.sh");
const SYSTEMD: &str = "/lib/systemd/systemd";
/// An empty stub for the standard targets that the node's unit depends on.
const TARGET: &str = "[Unit]\nDefaultDependencies=no\n";
/// The uid of the unit's user.
const USER: u32 = 970;
/// That user's home.
const HOME: &str = "var/lib/statekeeper";

pub(super) struct Systemd {
    machines: Machines,
    /// The mount point of the host's cgroups.
    groups: PathBuf,
    /// The machines whose node should be running.
    on: Mutex<BTreeSet<&'static str>>,
    settings: &'static str,
}

impl Systemd {
    /// Creates machines on which these settings override those in the unit. None if the test is
    /// skipped.
    pub(super) fn new(settings: &'static str) -> Option<Self> {
        let Some(groups) = groups().filter(|_| Path::new(SYSTEMD).exists()) else {
            skipped(
                "machines with systemd",
                &format!("they need {SYSTEMD} and cgroup2"),
            );
            return None;
        };
        Some(Self {
            groups,
            machines: Machines::new(MACHINES.len())?,
            on: Mutex::default(),
            settings,
        })
    }

    /// Switches a machine on.
    fn boot(&self, name: &str, cable: usize) {
        let root = self.machines.sandbox.path(name);
        let address = |(cable, name)| format!("{} {name}\n", self.machines.address(cable));
        write_names(&root, &(0..).zip(MACHINES).map(address).collect::<String>());
        let etc = |file: &str, text: &str| write(&root, &format!("etc/{file}"), text);
        let user = format!("statekeeper:x:{USER}:");
        etc(
            "passwd",
            &format!("root:x:0:0::/:\n{user}{USER}::/{HOME}:\n"),
        );
        etc("group", &format!("root:x:0:\n{user}\n"));
        etc("machine-id", "");
        for (file, secret) in [(".statekeeper.cookie", COOKIE), ("http-token", TOKEN)] {
            let file = format!("{HOME}/{file}");
            write(&root, &file, secret);
            give(&root.join(file), USER, USER, 0o600);
        }

        let unit = |file: &str, text: &str| etc(&format!("systemd/system/{file}"), text);
        for target in ["sysinit", "basic", "shutdown", "network-online"] {
            unit(&format!("{target}.target"), TARGET);
        }
        unit(
            "machine.target",
            &format!("{TARGET}Wants=statekeeper.service\n"),
        );
        unit("statekeeper.service", UNIT);
        unit("statekeeper-backup.service", BACKUP_UNIT);
        let log = format!("StandardError=append:/var/log/{name}");
        let settings = format!(
            "[Service]\n{log}\nEnvironment={NO_DRAIN}\n{}\n",
            self.settings
        );
        unit("statekeeper.service.d/test.conf", &settings);
        unit(
            "statekeeper-backup.service.d/test.conf",
            &format!("[Service]\n{log}\n"),
        );

        let systemd = ["sh", "-c", BOOT, "systemd.sh", &self.group(name)];
        self.machines.start(name, cable, &root, &systemd);
    }

    /// The name of a machine's cgroup, which no other test uses.
    fn group(&self, name: &str) -> String {
        format!("statekeeper-{}-{name}", self.machines.sandbox.addr(0).ip())
    }

    /// Runs systemctl on a machine, and returns its output. None if it fails.
    pub(super) fn systemctl(&self, name: &str, arguments: &[&str]) -> Option<String> {
        let command = [&["systemctl"], arguments, &["statekeeper"]].concat();
        let done = self
            .machines
            .beside(name, &command)?
            .output()
            .expect("it runs");
        let answer = String::from_utf8_lossy(&done.stdout).trim().to_owned();
        done.status.success().then_some(answer)
    }
}

impl Platform for Systemd {
    fn start(&self) {
        let off = |name: &&str| !lock(&self.on).contains(*name);
        let cable = MACHINES.iter().position(off).expect("one more machine");
        let name = MACHINES[cable];
        if !self.machines.names().iter().any(|machine| machine == name) {
            self.boot(name, cable);
        }
        wait_until("systemd has started the node", || {
            self.systemctl(name, &["start"]).is_some()
        });
        lock(&self.on).insert(name);
    }

    fn stop(&self, node: &str) {
        lock(&self.on).remove(node);
        self.systemctl(node, &["stop"]).expect("a stop");
    }

    fn lose(&self, node: &str) {
        lock(&self.on).remove(node);
        self.machines.lose(node);
    }

    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn names(&self) -> Vec<String> {
        lock(&self.on).iter().map(ToString::to_string).collect()
    }

    fn beside(&self, node: &str, arguments: &[&str]) -> Option<Command> {
        // As 'sudo -u statekeeper' does.
        let mut command = as_user(USER);
        command.extend([
            "env".to_owned(),
            format!("HOME=/{HOME}"),
            "statekeeper".to_owned(),
        ]);
        command.extend(arguments.iter().map(ToString::to_string));
        self.machines.beside(node, &command)
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        for name in self.machines.names() {
            self.machines.lose(&name);
        }
        for name in MACHINES {
            remove(&self.groups.join(self.group(name)));
        }
    }
}

fn groups() -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/mounts").ok()?;
    let place = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [_, place, "cgroup2", ..] => Some(place.into()),
        _ => None,
    };
    mounts.lines().find_map(place)
}

/// Removes a cgroup and its children. Its processes have ended.
fn remove(group: &Path) {
    for inner in fs::read_dir(group).into_iter().flatten().flatten() {
        if inner.path().is_dir() {
            remove(&inner.path());
        }
    }
    // This fails for machines that were never booted.
    let _ = fs::remove_dir(group);
}

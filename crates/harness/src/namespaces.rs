//! Simulates machines and network partitions, with network namespaces that a bridge connects. Needs
//! root.
//!
//! ```text
//!   machine a           machine b           machine c       one node each, at 10.77.0.1, .2, .3
//!     eth0                eth0                eth0
//!      └───── pa ──────────┴── pb ──────────────┘ pc        in the switch: a bridge
//! ```
//!
//! Each namespace belongs to a process that only waits for the end of its input. So no namespace
//! has a name that others could see, and nothing is left behind, however the test ends.

use std::ffi::OsStr;
use std::io::Read;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use super::process::KillOnDrop;

/// Machines on one network. Dropping this removes them.
#[derive(Debug)]
pub struct Namespaces {
    switch: Machine,
    machines: Vec<Machine>,
}

#[derive(Debug)]
struct Machine {
    name: String,
    holder: KillOnDrop,
}

impl Namespaces {
    /// Creates one machine for each of `names`.
    ///
    /// # Errors
    /// This user or this system does not permit network namespaces.
    pub fn new(names: &[&str]) -> Result<Self, String> {
        let switch = Machine::start("switch")?;
        switch.ip("link add bridge type bridge")?;
        switch.ip("link set bridge up")?;
        let mut machines = Vec::new();
        for (number, name) in (1..).zip(names) {
            let machine = Machine::start(name)?;
            let (port, pid) = (port(name), machine.pid());
            switch.ip(&format!(
                "link add {port} type veth peer name eth0 netns {pid}"
            ))?;
            switch.ip(&format!("link set {port} master bridge"))?;
            switch.ip(&format!("link set {port} up"))?;
            machine.ip(&format!("addr add {}/24 dev eth0", address(number)))?;
            machine.ip("link set eth0 up")?;
            machine.ip("link set lo up")?;
            machines.push(machine);
        }
        Ok(Self { switch, machines })
    }

    /// Unplugs a machine: its packets are dropped silently.
    pub fn unplug(&self, name: &str) {
        let port = port(name);
        self.switch
            .ip(&format!("link set {port} down"))
            .expect("a cable to pull");
    }

    /// Plugs a machine in again.
    pub fn plug_in(&self, name: &str) {
        let port = port(name);
        self.switch
            .ip(&format!("link set {port} up"))
            .expect("a cable to plug in");
    }

    /// Partitions two machines from each other. All others still reach both.
    pub fn partition_between(&self, one: &str, other: &str) {
        self.partition_from(one, other);
        self.partition_from(other, one);
    }

    /// Blocks one direction: packets from `from` to `to` are dropped silently.
    pub fn partition_from(&self, from: &str, to: &str) {
        // Send them to a MAC address that no machine has.
        let to = self.address(to);
        let entry = format!("neigh replace {to} lladdr 02:00:00:00:00:01 dev eth0 nud permanent");
        self.machine(from)
            .ip(&entry)
            .expect("a neighbour to misplace");
    }

    /// Heals the partition between two machines.
    pub fn heal_between(&self, one: &str, other: &str) {
        self.heal_from(one, other);
        self.heal_from(other, one);
    }

    /// Unblocks one direction.
    pub fn heal_from(&self, from: &str, to: &str) {
        let entry = format!("neigh del {} dev eth0", self.address(to));
        self.machine(from).ip(&entry).expect("a neighbour to find");
    }

    /// Gives a machine another address, as when a network is renumbered.
    pub fn renumber(&self, name: &str, number: u8) {
        let machine = self.machine(name);
        machine.ip("addr flush dev eth0").expect("an old address");
        let new = format!("addr add {}/24 dev eth0", address(number));
        machine.ip(&new).expect("a new address");
    }

    /// The initial address of a machine.
    pub fn address(&self, name: &str) -> Ipv4Addr {
        let number = self
            .machines
            .iter()
            .position(|machine| machine.name == name);
        address(u8::try_from(number.expect("a machine") + 1).expect("a small network"))
    }

    /// The file of a machine's namespace.
    pub fn file(&self, name: &str) -> String {
        self.machine(name).file()
    }

    fn machine(&self, name: &str) -> &Machine {
        let machine = self.machines.iter().find(|machine| machine.name == name);
        machine.expect("a machine")
    }
}

impl Machine {
    fn start(name: &str) -> Result<Self, String> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo here; exec cat >&2"]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut holder = KillOnDrop(command.spawn().map_err(|e| format!("unshare: {e}"))?);
        let said = |pipe: Option<&mut dyn Read>| {
            let mut said = String::new();
            // Output that is not UTF-8 is no reason to fail.
            let _ = pipe.map(|pipe| pipe.read_to_string(&mut said));
            said.trim().to_owned()
        };
        // The output ends when `cat` replaces the shell, or on a failure.
        if said(holder.0.stdout.as_mut().map(|pipe| pipe as &mut dyn Read)) == "here" {
            return Ok(Self {
                name: name.to_owned(),
                holder,
            });
        }
        Err(said(
            holder.0.stderr.as_mut().map(|pipe| pipe as &mut dyn Read),
        ))
    }

    fn pid(&self) -> u32 {
        self.holder.0.id()
    }

    fn file(&self) -> String {
        format!("/proc/{}/ns/net", self.pid())
    }

    /// Runs `ip` in this machine's namespace.
    fn ip(&self, arguments: &str) -> Result<(), String> {
        let mut command = enter(&self.file(), "ip");
        let output = command.args(arguments.split(' ')).output();
        let output = output.map_err(|e| format!("nsenter: {e}"))?;
        if output.status.success() {
            return Ok(());
        }
        let reason = String::from_utf8_lossy(&output.stderr);
        Err(format!("ip {arguments}: {}", reason.trim()))
    }
}

/// A command that runs in the network namespace of that file. `nsenter` execs the program, so the
/// pid stays the same.
pub fn enter(file: &str, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={file}")).arg(program);
    command
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, number)
}

fn port(name: &str) -> String {
    format!("p{name}")
}

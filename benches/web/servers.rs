//! Builds and starts the servers of one system on loopback, and reads their CPU time.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use statekeeper_harness::bench::Res;
use statekeeper_harness::http::Request;
use statekeeper_harness::process::{KillOnDrop, free_port};
use statekeeper_harness::{programs, wait_until};
use tempfile::TempDir;

use super::database::Database;
use super::site::Site;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// The CPU time of one tick in `/proc/PID/stat`.
const TICK_US: u64 = 10_000;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum System {
    Statekeeper,
    Postgres,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Statekeeper => "statekeeper",
            Self::Postgres => "postgres",
        }
    }

    /// Builds the program that serves HTTP.
    pub(crate) fn build(self) -> PathBuf {
        const PACKAGE: [&str; 2] = [
            "--manifest-path=benches/web/postgres/Cargo.toml",
            concat!("--target-dir=", env!("CARGO_TARGET_TMPDIR"), "/postgres"),
        ];
        eprintln!("{}: building", self.name());
        match self {
            Self::Statekeeper => programs::for_benchmark("--bench", "web_node", &[]),
            Self::Postgres => programs::for_benchmark("--example", "web_postgres", &PACKAGE),
        }
    }
}

/// The settings that both systems share.
#[derive(Clone, Copy)]
pub(crate) struct Mode {
    pub(crate) is_cloud: bool,
    pub(crate) is_write_behind: bool,
}

/// The running processes of a system. They end in the order of the fields.
pub(crate) struct Servers {
    /// Where each of them serves HTTP.
    pub(crate) addresses: Vec<SocketAddr>,
    processes: Vec<KillOnDrop>,
    pub(crate) database: Option<Database>,
    _site: Site,
    pub(crate) dir: TempDir,
}

impl Servers {
    /// Starts three copies of the system's program, and waits until they serve.
    pub(crate) fn start(system: System, program: &Path, mode: Mode) -> Res<Self> {
        let dir = tempfile::tempdir()?;
        let mut site = match mode.is_cloud {
            true => Site::cloud(dir.path())?,
            false => Site::default(),
        };
        let addresses = NAMES.map(|_| Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?))));
        let addresses = addresses.into_iter().collect::<Res<Vec<_>>>()?;
        let mut commands = NAMES.map(|_| Command::new(program));
        let database = match system {
            System::Statekeeper => {
                link_nodes(&mut commands, &mut site)?;
                for (command, address) in commands.iter_mut().zip(&addresses) {
                    command.args(["--http", &address.to_string(), "--data", "data"]);
                    command.args(mode.is_write_behind.then_some("--write-behind"));
                }
                None
            }
            System::Postgres => {
                let database = Database::start(dir.path(), &mut site)?;
                let commit = if mode.is_write_behind {
                    "remote_write"
                } else {
                    "on"
                };
                for (command, address) in commands.iter_mut().zip(&addresses) {
                    command.args([&address.to_string(), &database.port.to_string(), commit]);
                }
                Some(database)
            }
        };
        let processes = Vec::from(commands.map(|mut command| {
            command.current_dir(&dir).env("HOME", dir.path());
            command.envs(site.environment());
            KillOnDrop::spawn(command.stdin(Stdio::null()).stdout(Stdio::null()))
        }));
        for address in &addresses {
            wait_until("each server is ready", || {
                let response = Request::new("GET /readyz").send(*address);
                response.is_ok_and(|response| response.status == 200)
            });
        }
        Ok(Self {
            addresses,
            processes,
            database,
            _site: site,
            dir,
        })
    }

    /// The CPU time that the processes and their children have used.
    pub(crate) fn cpu_us(&self) -> Res<u64> {
        let of_database = self.database.iter().flat_map(|database| &database.servers);
        let processes = self.processes.iter().chain(of_database);
        let pids = Vec::from_iter(processes.map(|process| process.0.id().to_string()));
        let mut ticks = 0;
        for entry in fs::read_dir("/proc")? {
            let stat = fs::read_to_string(entry?.path().join("stat")).unwrap_or_default();
            let Some(((pid, _), (_, fields))) = stat.split_once(" (").zip(stat.rsplit_once(") "))
            else {
                continue;
            };
            let fields = Vec::from_iter(fields.split(' '));
            let parent = fields[1];
            if pids.iter().any(|ours| ours == pid || ours == parent) {
                // The user and system time of the process, and of its children that have ended.
                for field in &fields[11..15] {
                    ticks += field.parse::<u64>()?;
                }
            }
        }
        Ok(ticks * TICK_US)
    }
}

/// Gives the nodes their names, and the addresses at which they reach each other.
fn link_nodes(commands: &mut [Command], site: &mut Site) -> Res<()> {
    let mut seeds = Vec::new();
    for (command, name) in commands.iter_mut().zip(NAMES) {
        let port = free_port()?;
        let advertised = format!("127.0.0.1:{}", site.link_to(port)?);
        command.args([name, "--listen", &format!("127.0.0.1:{port}")]);
        command.args(["--advertise", &advertised]);
        seeds.push(format!("{name}@{advertised}"));
    }
    for command in commands {
        command.args(["--connect", &seeds.join(",")]);
    }
    Ok(())
}

//! Builds and starts the servers of one system on loopback, and reads their CPU time.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use statekeeper_harness::bench::Res;
use statekeeper_harness::http::Request;
use statekeeper_harness::process::{KillOnDrop, free_port};
use statekeeper_harness::{programs, wait_until};
use tempfile::TempDir;

use super::database::Database;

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

/// The running processes of a system. They end in the order of the fields.
pub(crate) struct Servers {
    /// Where each of them serves HTTP.
    pub(crate) addresses: Vec<SocketAddr>,
    processes: Vec<KillOnDrop>,
    pub(crate) database: Option<Database>,
    pub(crate) dir: TempDir,
}

impl Servers {
    /// Starts three copies of the system's program, and waits until they serve.
    pub(crate) fn start(system: System, program: PathBuf) -> Res<Self> {
        let dir = tempfile::tempdir()?;
        let database = match system {
            System::Statekeeper => None,
            System::Postgres => Some(Database::start(dir.path())?),
        };
        let mut addresses = Vec::new();
        let mut processes = Vec::new();
        for name in NAMES {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
            let mut command = Command::new(&program);
            match &database {
                Some(database) => command.args([address.to_string(), database.port.to_string()]),
                None => command
                    .args([name, "--connect", &NAMES.join(",")])
                    .arg("--write-behind")
                    .args(["--http", &address.to_string(), "--data"])
                    .arg(dir.path().join("data")),
            };
            command.env("HOME", dir.path());
            command.stdin(Stdio::null()).stdout(Stdio::null());
            processes.push(KillOnDrop::spawn(&mut command));
            addresses.push(address);
        }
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

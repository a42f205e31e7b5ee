//! Starts the processes of one system under test, and measures their resource use.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::load::Sample;
use statekeeper_harness::process::{KillOnDrop, free_port, wire_bytes};

use super::path::Path;
use super::redis;
use crate::allocator;

/// The paths that are measured on nodes with one backup.
const ONE_BACKUP: &[Path] = &[
    Path::Floor,
    Path::Local,
    Path::Spread,
    Path::Everywhere,
    Path::Mixed,
    Path::Guests,
    Path::Reads,
    Path::GuestReads,
];

/// One measurement, and its costs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures {
    pub(crate) sample: Sample,
    pub(crate) cpu_us: u64,
    pub(crate) wire_bytes: u64,
    /// None if allocations are not counted.
    pub(crate) allocations: Option<u64>,
}

/// The processes of one system. The first one has the clients.
pub(crate) struct System {
    pub(crate) paths: &'static [Path],
    /// The processes that take no commands.
    servers: Vec<KillOnDrop>,
    fleet: Fleet,
}

/// Starts the systems that these paths need.
pub(crate) fn start(wanted: &[Path]) -> Res<Vec<System>> {
    let all: [&[Path]; 7] = [
        ONE_BACKUP,
        &[Path::LocalTwo],
        &[Path::SpreadThread],
        &[Path::Redis],
        &[Path::Naive],
        &[Path::Erlang],
        &[Path::ErlangBatched],
    ];
    let is_needed = |paths: &&[Path]| paths.iter().any(|path| wanted.contains(path));
    let needed = all.into_iter().filter(is_needed);
    needed.map(System::start).collect()
}

impl System {
    fn start(paths: &'static [Path]) -> Res<Self> {
        let mut servers = Vec::new();
        let fleet = match paths {
            [Path::Redis] => redis(&mut servers)?,
            [Path::Naive] => naive()?,
            [Path::Erlang] => erlang("plain")?,
            [Path::ErlangBatched] => erlang("batched")?,
            [Path::LocalTwo] => nodes(2, None)?,
            [Path::SpreadThread] => nodes(1, Some(1))?,
            _ => nodes(1, None)?,
        };
        Ok(Self {
            paths,
            servers,
            fleet,
        })
    }

    pub(crate) fn measure(&mut self, path: Path, in_flight: usize, time: Duration) -> Res<Figures> {
        let allocations = self.allocations()?;
        let (cpu, wire) = (self.cpu_us()?, wire_bytes()?);
        let nodes = match path.has_clients_everywhere() {
            true => NODES.min(in_flight),
            false => 1,
        };
        for node in 0..nodes {
            let (share, ms) = ((in_flight + node) / nodes, time.as_millis());
            self.fleet[node].tell(&format!("measure {} {share} {ms}", path.name()))?;
        }
        let mut sample: Sample = serde_json::from_str(&self.fleet[0].answer()?)?;
        for node in 1..nodes {
            let other: Sample = serde_json::from_str(&self.fleet[node].answer()?)?;
            sample.count += other.count;
            sample.uncounted += other.uncounted;
        }
        let (cpu, wire) = (self.cpu_us()? - cpu, wire_bytes()? - wire);
        let counted = self.allocations()?.zip(allocations);
        Ok(Figures {
            sample,
            cpu_us: cpu,
            wire_bytes: wire,
            allocations: counted.map(|(after, before)| after - before),
        })
    }

    pub(crate) fn check(&mut self) -> Res<()> {
        if self.paths.contains(&Path::Everywhere) {
            for node in 1..NODES {
                let given = self.fleet[node].ask("given")?;
                self.fleet[0].order(&format!("add {given}"), "added")?;
            }
        }
        match self.fleet[0].ask("check")?.as_str() {
            "right" => Ok(()),
            wrong => Err(format!("{:?}: {wrong}", self.paths).into()),
        }
    }

    /// The allocations of all processes so far. None if they are not counted.
    fn allocations(&mut self) -> Res<Option<u64>> {
        if !allocator::IS_COUNTING {
            return Ok(None);
        }
        let counts: Vec<Option<u64>> = self.fleet.gather(|_| "allocations".into())?;
        Ok(counts.into_iter().sum())
    }

    fn cpu_us(&self) -> Res<u64> {
        let servers: Res<u64> = self.servers.iter().map(KillOnDrop::cpu_us).sum();
        Ok(self.fleet.cpu_us()? + servers?)
    }
}

/// Three statekeeper nodes with their players.
fn nodes(backups: usize, threads: Option<usize>) -> Res<Fleet> {
    let mut role = Role::new("cluster", backups);
    role.threads = threads;
    let mut fleet = Fleet::serving(role, NODES)?;
    fleet.order_all(|node| format!("prepare {node}"), "ready")?;
    Ok(fleet)
}

/// A process with the clients of Redis. This adds Redis and its replica to `servers`.
fn redis(servers: &mut Vec<KillOnDrop>) -> Res<Fleet> {
    let port = free_port()?;
    let mut fleet = Fleet::start(Role::new("redis", port), 0)?;
    servers.push(redis::server(fleet.dir(), port, None));
    servers.push(redis::server(fleet.dir(), free_port()?, Some(port)));
    fleet.add()?;
    Ok(fleet)
}

/// ractor_cluster alone.
fn naive() -> Res<Fleet> {
    let mut fleet = Fleet::start(Role::new("naive", free_port()?), 0)?;
    fleet.add_named("keepers")?;
    fleet.add_named("owner")?;
    fleet.nodes.reverse();
    Ok(fleet)
}

/// One of the two Erlang programs.
fn erlang(module: &str) -> Res<Fleet> {
    let mut fleet = Fleet::start(Role::default(), 0)?;
    let sources = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("benches/erlang");
    let sources = ["driver", module].map(|it| sources.join(format!("{it}.erl")));
    let mut erlc = Command::new("erlc");
    erlc.arg("-o").arg(fleet.dir()).args(&sources);
    if !erlc.status()?.success() {
        return Err(format!("{sources:?} do not compile").into());
    }
    let port = free_port()?.to_string();
    let owner = format!("driver:owner([{module}, '{module}_keepers@localhost']).");
    for (name, eval) in [("keepers", "driver:keeper([])."), ("owner", &owner)] {
        let mut erl = Command::new("erl");
        erl.args(["-noshell", "-sname", &format!("{module}_{name}@localhost")])
            .args(["-setcookie", "bench", "-start_epmd", "false"])
            .args(["-erl_epmd_port", &port])
            .args(["-kernel", "inet_dist_use_interface", "{127,0,0,1}"])
            .args(["-eval", eval, "-pa"])
            .arg(fleet.dir());
        if name == "owner" {
            erl.args(["-dist_listen", "false"]);
        }
        fleet.add_command(name, erl)?;
    }
    fleet.nodes.reverse();
    Ok(fleet)
}

//! Starts the processes of one system under test, and measures their resource use.

use std::path::{Path as File, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::harness::Res;
use crate::harness::load::Sample;
use crate::harness::process::{KillOnDrop, Process, free_port, wire_bytes};
use crate::harness::{node, this};
use crate::node::NODES;
use crate::path::Path;
use crate::redis;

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
    processes: Vec<Process>,
    /// The processes that take no commands.
    servers: Vec<KillOnDrop>,
}

impl System {
    /// The paths that are measured on nodes with one backup.
    pub(crate) const ONE_BACKUP: [Path; 8] = [
        Path::Floor,
        Path::Local,
        Path::Spread,
        Path::Everywhere,
        Path::Mixed,
        Path::Guests,
        Path::Reads,
        Path::GuestReads,
    ];

    /// Starts three statekeeper nodes. `threads` is the number of threads of each, by default one
    /// per processor.
    pub(crate) fn nodes(
        dir: &File,
        name: &str,
        backups: usize,
        threads: Option<usize>,
        paths: &'static [Path],
    ) -> Res<Self> {
        let mut processes = Vec::new();
        for index in 0..NODES {
            let role = format!("node {name}_node{index} {index} {backups}");
            processes.push(Process::start(node(&role, dir, threads)?)?);
        }
        for index in 1..NODES {
            let said = processes[0].ask(&format!("connect {name}_node{index}"))?;
            if said != "connected" {
                return Err(format!("a node does not connect: {said}").into());
            }
        }
        for process in &mut processes {
            process.tell("prepare")?;
        }
        for process in &mut processes {
            process.expect("ready")?;
        }
        Ok(Self {
            paths,
            processes,
            servers: Vec::new(),
        })
    }

    /// Redis, its replica, and a process with their clients.
    pub(crate) fn redis(dir: &File) -> Res<Self> {
        let port = free_port()?;
        let servers = vec![
            redis::server(dir, port, None),
            redis::server(dir, free_port()?, Some(port)),
        ];
        Ok(Self {
            paths: &[Path::Redis],
            processes: vec![Process::start(this(&format!("redis-clients {port}"))?)?],
            servers,
        })
    }

    /// ractor_cluster alone.
    pub(crate) fn naive(dir: &File) -> Res<Self> {
        let port = free_port()?;
        let role = |role: &str| {
            let mut command = this(&format!("{role} {port}"))?;
            command.env("HOME", dir);
            Process::start(command)
        };
        let keepers = role("naive-keepers")?;
        Ok(Self {
            paths: &[Path::Naive],
            processes: vec![role("naive-owner")?, keepers],
            servers: Vec::new(),
        })
    }

    /// One of the two Erlang programs.
    pub(crate) fn erlang(dir: &File, module: &str) -> Res<Self> {
        let sources = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("benches/erlang");
        for source in ["driver", module] {
            let compiled = Command::new("erlc")
                .arg("-o")
                .arg(dir)
                .arg(sources.join(format!("{source}.erl")))
                .status()?;
            if !compiled.success() {
                return Err(format!("{source}.erl does not compile").into());
            }
        }
        let port = free_port()?;
        let node = |role: &str, listens: bool, eval: String| {
            let mut command = Command::new("erl");
            command
                .arg("-noshell")
                .args(["-sname", &format!("{module}_{role}@localhost")])
                .args(["-setcookie", "bench", "-start_epmd", "false"])
                .args(["-erl_epmd_port", &port.to_string()])
                .args(["-kernel", "inet_dist_use_interface", "{127,0,0,1}"])
                .arg("-pa")
                .arg(dir)
                .args(if listens {
                    &[][..]
                } else {
                    &["-dist_listen", "false"]
                })
                .args(["-eval", &eval])
                .env("HOME", dir);
            Process::start(command)
        };
        let keepers = node("keepers", true, "driver:keeper([]).".to_owned())?;
        let eval = format!("driver:owner([{module}, '{module}_keepers@localhost']).");
        let owner = node("owner", false, eval)?;
        let paths = match module {
            "plain" => &[Path::Erlang][..],
            _ => &[Path::ErlangBatched],
        };
        Ok(Self {
            paths,
            processes: vec![owner, keepers],
            servers: Vec::new(),
        })
    }

    pub(crate) fn measure(&mut self, path: Path, in_flight: usize, wait: Duration) -> Res<Figures> {
        let allocations = self.allocations()?;
        let (cpu, wire) = (self.cpu_us()?, wire_bytes()?);
        let nodes = if path.has_clients_everywhere() {
            NODES.min(in_flight)
        } else {
            1
        };
        let with_clients = &mut self.processes[..nodes];
        for (index, process) in with_clients.iter_mut().enumerate() {
            let share = (in_flight + index) / nodes;
            process.tell(&format!(
                "measure {} {share} {}",
                path.order(),
                wait.as_millis()
            ))?;
        }
        let mut sample: Sample = with_clients[0].answer()?.parse()?;
        for process in &mut with_clients[1..] {
            let other: Sample = process.answer()?.parse()?;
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
            for index in 1..NODES {
                let given = self.processes[index].ask("given")?;
                self.processes[0].order(&format!("given {given}"), "added")?;
            }
        }
        match self.processes[0].ask("check")?.as_str() {
            "right" => Ok(()),
            wrong => Err(format!("{:?}: {wrong}", self.paths).into()),
        }
    }

    /// The allocations of all processes so far. None if they are not counted.
    fn allocations(&mut self) -> Res<Option<u64>> {
        if self.paths.iter().any(|path| path.is_erlang()) {
            return Ok(None);
        }
        let mut sum = Some(0);
        for process in &mut self.processes {
            let counted = process.ask("allocations")?.parse::<u64>().ok();
            sum = sum.zip(counted).map(|(sum, counted)| sum + counted);
        }
        Ok(sum)
    }

    fn cpu_us(&self) -> Res<u64> {
        let children = self.processes.iter().map(|it| &it.child);
        children.chain(&self.servers).map(KillOnDrop::cpu_us).sum()
    }
}

//! The driver's side of `node.rs`: starts the processes of one cluster, sends them lines, and waits
//! for full replication.

use std::ops::{Index, IndexMut, Range};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use statekeeper::Vitals;
use tempfile::TempDir;

use super::{ROLE, Res};
use crate::process::Process;

/// The usual size of a cluster.
pub const NODES: usize = 3;

const POLL: Duration = Duration::from_millis(100);
/// Vitals are as old as the node's last tick, so a condition counts only after it has held for this
/// long.
const CONFIRMATION: Duration = Duration::from_secs(1);

/// The program and the kind of node that a fleet runs. Each process gets the words `KIND NAME
/// SETTINGS`.
#[derive(Clone, Default)]
pub struct Role {
    kind: &'static str,
    settings: String,
    /// How many threads each process has. The default is one per processor.
    pub threads: Option<usize>,
    /// The executable, if it is not this one.
    pub program: Option<PathBuf>,
    /// The words of a command that runs the executable, if there is one.
    pub launcher: Vec<String>,
}

impl Role {
    pub fn new(kind: &'static str, settings: impl ToString) -> Self {
        Self {
            kind,
            settings: settings.to_string(),
            ..Self::default()
        }
    }
}

/// A running node.
pub struct Running {
    pub name: String,
    pub process: Process,
}

/// The nodes of one cluster. An index selects the process of one.
pub struct Fleet {
    pub nodes: Vec<Running>,
    role: Role,
    started: usize,
    /// It has the files of these nodes, so that they do not find other nodes of this machine.
    dir: TempDir,
}

impl Fleet {
    /// Starts that many nodes, and connects them. It does not wait until they serve.
    pub fn start(role: Role, nodes: usize) -> Res<Self> {
        let mut fleet = Self {
            nodes: Vec::new(),
            role,
            started: 0,
            dir: tempfile::tempdir()?,
        };
        for _ in 0..nodes {
            fleet.add()?;
            fleet.join()?;
        }
        Ok(fleet)
    }

    /// Starts a cluster, and [waits](Self::wait) until it serves.
    pub fn serving(role: Role, nodes: usize) -> Res<Self> {
        let mut fleet = Self::start(role, nodes)?;
        fleet.wait()?;
        Ok(fleet)
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts a node with the next of the names `n0`, `n1` and so on, without connecting it.
    pub fn add(&mut self) -> Res<()> {
        self.add_named(&format!("n{}", self.started))
    }

    /// Starts a node, without connecting it. It finds the files of any earlier node of that name.
    pub fn add_named(&mut self, name: &str) -> Res<()> {
        let role = &self.role;
        let program = role.program.clone().unwrap_or(std::env::current_exe()?);
        let mut words = role.launcher.iter().map(PathBuf::from).chain([program]);
        let mut command = Command::new(words.next().ok_or("no program")?);
        command.args(words);
        command
            .env(ROLE, format!("{} {name} {}", role.kind, role.settings))
            .env("STATEKEEPER_DATA", self.dir().join("run"))
            // The binary sets this, too.
            .env("MIMALLOC_PAGE_RECLAIM_ON_FREE", "-1");
        if let Some(threads) = role.threads {
            command.env("TOKIO_WORKER_THREADS", threads.to_string());
        }
        self.add_command(name, command)
    }

    /// Starts any program that speaks the line protocol.
    pub fn add_command(&mut self, name: &str, mut command: Command) -> Res<()> {
        command.env("HOME", self.dir());
        let (name, process) = (name.to_owned(), Process::start(command)?);
        self.nodes.push(Running { name, process });
        self.started += 1;
        Ok(())
    }

    /// Connects the node that was started last, unless it is alone.
    pub fn join(&mut self) -> Res<()> {
        let [first, .., last] = &mut self.nodes[..] else {
            return Ok(());
        };
        let line = format!("connect {}", last.name);
        first.process.order(&line, "connected")
    }

    /// The index of the node of that name.
    pub fn position(&self, name: &str) -> Res<usize> {
        let found = self.nodes.iter().position(|it| it.name == name);
        Ok(found.ok_or_else(|| format!("no node is called {name}"))?)
    }

    /// Kills a node's process with SIGKILL.
    pub fn kill9(&mut self, node: usize) -> Res<()> {
        self.nodes.remove(node).process.kill9()
    }

    /// Sends a line to each node, and then reads their answers one after the other.
    pub fn ask_all(&mut self, line: impl Fn(usize) -> String) -> Res<Vec<String>> {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.process.tell(&line(number))?;
        }
        let nodes = self.nodes.iter_mut();
        nodes.map(|node| node.process.answer()).collect()
    }

    /// Like [`ask_all`](Self::ask_all), and expects the answer `wanted` of each node.
    pub fn order_all(&mut self, line: impl Fn(usize) -> String, wanted: &str) -> Res<()> {
        match self.ask_all(line)?.iter().find(|it| *it != wanted) {
            Some(other) => Err(format!("'{other}' instead of '{wanted}'").into()),
            None => Ok(()),
        }
    }

    /// Like [`ask_all`](Self::ask_all), for answers in JSON.
    pub fn gather<T: DeserializeOwned>(&mut self, line: impl Fn(usize) -> String) -> Res<Vec<T>> {
        let parse = |answer: &String| Ok(serde_json::from_str(answer)?);
        self.ask_all(line)?.iter().map(parse).collect()
    }

    /// The sum of the numbers with which the nodes answer.
    pub fn total(&mut self, line: &str) -> Res<u64> {
        Ok(self.gather::<u64>(|_| line.into())?.iter().sum())
    }

    /// Waits until all nodes serve, and all copies are in place. It has no timeout, and no delay.
    pub fn wait(&mut self) -> Res<()> {
        let members = self.nodes.len();
        self.order_all(|_| format!("await {members}"), "there")
    }

    /// Waits until all nodes serve and no copy is missing, and returns since when that has held.
    /// Times out when the number of missing copies has reached no new low for the time `stall`.
    pub fn replicated(&mut self, stall: Duration) -> Res<Option<Instant>> {
        let members = self.nodes.len() as u64;
        let (mut since, mut fewest, mut progressed) = (None, u64::MAX, Instant::now());
        loop {
            let all: Vec<(bool, Vitals)> = self.gather(|_| "vitals".into())?;
            let missing: u64 = all.iter().map(|(_, it)| it.copies_missing).sum();
            let is_member = |(serves, it): &(bool, Vitals)| *serves && it.members == members;
            if missing == 0 && all.iter().all(is_member) {
                if since.get_or_insert_with(Instant::now).elapsed() >= CONFIRMATION {
                    return Ok(since);
                }
            } else {
                since = None;
                // Zero is no progress here: the nodes have not yet counted what the new view needs.
                if (1..fewest).contains(&missing) {
                    (fewest, progressed) = (missing, Instant::now());
                } else if progressed.elapsed() > stall {
                    return Ok(None);
                }
            }
            sleep(POLL);
        }
    }

    /// Like [`replicated`](Self::replicated), but a stall is an error.
    pub fn settle(&mut self) -> Res<()> {
        match self.replicated(Duration::from_secs(30))? {
            Some(_) => Ok(()),
            None => Err(format!("the cluster does not settle: {:?}", self.vitals()?).into()),
        }
    }

    pub fn vitals(&mut self) -> Res<Vec<Vitals>> {
        let all: Vec<(bool, Vitals)> = self.gather(|_| "vitals".into())?;
        Ok(all.into_iter().map(|(_, vitals)| vitals).collect())
    }

    /// The resident memory of all nodes, in bytes.
    pub fn resident(&self) -> Res<u64> {
        self.nodes.iter().map(|node| node.process.resident()).sum()
    }

    /// The CPU time that all nodes have used so far.
    pub fn cpu_us(&self) -> Res<u64> {
        self.nodes.iter().map(|node| node.process.cpu_us()).sum()
    }
}

impl Index<usize> for Fleet {
    type Output = Process;

    fn index(&self, node: usize) -> &Process {
        &self.nodes[node].process
    }
}

impl IndexMut<usize> for Fleet {
    fn index_mut(&mut self, node: usize) -> &mut Process {
        &mut self.nodes[node].process
    }
}

/// The actors that belong to one of `nodes` nodes, if each has an equal range.
pub fn share(actors: usize, nodes: usize, node: usize) -> Range<usize> {
    actors * node / nodes..actors * (node + 1) / nodes
}

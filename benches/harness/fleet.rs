//! Runs the nodes of one cluster, which join and exit while clients put load on them.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use super::process::{Process, wire_bytes};
use super::timeline::{Window, now_us};
use super::{Res, node, node_of};

/// One request in this many is for a player of any node. The others are for players of the client's
/// own node.
const ANY_PLAYER_ONE_IN: u32 = 16;

/// A running node.
pub(crate) struct Running {
    pub(crate) name: String,
    pub(crate) process: Process,
    /// Whether the node was started after the clients. Such a node has no clients.
    is_late: bool,
}

/// The settings of the nodes for their players and threads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mode {
    /// The idle timeout for passivation, in milliseconds. 0 means never.
    pub(crate) idle_ms: u64,
    /// Whether the players share ractor actors.
    pub(crate) shared: bool,
    /// How many threads each node has. The default is one per processor.
    pub(crate) threads: Option<usize>,
    /// Whether the nodes write their records to disk.
    pub(crate) has_disk: bool,
    /// Whether each node has the HTTP API, and is monitored through it.
    pub(crate) has_http: bool,
    /// The bench executable that runs the nodes, if it is not this one.
    pub(crate) program: Option<&'static Path>,
}

/// The nodes, all in one cluster.
pub(crate) struct Fleet {
    /// The directory for the files of these nodes, so that they do not find other nodes of this
    /// machine.
    dir: PathBuf,
    pub(crate) nodes: Vec<Running>,
    mode: Mode,
    started: usize,
    is_loaded: bool,
}

/// A time, and the bytes that went over loopback until then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    pub(crate) us: u64,
    pub(crate) wire: u64,
}

impl Mark {
    pub(crate) fn now() -> Res<Self> {
        Ok(Self {
            us: now_us(),
            wire: wire_bytes()?,
        })
    }
}

/// The timing of a view change, as the remaining nodes saw it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    /// When the first and the last node had the new view, and when the last had all copies in
    /// place.
    pub(crate) first_us: u64,
    pub(crate) decided_us: u64,
    pub(crate) whole_us: u64,
}

impl Fleet {
    pub(crate) fn empty(dir: PathBuf, mode: Mode) -> Self {
        Self {
            dir,
            nodes: Vec::new(),
            mode,
            started: 0,
            is_loaded: false,
        }
    }

    pub(crate) fn start(dir: PathBuf, nodes: usize, mode: Mode) -> Res<Self> {
        let mut fleet = Self::empty(dir, mode);
        fleet.add()?;
        for _ in 1..nodes {
            fleet.add()?;
            fleet.join()?;
        }
        fleet.wait()?;
        Ok(fleet)
    }

    /// Starts a node, without connecting it.
    pub(crate) fn add(&mut self) -> Res<()> {
        let name = format!("n{}", self.started);
        self.started += 1;
        let Mode {
            idle_ms,
            shared,
            has_disk,
            has_http,
            ..
        } = self.mode;
        // The benches of earlier releases know the role only without these extras.
        let mut role = format!("node {name} {idle_ms} {shared}");
        role.extend(has_disk.then_some(" disk"));
        role.extend(has_http.then_some(" door"));
        self.add_as(name, &role)
    }

    /// Starts a node in a role that the bench defines.
    pub(crate) fn add_as(&mut self, name: String, role: &str) -> Res<()> {
        let process = Process::start(match self.mode.program {
            Some(program) => node_of(program, role, &self.dir, self.mode.threads),
            None => node(role, &self.dir, self.mode.threads)?,
        })?;
        self.nodes.push(Running {
            name,
            process,
            is_late: self.is_loaded,
        });
        Ok(())
    }

    /// Connects the node that was started last.
    pub(crate) fn join(&mut self) -> Res<()> {
        let name = self.nodes.last().ok_or("no node")?.name.clone();
        let first = &mut self.nodes[0].process;
        first.order(&format!("connect {name}"), "connected")
    }

    /// Waits until all nodes serve, and all copies are in place.
    pub(crate) fn wait(&mut self) -> Res<()> {
        let line = format!("await {}", self.nodes.len());
        self.each(
            |_| line.clone(),
            |_, answer| match answer {
                "there" => Ok(()),
                other => Err(format!("'{other}' instead of 'there'").into()),
            },
        )
    }

    /// Sends a line to each node, and then reads their answers one after the other.
    pub(crate) fn each(
        &mut self,
        line: impl Fn(usize) -> String,
        mut hear: impl FnMut(usize, &str) -> Res<()>,
    ) -> Res<()> {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.process.tell(&line(number))?;
        }
        for (number, node) in self.nodes.iter_mut().enumerate() {
            hear(number, &node.process.answer()?)?;
        }
        Ok(())
    }

    /// Like [`each`](Self::each), for answers in JSON.
    pub(crate) fn gather<T: DeserializeOwned>(
        &mut self,
        line: impl Fn(usize) -> String,
    ) -> Res<Vec<T>> {
        let mut answers = Vec::new();
        self.each(line, |_, answer| {
            answers.push(serde_json::from_str(answer)?);
            Ok(())
        })?;
        Ok(answers)
    }

    /// Creates players with that many points, evenly on all nodes.
    pub(crate) fn make(&mut self, players: usize, points: i64) -> Res<()> {
        let nodes = self.nodes.len();
        self.each(
            |node| {
                let (from, to) = share(players, nodes, node);
                format!("make {from} {to} {points}")
            },
            |_, _| Ok(()),
        )
    }

    /// Starts clients on every node.
    pub(crate) fn load(&mut self, in_flight: usize, players: usize) -> Res<()> {
        self.is_loaded = true;
        let (nodes, start) = (self.nodes.len(), now_us());
        self.each(
            |node| {
                let (from, to) = share(players, nodes, node);
                format!("load {in_flight} {from} {to} {ANY_PLAYER_ONE_IN} {players} {start}")
            },
            |_, _| Ok(()),
        )
    }

    /// The results of the clients of all nodes in that time, added up.
    pub(crate) fn window(&mut self, from_us: u64, to_us: u64) -> Res<Window> {
        let mut sum = Window::default();
        for node in self.loaded() {
            let answer = node.process.ask(&format!("window {from_us} {to_us}"))?;
            let [answers, worst_us, us] = numbers(&answer)?;
            sum.answers += answers;
            sum.worst_us = sum.worst_us.max(worst_us);
            sum.us = us;
        }
        Ok(sum)
    }

    /// The highest p50 and p99 latency of any node since the last call.
    pub(crate) fn latency(&mut self) -> Res<(u64, u64)> {
        let mut worst = (0, 0);
        for node in self.loaded() {
            let [p50, p99] = numbers(&node.process.ask("latency")?)?;
            worst = (worst.0.max(p50), worst.1.max(p99));
        }
        Ok(worst)
    }

    /// Stops the clients. Returns how many requests failed, and why.
    pub(crate) fn stop(&mut self) -> Res<(u64, String)> {
        let mut all = (0, String::new());
        for node in self.loaded() {
            let answer = node.process.ask("stop")?;
            let (failed, reason) = answer.split_once(' ').unwrap_or((&answer, ""));
            let failed: u64 = failed.parse()?;
            if failed > 0 {
                all = (all.0 + failed, reason.to_owned());
            }
        }
        Ok(all)
    }

    /// How many players live on each node, and how many of them `keeper` keeps.
    pub(crate) fn count_players(&mut self, keeper: &str) -> Res<Vec<(u64, u64)>> {
        let mut found = Vec::new();
        self.each(
            |_| format!("census {keeper}"),
            |_, answer| {
                let [here, kept] = numbers(answer)?;
                found.push((here, kept));
                Ok(())
            },
        )?;
        Ok(found)
    }

    /// When the nodes had the first view of `members` nodes after `since_us`, and all its copies.
    pub(crate) fn change(&mut self, since_us: u64, members: usize) -> Res<Change> {
        let mut change = Change {
            first_us: u64::MAX,
            decided_us: since_us,
            whole_us: since_us,
        };
        self.each(
            |_| "views".to_owned(),
            |node, answer| {
                let views: Vec<Vec<u64>> = answer
                    .split_whitespace()
                    .map(|view| view.split(':').map(str::parse).collect())
                    .collect::<Result<_, _>>()?;
                let first = |serves: bool| {
                    let mut views = views.iter();
                    let is = |view: &&Vec<u64>| {
                        view[0] >= since_us
                            && view[1] == members as u64
                            && (!serves || view[2] == 1)
                    };
                    let found = views.find(is).map(|view| view[0]);
                    found.ok_or_else(|| format!("node {node} never saw {members} members"))
                };
                let decided_us = first(false)?;
                change.first_us = change.first_us.min(decided_us);
                change.decided_us = change.decided_us.max(decided_us);
                change.whole_us = change.whole_us.max(first(true)?);
                Ok(())
            },
        )?;
        Ok(change)
    }

    /// Kills a node's process with SIGKILL.
    pub(crate) fn kill9(&mut self, number: usize) -> Res<()> {
        self.nodes.remove(number).process.kill9()
    }

    /// The resident memory of each node, in bytes.
    pub(crate) fn resident(&self) -> Res<Vec<u64>> {
        self.nodes
            .iter()
            .map(|node| node.process.resident())
            .collect()
    }

    /// The CPU time that all nodes have used so far.
    pub(crate) fn cpu_us(&self) -> Res<u64> {
        self.nodes.iter().map(|node| node.process.cpu_us()).sum()
    }

    /// Nodes that have clients: all but those that joined later.
    fn loaded(&mut self) -> impl Iterator<Item = &mut Running> {
        self.nodes.iter_mut().filter(|node| !node.is_late)
    }
}

/// The range of players that belong to a node.
fn share(players: usize, nodes: usize, node: usize) -> (usize, usize) {
    (players * node / nodes, players * (node + 1) / nodes)
}

fn numbers<const N: usize>(line: &str) -> Res<[u64; N]> {
    let numbers: Vec<u64> = line
        .split(' ')
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map_err(|_| format!("no numbers: {line}"))?;
    <[u64; N]>::try_from(numbers).map_err(|_| format!("not {N} numbers: {line}").into())
}

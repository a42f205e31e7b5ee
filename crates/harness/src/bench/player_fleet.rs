//! The driver's side of `player_node.rs`: creates players, puts load on them, and reads the
//! results.

use std::ops::Range;

use super::fleet::{Fleet, share};
use super::timeline::Window;
use super::{Res, now_us};

/// One request in this many is for a player of any node. The others are for players of the client's
/// own node.
const ANY_PLAYER_ONE_IN: u32 = 16;

/// The timing of a view change, as the remaining nodes saw it.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    /// When the first and the last node had the new view, and when the last had all copies in
    /// place.
    pub first_us: u64,
    pub decided_us: u64,
    pub whole_us: u64,
}

impl Fleet {
    /// Creates players with one point, evenly on all nodes.
    pub fn make(&mut self, players: usize) -> Res<()> {
        let nodes = self.nodes.len();
        let line = |node| {
            let Range { start, end } = share(players, nodes, node);
            format!("make {start} {end} 1")
        };
        self.order_all(line, "made")
    }

    /// Starts clients on every node, which mostly call its own players.
    pub fn load(&mut self, in_flight: usize, players: usize) -> Res<()> {
        self.load_shifted(in_flight, players, 0)
    }

    /// Starts clients on every node, which mostly call the players of the node `shift` places on.
    pub fn load_shifted(&mut self, in_flight: usize, players: usize, shift: usize) -> Res<()> {
        let (nodes, start_us) = (self.nodes.len(), now_us());
        let line = |node| {
            let Range { start, end } = share(players, nodes, (node + shift) % nodes);
            format!("load {in_flight} {start} {end} {ANY_PLAYER_ONE_IN} {players} {start_us}")
        };
        self.order_all(line, "loading")
    }

    /// The results of the clients of all nodes in that time, added up.
    pub fn window(&mut self, from_us: u64, to_us: u64) -> Res<Window> {
        let mut sum = Window::default();
        for answer in self.ask_all(|_| format!("window {from_us} {to_us}"))? {
            let [answers, worst_us, us] = Vec::from_iter(answer.split(' '))[..] else {
                return Err(format!("no window: {answer}").into());
            };
            sum.answers += answers.parse::<u64>()?;
            sum.worst_us = sum.worst_us.max(worst_us.parse()?);
            sum.us = sum.us.max(us.parse()?);
        }
        Ok(sum)
    }

    /// The highest p99 latency of any node since the last call.
    pub fn p99_us(&mut self) -> Res<u64> {
        let all: Vec<u64> = self.gather(|_| "p99".into())?;
        Ok(all.into_iter().max().ok_or("no node")?)
    }

    /// Stops the clients. Returns how many requests failed, and why.
    pub fn stop(&mut self) -> Res<(u64, String)> {
        let mut all = (0, String::new());
        for answer in self.ask_all(|_| "stop".into())? {
            let (failed, reason) = answer.split_once(' ').unwrap_or((&answer, ""));
            let failed: u64 = failed.parse()?;
            if failed > 0 {
                all = (all.0 + failed, reason.to_owned());
            }
        }
        Ok(all)
    }

    /// How many players that node owns, and how many it keeps.
    pub fn players_of(&mut self, node: usize) -> Res<(u64, u64)> {
        let name = self.nodes[node].name.clone();
        let counts: Vec<(u64, u64)> = self.gather(|_| format!("count {name}"))?;
        Ok((counts[node].0, counts.iter().map(|(_, kept)| kept).sum()))
    }

    /// When the nodes had the first view of only them after `since_us`, and all its copies.
    pub fn change(&mut self, since_us: u64) -> Res<Change> {
        let mut change = Change {
            first_us: u64::MAX,
            decided_us: since_us,
            whole_us: since_us,
        };
        let members = self.nodes.len();
        for mut views in self.gather::<Vec<(u64, usize, bool)>>(|_| "views".into())? {
            views.retain(|(us, count, _)| *us >= since_us && *count == members);
            let whole = views.iter().find(|(.., serves)| *serves);
            let whole = whole.ok_or_else(|| format!("a node never served with {members}"))?;
            change.first_us = change.first_us.min(views[0].0);
            change.decided_us = change.decided_us.max(views[0].0);
            change.whole_us = change.whole_us.max(whole.0);
        }
        Ok(change)
    }
}

//! An observer that polls the running nodes, and checks the invariants that the clients' history
//! cannot show.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use statekeeper_harness::node::Node;
use statekeeper_harness::node::{View, short};
use statekeeper_harness::rng::Rng;

use super::clients::Clients;
use super::fleet::Fleet;

/// The pause between two polling rounds.
const PAUSE: Duration = Duration::from_millis(100);
/// The timeout of a query, in case the node is frozen.
const QUERY_TIMEOUT: Duration = Duration::from_millis(400);
/// How many players are located in a round.
const SOUGHT: usize = 3;
/// How many findings are kept. The first one usually suffices.
const FINDINGS_MAX: usize = 20;

/// The observations of one run.
#[derive(Default)]
pub(crate) struct Observer {
    /// The owner of each player, by cluster and epoch.
    owners: BTreeMap<(String, u64, String), (String, u32)>,
    /// How often a player was seen on its owner. `placed` counts how often it was located with its
    /// keepers.
    pub(crate) seen: usize,
    pub(crate) placed: usize,
    /// The lines in which `view` has reported a possible loss.
    pub(crate) losses: BTreeSet<String>,
    /// The violations.
    pub(crate) findings: Vec<String>,
}

impl Observer {
    /// Polls the nodes until the clients stop.
    pub(crate) fn watch(&mut self, fleet: &Fleet, clients: &Clients<'_>, mut rng: Rng) {
        clients.calling.repeat(|| {
            for node in fleet.cluster.nodes() {
                if fleet.is_frozen(node.name()) {
                    continue;
                }
                self.owners_on(fleet, &node);
                for player in clients.some_players(&mut rng, SOUGHT) {
                    self.place_of(fleet, &node, &player);
                }
            }
            PAUSE
        });
    }

    fn find(&mut self, fleet: &Fleet, what: String) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings
                .push(format!("{:.3} s: {what}", fleet.now().as_secs_f64()));
        }
    }

    /// Checks that no two nodes own one player in one epoch.
    fn owners_on(&mut self, fleet: &Fleet, node: &Arc<Node>) {
        let Some(before) = self.view_of(node) else {
            return;
        };
        let players = node.ask_within("local_players", QUERY_TIMEOUT);
        let (Some(players), Some(after)) = (players, self.view_of(node)) else {
            return;
        };
        // Otherwise the node's shards may be in another epoch than its view.
        if before != after || after.state != "serving" {
            return;
        }
        let me = (node.name().to_owned(), node.pid());
        for line in players {
            let Some((player, _)) = line.split_once(' ') else {
                continue;
            };
            let at = (after.cluster.clone(), after.epoch, player.to_owned());
            self.seen += 1;
            let first = self.owners.entry(at).or_insert_with(|| me.clone()).clone();
            if first != me {
                let epoch = after.epoch;
                self.find(
                    fleet,
                    format!("{player} is on {first:?} and on {me:?} in epoch {epoch}"),
                );
            }
        }
    }

    /// Checks that a player's owner is not one of its keepers, and that no keeper is named twice.
    fn place_of(&mut self, fleet: &Fleet, node: &Arc<Node>, player: &str) {
        let lines = node.ask_within(&format!("whereis {player}"), QUERY_TIMEOUT);
        let line = lines.unwrap_or_default().join(" ");
        let ["node", owner, "keeper", keepers, "version", _] =
            line.split(' ').collect::<Vec<_>>()[..]
        else {
            return;
        };
        self.placed += 1;
        let mut places: Vec<&str> = keepers.split(',').chain([owner]).map(short).collect();
        let count = places.len();
        places.sort_unstable();
        places.dedup();
        if places.len() < count {
            let name = node.name();
            self.find(
                fleet,
                format!("{player} has two copies on one node, says {name}: {line}"),
            );
        }
    }

    fn view_of(&mut self, node: &Node) -> Option<View> {
        let lines = node.ask_within("view", QUERY_TIMEOUT)?;
        let losses = lines.iter().filter(|it| it.starts_with("POSSIBLE LOSS"));
        self.losses.extend(losses.cloned());
        Some(View::of(&lines))
    }

    /// Collects the possible losses that the running nodes report now.
    pub(crate) fn look_for_losses(&mut self, fleet: &Fleet) {
        for node in fleet.cluster.nodes() {
            self.view_of(&node);
        }
    }

    /// Checks that no node exited by itself, and that none logged an error or a panic.
    pub(crate) fn read_logs(&mut self, fleet: &Fleet) {
        for node in fleet.cluster.nodes() {
            if node.shell.has_ended() {
                self.find(fleet, format!("{} ended by itself", node.name()));
            }
        }
        let mut lines = BTreeSet::new();
        for (name, text) in fleet.cluster.sandbox.logs() {
            let bad = |line: &&str| line.contains(" ERROR ") || line.contains("panicked at");
            lines.extend(
                text.lines()
                    .filter(bad)
                    .take(3)
                    .map(|line| format!("log of {name}: {line}")),
            );
        }
        for line in lines {
            self.find(fleet, line);
        }
    }
}

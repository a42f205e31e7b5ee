//! Records the replies that a client got, and checks an export against them.
//!
//! Reward number `n` of a player has the amount 4ⁿ. So each digit of the points, in base 4, says
//! how often one reward was applied. A player gets no reward after its deletion, so a player that
//! exists again has come back from a disk.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;

use crate::support::load::{Outcome, outcome_of};
use crate::support::node::Node;
use crate::support::rng::Rng;

/// The points of a player have room for so many digits.
const REWARDS_MAX: usize = 30;

/// The generation and the number.
pub(super) type Version = (u64, u64);

/// The points and the version of each player of an export.
pub(super) type Export = BTreeMap<String, (i64, Version)>;

/// All requests of one client.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    players: Vec<Player>,
    acknowledged: usize,
    /// The answers that no node may give.
    wrong: Vec<String>,
}

#[derive(Debug, Default)]
struct Player {
    name: String,
    /// Each reward, with the total that it was answered with, or else with 0.
    rewards: Vec<(Fate, i64)>,
    deletion: Option<Fate>,
    /// Whether a reward may still be in flight, and recreate the player after a deletion.
    has_stray: bool,
    seen: Option<Seen>,
}

/// What the exports have shown of a player.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The greatest version.
    version: Version,
    /// How many rewards had been asked for by the last export.
    rewards: usize,
    /// Whether there was a power loss since that version, so that an earlier state may be back.
    had_power_loss: bool,
}

/// Whether a request must have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    /// A node has acknowledged it at that moment.
    Counts(Instant),
    /// The outcome is unknown, or a power loss came too soon after the reply.
    May,
    Refused,
}

impl Ledger {
    /// How many requests were acknowledged.
    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    /// Records players that were imported with one point each.
    pub(super) fn imported(&mut self, names: Vec<String>) {
        let now = Instant::now();
        self.players.extend(names.into_iter().map(|name| Player {
            name,
            rewards: vec![(Fate::Counts(now), 1)],
            ..Player::default()
        }));
    }

    /// Asks a node to create, reward or delete a player.
    pub(super) fn request(&mut self, node: &Node, rng: &mut Rng) {
        let count = self.players.len();
        let picked = rng.between(0, count as u64) as usize;
        let is_open = |it: &Player| it.deletion.is_none() && it.rewards.len() < REWARDS_MAX;
        if rng.percent(10) || !self.players.get(picked).is_some_and(is_open) {
            self.players.push(Player {
                name: format!("player{count}"),
                ..Player::default()
            });
            self.reward(node, count);
        } else if rng.percent(15) && !self.players[picked].has_stray {
            self.delete(node, picked);
        } else {
            self.reward(node, picked);
        }
    }

    /// Records a power loss. Everything that was acknowledged before `on_disk` was durable.
    pub(super) fn record_power_loss(&mut self, on_disk: Instant) {
        for player in &mut self.players {
            let rewards = player.rewards.iter_mut().map(|(fate, _)| fate);
            for fate in rewards.chain(&mut player.deletion) {
                if matches!(*fate, Fate::Counts(at) if at >= on_disk) {
                    *fate = Fate::May;
                }
            }
            player
                .seen
                .iter_mut()
                .for_each(|seen| seen.had_power_loss = true);
        }
    }

    /// Returns all violations in an export. No request may have been sent since the export began.
    pub(super) fn faults_of(&mut self, export: &Export) -> Vec<String> {
        let (mut faults, mut export) = (self.wrong.clone(), export.clone());
        for player in &mut self.players {
            let found = export.remove(&player.name);
            if let Err(fault) = player.check(found) {
                faults.push(format!("{fault}: {found:?} for {player:?}"));
            }
        }
        let unexpected = export.into_keys();
        faults.extend(unexpected.map(|name| format!("nobody has created {name}")));
        faults
    }

    fn reward(&mut self, node: &Node, at: usize) {
        let player = &self.players[at];
        let line = format!(
            "reward_player {} {}",
            player.name,
            1_i64 << (2 * player.rewards.len())
        );
        let outcome = ask(node, &line).map_or_else(gone, |answer| outcome_of(&answer));
        let (fate, total) = self.fate_of(&line, outcome);
        self.players[at].rewards.push((fate, total));
        self.players[at].has_stray |= fate == Fate::May;
    }

    fn delete(&mut self, node: &Node, at: usize) {
        let line = format!("delete_player {}", self.players[at].name);
        let outcome = ask(node, &line).map_or_else(gone, |answer| match answer.as_str() {
            "deleted" => Outcome::Total(0),
            // The next check shows whether the player should have existed.
            text if text.starts_with("error: there is no player") => Outcome::Refused(answer),
            text => outcome_of(text),
        });
        let (fate, _) = self.fate_of(&line, outcome);
        self.players[at].deletion = Some(fate).filter(|fate| *fate != Fate::Refused);
    }

    fn fate_of(&mut self, line: &str, outcome: Outcome) -> (Fate, i64) {
        match outcome {
            Outcome::Total(total) => {
                self.acknowledged += 1;
                (Fate::Counts(Instant::now()), total)
            }
            Outcome::Refused(_) => (Fate::Refused, 0),
            Outcome::Wrong(answer) if answer.starts_with("error: refused, ") => (Fate::Refused, 0),
            Outcome::Unknown(_) => (Fate::May, 0),
            Outcome::Wrong(answer) => {
                self.wrong
                    .push(format!("'{line}' was answered with: {answer}"));
                (Fate::May, 0)
            }
        }
    }
}

impl Player {
    fn check(&mut self, found: Option<(i64, Version)>) -> Result<(), &'static str> {
        match (self.deletion, found) {
            (Some(Fate::Counts(_)), Some(_)) => Err("a deleted player is back"),
            (Some(_), None) => Ok(()),
            (None, None) => self.check_points(0),
            (_, Some((points, version))) => {
                self.check_points(points)?;
                self.check_version(points, version)
            }
        }
    }

    fn check_points(&self, points: i64) -> Result<(), &'static str> {
        if points >> (2 * self.rewards.len()) != 0 {
            return Err("a reward has counted twice");
        }
        for (at, (fate, total)) in self.rewards.iter().enumerate() {
            match (fate, (points >> (2 * at)) & 3) {
                (_, 2..) => return Err("a reward has counted twice"),
                (Fate::Counts(_), 0) => return Err("an acknowledged reward is missing"),
                (Fate::Refused, 1) => return Err("a refused reward has counted"),
                (_, 1) if points & total != *total => {
                    return Err("the player never had that state");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_version(&mut self, points: i64, version: Version) -> Result<(), &'static str> {
        let mut next = Seen {
            version,
            rewards: self.rewards.len(),
            had_power_loss: false,
        };
        if let Some(seen) = self.seen.filter(|seen| version <= seen.version) {
            let is_newer = points >> (2 * seen.rewards) != 0;
            if is_newer || version < seen.version && !seen.had_power_loss {
                return Err("the version has not grown");
            }
            (next.version, next.had_power_loss) = (seen.version, version < seen.version);
        }
        self.seen = Some(next);
        Ok(())
    }
}

/// Reads the lines of an export.
pub(super) fn export_of(lines: &str) -> Export {
    let mut export = Export::new();
    for line in lines.lines() {
        let server: Value = serde_json::from_str(line).expect("it is JSON");
        let version = |name: &str| server["version"][name].as_u64().expect("a number");
        let points = server["state"]["points"].as_i64().expect("points");
        let key = server["key"].as_str().expect("a key").to_owned();
        let before = export.insert(key, (points, (version("generation"), version("number"))));
        assert_eq!(before, None, "this player is there twice: {line}");
    }
    export
}

/// None if the node has ended.
fn ask(node: &Node, line: &str) -> Option<String> {
    node.try_ask(line).ok().map(|lines| lines.join("\n"))
}

fn gone() -> Outcome {
    Outcome::Unknown("the node ended".to_owned())
}

#[test]
fn the_ledger_finds_each_kind_of_fault() {
    let counts = Fate::Counts(Instant::now());
    let player = || Player {
        rewards: vec![
            (counts, 1),
            (Fate::May, 5),
            (Fate::May, 21),
            (Fate::Refused, 0),
        ],
        ..Player::default()
    };
    for (points, verdict) in [
        (1, Ok(())),
        (21, Ok(())),
        (0, Err("an acknowledged reward is missing")),
        (9, Err("a reward has counted twice")),
        (17, Err("the player never had that state")),
        (65, Err("a refused reward has counted")),
    ] {
        assert_eq!(player().check(Some((points, (1, 1)))), verdict);
    }
    let mut player = player();
    assert_eq!(player.check(None), Err("an acknowledged reward is missing"));
    assert_eq!(player.check(Some((1, (2, 1)))), Ok(()));
    assert_eq!(
        player.check(Some((1, (1, 9)))),
        Err("the version has not grown")
    );
    player.deletion = Some(counts);
    assert_eq!(
        player.check(Some((1, (2, 1)))),
        Err("a deleted player is back")
    );
}

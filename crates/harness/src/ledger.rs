//! Records the replies that clients got, and checks an export against them.
//!
//! Reward number `n` of a player has the amount 4ⁿ. So each digit of the points, in base 4, says
//! how often one reward was applied. A player has one request at a time. It gets no reward after
//! its deletion, so a player that exists again has come back from a disk.

use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::Value;

/// The points of a player hold so many digits.
const REWARDS_MAX: usize = 30;

/// The generation and the number.
pub type Version = (u64, u64);

/// The points and the version of each player of an export.
pub type Export = BTreeMap<String, (i64, Version)>;

/// All requests of a test. The players are numbered from 0.
#[derive(Debug, Default)]
pub struct Ledger {
    players: Vec<Player>,
    pub counts: Counts,
}

/// How many requests were acknowledged.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    ordinary: usize,
    durable: usize,
    /// So many of the ordinary and durable answers were to deletions.
    deletions: usize,
}

/// Whether a request must have been applied. None may be applied twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The outcome is unknown, or a power loss was allowed to roll the request back.
    Open,
    /// An ordinary call was acknowledged at that moment.
    Ordinary(Instant),
    /// A durable call was acknowledged.
    Durable,
    Refused,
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

/// The progress of a player, as the exports have shown it.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The greatest version.
    version: Version,
    /// How many rewards had been asked for by the last export.
    rewards: usize,
    /// Whether there was a power loss since that version, so that an earlier state may be back.
    had_power_loss: bool,
}

impl Ledger {
    pub fn acknowledged(&self) -> usize {
        self.counts.ordinary + self.counts.durable
    }

    pub fn player_count(&self) -> usize {
        self.players.len()
    }

    /// Adds a player, which its first reward creates, and returns its number.
    pub fn add_player(&mut self) -> usize {
        let at = self.players.len();
        self.players.push(Player {
            name: format!("player{at}"),
            ..Player::default()
        });
        at
    }

    /// Records players that were imported with one point each.
    pub fn imported(&mut self, names: Vec<String>) {
        let now = Instant::now();
        self.players.extend(names.into_iter().map(|name| Player {
            name,
            rewards: vec![(Fate::Ordinary(now), 1)],
            ..Player::default()
        }));
    }

    /// Whether that player exists, and can get another request.
    pub fn is_open(&self, at: usize) -> bool {
        let is_open = |it: &Player| it.deletion.is_none() && it.rewards.len() < REWARDS_MAX;
        self.players.get(at).is_some_and(is_open)
    }

    /// Whether that player was rewarded, and no reward can arrive after its deletion.
    pub fn may_delete(&self, at: usize) -> bool {
        !self.players[at].rewards.is_empty() && !self.players[at].has_stray
    }

    /// Begins the next reward of a player, and returns its command.
    pub fn reward(&mut self, at: usize) -> String {
        let player = &mut self.players[at];
        let amount = 1_i64 << (2 * player.rewards.len());
        player.rewards.push((Fate::Open, 0));
        format!("reward_player {} {amount}", player.name)
    }

    /// Begins the deletion of a player, and returns its command.
    pub fn delete(&mut self, at: usize) -> String {
        self.players[at].deletion = Some(Fate::Open);
        format!("delete_player {}", self.players[at].name)
    }

    /// Records the outcome of a player's latest request. `total` is 0 if the answer has none.
    pub fn record(&mut self, at: usize, fate: Fate, total: i64) {
        let (is_ordinary, is_durable) = (matches!(fate, Fate::Ordinary(_)), fate == Fate::Durable);
        self.counts.ordinary += usize::from(is_ordinary);
        self.counts.durable += usize::from(is_durable);
        let player = &mut self.players[at];
        if player.deletion.is_some() {
            self.counts.deletions += usize::from(is_ordinary || is_durable);
            player.deletion = (fate != Fate::Refused).then_some(fate);
        } else {
            *player.rewards.last_mut().expect("it was asked for") = (fate, total);
            player.has_stray |= fate == Fate::Open;
        }
    }

    /// Records a power loss. The ordinary answers since `unsynced` may be missing from all later
    /// exports.
    pub fn record_power_loss(&mut self, unsynced: Instant) {
        for player in &mut self.players {
            let rewards = player.rewards.iter_mut().map(|(fate, _)| fate);
            for fate in rewards.chain(&mut player.deletion) {
                if matches!(*fate, Fate::Ordinary(at) if at >= unsynced) {
                    *fate = Fate::Open;
                }
            }
            player.allow_earlier_version();
        }
    }

    /// Checks an export. No request may have been sent since the export began.
    ///
    /// `unsynced` is for the first export after a power loss that was not recorded. The ordinary
    /// answers since then may be missing, but those that this export has must stay. Returns when
    /// the missing ones were given.
    ///
    /// # Panics
    /// The export contradicts an answer. The panic names this file, so CI does not repeat the test.
    pub fn check(&mut self, mut export: Export, unsynced: Option<Instant>) -> Vec<Instant> {
        let (mut faults, mut lost) = (Vec::new(), Vec::new());
        for player in &mut self.players {
            let found = export.remove(&player.name);
            if let Err(fault) = player.check(found, unsynced, &mut lost) {
                faults.push(format!("{fault}: {found:?} for {player:?}"));
            }
        }
        faults.extend(export.keys().map(|key| format!("nobody has created {key}")));
        let shown = faults[..faults.len().min(5)].join("\n");
        assert!(faults.is_empty(), "{} faults:\n{shown}", faults.len());
        lost
    }
}

impl Player {
    fn check(
        &mut self,
        found: Option<(i64, Version)>,
        unsynced: Option<Instant>,
        lost: &mut Vec<Instant>,
    ) -> Result<(), &'static str> {
        if unsynced.is_some() {
            self.allow_earlier_version();
        }
        let mut may_be_missing = |fate: &mut Fate| match *fate {
            Fate::Open | Fate::Refused => true,
            Fate::Ordinary(at) if unsynced.is_some_and(|since| at >= since) => {
                lost.push(at);
                *fate = Fate::Open;
                true
            }
            Fate::Ordinary(_) | Fate::Durable => false,
        };
        if let Some(deletion) = &mut self.deletion {
            if found.is_none() {
                return Ok(());
            }
            if !may_be_missing(deletion) {
                return Err("a deleted player is back");
            }
        }
        let points = found.map_or(0, |(points, _)| points);
        let mut digits = points;
        for (fate, total) in &mut self.rewards {
            match (digits & 3, *fate) {
                (2.., _) => return Err("a reward has counted twice"),
                (0, Fate::Durable) => return Err("a durable reward is missing"),
                (0, _) if !may_be_missing(fate) => return Err("an ordinary reward is missing"),
                (1, Fate::Refused) => return Err("a refused reward has counted"),
                (1, _) if points & *total != *total => {
                    return Err("the player never had that state");
                }
                _ => digits >>= 2,
            }
        }
        if digits != 0 {
            return Err("the player has points that nobody gave");
        }
        found.map_or(Ok(()), |(_, version)| self.check_version(points, version))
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

    fn allow_earlier_version(&mut self) {
        if let Some(seen) = &mut self.seen {
            seen.had_power_loss = true;
        }
    }
}

/// Reads the lines of an export. None if one of them is no player, such as an error.
pub fn export_of(lines: &str) -> Option<Export> {
    let mut export = Export::new();
    for line in lines.lines() {
        let actor: Value = serde_json::from_str(line).ok()?;
        let (key, points) = (actor["key"].as_str()?, actor["state"]["points"].as_i64()?);
        let version = |name: &str| actor["version"][name].as_u64().expect("a number");
        let version = (version("generation"), version("number"));
        let before = export.insert(key.to_owned(), (points, version));
        assert_eq!(before, None, "this player is there twice: {line}");
    }
    Some(export)
}

#[test]
fn the_ledger_finds_each_kind_of_fault() {
    let acknowledged = Fate::Ordinary(Instant::now());
    let player = || Player {
        rewards: vec![
            (acknowledged, 1),
            (Fate::Open, 5),
            (Fate::Open, 21),
            (Fate::Refused, 0),
        ],
        ..Player::default()
    };
    let check = |player: &mut Player, found| player.check(found, None, &mut Vec::new());
    for (points, verdict) in [
        (1, Ok(())),
        (21, Ok(())),
        (0, Err("an ordinary reward is missing")),
        (9, Err("a reward has counted twice")),
        (17, Err("the player never had that state")),
        (65, Err("a refused reward has counted")),
    ] {
        assert_eq!(check(&mut player(), Some((points, (1, 1)))), verdict);
    }
    let mut player = player();
    assert_eq!(
        check(&mut player, None),
        Err("an ordinary reward is missing")
    );
    assert_eq!(check(&mut player, Some((1, (2, 1)))), Ok(()));
    assert_eq!(
        check(&mut player, Some((1, (1, 9)))),
        Err("the version has not grown")
    );
    player.deletion = Some(acknowledged);
    assert_eq!(
        check(&mut player, Some((1, (2, 1)))),
        Err("a deleted player is back")
    );
}

#[test]
fn the_ledger_allows_only_the_loss_of_ordinary_answers_that_were_not_synced() {
    let early = Instant::now();
    let late = early + std::time::Duration::from_secs(1);
    let (synced, unsynced) = (Fate::Ordinary(early), Fate::Ordinary(late));
    let check = |deletion, points: Option<i64>, since| {
        let fates = [synced, Fate::Durable, unsynced, Fate::Open];
        let mut player = Player {
            rewards: fates.map(|fate| (fate, 0)).into(),
            deletion,
            ..Player::default()
        };
        let mut lost = Vec::new();
        let checked = player.check(points.zip(Some((1, 1))), since, &mut lost);
        checked.map(|()| lost.len())
    };
    for (points, since, verdict) in [
        (21, None, Ok(0)),
        (85, None, Ok(0)),
        (5, Some(late), Ok(1)),
        (5, None, Err("an ordinary reward is missing")),
        (20, Some(late), Err("an ordinary reward is missing")),
        (17, Some(early), Err("a durable reward is missing")),
        (149, None, Err("a reward has counted twice")),
        (277, None, Err("the player has points that nobody gave")),
    ] {
        assert_eq!(check(None, Some(points), since), verdict, "{points}");
    }
    let back = Err("a deleted player is back");
    assert_eq!(
        check(None, None, None),
        Err("an ordinary reward is missing")
    );
    assert_eq!(check(Some(synced), None, None), Ok(0));
    assert_eq!(check(Some(synced), Some(21), Some(late)), back);
    assert_eq!(check(Some(Fate::Durable), Some(21), Some(early)), back);
    assert_eq!(check(Some(unsynced), Some(21), Some(late)), Ok(1));
}

//! Records the replies that the clients got, and checks an export against them.
//!
//! Reward number `n` of a player has the amount 4ⁿ. So each digit of the points, in base 4, says
//! how often one reward has counted. A player has one request at a time, which is retried with its
//! id until it is answered. It gets no reward after its deletion.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::support::rng::Rng;

/// The points of a player have room for so many digits.
const REWARDS_MAX: usize = 30;

/// The clients choose among so many players, and replace those that are deleted or full.
const ACTIVE: usize = 30;

/// The points of each player.
pub(super) type Export = BTreeMap<String, i64>;

#[derive(Debug)]
pub(super) struct Ledger {
    players: Vec<Player>,
    /// These players can get another request, and have none under way.
    idle: Vec<usize>,
    /// These requests have no answer yet, and no client has them.
    retries: Vec<Request>,
    rng: Rng,
    pub(super) counts: Counts,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Counts {
    pub(super) ordinary: usize,
    pub(super) durable: usize,
    /// So many of the ordinary and durable answers were to deletions.
    pub(super) deletions: usize,
    pub(super) retries: usize,
}

#[derive(Debug)]
pub(super) struct Request {
    player: usize,
    /// This command has an id.
    pub(super) line: String,
}

/// Whether a request must have been applied. None may be applied twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    /// It has no answer, or a power loss was allowed to roll it back.
    Open,
    /// An ordinary call was answered at that moment.
    Ordinary(Instant),
    Durable,
}

#[derive(Default, Debug)]
pub(super) struct Verdict {
    pub(super) faults: Vec<String>,
    /// The ordinary calls that were answered at these moments were rolled back, as a power loss may
    /// do.
    pub(super) lost: Vec<Instant>,
}

#[derive(Default, Debug)]
struct Player {
    rewards: Vec<Fate>,
    deletion: Option<Fate>,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Self {
            players: Vec::new(),
            idle: Vec::new(),
            retries: Vec::new(),
            rng: Rng::new(1),
            counts: Counts::default(),
        }
    }

    /// Returns the next request to send. It comes back through `answered` or `unanswered`.
    pub(super) fn next(&mut self) -> Request {
        if let Some(request) = self.retries.pop() {
            self.counts.retries += 1;
            return request;
        }
        while self.idle.len() < ACTIVE {
            self.idle.push(self.players.len());
            self.players.push(Player::default());
        }
        let picked = self.rng.between(0, self.idle.len() as u64) as usize;
        let (at, id) = (self.idle.swap_remove(picked), self.rng.next_u64());
        let player = &mut self.players[at];
        let line = if !player.rewards.is_empty() && self.rng.percent(8) {
            player.deletion = Some(Fate::Open);
            format!("delete_player {} --id {id}", name(at))
        } else {
            let amount = 1_i64 << (2 * player.rewards.len());
            player.rewards.push(Fate::Open);
            format!("reward_player {} {amount} --id {id}", name(at))
        };
        Request { player: at, line }
    }

    pub(super) fn answered(&mut self, request: &Request, fate: Fate) {
        self.counts.ordinary += usize::from(matches!(fate, Fate::Ordinary(_)));
        self.counts.durable += usize::from(fate == Fate::Durable);
        let player = &mut self.players[request.player];
        if let Some(deletion) = &mut player.deletion {
            self.counts.deletions += usize::from(fate != Fate::Open);
            *deletion = fate;
        } else {
            *player.rewards.last_mut().expect("it was asked for") = fate;
            if player.rewards.len() < REWARDS_MAX {
                self.idle.push(request.player);
            }
        }
    }

    pub(super) fn unanswered(&mut self, request: Request) {
        self.retries.push(request);
    }

    /// Checks an export. After a power loss of all nodes, the ordinary answers since `unsynced` may
    /// be missing.
    pub(super) fn check(&mut self, mut export: Export, unsynced: Option<Instant>) -> Verdict {
        let mut verdict = Verdict::default();
        for (at, player) in self.players.iter_mut().enumerate() {
            let points = export.remove(&name(at));
            if let Err(fault) = player.check(points, unsynced, &mut verdict.lost) {
                let fault = format!("{fault}: {} has {points:?} for {player:?}", name(at));
                verdict.faults.push(fault);
            }
        }
        let unexpected = export.keys().map(|key| format!("nobody has created {key}"));
        verdict.faults.extend(unexpected);
        verdict
    }
}

impl Player {
    fn check(
        &mut self,
        points: Option<i64>,
        unsynced: Option<Instant>,
        lost: &mut Vec<Instant>,
    ) -> Result<(), &'static str> {
        let mut may_be_missing = |fate: &mut Fate| match *fate {
            Fate::Open => true,
            Fate::Ordinary(at) if unsynced.is_some_and(|since| at >= since) => {
                lost.push(at);
                *fate = Fate::Open;
                true
            }
            Fate::Ordinary(_) | Fate::Durable => false,
        };
        if let Some(deletion) = &mut self.deletion {
            if points.is_none() {
                return Ok(());
            }
            if !may_be_missing(deletion) {
                return Err("a deleted player is back");
            }
        }
        let mut digits = points.unwrap_or(0);
        for fate in &mut self.rewards {
            match (digits & 3, *fate) {
                (2.., _) => return Err("a reward has counted twice"),
                (0, Fate::Durable) => return Err("a durable reward is missing"),
                (0, _) if !may_be_missing(fate) => return Err("an ordinary reward is missing"),
                _ => digits >>= 2,
            }
        }
        if digits != 0 {
            return Err("the player has points that nobody gave");
        }
        Ok(())
    }
}

fn name(player: usize) -> String {
    format!("player{player}")
}

#[test]
fn the_ledger_allows_only_the_loss_of_ordinary_answers_that_were_not_synced() {
    let early = Instant::now();
    let late = early + std::time::Duration::from_secs(1);
    let (synced, unsynced) = (Fate::Ordinary(early), Fate::Ordinary(late));
    let check = |deletion, points, since| {
        let rewards = vec![synced, Fate::Durable, unsynced, Fate::Open];
        let mut lost = Vec::new();
        let checked = Player { rewards, deletion }.check(points, since, &mut lost);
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

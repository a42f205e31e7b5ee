//! The chaos clients. Each calls through every node, and retries an unanswered call on another node
//! under the same id.
//!
//! A player deduplicates ids for five minutes, but only a limited number of them. A delayed copy of
//! a request must not outlive its id there. So a player gets no new call while too many calls have
//! followed one of its open ids ([`Tickets`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::rng::Rng;
use statekeeper_harness::shell::Reply;
use statekeeper_harness::{load, lock};

use super::fleet::Fleet;
use super::history::{Call, Outcome};

/// How many players are in use at a time. Now and then a new player replaces one of them.
const PLAYERS: usize = 24;
/// How many of the players are never replaced.
const LASTING: usize = 8;
/// How many calls may follow an open id: the number that a player deduplicates, less a margin for
/// the calls that several clients begin at once.
const FOLLOWERS_MAX: u64 = 10_000;
/// How long copies of a call with an unknown outcome may linger after the cluster has recovered.
const STALE_AFTER: Duration = Duration::from_secs(10);
/// How long the clients wait for outstanding replies at the end: longer than a node's call timeout.
const LATE_MAX: Duration = Duration::from_secs(15);

/// Tracks the calls of each player that may still be executed.
#[derive(Default)]
struct Tickets {
    players: BTreeMap<String, Player>,
}

#[derive(Default)]
struct Player {
    /// The number of calls so far, and the calls that have copies in flight.
    begun: u64,
    open: BTreeSet<u64>,
    /// The calls with an unknown outcome, which may still have copies in flight.
    lost: BTreeSet<u64>,
}

impl Tickets {
    /// Begins a call and returns its number, unless an open call is too old.
    fn begin(&mut self, player: &str) -> Option<u64> {
        let player = self.players.entry(player.to_owned()).or_default();
        let oldest = player.open.first().into_iter().chain(player.lost.first());
        if oldest
            .min()
            .is_some_and(|oldest| player.begun - oldest >= FOLLOWERS_MAX)
        {
            return None;
        }
        player.begun += 1;
        Some(player.begun)
    }

    /// Records that copies of the call are in flight.
    fn open(&mut self, player: &str, number: u64) {
        self.players
            .entry(player.to_owned())
            .or_default()
            .open
            .insert(number);
    }

    /// Records that all copies of the call were answered, or that no further reply will come.
    fn close(&mut self, player: &str, number: u64, answered: bool) {
        let player = self.players.entry(player.to_owned()).or_default();
        player.open.remove(&number);
        if !answered {
            player.lost.insert(number);
        }
    }
}

/// The state that the clients of one run share.
pub(crate) struct Clients<'a> {
    fleet: &'a Fleet,
    tickets: Mutex<Tickets>,
    /// The players in use now. `named` counts all that were ever used.
    players: Mutex<Vec<String>>,
    named: AtomicU64,
    ids: AtomicU64,
    calls: Mutex<Vec<Call>>,
    wrong: Mutex<Vec<WrongReply>>,
    /// The observer runs in this loop, too.
    pub(crate) calling: ClientLoop,
}

/// A reply that must never be given, and the interval of its call.
#[derive(Clone, Debug)]
pub(crate) struct WrongReply {
    pub(crate) from: Duration,
    pub(crate) until: Duration,
    pub(crate) what: String,
}

/// The attempts of a call that were still unanswered when its client moved on.
struct LateReplies {
    /// The index of the call in the history.
    call: usize,
    ticket: Option<u64>,
    replies: Receiver<Reply>,
    due: usize,
    answered: bool,
}

impl<'a> Clients<'a> {
    pub(crate) fn new(fleet: &'a Fleet) -> Self {
        Self {
            fleet,
            tickets: Mutex::default(),
            players: Mutex::new((0..PLAYERS).map(|i| format!("p{i}")).collect()),
            named: AtomicU64::new(PLAYERS as u64),
            ids: AtomicU64::new(0),
            calls: Mutex::default(),
            wrong: Mutex::default(),
            calling: ClientLoop::default(),
        }
    }

    /// All calls so far, except those in progress.
    pub(crate) fn calls(&self) -> Vec<Call> {
        lock(&self.calls).clone()
    }

    pub(crate) fn wrong(&self) -> Vec<WrongReply> {
        lock(&self.wrong).clone()
    }

    /// Picks some of the players in use.
    pub(crate) fn some_players(&self, rng: &mut Rng, count: usize) -> Vec<String> {
        let players = lock(&self.players);
        (0..count).filter_map(|_| rng.pick(&players)).collect()
    }

    /// Records that the cluster has been healthy for a while, so no copy of an earlier call is in
    /// flight any more.
    pub(crate) fn settled(&self) {
        for player in lock(&self.tickets).players.values_mut() {
            player.lost.clear();
        }
    }

    /// Makes calls until the clients are stopped.
    pub(crate) fn run(&self, client: usize, mut rng: Rng) {
        let mut tails: Vec<LateReplies> = Vec::new();
        self.calling.repeat(|| {
            tails.retain_mut(|tail| !self.collect_late_replies(tail));
            let player = self.player(&mut rng);
            let begun = lock(&self.tickets).begin(&player);
            if let Some(ticket) = begun {
                let reward = rng.percent(65).then_some(ticket);
                tails.push(self.call(client, player, reward, &mut rng));
            }
            Duration::from_millis(rng.between(1, 12))
        });
        let deadline = Instant::now() + LATE_MAX;
        while !tails.is_empty() && Instant::now() < deadline {
            tails.retain_mut(|tail| !self.collect_late_replies(tail));
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn player(&self, rng: &mut Rng) -> String {
        let mut players = lock(&self.players);
        // Skew the load: some players are busier than others.
        let at = (rng.between(0, 100) * rng.between(0, 100)) as usize * PLAYERS / 10_000;
        // The busiest players are never replaced.
        if at >= LASTING && rng.percent(2) {
            players[at] = format!("p{}", self.named.fetch_add(1, Ordering::Relaxed));
        }
        players[at].clone()
    }

    /// Makes one call: a reward if it has a ticket, otherwise a read. Retries until the call is
    /// answered or times out.
    fn call(
        &self,
        client: usize,
        player: String,
        ticket: Option<u64>,
        rng: &mut Rng,
    ) -> LateReplies {
        let (to, replies) = channel();
        let id = ticket.map(|_| self.ids.fetch_add(1, Ordering::Relaxed) + 1);
        // Sums of such amounts are distinct, and one amount is never mistaken for the sum of two.
        let amount = ticket.map_or(0, |_| rng.between(1 << 39, 1 << 40) as i64);
        let line = match id {
            Some(id) => format!("reward_player {player} {amount} --id {id}"),
            None => format!("reward_player {player} 0"),
        };
        if let Some(ticket) = ticket {
            lock(&self.tickets).open(&player, ticket);
        }
        let mut call = Call {
            id,
            client,
            player,
            amount,
            invoked: self.fleet.now(),
            returned: Duration::MAX,
            settled: Duration::MAX,
            tries: Vec::new(),
            outcome: Outcome::Unknown,
        };
        let mut due = 0;
        let mut certain = true;
        // Some clients time out while their request is still in flight.
        let timeout_ms = match rng.between(0, 3) {
            0 => rng.between(100, 1_500),
            _ => rng.between(3_000, 12_000),
        };
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        while Instant::now() < deadline && !matches!(call.outcome, Outcome::Total(_)) {
            if self.ask(&mut call, &line, &to, rng) {
                due += 1;
                // Sometimes retry early, so that two nodes have the same request at the same time.
                let timeout_ms = match rng.between(0, 4) {
                    0 => rng.between(5, 100),
                    1 => rng.between(100, 500),
                    _ => rng.between(500, 3_000),
                };
                let until = Instant::now() + Duration::from_millis(timeout_ms);
                let (heard, reported) = self.listen(&mut call, &replies, until);
                due -= heard;
                certain &= reported;
            }
            if !matches!(call.outcome, Outcome::Total(_)) {
                thread::sleep(Duration::from_millis(rng.between(5, 60)));
            }
        }
        call.returned = self.fleet.now();
        if call.outcome == Outcome::Unknown && certain && due == 0 {
            call.outcome = Outcome::Refused;
        }
        // Some clients retry although they got a reply.
        let answered = matches!(call.outcome, Outcome::Total(_));
        if answered && ticket.is_some() && rng.percent(8) && self.ask(&mut call, &line, &to, rng) {
            due += 1;
        }
        let mut calls = lock(&self.calls);
        calls.push(call);
        LateReplies {
            call: calls.len() - 1,
            ticket,
            replies,
            due,
            answered: certain,
        }
    }

    /// Sends the request to a random node. Returns false if no node runs.
    fn ask(&self, call: &mut Call, line: &str, to: &Sender<Reply>, rng: &mut Rng) -> bool {
        let mut nodes = self.fleet.cluster.nodes();
        if let (Some((last, _)), true) = (call.tries.last(), nodes.len() > 1) {
            nodes.retain(|node| node.name() != last);
        }
        let Some(node) = rng.pick(&nodes) else {
            return false;
        };
        if call.id.is_none() {
            // Each forwarded read takes an entry in the player's dedup window.
            lock(&self.tickets).begin(&call.player);
        }
        call.tries.push((node.name().to_owned(), "…".to_owned()));
        node.shell.send(line, call.tries.len() - 1, to);
        true
    }

    /// Waits for the reply to the last attempt, and records replies to earlier ones. Returns the
    /// number of replies, and whether all of them had a definite outcome.
    fn listen(&self, call: &mut Call, replies: &Receiver<Reply>, until: Instant) -> (usize, bool) {
        let (mut heard, mut certain) = (0, true);
        loop {
            let left = until.saturating_duration_since(Instant::now());
            match replies.recv_timeout(left) {
                Ok(reply) => {
                    let last = reply.tag + 1 == call.tries.len();
                    heard += 1;
                    certain &= self.record_reply(call, reply);
                    if last || matches!(call.outcome, Outcome::Total(_)) {
                        return (heard, certain);
                    }
                }
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                    return (heard, certain);
                }
            }
        }
    }

    /// Records one reply. Returns whether its outcome is definite.
    fn record_reply(&self, call: &mut Call, reply: Reply) -> bool {
        let Reply {
            tag,
            lines,
            is_complete,
            ..
        } = reply;
        let text = if is_complete {
            lines.join(" / ")
        } else {
            "ended".to_owned()
        };
        text.clone_into(&mut call.tries[tag].1);
        if text == "ended" {
            return false;
        }
        let what = match (load::outcome_of(&text), &call.outcome) {
            (load::Outcome::Total(total), Outcome::Total(first)) => {
                if total == *first || call.id.is_none() {
                    return true;
                }
                format!("one id, two answers: {call}")
            }
            (load::Outcome::Total(total), Outcome::Refused | Outcome::Unknown) => {
                call.outcome = Outcome::Total(total);
                return true;
            }
            (load::Outcome::Refused(_), _) => return true,
            (load::Outcome::Unknown(_), _) => return false,
            (load::Outcome::Wrong(_), _) => format!("no answer to that: {call}"),
        };
        lock(&self.wrong).push(WrongReply {
            from: call.invoked,
            until: self.fleet.now(),
            what,
        });
        true
    }

    /// Records the late replies of a call. Returns true once all have arrived.
    fn collect_late_replies(&self, tail: &mut LateReplies) -> bool {
        let mut calls = lock(&self.calls);
        let call = &mut calls[tail.call];
        while tail.due > 0 {
            match tail.replies.try_recv() {
                Ok(reply) => {
                    tail.due -= 1;
                    let before = call.outcome.clone();
                    tail.answered &= self.record_reply(call, reply);
                    // The client had timed out. It learns the outcome only now, so the call returns
                    // now.
                    if call.outcome != before {
                        call.returned = self.fleet.now();
                    }
                }
                Err(TryRecvError::Empty) => return false,
                Err(TryRecvError::Disconnected) => tail.due = 0,
            }
        }
        let stale = if tail.answered {
            Duration::ZERO
        } else {
            STALE_AFTER
        };
        call.settled = self.fleet.now() + stale;
        if let Some(ticket) = tail.ticket {
            lock(&self.tickets).close(&call.player, ticket, tail.answered);
        }
        true
    }
}

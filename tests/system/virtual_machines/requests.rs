//! The requests of the clients. A player has one request at a time, which is retried with its id
//! until it is answered.

use statekeeper_harness::ledger::{Fate, Ledger};
use statekeeper_harness::rng::Rng;

/// The clients choose among so many players, and replace those that are deleted or full.
const ACTIVE: usize = 30;

pub(super) struct Requests {
    pub(super) ledger: Ledger,
    /// These players can get another request, and have none under way.
    idle: Vec<usize>,
    /// These requests have no answer yet, and no client has them.
    unanswered: Vec<Request>,
    pub(super) retries: usize,
    rng: Rng,
}

pub(super) struct Request {
    player: usize,
    /// This command has an id.
    pub(super) line: String,
}

impl Requests {
    pub(super) fn new() -> Self {
        Self {
            ledger: Ledger::default(),
            idle: Vec::new(),
            unanswered: Vec::new(),
            retries: 0,
            rng: Rng::new(1),
        }
    }

    /// Returns the next request to send. It comes back through `record`.
    pub(super) fn next(&mut self) -> Request {
        if let Some(request) = self.unanswered.pop() {
            self.retries += 1;
            return request;
        }
        while self.idle.len() < ACTIVE {
            self.idle.push(self.ledger.add_player());
        }
        let picked = self.rng.between(0, self.idle.len() as u64) as usize;
        let (player, id) = (self.idle.swap_remove(picked), self.rng.next_u64());
        let command = if self.ledger.may_delete(player) && self.rng.percent(8) {
            self.ledger.delete(player)
        } else {
            self.ledger.reward(player)
        };
        let line = format!("{command} --id {id}");
        Request { player, line }
    }

    /// Records the fate and the total of an answer. Without an answer, any client retries.
    pub(super) fn record(&mut self, request: Request, answer: Option<(Fate, i64)>) {
        let Some((fate, total)) = answer else {
            return self.unanswered.push(request);
        };
        self.ledger.record(request.player, fate, total);
        if self.ledger.is_open(request.player) {
            self.idle.push(request.player);
        }
    }
}

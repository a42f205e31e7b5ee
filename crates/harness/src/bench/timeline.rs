//! A load that runs through membership changes. For each slot of 10 ms, the clients record the
//! number of answers and the longest latency. All processes of a bench count the slots from the
//! same wall-clock time.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use statekeeper::Node;

use super::load::{BACKOFF, Latencies, Stop};
use super::player::{Call, Player, name};
use super::{Res, now_us};

const SLOT_US: u64 = 10_000;
/// The slots of half an hour. Later answers count in the last slot.
const SLOTS: usize = 180_000;

#[derive(Default)]
struct Slot {
    answers: AtomicU32,
    worst_us: AtomicU32,
}

/// The players that the clients of one node call.
pub struct Targets {
    /// The players of this node.
    pub own: Range<usize>,
    /// One request in this many is for any player.
    pub any_player_one_in: u32,
    pub all: usize,
}

/// The results of the clients of one node.
pub struct Timeline {
    targets: Targets,
    start_us: u64,
    slots: Vec<Slot>,
    /// How many requests failed, and the last reason.
    pub failures: Mutex<(u64, String)>,
    pub latencies: Latencies,
}

/// The results of a window of time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    pub answers: u64,
    pub worst_us: u64,
    /// The length of the window, rounded to whole slots.
    pub us: u64,
}

impl Timeline {
    pub fn new(targets: Targets, start_us: u64) -> Self {
        Self {
            targets,
            start_us,
            slots: (0..SLOTS).map(|_| Slot::default()).collect(),
            failures: Mutex::default(),
            latencies: Latencies::new(),
        }
    }

    pub async fn client(self: Arc<Self>, node: Node, number: usize, stop: Stop) -> Res<()> {
        let (targets, mut rng) = (&self.targets, SmallRng::seed_from_u64(number as u64));
        let mut asked = now_us();
        while !stop.is_set() {
            let player = if rng.random_ratio(1, targets.any_player_one_in) {
                rng.random_range(0..targets.all)
            } else {
                rng.random_range(targets.own.clone())
            };
            let answer = node
                .actor::<Player>(&name("player", player))
                .call(|to| Call::Reward(1, to))
                .await;
            let answered = now_us();
            match answer {
                Ok(_) => self.record(number, answered, answered.saturating_sub(asked)),
                Err(reason) => {
                    self.record_failure(reason.to_string());
                    tokio::time::sleep(BACKOFF).await;
                }
            }
            asked = now_us();
        }
        Ok(())
    }

    fn record(&self, client: usize, answered: u64, us: u64) {
        let slot = self.slot(answered);
        self.slots[slot].answers.fetch_add(1, Relaxed);
        let short = u32::try_from(us).unwrap_or(u32::MAX);
        if self.slots[slot].worst_us.load(Relaxed) < short {
            self.slots[slot].worst_us.fetch_max(short, Relaxed);
        }
        self.latencies.record(client, us);
    }

    fn record_failure(&self, reason: String) {
        let mut failures = self.failures.lock().expect("no panic");
        *failures = (failures.0 + 1, reason);
    }

    fn slot(&self, at_us: u64) -> usize {
        let slot = at_us.saturating_sub(self.start_us) / SLOT_US;
        usize::try_from(slot).unwrap_or(SLOTS).min(SLOTS - 1)
    }

    /// The results of the slots in that time.
    pub fn window(&self, from_us: u64, to_us: u64) -> Window {
        let slots = &self.slots[self.slot(from_us)..=self.slot(to_us)];
        slots.iter().fold(Window::default(), |sum, slot| Window {
            answers: sum.answers + u64::from(slot.answers.load(Relaxed)),
            worst_us: sum.worst_us.max(slot.worst_us.load(Relaxed).into()),
            us: sum.us + SLOT_US,
        })
    }
}

//! Detects clock skew between linked nodes, and logs it. Actors' timers follow the wall clocks, so
//! an operator has to correct the skew. Nothing else needs the clocks to agree.
//!
//! ```text
//!   a ── my clock shows 12:00 ──────────────────────▶ b, at 11:00: logs that a is ahead
//!   a ◀── mine showed 11:00 when yours showed 12:00 ─ b
//!   a logs that b is behind
//! ```
//! Latency can only make the sender's clock look earlier. So if a timestamp is later than our clock
//! when it arrives, the sender is certainly ahead. If it is earlier, we wait for the peer to report
//! the skew, which it sees in our timestamps. An empty message requests the peer's time.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::log;
use crate::protocol::types::NodeName;
use crate::util::clock::Utc;
use crate::util::sync::lock;

/// The smallest skew that is logged, in milliseconds.
const SKEW_MIN_MS: u64 = 1_000;
/// Hysteresis: the skew counts as reduced only after this many messages in a row, since any of them
/// may have been delayed.
const HYSTERESIS_MESSAGES: u32 = 3;
/// How many peers have their skew remembered. Beyond that, all skews may be logged again.
const PEERS_MAX: usize = 4_096;

/// A clock message: simultaneous readings of two clocks, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    /// The sender's clock.
    sender: u64,
    /// What the receiver's clock showed then, if the sender knows.
    receiver: Option<u64>,
}

impl Times {
    /// Parses a message. None if it is invalid.
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        let (sender, receiver) = message.split_first_chunk()?;
        let receiver = u64::from_be_bytes(receiver.try_into().ok()?);
        Some(Self {
            sender: u64::from_be_bytes(*sender),
            receiver: (receiver > 0).then_some(receiver),
        })
    }

    /// Builds the message with our time.
    pub(super) fn ours(now: u64) -> Vec<u8> {
        let times = Self {
            sender: now,
            receiver: None,
        };
        times.message()
    }

    fn message(self) -> Vec<u8> {
        let receiver = self.receiver.unwrap_or_default();
        [self.sender.to_be_bytes(), receiver.to_be_bytes()].concat()
    }
}

/// The skews that have been logged, by peer.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    logged: Mutex<HashMap<NodeName, LoggedSkew>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LoggedSkew {
    /// By how many milliseconds the peer is ahead of us; 0 if that is less than [`SKEW_MIN_MS`].
    ahead: i64,
    /// How many messages in a row have shown a smaller skew.
    smaller: u32,
}

/// A change of a peer's skew that should be logged.
#[derive(Debug, PartialEq, Eq)]
struct SkewChange {
    ahead: i64,
    theirs: u64,
    ours: u64,
}

impl Clocks {
    /// Compares a message's timestamps with our clock, and logs a changed skew. Returns the reply,
    /// if the peer must learn of the change.
    pub(super) fn hear(
        &self,
        node: &NodeName,
        peer: &NodeName,
        times: Times,
        now: u64,
    ) -> Option<Vec<u8>> {
        let change = self.compare(peer, times, now)?;
        let (theirs, ours) = (Utc(change.theirs), Utc(change.ours));
        match change.ahead {
            0 => log::info!(%node, %peer, %theirs, %ours, "the clocks agree again"),
            1.. => {
                log::warn!(%node, %peer, %theirs, %ours, "the peer's clock is ahead of ours: actors' timers fire too early or too late; set the clocks")
            }
            _ => {
                log::warn!(%node, %peer, %theirs, %ours, "the peer's clock is behind ours: actors' timers fire too early or too late; set the clocks")
            }
        }
        let answer = Times {
            sender: now,
            receiver: Some(times.sender),
        };
        times.receiver.is_none().then(|| answer.message())
    }

    fn compare(&self, peer: &NodeName, times: Times, now: u64) -> Option<SkewChange> {
        let ours = times.receiver.unwrap_or(now);
        let difference = i64::try_from(i128::from(times.sender) - i128::from(ours)).ok()?;
        let ahead = match difference.unsigned_abs() {
            0..SKEW_MIN_MS => 0,
            _ => difference,
        };
        let mut logged = lock(&self.logged);
        if logged.len() >= PEERS_MAX && !logged.contains_key(peer) {
            logged.clear();
        }
        let logged = logged.entry(peer.clone()).or_default();
        if times.receiver.is_none() {
            if logged.ahead <= 0 && ahead <= 0 {
                return None;
            }
            logged.smaller = if ahead < logged.ahead {
                logged.smaller + 1
            } else {
                0
            };
            if (1..HYSTERESIS_MESSAGES).contains(&logged.smaller) {
                return None;
            }
        }
        // Because of latency, a peer that seems behind may not be. If it is, it sees that in our
        // timestamps, and replies.
        let ahead = match times.receiver {
            Some(_) => ahead,
            None => ahead.max(0),
        };
        let is_new = ahead.abs_diff(logged.ahead) >= SKEW_MIN_MS;
        if is_new {
            *logged = LoggedSkew { ahead, smaller: 0 };
        }
        is_new.then_some(SkewChange {
            ahead,
            theirs: times.sender,
            ours,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const NOON: u64 = 1_797_854_400_000;

    /// Two nodes that exchange clock messages.
    struct Pair {
        clocks: [Clocks; 2],
        /// What each node's clock shows at noon.
        noon: [u64; 2],
    }

    impl Pair {
        fn new(noon: [u64; 2]) -> Self {
            let clocks = [Clocks::default(), Clocks::default()];
            Self { clocks, noon }
        }

        /// One node sends its time to the other, with that latency. Returns the skew that each of
        /// them logs.
        fn sends_time(&self, from: usize, takes: u64) -> [Option<i64>; 2] {
            let peer = NodeName::new("peer@host");
            let times = Times {
                sender: self.noon[from],
                receiver: None,
            };
            let to = 1 - from;
            let now = self.noon[to] + takes;
            let mut change = [None, None];
            if let Some(heard) = self.clocks[to].compare(&peer, times, now) {
                change[to] = Some(heard.ahead);
                let answer = Times {
                    sender: now,
                    receiver: Some(times.sender),
                };
                let answer = Times::read(&answer.message()).expect("times");
                let heard = self.clocks[from].compare(&peer, answer, self.noon[from] + HOUR);
                change[from] = heard.map(|change| change.ahead);
            }
            change
        }
    }

    #[test]
    fn both_nodes_tell_once_that_their_clocks_differ() {
        let hour = HOUR as i64;
        let pair = Pair::new([NOON + HOUR, NOON]);
        assert_eq!(
            pair.sends_time(1, 3),
            [None, None],
            "b cannot know how long it took"
        );
        assert_eq!(pair.sends_time(0, 0), [Some(-hour), Some(hour)]);
        for from in [0, 1, 0, 1] {
            assert_eq!(pair.sends_time(from, 20), [None, None]);
        }
    }

    #[test]
    fn a_message_that_is_late_says_nothing_of_the_clocks() {
        let pair = Pair::new([NOON, NOON + 900]);
        for takes in [0, 100, 5_000, HOUR] {
            assert_eq!(pair.sends_time(0, takes), [None, None]);
            assert_eq!(pair.sends_time(1, takes), [None, None]);
        }
        let pair = Pair::new([NOON + HOUR, NOON]);
        pair.sends_time(0, 0);
        assert_eq!(pair.sends_time(0, 20_000), [None, None]);
        assert_eq!(pair.sends_time(0, 0), [None, None]);
    }

    #[test]
    fn each_change_of_a_clock_is_told_and_also_that_they_agree_again() {
        let mut pair = Pair::new([NOON, NOON]);
        assert_eq!(pair.sends_time(0, 0), [None, None]);
        pair.noon[1] = 0;
        assert_eq!(
            pair.sends_time(0, 0),
            [Some(-(NOON as i64)), Some(NOON as i64)]
        );
        pair.noon[1] = NOON;
        let logged: Vec<_> = (0..4).map(|_| pair.sends_time(0, 1)).collect();
        let again = [Some(0), Some(0)];
        assert_eq!(logged, [[None, None], [None, None], again, [None, None]]);
    }

    #[test]
    fn other_messages_have_no_times() {
        let times = Times {
            sender: NOON,
            receiver: None,
        };
        assert_eq!(Times::read(&times.message()), Some(times));
        for message in [&[][..], &[9; 17], &times.message()[..15]] {
            assert_eq!(Times::read(message), None);
        }
    }
}

//! Compares the wall clocks of linked nodes, and tells the log which differ. Timers of servers follow the wall clocks, so somebody has to
//! set them; nothing else needs them to agree.
//!
//! ```text
//!   a ── my clock shows 12:00 ────────────────────────▶ b, whose clock shows 11:00: a is ahead, and b says so in its log
//!   a ◀── mine showed 11:00 when yours showed 12:00 ─── b                           and so does a
//! ```
//! A message only takes time. So a clock that shows more than ours when its message arrives is certainly ahead, however long the message
//! was on its way. If it shows less, we wait for the peer to say so, since it hears of ours. An empty message asks for the peer's time.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::clock::Utc;
use crate::log;
use crate::protocol::types::NodeName;
use crate::sync::lock;

/// The least difference that is told, in milliseconds.
const LEAST_MS: u64 = 1_000;
/// A difference counts as smaller after so many messages in a row: each of them may have been late.
const SMALLER: u32 = 3;
/// The most peers whose differences are remembered. With more, all may be told once more.
const PEERS_MAX: usize = 4_096;

/// What one clock shows when another one is read, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    /// The sender's clock.
    sender: u64,
    /// What the receiver's clock showed then, if the sender knows.
    receiver: Option<u64>,
}

impl Times {
    /// Reads a message; none if it is invalid.
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        let (sender, receiver) = message.split_first_chunk()?;
        let receiver = u64::from_be_bytes(receiver.try_into().ok()?);
        Some(Self {
            sender: u64::from_be_bytes(*sender),
            receiver: (receiver > 0).then_some(receiver),
        })
    }

    /// The message with our time.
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

/// The differences that the log has.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    told: Mutex<HashMap<NodeName, Told>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Told {
    /// By how many milliseconds the peer is ahead of us; 0 if that is less than [`LEAST_MS`].
    ahead: i64,
    /// How many messages in a row have shown less.
    smaller: u32,
}

/// What a message of a peer changes.
#[derive(Debug, PartialEq, Eq)]
struct News {
    ahead: i64,
    theirs: u64,
    ours: u64,
}

impl Clocks {
    /// Compares the times of a message with our clock, and logs what has changed. Returns the answer, if the peer must know.
    pub(super) fn hear(
        &self,
        node: &NodeName,
        peer: &NodeName,
        times: Times,
        now: u64,
    ) -> Option<Vec<u8>> {
        let news = self.compare(peer, times, now)?;
        let (theirs, ours) = (Utc(news.theirs), Utc(news.ours));
        match news.ahead {
            0 => log::info!(%node, %peer, %theirs, %ours, "the clocks agree again"),
            1.. => {
                log::warn!(%node, %peer, %theirs, %ours, "the peer's clock is ahead of ours: timers of servers come too early or too late; set the clocks")
            }
            _ => {
                log::warn!(%node, %peer, %theirs, %ours, "the peer's clock is behind ours: timers of servers come too early or too late; set the clocks")
            }
        }
        let answer = Times {
            sender: now,
            receiver: Some(times.sender),
        };
        times.receiver.is_none().then(|| answer.message())
    }

    fn compare(&self, peer: &NodeName, times: Times, now: u64) -> Option<News> {
        let ours = times.receiver.unwrap_or(now);
        let difference = i64::try_from(i128::from(times.sender) - i128::from(ours)).ok()?;
        let ahead = match difference.unsigned_abs() {
            0..LEAST_MS => 0,
            _ => difference,
        };
        let mut told = lock(&self.told);
        if told.len() >= PEERS_MAX && !told.contains_key(peer) {
            told.clear();
        }
        let told = told.entry(peer.clone()).or_default();
        if times.receiver.is_none() {
            if told.ahead <= 0 && ahead <= 0 {
                return None;
            }
            told.smaller = if ahead < told.ahead {
                told.smaller + 1
            } else {
                0
            };
            if (1..SMALLER).contains(&told.smaller) {
                return None;
            }
        }
        // A message takes time. So a peer that seems behind may not be; if it is, it hears of our clock, and answers.
        let ahead = match times.receiver {
            Some(_) => ahead,
            None => ahead.max(0),
        };
        let is_new = ahead.abs_diff(told.ahead) >= LEAST_MS;
        if is_new {
            *told = Told { ahead, smaller: 0 };
        }
        is_new.then_some(News {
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

    /// Two nodes that hear each other's times.
    struct Pair {
        clocks: [Clocks; 2],
        /// What the clock of each shows at noon.
        noon: [u64; 2],
    }

    impl Pair {
        fn new(noon: [u64; 2]) -> Self {
            let clocks = [Clocks::default(), Clocks::default()];
            Self { clocks, noon }
        }

        /// A node tells the other one its time, with a message that takes so long. Returns what each adds to its log.
        fn tells(&self, from: usize, takes: u64) -> [Option<i64>; 2] {
            let peer = NodeName::new("peer@host");
            let times = Times {
                sender: self.noon[from],
                receiver: None,
            };
            let to = 1 - from;
            let now = self.noon[to] + takes;
            let mut news = [None, None];
            if let Some(heard) = self.clocks[to].compare(&peer, times, now) {
                news[to] = Some(heard.ahead);
                let answer = Times {
                    sender: now,
                    receiver: Some(times.sender),
                };
                let answer = Times::read(&answer.message()).expect("times");
                let heard = self.clocks[from].compare(&peer, answer, self.noon[from] + HOUR);
                news[from] = heard.map(|news| news.ahead);
            }
            news
        }
    }

    #[test]
    fn both_nodes_tell_once_that_their_clocks_differ() {
        let hour = HOUR as i64;
        let pair = Pair::new([NOON + HOUR, NOON]);
        assert_eq!(
            pair.tells(1, 3),
            [None, None],
            "b cannot know how long it took"
        );
        assert_eq!(pair.tells(0, 0), [Some(-hour), Some(hour)]);
        for from in [0, 1, 0, 1] {
            assert_eq!(pair.tells(from, 20), [None, None]);
        }
    }

    #[test]
    fn a_message_that_is_late_says_nothing_of_the_clocks() {
        let pair = Pair::new([NOON, NOON + 900]);
        for takes in [0, 100, 5_000, HOUR] {
            assert_eq!(pair.tells(0, takes), [None, None]);
            assert_eq!(pair.tells(1, takes), [None, None]);
        }
        let pair = Pair::new([NOON + HOUR, NOON]);
        pair.tells(0, 0);
        assert_eq!(pair.tells(0, 20_000), [None, None]);
        assert_eq!(pair.tells(0, 0), [None, None]);
    }

    #[test]
    fn each_change_of_a_clock_is_told_and_also_that_they_agree_again() {
        let mut pair = Pair::new([NOON, NOON]);
        assert_eq!(pair.tells(0, 0), [None, None]);
        pair.noon[1] = 0;
        assert_eq!(pair.tells(0, 0), [Some(-(NOON as i64)), Some(NOON as i64)]);
        pair.noon[1] = NOON;
        let told: Vec<_> = (0..4).map(|_| pair.tells(0, 1)).collect();
        let again = [Some(0), Some(0)];
        assert_eq!(told, [[None, None], [None, None], again, [None, None]]);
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

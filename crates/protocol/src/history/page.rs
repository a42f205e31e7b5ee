//! The position of an event, and a page of consecutive events.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::blob::{Blob, Raw};
use crate::codec;

/// How many low bits of a nonce are the event's own. The others are the tag of its history.
const OWN_BITS: u32 = 40;

/// Identifies one event of one actor, for ever. Keep it to resume after that event, on any node.
///
/// Its text is opaque, and safe in a URL. It is also what serde's readable formats write.
#[doc(alias = "cursor", alias = "offset", alias = "event id")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Position {
    pub(crate) number: u64,
    /// The index of the event's page, from 1.
    pub(crate) page: u64,
    pub(crate) nonce: u64,
}

/// The text is not that of a [`Position`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this is not the position of an event; use one that was read, or 0 for the start")]
#[non_exhaustive]
pub struct PositionError;

impl Position {
    /// The position before the first event of every history. Its text is `0`.
    pub const START: Self = Self {
        number: 0,
        page: 0,
        nonce: 0,
    };

    /// The number of the event, from 1 and without gaps. If events are taken back, their numbers
    /// are used again, but their positions are not.
    pub const fn number(self) -> u64 {
        self.number
    }

    /// The index of the event's page, from 1.
    #[doc(hidden)]
    pub fn page(self) -> u64 {
        self.page
    }

    /// The high bits of the nonce, which the events of a tagged history share.
    #[doc(hidden)]
    pub fn tag(self) -> u32 {
        (self.nonce >> OWN_BITS) as u32
    }

    /// Replaces the high bits of the nonce.
    pub(super) fn set_tag(&mut self, tag: u32) {
        self.nonce = u64::from(tag) << OWN_BITS | self.nonce & ((1 << OWN_BITS) - 1);
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self == Self::START {
            true => f.write_str("0"),
            false => write!(f, "{}-{}-{:016x}", self.number, self.page, self.nonce),
        }
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let parse = || {
            let (number, rest) = text.split_once('-')?;
            let (page, nonce) = rest.split_once('-').filter(|it| it.1.len() == 16)?;
            let position = Self {
                number: number.parse().ok()?,
                page: page.parse().ok()?,
                nonce: u64::from_str_radix(nonce, 16).ok()?,
            };
            let is_possible = (1..=position.number).contains(&position.page);
            (is_possible && position.number <= u64::MAX / 2).then_some(position)
        };
        match text {
            "0" => Ok(Self::START),
            _ => parse().ok_or(PositionError),
        }
    }
}

impl Serialize for Position {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match to.is_human_readable() {
            true => to.collect_str(self),
            false => (self.number, self.page, self.nonce.to_le_bytes()).serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for Position {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            let text = String::deserialize(from)?;
            return text.parse().map_err(serde::de::Error::custom);
        }
        let (number, page, nonce) = Deserialize::deserialize(from)?;
        let nonce = u64::from_le_bytes(nonce);
        Ok(Self {
            number,
            page,
            nonce,
        })
    }
}

/// An event of a page.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct StoredEvent {
    /// Its position.
    pub position: Position,
    /// When it was emitted, by the clock of its actor's node.
    pub time_ms: u64,
    /// The event, as the layer above serializes it.
    pub data: Blob,
}

/// Consecutive events with the same page index.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct HistoryPage {
    /// The index of the page.
    pub index: u64,
    /// The position before its first event.
    pub before: Position,
    /// The nonce, the time and the data of each event.
    entries: Blob,
}

impl HistoryPage {
    /// A page with these events, which must follow `before`.
    pub fn new(index: u64, before: Position, events: &[StoredEvent]) -> Self {
        let entries = Blob::EMPTY;
        let mut page = Self {
            index,
            before,
            entries,
        };
        page.extend(events);
        page
    }

    /// The events, up to the first damaged one.
    pub fn events(&self) -> impl Iterator<Item = StoredEvent> {
        self.parse()
            .map(|(position, time_ms, data, _)| StoredEvent {
                position,
                time_ms,
                data: self.entries.slice(data),
            })
    }

    /// The position of the last event.
    pub fn end(&self) -> Position {
        self.parse().last().map_or(self.before, |it| it.0)
    }

    /// The size of the events, with their nonces and times.
    pub fn bytes(&self) -> usize {
        self.entries.len()
    }

    /// The position, the time and the stored size of each event.
    pub(super) fn headers(&self) -> impl Iterator<Item = (Position, u64, usize)> {
        let mut left = self.entries.len();
        self.parse().map(move |(position, time_ms, _, rest)| {
            let bytes = std::mem::replace(&mut left, rest.len()) - rest.len();
            (position, time_ms, bytes)
        })
    }

    /// The events after this number. None if there is none.
    pub(super) fn after(&self, number: u64) -> Option<Self> {
        let skipped = self.parse().take_while(|it| it.0.number <= number).last();
        let (before, rest) = skipped.map_or((self.before, &*self.entries), |it| (it.0, it.3));
        (!rest.is_empty()).then(|| Self {
            index: self.index,
            before,
            entries: self.entries.slice(rest),
        })
    }

    /// Appends events, which must follow the last one.
    pub(super) fn extend(&mut self, events: &[StoredEvent]) {
        let added: usize = events.iter().map(StoredEvent::bytes).sum();
        let mut entries = Vec::with_capacity(self.entries.len() + added);
        entries.extend_from_slice(&self.entries);
        for event in events {
            let entry = (event.time_ms, Raw(&event.data));
            entries.extend(event.position.nonce.to_le_bytes());
            codec::write(&entry, &mut entries).expect("numbers and bytes can be serialized");
        }
        self.entries = entries.into();
    }

    /// The position, the time and the data of each event, and the entries after it.
    fn parse(&self) -> impl Iterator<Item = (Position, u64, &[u8], &[u8])> {
        let (mut number, mut entries) = (self.before.number, &*self.entries);
        std::iter::from_fn(move || {
            let (nonce, mut rest) = entries.split_first_chunk()?;
            let time_ms = codec::take_varint(&mut rest)?;
            let data = codec::take_prefixed(&mut rest)?;
            (number, entries) = (number.checked_add(1)?, rest);
            let position = Position {
                number,
                page: self.index,
                nonce: u64::from_le_bytes(*nonce),
            };
            Some((position, time_ms, data, rest))
        })
    }
}

impl StoredEvent {
    /// The size of the event in a page.
    pub(super) fn bytes(&self) -> usize {
        let of_varint = |number: u64| (number | 1).ilog2() as usize / 7 + 1;
        let len = self.data.len();
        size_of::<u64>() + of_varint(self.time_ms) + of_varint(len as u64) + len
    }
}

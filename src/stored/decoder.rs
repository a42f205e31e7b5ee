//! Deserializes or migrates a stored value, and checks that nothing of it is lost.

use std::error::Error;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::hidden_null::NULL;
use crate::encoding::origin::ValueOrigin;
use crate::encoding::packed::{ValueHeader, ordered_hash, unordered_hash};
use crate::encoding::{self, Conversions};
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::util::panics::caught;

use super::compare::Comparison;
use super::departures::cannot_keep;

/// The error for a row or an event whose reads differ.
const NONDETERMINISTIC: &str = "its migration or a default gives another result at each read; leave such a field `None`, and let a handler fill it in";

/// A state, an event, a row or a call as an earlier release has stored it: see
/// [`GenServer::migrate`](crate::GenServer::migrate).
#[derive(Clone, Copy)]
pub struct StoredValue<'a> {
    version: u32,
    origin: ValueOrigin,
    bytes: &'a [u8],
    conversions: Conversions,
}

/// The error of the default migrations. The value is then read like one of the current version.
#[derive(Debug, thiserror::Error)]
#[error("there is no migration")]
pub(crate) struct NoMigration;

type Migration<T> = fn(u32, StoredValue<'_>) -> Result<T, Box<dyn Error + Send + Sync>>;
type Serializer<T> = fn(&T, &mut Vec<u8>) -> Result<(), CallError>;

/// The reason for a read, which decides whether unknown fields are ignored, kept or refused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// The value is only shown, and stays stored as it is.
    Show,
    /// A handler may change the value, which is then stored with its unknown fields.
    Edit,
    /// The value is a call, a job's input or a key. An unknown field is refused, unless it is null.
    Consume,
}

/// How this release reads one kind of the stored values of an actor type.
pub(crate) struct Decoder<T> {
    pub(crate) version: u32,
    pub(crate) migrate: Migration<T>,
    /// See [`GenServer::DROPPED`](crate::GenServer::DROPPED).
    pub(crate) dropped: &'static [&'static str],
    /// See [`GenServer::NULL_STATE`](crate::GenServer::NULL_STATE).
    pub(crate) of_null: fn(StoredValue<'_>) -> Option<T>,
    /// Drops a copy that only a check has needed.
    pub(crate) discard: fn(T),
    /// None for a type that takes any value, and needs no check.
    pub(crate) serialize: Option<Serializer<T>>,
}

/// A deserialized value, and how it differs from the stored one.
pub(crate) struct Decoded<T> {
    pub(crate) value: T,
    /// None if the value is serialized as the stored bytes.
    pub(crate) rewritten: Option<Rewritten>,
}

/// The MessagePack of a value that is not serialized as it was stored.
pub(crate) struct Rewritten<B = Vec<u8>> {
    /// The value as this release writes it.
    pub(crate) known: B,
    /// The same with the fields that it does not know. None if there are none to keep.
    pub(crate) complete: Option<B>,
    /// Whether it should replace the stored value: that has an earlier version, a dropped field or
    /// no mark, or needs a conversion.
    pub(crate) is_outdated: bool,
    pub(crate) second_read: SecondRead,
}

/// How a second read differs from the first, if the value is migrated or has got defaults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecondRead {
    Same,
    /// A list has another order: it was shuffled, or it is a `HashSet`.
    Reordered,
    Different,
}

impl<'a> StoredValue<'a> {
    /// Deserializes the value as the type that it had in that release.
    ///
    /// # Errors
    /// The value does not fit that type.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, Box<dyn Error + Send + Sync>> {
        Ok(encoding::convert(self.bytes, self.conversions)?)
    }

    /// Splits off the schema version and the mark of a value.
    pub(crate) fn parse(stored: &'a [u8]) -> Result<Self, String> {
        let (version, marked) = encoding::split_state(stored)?;
        let (origin, bytes) = ValueOrigin::split(marked);
        Ok(Self {
            version,
            origin,
            bytes,
            conversions: Conversions::None,
        })
    }

    /// The key or the row in this entry of a journal.
    pub(crate) fn part(self, bytes: &'a [u8], version: u32) -> Self {
        let origin = match self.origin {
            ValueOrigin::Outside => ValueOrigin::Outside,
            _ => ValueOrigin::split(bytes).0,
        };
        Self {
            version,
            origin,
            bytes,
            ..self
        }
    }

    pub(crate) fn version(self) -> u32 {
        self.version
    }

    /// Its MessagePack.
    pub(crate) fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// The conversions that it gets if it does not fit as it is.
    pub(crate) fn fallback(self) -> Conversions {
        match self.origin {
            ValueOrigin::Own | ValueOrigin::Unmarkable => Conversions::None,
            ValueOrigin::Unmarked => Conversions::Reversible,
            ValueOrigin::Outside => Conversions::All,
        }
    }
}

impl fmt::Debug for StoredValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredValue").finish_non_exhaustive()
    }
}

impl<B> Rewritten<B> {
    /// The bytes to store.
    pub(crate) fn to_store(&self) -> &B {
        self.complete.as_ref().unwrap_or(&self.known)
    }

    /// Whether a state must be stored before anybody sees it. A needless write does no harm.
    pub(crate) fn is_nondeterministic(&self) -> bool {
        self.second_read != SecondRead::Same
    }
}

impl<T: Serialize + DeserializeOwned> Decoder<T> {
    /// The decoder of values that have no schema version.
    pub(crate) const fn new(dropped: &'static [&'static str]) -> Self {
        Self {
            dropped,
            serialize: Some(encoding::append_own),
            ..Self::untyped(0)
        }
    }
}

impl<T: DeserializeOwned> Decoder<T> {
    /// The decoder for a type that takes any value, up to this schema version.
    pub(crate) const fn untyped(version: u32) -> Self {
        Self {
            version,
            migrate: |_, stored| stored.read(),
            dropped: &[],
            of_null: |_| None,
            discard: drop,
            serialize: None,
        }
    }

    /// Deserializes or migrates a value, and checks nothing.
    pub(crate) fn read_unchecked(self, stored: &[u8]) -> Result<T, String> {
        Ok(self.deserialize(StoredValue::parse(stored)?)?.0)
    }

    /// Deserializes a call or the input of a job.
    #[inline]
    pub(crate) fn consume(self, stored: &[u8]) -> Result<T, String> {
        if ValueOrigin::split(stored).0 == ValueOrigin::Unmarked {
            return encoding::read(stored);
        }
        let decoded = self.decode(StoredValue::parse(stored)?, ReadPurpose::Consume)?;
        Ok(decoded.value)
    }

    /// Deserializes or migrates a value.
    ///
    /// # Errors
    /// The value does not fit, or a part of it would be lost.
    pub(crate) fn decode(
        self,
        stored: StoredValue<'_>,
        purpose: ReadPurpose,
    ) -> Result<Decoded<T>, String> {
        let (value, is_migrated) = self.deserialize(stored)?;
        let Some(serialize) = self.serialize else {
            let rewritten = None;
            return Ok(Decoded { value, rewritten });
        };
        let mut known = Vec::with_capacity(stored.bytes.len() + 2);
        let read_again = |bytes: &[u8], to: Option<&mut Vec<u8>>| {
            let again = self.deserialize(StoredValue { bytes, ..stored });
            again.is_ok_and(|(value, _)| {
                let is_written = to.is_none_or(|to| serialize(&value, to).is_ok());
                (self.discard)(value);
                is_written
            })
        };
        let check = LossCheck {
            stored,
            purpose,
            is_migrated,
            is_earlier: stored.version < self.version,
            dropped: self.dropped,
            read_again: &read_again,
        };
        let written = serialize(&value, &mut known).map_err(|error| error.reason());
        match written.and_then(|()| check.run(known)) {
            Ok(rewritten) => Ok(Decoded { value, rewritten }),
            Err(reason) => {
                (self.discard)(value);
                Err(reason)
            }
        }
    }

    /// Like [`decode`](Self::decode), and if that fails, with these conversions.
    pub(super) fn convert(
        self,
        stored: StoredValue<'_>,
        purpose: ReadPurpose,
        conversions: Conversions,
    ) -> Result<Decoded<T>, String> {
        let converted = StoredValue {
            conversions,
            ..stored
        };
        self.decode(stored, purpose)
            .or_else(|reason| match conversions {
                Conversions::None => Err(reason),
                Conversions::Reversible => self.decode(converted, purpose).or(Err(reason)),
                Conversions::All => self.decode(converted, purpose),
            })
    }

    /// Decodes an event or a row. An import does not know their types, so they are converted here.
    /// And no read can store them, so each must give the same value.
    pub(crate) fn decode_entry(
        self,
        stored: StoredValue<'_>,
        purpose: ReadPurpose,
    ) -> Result<Decoded<T>, String> {
        let decoded = self.convert(stored, purpose, stored.fallback())?;
        let must_repeat = stored.origin == ValueOrigin::Own || stored.version < self.version;
        match &decoded.rewritten {
            Some(rewritten) if rewritten.second_read == SecondRead::Different && must_repeat => {
                Err(NONDETERMINISTIC.to_owned())
            }
            _ => Ok(decoded),
        }
    }

    /// An imported value that this release can read: these bytes, or else their conversion.
    /// `is_edited` is whether a person or a tool may have written them.
    pub(crate) fn convert_import(
        self,
        imported: &Blob,
        purpose: ReadPurpose,
        is_edited: bool,
    ) -> Result<Blob, String> {
        let stored = StoredValue::parse(imported)?;
        if let Ok(decoded) = self.decode(stored, purpose) {
            (self.discard)(decoded.value);
            return Ok(imported.clone());
        }
        let conversions = if is_edited {
            Conversions::All
        } else {
            stored.fallback()
        };
        let Decoded { value, rewritten } = self.convert(stored, purpose, conversions)?;
        (self.discard)(value);
        let bytes = rewritten
            .as_ref()
            .map_or(stored.bytes, |rewritten| rewritten.to_store());
        encoding::join_state(self.version, bytes).map_err(|error| error.reason())
    }

    /// Whether the program has a migration of its own. This runs it on a null.
    pub(crate) fn has_migration(self) -> bool {
        let null = StoredValue::parse(&[NULL]).expect("null has no version");
        let migrated = caught(|| (self.migrate)(0, null).map(self.discard));
        !matches!(migrated, Some(Err(error)) if error.is::<NoMigration>())
    }

    /// Also returns whether a migration of the program has made the value.
    fn deserialize(self, stored: StoredValue<'_>) -> Result<(T, bool), String> {
        let (from, version) = (stored.version, self.version);
        if from > version {
            return Err(format!(
                "a later release wrote it: it has version {from}, and this node reads up to {version}; upgrade this node"
            ));
        } else if from < version {
            let migrated = caught(|| (self.migrate)(from, stored));
            match migrated.unwrap_or_else(|| Err("it panics".into())) {
                Ok(value) => return Ok((value, true)),
                Err(error) if error.is::<NoMigration>() => {}
                Err(why) => return Err(format!("its migration from version {from} fails: {why}")),
            }
        }
        let of_null = (stored.bytes == [NULL]).then(|| (self.of_null)(stored));
        let value = match of_null.flatten() {
            Some(value) => value,
            None => encoding::convert(stored.bytes, stored.conversions)?,
        };
        Ok((value, false))
    }
}

impl<T> Clone for Decoder<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Decoder<T> {}

/// Deserializes these bytes as the type, and serializes the result if it gets a buffer. Returns
/// whether that has worked.
type Reread<'a> = &'a dyn Fn(&[u8], Option<&mut Vec<u8>>) -> bool;

/// The part of a read that needs no type: the table in `mod.rs`.
struct LossCheck<'a> {
    stored: StoredValue<'a>,
    purpose: ReadPurpose,
    is_migrated: bool,
    is_earlier: bool,
    dropped: &'a [&'a str],
    read_again: Reread<'a>,
}

impl LossCheck<'_> {
    /// `known` is the serialization of the value that was read.
    fn run(&self, known: Vec<u8>) -> Result<Option<Rewritten>, String> {
        let StoredValue { origin, bytes, .. } = self.stored;
        let needs_rewrite = self.is_earlier
            || origin == ValueOrigin::Outside
            || self.stored.conversions != Conversions::None;
        if known == bytes && !needs_rewrite {
            return Ok(None);
        }
        let mut comparison = if self.is_migrated {
            Comparison::default()
        } else {
            Comparison::new(bytes, &known)
        };
        comparison.probe(bytes, &|bytes| (self.read_again)(bytes, None));
        let has_dropped = comparison.remove(self.dropped);
        if origin == ValueOrigin::Own {
            refuse_renames(&comparison)?;
        }
        self.refuse_losses(&comparison)?;
        let complete = match origin {
            ValueOrigin::Unmarked => None,
            _ => self.keep_unknown(&comparison, &known)?,
        };
        // A rewrite of an unmarked value must not lose what a rollback could still read.
        let can_be_marked = origin == ValueOrigin::Unmarked
            && (ValueOrigin::split(&known).0 == ValueOrigin::Own || comparison.is_narrowed)
            && comparison.structs.is_empty()
            && !comparison.is_rounded
            && !comparison.is_deduplicated;
        let second_read = if self.is_migrated || comparison.has_defaults {
            self.second_read(&known)
        } else {
            SecondRead::Same
        };
        Ok(Some(Rewritten {
            complete,
            is_outdated: needs_rewrite || has_dropped || can_be_marked,
            second_read,
            known,
        }))
    }

    fn refuse_losses(&self, comparison: &Comparison<'_>) -> Result<(), String> {
        let StoredValue {
            origin,
            bytes,
            conversions,
            ..
        } = self.stored;
        let is_own = origin == ValueOrigin::Own;
        let may_be_own = match origin {
            ValueOrigin::Own | ValueOrigin::Unmarkable => true,
            ValueOrigin::Unmarked => ValueHeader::split(bytes).is_none(),
            ValueOrigin::Outside => false,
        };
        let is_rounded = comparison.is_rounded && may_be_own || comparison.is_narrowed && is_own;
        // A value that needs all conversions has been through JSON, which has one kind of float.
        let loss = if is_rounded && conversions != Conversions::All {
            "a number would be rounded"
        } else if comparison.is_deduplicated && is_own {
            "a list or a map would lose its duplicates"
        } else {
            return Ok(());
        };
        Err(format!(
            "{loss}; restore its type, or raise the version and migrate it"
        ))
    }

    /// The known value with the unknown fields, if it has any that a write must keep.
    fn keep_unknown(
        &self,
        comparison: &Comparison<'_>,
        known: &[u8],
    ) -> Result<Option<Vec<u8>>, String> {
        let lost = match self.purpose {
            ReadPurpose::Show => None,
            ReadPurpose::Consume => comparison.fields().find(|field| !field.is_null()),
            ReadPurpose::Edit => {
                let mut unplaced = comparison.structs.iter().filter(|diff| !diff.is_placed);
                unplaced.find_map(|diff| diff.fields.first())
            }
        };
        if let Some(field) = lost {
            return Err(cannot_keep(field.name));
        }
        let has_unknown = self.purpose == ReadPurpose::Edit && !comparison.structs.is_empty();
        Ok(has_unknown.then(|| ValueOrigin::Own.marked_copy(&comparison.complete(known))))
    }

    fn second_read(&self, known: &[u8]) -> SecondRead {
        let mut again = Vec::with_capacity(known.len());
        let is_read = (self.read_again)(self.stored.bytes, Some(&mut again));
        if !is_read || again == known || ordered_hash(&again) == ordered_hash(known) {
            SecondRead::Same
        } else if unordered_hash(&again) == unordered_hash(known) {
            SecondRead::Reordered
        } else {
            SecondRead::Different
        }
    }
}

fn refuse_renames(comparison: &Comparison<'_>) -> Result<(), String> {
    let mut structs = comparison.structs.iter();
    let renamed =
        structs.find_map(|diff| Some((diff.fields.first()?.name, diff.missing.first()?.name)));
    renamed.map_or(Ok(()), |(old, new)| {
        Err(format!(
            "it has the unknown field `{old}` and lacks `{new}`, which looks like a rename; write `#[serde(rename = \"{old}\")]`, or name `{old}` in `DROPPED` if it is gone for good"
        ))
    })
}

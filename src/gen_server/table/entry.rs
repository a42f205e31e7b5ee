//! The format of an entry of a journal: `[key, row]`, or `[key]` for a tombstone. It is serialized
//! like an event, with the schema version of its table, so exports and pages need not know tables.
//! The key and the row each have their own mark.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::{self, packed};
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::stored::decoder::StoredValue;

/// The MessagePack headers of arrays with one value, and with two.
const TOMBSTONE: u8 = 0x91;
const ROW: u8 = 0x92;

/// The pieces of an entry.
pub(super) struct JournalEntry<'a> {
    pub(super) key: StoredValue<'a>,
    /// None in a tombstone.
    pub(super) row: Option<StoredValue<'a>>,
}

impl<'a> JournalEntry<'a> {
    pub(super) fn parse(entry: &'a [u8]) -> Result<Self, String> {
        let entry = StoredValue::parse(entry)?;
        let parsed = entry.bytes().split_first().and_then(|(header, mut rest)| {
            let key = entry.part(packed::take_value(&mut rest)?, 0);
            let row = match (*header, rest) {
                (TOMBSTONE, []) => None,
                (ROW, row) => Some(entry.part(row, entry.version())),
                _ => return None,
            };
            Some(Self { key, row })
        });
        parsed.ok_or_else(|| "an entry is neither [key, row] nor [key]".to_owned())
    }

    /// The key and the row in an entry that is no tombstone.
    pub(super) fn parse_row(entry: &'a [u8]) -> (StoredValue<'a>, StoredValue<'a>) {
        let parsed = Self::parse(entry).ok();
        let parts = parsed.and_then(|Self { key, row }| Some((key, row?)));
        parts.expect("it is the entry of a row")
    }
}

/// Serializes the entry of a row.
pub(super) fn write(
    version: u32,
    key: &impl Serialize,
    row: &impl Serialize,
    bytes_max: usize,
) -> Result<Blob, CallError> {
    collect(version, bytes_max, &|to| {
        encoding::append_own(key, to)?;
        encoding::append_own(row, to)
    })
}

/// Like [`write`], for a key and a row that are in MessagePack already.
pub(super) fn join(
    version: u32,
    key: &[u8],
    row: &[u8],
    bytes_max: usize,
) -> Result<Blob, CallError> {
    collect(version, bytes_max, &|to| {
        to.extend(key);
        to.extend(row);
        Ok(())
    })
}

/// Deserializes the entry of a row, whatever its schema version.
pub(super) fn read<K: DeserializeOwned, V: DeserializeOwned>(
    entry: &[u8],
) -> Result<(K, V), String> {
    encoding::read(encoding::split_state(entry)?.1)
}

/// Deserializes the entry of a loaded row. The load or the insertion has read it before.
pub(super) fn read_again<K: DeserializeOwned, V: DeserializeOwned>(entry: &[u8]) -> (K, V) {
    let row = encoding::split_state(entry).and_then(|(_, row)| encoding::read_valid(row));
    row.unwrap_or_else(|reason| {
        panic!("a row of a table was readable before, and now {reason}; its deserialization must depend only on its bytes")
    })
}

/// The tombstone that removes the row with this entry.
pub(super) fn tombstone_of(entry: &[u8]) -> Vec<u8> {
    [&[TOMBSTONE], JournalEntry::parse_row(entry).0.bytes()].concat()
}

fn collect(
    version: u32,
    bytes_max: usize,
    append: &dyn Fn(&mut Vec<u8>) -> Result<(), CallError>,
) -> Result<Blob, CallError> {
    let entry = encoding::collect(|to| {
        encoding::begin_state(version, to);
        to.push(ROW);
        append(to)
    })?;
    match entry.len() {
        len if len <= bytes_max => Ok(entry),
        len => Err(CallError::TooLarge(format!(
            "a row has {len} bytes, and the limit is {bytes_max}; split it"
        ))),
    }
}

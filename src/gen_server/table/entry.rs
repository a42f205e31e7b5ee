//! The format of an entry of a journal: `[key, row]`, or `[key]` for a tombstone. It is serialized
//! like an event, with the schema version of its table, so exports and pages need not know tables.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;

/// The MessagePack headers of arrays with one value, and with two.
const TOMBSTONE: u8 = 0x91;
const ROW: u8 = 0x92;

/// The pieces of an entry, each in MessagePack.
pub(super) struct JournalEntry<'a> {
    pub(super) version: u32,
    pub(super) key: &'a [u8],
    /// None in a tombstone.
    pub(super) row: Option<&'a [u8]>,
}

impl<'a> JournalEntry<'a> {
    pub(super) fn parse(entry: &'a [u8]) -> Result<Self, String> {
        let (version, array) = encoding::split_state(entry)?;
        let parsed = array.split_first().and_then(|(header, values)| {
            let rest = encoding::after_value(values)?;
            let key = &values[..values.len() - rest.len()];
            let row = match (*header, rest) {
                (TOMBSTONE, []) => None,
                (ROW, row) => Some(row),
                _ => return None,
            };
            Some(Self { version, key, row })
        });
        parsed.ok_or_else(|| "an entry is neither [key, row] nor [key]".to_owned())
    }
}

/// Serializes the entry of a row.
pub(super) fn write(
    version: u32,
    key: &impl Serialize,
    row: &impl Serialize,
    bytes_max: usize,
) -> Result<Blob, CallError> {
    let entry = encoding::write_state(version, &(key, row))?;
    match entry.len() {
        len if len <= bytes_max => Ok(entry),
        len => Err(CallError::TooLarge(format!(
            "a row has {len} bytes, and the limit is {bytes_max}; split it"
        ))),
    }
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
    let JournalEntry { key, .. } = JournalEntry::parse(entry).expect("it is a loaded row");
    [&[TOMBSTONE], key].concat()
}

//! Reads the keys and rows that another release may have stored. `stored/mod.rs` has the rules.

use crate::encoding::{self, Conversions};
use crate::protocol::blob::Blob;
use crate::stored::decoder::{Decoder, ReadPurpose, Rewritten, StoredValue};
use crate::stored::merge;

use super::definition::{TableKey, TableRow};
use super::entry::{self, JournalEntry};

/// A migration may take a row beyond the limit of an insertion, or one row would fail the load.
const MIGRATED_BYTES_MAX: usize = 128 * 1024;

/// What a load makes of a live row.
pub(super) struct CheckedRow {
    /// The entry that replaces it, if it is outdated.
    pub(super) replacement: Option<Blob>,
    /// Why a write waits that would lose its unknown fields. None if it has none.
    pub(super) unknown: Option<String>,
}

/// Deserializes a key for a replay. Only [`check_row`] finds out whether all of it is read.
pub(super) fn read_key<K: TableKey>(key: StoredValue<'_>) -> Result<K, String> {
    let convert = |conversions| encoding::convert(key.bytes(), conversions);
    let read = convert(Conversions::None).or_else(|why| convert(key.fallback()).or(Err(why)));
    read.map_err(|reason| format!("a key: {reason}"))
}

/// Checks that the entry of a row is readable.
pub(super) fn check_row<K: TableKey, V: TableRow>(
    rows: Decoder<V>,
    entry: &[u8],
) -> Result<CheckedRow, String> {
    let (key, row) = JournalEntry::parse_row(entry);
    let new_key = Decoder::<K>::new(rows.dropped).decode_entry(key, ReadPurpose::Consume);
    let new_key = new_key.map_err(|why| format!("a key: {why}"))?.rewritten;
    let new_row = rows.decode_entry(row, ReadPurpose::Edit);
    let new_row = new_row.map_err(|why| format!("a row: {why}"))?.rewritten;
    let unknown = new_row.as_ref().and_then(why_it_is_kept);
    let [new_key, new_row] = [new_key, new_row].map(|part| part.filter(|part| part.is_outdated));
    if new_key.is_none() && new_row.is_none() {
        let replacement = None;
        return Ok(CheckedRow {
            replacement,
            unknown,
        });
    }
    let key = new_key.as_ref().map_or(key.bytes(), Rewritten::to_store);
    let row = new_row.as_ref().map_or(row.bytes(), Rewritten::to_store);
    let migrated = entry::join(rows.version, key, row, MIGRATED_BYTES_MAX);
    let migrated = migrated.map_err(|error| error.reason())?;
    entry::read::<K, V>(&migrated).map_err(|reason| format!("a migrated row: {reason}"))?;
    Ok(CheckedRow {
        replacement: Some(migrated),
        unknown,
    })
}

/// The `new` entry of a row, with the unknown fields of the loaded one that it replaces.
///
/// # Errors
/// The reason why the write must wait.
pub(super) fn keep_unknown<V: TableRow>(
    rows: Decoder<V>,
    replaced: &[u8],
    new: &Blob,
) -> Result<Blob, String> {
    let decoded = rows.decode(JournalEntry::parse_row(replaced).1, ReadPurpose::Edit)?;
    let Some(Rewritten {
        known,
        complete: Some(complete),
        ..
    }) = decoded.rewritten
    else {
        return Ok(new.clone());
    };
    let (key, row) = JournalEntry::parse_row(new);
    if known == row.bytes() {
        return Ok(replaced.into());
    }
    let merged = merge::merge(&complete, &known, row.bytes())?;
    entry::join(rows.version, key.bytes(), &merged, MIGRATED_BYTES_MAX)
        .map_err(|error| error.reason())
}

fn why_it_is_kept(row: &Rewritten) -> Option<String> {
    Some(merge::would_lose(row.complete.as_ref()?, &row.known))
}

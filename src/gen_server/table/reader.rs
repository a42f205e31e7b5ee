//! Reads the keys and rows that another release may have stored. `stored/mod.rs` has the rules.

use crate::encoding::packed::{ordered_hash, unordered_hash};
use crate::encoding::{self, Conversions};
use crate::protocol::blob::Blob;
use crate::stored::decoder::{Decoder, ReadPurpose, StoredValue};
use crate::stored::departures::{DepartedValue, cannot_keep};
use crate::stored::merge::{ThreeVersions, merge, unknown_name};

use super::definition::{TableKey, TableRow};
use super::entry::{self, JournalEntry};

/// A migration may take a row beyond the limit of an insertion, or one row would fail the load.
const MIGRATED_BYTES_MAX: usize = 128 * 1024;

/// The result of checking a live row while its table is loaded.
pub(super) struct CheckedRow {
    /// The entry that replaces it, if it is outdated.
    pub(super) replacement: Option<Blob>,
    /// Why a write waits that would lose its unknown fields. None if it has none.
    pub(super) loss_reason: Option<String>,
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
    let loss_reason = new_row.as_ref().and_then(|row| {
        Some(cannot_keep(unknown_name(
            row.complete.as_ref()?,
            &row.known,
        )))
    });
    let [new_key, new_row] = [new_key, new_row].map(|part| part.filter(|part| part.is_outdated));
    if new_key.is_none() && new_row.is_none() {
        let replacement = None;
        return Ok(CheckedRow {
            replacement,
            loss_reason,
        });
    }
    let key = new_key.as_ref().map_or(key.bytes(), |key| key.to_store());
    let row = new_row.as_ref().map_or(row.bytes(), |row| row.to_store());
    let migrated = entry::join(rows.version, key, row, MIGRATED_BYTES_MAX);
    let migrated = migrated.map_err(|error| error.reason())?;
    entry::read::<K, V>(&migrated).map_err(|reason| format!("a migrated row: {reason}"))?;
    Ok(CheckedRow {
        replacement: Some(migrated),
        loss_reason,
    })
}

/// The `new` entry of a row, with the unknown fields of the loaded one that it replaces.
///
/// # Errors
/// The reason why the write must wait.
pub(super) fn keep_unknown<V: TableRow>(
    rows: Decoder<V>,
    (replaced, new): (&[u8], &Blob),
    departures: &mut Vec<DepartedValue>,
) -> Result<Blob, String> {
    let Some((stored, known)) = with_and_without_unknown(rows, replaced) else {
        return Ok(new.clone());
    };
    let (key, row) = JournalEntry::parse_row(new);
    let versions = ThreeVersions {
        stored: &stored,
        known: &known,
        new: row.bytes(),
    };
    if ordered_hash(versions.known) == ordered_hash(versions.new) {
        return Ok(replaced.into());
    }
    let merged = merge(
        versions,
        &|row| encoding::read::<V>(row).is_ok(),
        departures,
    )?;
    if unordered_hash(versions.known) != unordered_hash(versions.new) {
        departures.push(DepartedValue::changed(
            &known,
            unknown_name(&stored, &known),
        ));
    }
    entry::join(rows.version, key.bytes(), &merged, MIGRATED_BYTES_MAX)
        .map_err(|error| error.reason())
}

/// The departure of a loaded row that is removed. None if it has no unknown field.
pub(super) fn removal<V: TableRow>(rows: Decoder<V>, entry: &[u8]) -> Option<DepartedValue> {
    let (stored, known) = with_and_without_unknown(rows, entry)?;
    Some(DepartedValue::removed(
        &known,
        unknown_name(&stored, &known),
    ))
}

/// The MessagePack of a loaded row, without its unknown fields.
pub(super) fn known_row<V: TableRow>(rows: Decoder<V>, entry: &[u8]) -> Vec<u8> {
    let as_it_is = || JournalEntry::parse_row(entry).1.bytes().to_vec();
    with_and_without_unknown(rows, entry).map_or_else(as_it_is, |(_, known)| known)
}

/// None if the loaded row has no unknown field.
fn with_and_without_unknown<V: TableRow>(
    rows: Decoder<V>,
    entry: &[u8],
) -> Option<(Vec<u8>, Vec<u8>)> {
    let decoded = rows.decode(JournalEntry::parse_row(entry).1, ReadPurpose::Edit);
    let rewritten = decoded.ok()?.rewritten?;
    Some((rewritten.complete?, rewritten.known))
}

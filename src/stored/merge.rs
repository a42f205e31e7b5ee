//! Carries the fields that a release does not know through its writes.
//!
//! A write is a three-way merge. The stored value is the known one plus the unknown fields, and a
//! handler has made a new value of the known one.
//!
//! - A struct keeps its unknown fields while it stays under the same names and keys, as the row of
//!   an SQL table keeps the columns that an update does not name.
//! - An item of a list keeps them while it is unchanged, wherever it is in that list.
//! - A struct that is removed takes them along.
//! - If the struct may instead have been changed in its list, or moved elsewhere, the fields have
//!   no certain place. The write then waits for a release that knows them.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::origin::ValueOrigin;
use crate::encoding::packed::{self, ValueHeader};

use super::compare::Comparison;

/// The new value, with the fields that `stored` has beyond `known`. All are MessagePack.
///
/// # Errors
/// The reason why the write must wait, with advice.
pub(crate) fn merge(stored: &[u8], known: &[u8], new: &[u8]) -> Result<Vec<u8>, String> {
    let mut merge = FieldMerge::default();
    if merge.value(stored, known, new).is_ok() && merge.has_only_removed(known, new) {
        return Ok(ValueOrigin::Own.of_copy(&merge.merged));
    }
    Err(would_lose(stored, known))
}

/// Why work waits that would lose the fields that `stored` has beyond `known`.
pub(crate) fn would_lose(stored: &[u8], known: &[u8]) -> String {
    let comparison = Comparison::new(stored, known);
    cannot_keep(comparison.fields().next().map_or("", |field| field.name))
}

/// Like [`would_lose`], for the field with this name.
pub(super) fn cannot_keep(name: &str) -> String {
    format!(
        "this release does not know the field `{name}`, and would lose it; deploy one that knows it, or name it in `DROPPED`"
    )
}

/// An unknown field has no certain place in the new value.
struct NoPlace;

#[derive(Default)]
struct FieldMerge<'a> {
    merged: Vec<u8>,
    /// The known values that have left their places, with unknown fields.
    vanished: Vec<&'a [u8]>,
}

impl<'a> FieldMerge<'a> {
    fn value(&mut self, stored: &[u8], known: &'a [u8], new: &[u8]) -> Result<(), NoPlace> {
        let is_map = |value| ValueHeader::split(value).map(|(header, _)| header.is_map);
        if stored == known {
            self.merged.extend(new);
        } else if known == new {
            self.merged.extend(stored);
        } else if is_map(known) != is_map(new) {
            self.vanished.push(known);
            self.merged.extend(new);
        } else if is_map(new) == Some(true) {
            self.map(stored, known, new)?;
        } else {
            self.list(stored, known, new)?;
        }
        Ok(())
    }

    fn map(&mut self, stored: &[u8], known: &'a [u8], new: &[u8]) -> Result<(), NoPlace> {
        let stored = packed::entries(stored).ok_or(NoPlace)?;
        let new = packed::entries(new).ok_or(NoPlace)?;
        let known: HashMap<_, _> = packed::entries(known).into_iter().flatten().collect();
        let new_values: HashMap<_, _> = new.iter().copied().collect();
        let mut before = HashMap::new();
        let mut unknown = Vec::new();
        for (key, value) in stored {
            match (known.get(key), new_values.contains_key(key)) {
                (Some(known), true) => _ = before.insert(key, (value, *known)),
                (Some(known), false) => self.vanished.extend((value != *known).then_some(*known)),
                (None, false) => unknown.push([key, value]),
                // The type writes this field, and never reads it.
                (None, true) => {}
            }
        }
        // A struct that loses some names and gains others may be another variant of a tagged enum.
        if !unknown.is_empty() && before.len() < known.len().min(new.len()) {
            return Err(NoPlace);
        }
        let len = new.len() + unknown.len();
        ValueHeader { is_map: true, len }.write(&mut self.merged);
        for (key, value) in new {
            self.merged.extend(key);
            match before.get(key) {
                Some((stored, known)) => self.value(stored, known, value)?,
                None => self.merged.extend(value),
            }
        }
        self.merged.extend(unknown.into_iter().flatten().flatten());
        Ok(())
    }

    fn list(&mut self, stored: &[u8], known: &'a [u8], new: &[u8]) -> Result<(), NoPlace> {
        let stored = packed::items(stored).ok_or(NoPlace)?;
        let known = packed::items(known).ok_or(NoPlace)?;
        let new = packed::items(new).ok_or(NoPlace)?;
        // The stored forms of each known item, and how many of them the new list has taken.
        let mut forms: HashMap<&[u8], (Vec<&[u8]>, usize)> = HashMap::new();
        for (known, stored) in known.iter().zip(stored) {
            forms.entry(known).or_default().0.push(stored);
        }
        let len = new.len();
        ValueHeader { is_map: false, len }.write(&mut self.merged);
        let mut has_new_item = false;
        for item in new {
            let form = forms.get_mut(item).and_then(|(forms, taken)| {
                *taken += 1;
                forms.get(*taken - 1).copied()
            });
            has_new_item |= form.is_none();
            self.merged.extend(form.unwrap_or(item));
        }
        for known in known {
            let Some((forms, taken)) = forms.remove(known) else {
                continue;
            };
            if taken >= forms.len() || forms.iter().all(|form| *form == known) {
                continue;
            }
            // Of items that look alike, nobody knows which have stayed.
            if has_new_item || taken > 0 && forms.iter().any(|form| *form != forms[0]) {
                return Err(NoPlace);
            }
            self.vanished.extend(forms[taken..].iter().map(|_| known));
        }
        Ok(())
    }

    /// Whether no struct like a vanished one has appeared elsewhere.
    fn has_only_removed(&self, known: &[u8], new: &[u8]) -> bool {
        if self.vanished.is_empty() {
            return true;
        }
        let vanished = count_structs(&self.vanished);
        let known = count_structs(&[known]);
        let new = count_structs(&[new]);
        let count = |counts: &HashMap<u64, usize>, names| counts.get(names).copied().unwrap_or(0);
        vanished
            .iter()
            .all(|(names, vanished)| count(&new, names) + vanished <= count(&known, names))
    }
}

/// How many maps in these values have each set of keys, by its hash.
fn count_structs(values: &[&[u8]]) -> HashMap<u64, usize> {
    let mut counts = HashMap::new();
    let mut pending = values.to_vec();
    while let Some(value) = pending.pop() {
        pending.extend(packed::items(value).into_iter().flatten());
        if let Some(entries) = packed::entries(value) {
            let names = entries.iter().fold(0, |all, (key, _)| all ^ xxh3_64(key));
            *counts.entry(names).or_default() += 1;
            pending.extend(entries.iter().map(|(_, value)| *value));
        }
    }
    counts
}

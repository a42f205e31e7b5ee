//! Carries the fields that a release does not know through its writes.
//!
//! A write is a three-way merge. The stored value is the known one plus the unknown fields, and a
//! handler has made a new value of the known one.
//!
//! - A struct keeps its unknown fields while it stays under the same names and keys, as the row of
//!   an SQL table keeps the columns that an update does not name.
//! - An item of a list keeps them while it is unchanged, wherever it is in that list.
//! - A struct that is removed takes them along: see `departures.rs`.
//! - If an item has changed, or a struct has become another variant of a tagged enum, the fields
//!   have no certain place. The write then waits for a release that knows them.
//! - So it does if most fields of an inner struct have changed, and at least two. Bytes do not tell
//!   an edit from a replacement, and a new struct must not inherit the fields of the old one.

use std::collections::HashMap;

use crate::encoding::hidden_null::NULL;
use crate::encoding::origin::ValueOrigin;
use crate::encoding::packed::{self, ValueHeader, replace, unordered_hash};

use super::compare::Comparison;
use super::departures::{DepartedValue, cannot_keep};

/// A string that is the name of no variant.
const NO_VARIANT: &[u8] = b"\xa1?";

/// The three versions of a value, in MessagePack.
#[derive(Clone, Copy)]
pub(crate) struct ThreeVersions<'a> {
    pub(crate) stored: &'a [u8],
    pub(crate) known: &'a [u8],
    pub(crate) new: &'a [u8],
}

/// The new value, with the unknown fields. The structs that have left their places are added to
/// `departures`. `is_readable` deserializes a value as its type.
///
/// # Errors
/// The reason why the write must wait, with advice.
pub(crate) fn merge(
    versions: ThreeVersions<'_>,
    is_readable: &dyn Fn(&[u8]) -> bool,
    departures: &mut Vec<DepartedValue>,
) -> Result<Vec<u8>, String> {
    let mut merge = FieldMerge {
        root: versions.known,
        merged: Vec::with_capacity(versions.stored.len()),
        departures,
        possible_tags: Vec::new(),
    };
    let merged = merge.value(versions);
    merged
        .and_then(|()| merge.check_tags(versions.new, is_readable))
        .map_err(|place| cannot_keep(unknown_name(place.stored, place.known)))?;
    Ok(ValueOrigin::Own.marked_copy(&merge.merged))
}

/// The name of a field that a stored value has beyond the known one.
pub(crate) fn unknown_name<'a>(stored: &'a [u8], known: &'a [u8]) -> &'a str {
    let comparison = Comparison::new(stored, known);
    comparison.fields().next().map_or("", |field| field.name)
}

/// A failure has the value whose unknown fields have no certain place.
type Merged<'a> = Result<(), ThreeVersions<'a>>;

struct FieldMerge<'a, 'd> {
    /// The whole known value. A state cannot move, and a row's departure is up to its table.
    root: &'a [u8],
    merged: Vec<u8>,
    departures: &'d mut Vec<DepartedValue>,
    /// The changed strings with which maps with unknown fields begin.
    possible_tags: Vec<PossibleTag<'a>>,
}

struct PossibleTag<'a> {
    map: ThreeVersions<'a>,
    text: &'a [u8],
    /// Whether the map has the form of an adjacently tagged enum: the string, and a content.
    has_only_content: bool,
}

impl<'a> FieldMerge<'a, '_> {
    fn value(
        &mut self,
        versions @ ThreeVersions { stored, known, new }: ThreeVersions<'a>,
    ) -> Merged<'a> {
        let is_map = |value| ValueHeader::split(value).map(|(header, _)| header.is_map);
        if stored == known {
            self.merged.extend(new);
        } else if known == new {
            self.merged.extend(stored);
        } else if is_map(known) != is_map(new) {
            self.remove(stored, known);
            self.merged.extend(new);
        } else if is_map(new) == Some(true) {
            self.map(versions)?;
        } else {
            self.list(versions)?;
        }
        Ok(())
    }

    fn map(&mut self, versions: ThreeVersions<'a>) -> Merged<'a> {
        let [stored, known, new] = [versions.stored, versions.known, versions.new]
            .map(|map| packed::entries(map).unwrap_or_default());
        let known: HashMap<_, _> = known.into_iter().collect();
        let new_values: HashMap<_, _> = new.iter().copied().collect();
        let mut before = HashMap::new();
        let mut unknown = Vec::new();
        for (key, value) in stored {
            match (known.get(key), new_values.contains_key(key)) {
                (Some(known), true) => _ = before.insert(key, (value, *known)),
                (Some(known), false) => self.remove(value, known),
                (None, false) => unknown.push([key, value]),
                // The type writes this field, and never reads it.
                (None, true) => {}
            }
        }
        if let Some([name, _]) = unknown.first() {
            // A struct that loses some names and gains others may be another variant of an enum.
            if before.len() < known.len().min(new.len()) {
                return Err(versions);
            } else if !std::ptr::eq(versions.known, self.root)
                && unordered_hash(versions.known) != unordered_hash(versions.new)
            {
                let is_changed = |(key, new): &&(&[u8], &[u8])| {
                    known.get(key).copied().map(unordered_hash) != Some(unordered_hash(new))
                };
                if new.iter().filter(is_changed).count() > (new.len() / 2).max(1) {
                    return Err(versions);
                }
                let name = packed::text(name).unwrap_or_default();
                self.departures
                    .push(DepartedValue::changed(versions.known, name));
            }
        }
        if let Some((key, text)) = new.first()
            && packed::text(text).is_some()
            && known.get(key).is_some_and(|before| before != text)
            && let has_only_content = unknown.is_empty()
            && new.len() == 2
            && (has_only_content || !unknown.is_empty())
        {
            self.possible_tags.push(PossibleTag {
                map: versions,
                text,
                has_only_content,
            });
        }
        let len = new.len() + unknown.len();
        ValueHeader { is_map: true, len }.write(&mut self.merged);
        for (key, new) in new {
            self.merged.extend(key);
            match before.get(key) {
                Some(&(stored, known)) => self.value(ThreeVersions { stored, known, new })?,
                None => self.merged.extend(new),
            }
        }
        self.merged.extend(unknown.into_iter().flatten().flatten());
        Ok(())
    }

    fn list(&mut self, versions: ThreeVersions<'a>) -> Merged<'a> {
        let [stored, known, new] = [versions.stored, versions.known, versions.new]
            .map(|list| packed::items(list).unwrap_or_default());
        let hashes: Vec<_> = known.iter().copied().map(unordered_hash).collect();
        // The indexes of the known items that look alike, and how many of them the new list has.
        let mut alike: HashMap<u64, (Vec<usize>, usize)> = HashMap::new();
        for (index, hash) in hashes.iter().enumerate() {
            alike.entry(*hash).or_default().0.push(index);
        }
        let item = |index: usize, new| ThreeVersions {
            stored: stored[index],
            known: known[index],
            new,
        };
        let len = new.len();
        ValueHeader { is_map: false, len }.write(&mut self.merged);
        let mut has_new_item = false;
        for new in new {
            let index = alike
                .get_mut(&unordered_hash(new))
                .and_then(|(indexes, taken)| {
                    *taken += 1;
                    indexes.get(*taken - 1).copied()
                });
            has_new_item |= index.is_none();
            match index {
                Some(index) => self.value(item(index, new))?,
                None => self.merged.extend(new),
            }
        }
        for (indexes, taken) in hashes.iter().filter_map(|hash| alike.remove(hash)) {
            let with_fields = indexes
                .iter()
                .find(|index| stored[**index] != known[**index]);
            let Some(&with_fields) = with_fields.filter(|_| taken < indexes.len()) else {
                continue;
            };
            // Of items that look alike, nobody knows which have stayed.
            let differ = indexes
                .iter()
                .any(|index| stored[*index] != stored[with_fields]);
            if has_new_item || taken > 0 && differ {
                return Err(item(with_fields, &[]));
            }
            for index in &indexes[taken..] {
                self.remove(stored[*index], known[*index]);
            }
        }
        Ok(())
    }

    fn remove(&mut self, stored: &'a [u8], known: &'a [u8]) {
        if stored != known {
            let name = unknown_name(stored, known);
            self.departures.push(DepartedValue::removed(known, name));
        }
    }

    /// Fails if a changed string may be the tag of an enum. It is none if the type takes any other
    /// string there. Nor is it one if the type takes it in the form of a variant with a content.
    fn check_tags(&self, new: &[u8], is_readable: &dyn Fn(&[u8]) -> bool) -> Merged<'a> {
        let tags = &self.possible_tags;
        let takes = |replacement: fn(&[u8]) -> Vec<u8>| {
            let edits = tags.iter().map(|tag| (tag.text, replacement(tag.text)));
            is_readable(&replace(new, edits.collect()))
        };
        let are_fields = || {
            takes(|_| NO_VARIANT.to_vec())
                || tags.iter().all(|tag| !tag.has_only_content)
                    && takes(|text| [&[0x81], text, &[NULL]].concat())
        };
        match tags.first() {
            Some(tag) if !are_fields() => Err(tag.map),
            _ => Ok(()),
        }
    }
}

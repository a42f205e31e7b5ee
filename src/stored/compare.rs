//! Compares a stored value with the bytes that its type writes for it.
//!
//! A field that only the stored value has need not be unknown: it may have an `alias`, or be
//! skipped while it is empty. So a probe gives such a field a value that no type accepts. If the
//! type still reads the whole, it has ignored the field. That also works inside `flatten` and
//! tagged enums, where a deserializer does not see which names the type uses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use crate::encoding::hidden_null::NULL;
use crate::encoding::packed::{self, ValueHeader, replace, unordered_hash};

/// A MessagePack extension, which no ordinary type accepts.
const INVALID: [u8; 3] = [0xd4, 0x7f, 0];

/// So many of the most frequent names get a probe of their own. A type that rewrites more names is
/// rewriting the keys of a map.
const PROBES_MAX: usize = 64;

type MapEntry<'a> = (&'a [u8], &'a [u8]);

/// The differences between a stored value and the bytes that its type writes for it.
#[derive(Default)]
pub(super) struct Comparison<'a> {
    /// The structs that lack stored fields. After [`probe`](Self::probe), the type has ignored all
    /// of those fields.
    pub(super) structs: Vec<StructDiff<'a>>,
    /// Whether the type has filled in a field.
    pub(super) has_defaults: bool,
    /// Whether a float has become an `f32` with the same digits, as after an export.
    pub(super) is_narrowed: bool,
    /// Whether a number has been rounded to other digits.
    pub(super) is_rounded: bool,
    /// Whether a list has lost its duplicates, or a map some of its keys that are no strings.
    pub(super) is_deduplicated: bool,
}

/// A written struct that lacks some of its stored fields.
pub(super) struct StructDiff<'a> {
    written: &'a [u8],
    pub(super) fields: Vec<StoredField<'a>>,
    /// The fields that only the written struct has, without those that the type has read by an
    /// alias.
    pub(super) missing: Vec<StoredField<'a>>,
    /// False if it may not be the stored one, as in a set whose items have changed places.
    pub(super) is_placed: bool,
}

#[derive(Clone, Copy)]
pub(super) struct StoredField<'a> {
    pub(super) name: &'a str,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> StructDiff<'a> {
    /// The first written key, which stands for the type of the struct.
    fn first_key(&self) -> Option<&'a [u8]> {
        packed::tokens(self.written).nth(1)
    }
}

/// The values of the fields in `stored` that a type ignores, without the `dropped` ones. `written`
/// is what the type writes for it, and `is_readable` deserializes a value as that type.
pub(crate) fn ignored_values<'a>(
    stored: &'a [u8],
    written: &'a [u8],
    dropped: &[&str],
    is_readable: &dyn Fn(&[u8]) -> bool,
) -> Vec<&'a [u8]> {
    let mut comparison = Comparison::new(stored, written);
    comparison.probe(stored, is_readable);
    comparison.remove(dropped);
    comparison.fields().map(|field| field.value).collect()
}

impl StoredField<'_> {
    pub(super) fn is_null(&self) -> bool {
        self.value == [NULL]
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn new(stored: &'a [u8], written: &'a [u8]) -> Self {
        let mut comparison = Self::default();
        comparison.visit(stored, written);
        comparison
    }

    /// Removes the fields that the type knows. `is_readable` deserializes a value as that type.
    pub(super) fn probe(&mut self, stored: &[u8], is_readable: &dyn Fn(&[u8]) -> bool) {
        let mut probed = Vec::new();
        // Each round looks into the fields that the previous one has found under another name.
        while !self.structs.is_empty() {
            let mut structs = std::mem::take(&mut self.structs);
            let unknown = unknown_names(&structs, stored, is_readable);
            for diff in &mut structs {
                let first_key = diff.first_key();
                let is_known =
                    |field: &mut StoredField<'a>| !unknown.contains(&(field.name, first_key));
                for field in diff.fields.extract_if(.., is_known) {
                    if let Some(written) = take_alias(&mut diff.missing, field) {
                        let first = self.structs.len();
                        self.visit(field.value, written);
                        self.place_from(first, diff.is_placed);
                    }
                }
            }
            probed.extend(structs.into_iter().filter(|diff| !diff.fields.is_empty()));
        }
        self.structs = probed;
    }

    /// Removes the fields with these names. Returns whether there was one.
    pub(super) fn remove(&mut self, names: &[&str]) -> bool {
        let count = self.fields().count();
        self.structs.retain_mut(|diff| {
            diff.fields.retain(|field| !names.contains(&field.name));
            !diff.fields.is_empty()
        });
        self.fields().count() < count
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &StoredField<'a>> {
        self.structs.iter().flat_map(|diff| &diff.fields)
    }

    /// The written value, with the fields that its structs lack.
    pub(super) fn complete(&self, written: &[u8]) -> Vec<u8> {
        let edits = self.structs.iter().filter_map(|diff| {
            let (mut header, content) = ValueHeader::split(diff.written)?;
            header.len += diff.fields.len();
            let mut beginning = Vec::new();
            header.write(&mut beginning);
            for field in &diff.fields {
                beginning.extend(field.key);
                beginning.extend(field.value);
            }
            Some((diff.written.strip_suffix(content)?, beginning))
        });
        replace(written, edits.collect())
    }

    /// Returns whether the two values are equal, apart from the fields that only one has.
    fn visit(&mut self, stored: &'a [u8], written: &'a [u8]) -> bool {
        match (ValueHeader::split(stored), ValueHeader::split(written)) {
            (Some(one), Some(other)) if one == other => true,
            (Some((one, _)), Some((other, _))) if one.is_map && other.is_map => {
                self.visit_map(stored, written)
            }
            (Some((one, _)), Some((other, _))) if !one.is_map && !other.is_map => {
                self.visit_list(stored, written)
            }
            _ => stored == written || self.visit_number(stored, written).unwrap_or(false),
        }
    }

    fn visit_map(&mut self, stored: &'a [u8], written: &'a [u8]) -> bool {
        let entries = packed::entries(written).unwrap_or_default();
        let mut unmatched: HashMap<_, _> = entries.iter().copied().collect();
        let mut only_stored = Vec::new();
        let mut is_equal = true;
        for (key, value) in packed::entries(stored).unwrap_or_default() {
            match unmatched.remove(key) {
                Some(written) => is_equal &= self.visit(value, written),
                None => only_stored.push((key, value)),
            }
        }
        let only_written = entries
            .iter()
            .filter(|(key, _)| unmatched.contains_key(key));
        let (missing, written_keys) = split_fields(only_written.copied());
        let (fields, stored_keys) = split_fields(only_stored);
        self.has_defaults |= !missing.is_empty();
        // A key may be a struct that has changed itself.
        self.is_deduplicated |= stored_keys.len() > written_keys.len() + missing.len();
        let first = self.structs.len();
        for (stored, written) in stored_keys.into_iter().zip(written_keys) {
            self.visit(stored.0, written.0);
            self.visit(stored.1, written.1);
        }
        self.place_from(first, false);
        if !fields.is_empty() {
            // Without a common name, these may be two variants of an enum.
            is_equal &= missing.is_empty() || missing.len() < entries.len();
            self.structs.push(StructDiff {
                written,
                fields,
                missing,
                is_placed: true,
            });
        }
        is_equal
    }

    fn visit_list(&mut self, stored: &'a [u8], written: &'a [u8]) -> bool {
        if unordered_hash(stored) == unordered_hash(written) {
            return true;
        }
        let stored = packed::items(stored).unwrap_or_default();
        let written = packed::items(written).unwrap_or_default();
        let distinct =
            |items: &[&[u8]]| -> HashSet<_> { items.iter().copied().map(unordered_hash).collect() };
        self.is_deduplicated |=
            stored.len() > written.len() && distinct(&stored) == distinct(&written);
        let mut is_equal = stored.len() == written.len();
        let first = self.structs.len();
        for (stored, written) in stored.into_iter().zip(written) {
            is_equal &= self.visit(stored, written);
        }
        self.place_from(first, is_equal);
        is_equal
    }

    /// Says whether the structs from this index on have been paired with certainty.
    fn place_from(&mut self, first: usize, is_certain: bool) {
        for diff in &mut self.structs[first..] {
            diff.is_placed &= is_certain;
        }
    }

    /// serde reads any number as a float, and rounds it if it must. None for other values.
    fn visit_number(&mut self, stored: &[u8], written: &[u8]) -> Option<bool> {
        let (float, is_single) = match *written {
            [0xca, a, b, c, d] => (f32::from_be_bytes([a, b, c, d]).into(), true),
            [0xcb, ref bits @ ..] => (f64::from_be_bytes(bits.try_into().ok()?), false),
            _ => return None,
        };
        let integer = rmp::decode::read_int::<i128, _>(&mut &*stored).ok();
        let number: f64 = rmp_serde::from_slice(stored).ok()?;
        if number == float && integer.is_none_or(|integer| integer == float as i128) {
            return Some(true);
        }
        let is_rounded = number == float || is_single && f64::from(number as f32) == float;
        if is_rounded && integer.is_none() && (float as f32).to_string().parse() == Ok(number) {
            self.is_narrowed = true;
        } else {
            self.is_rounded |= is_rounded;
        }
        Some(is_rounded)
    }
}

/// The names that the type ignores, each with the first key of its struct.
fn unknown_names<'a>(
    structs: &[StructDiff<'a>],
    stored: &[u8],
    is_readable: &dyn Fn(&[u8]) -> bool,
) -> HashSet<(&'a str, Option<&'a [u8]>)> {
    let mut groups: BTreeMap<_, Vec<&[u8]>> = BTreeMap::new();
    for diff in structs {
        for field in &diff.fields {
            let values = groups.entry((field.name, diff.first_key())).or_default();
            values.push(field.value);
        }
    }
    let are_ignored = |values: Vec<&[u8]>| {
        let edits = values.into_iter().map(|value| (value, INVALID.to_vec()));
        is_readable(&replace(stored, edits.collect()))
    };
    if are_ignored(groups.values().flatten().copied().collect()) {
        return groups.into_keys().collect();
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, values)| Reverse(values.len()));
    let probed = groups.into_iter().take(PROBES_MAX);
    probed
        .filter_map(|(name, values)| are_ignored(values).then_some(name))
        .collect()
}

/// Removes the field as which the type may have read this one. Returns its written value, if no
/// other is of the same kind.
fn take_alias<'a>(missing: &mut Vec<StoredField<'a>>, field: StoredField<'_>) -> Option<&'a [u8]> {
    let kind = |value| ValueHeader::split(value).map(|(header, _)| header.is_map);
    // A map whose keys the type rewrites has very many. The search must stay linear.
    let mut alike = (0..missing.len().min(PROBES_MAX))
        .filter(|at| kind(missing[*at].value) == kind(field.value));
    let first = alike.next();
    let is_only = alike.next().is_none();
    match first {
        Some(at) => is_only.then_some(missing.swap_remove(at).value),
        None => missing.pop().and(None),
    }
}

/// Parts the entries of a map into those whose keys are strings, and the others.
fn split_fields<'a>(
    entries: impl IntoIterator<Item = MapEntry<'a>>,
) -> (Vec<StoredField<'a>>, Vec<MapEntry<'a>>) {
    let mut fields = Vec::new();
    let mut others = Vec::new();
    for (key, value) in entries {
        match packed::text(key) {
            Some(name) => fields.push(StoredField { name, key, value }),
            None => others.push((key, value)),
        }
    }
    (fields, others)
}

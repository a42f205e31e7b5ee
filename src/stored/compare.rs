//! Compares a stored value with the bytes that its type writes for it.
//!
//! A field that only the stored value has need not be unknown: it may have an `alias`, or be
//! skipped while it is empty. So a probe gives such a field a value that no type accepts. If the
//! type still reads the whole, it has ignored the field. That also works inside `flatten` and
//! tagged enums, where a deserializer does not see which names the type uses.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::encoding::hidden_null::NULL;
use crate::encoding::packed::{self, ValueHeader};

/// A MessagePack extension, which no ordinary type accepts.
const INVALID: [u8; 3] = [0xd4, 0x7f, 0];

/// The most names that get a probe of their own. A type that ignores some names, and rewrites more
/// than these, is rewriting the keys of a map.
const PROBES_MAX: usize = 64;

/// What a type has made of a stored value.
#[derive(Default)]
pub(super) struct Comparison<'a> {
    /// The structs that lack stored fields. After [`probe`](Self::probe), the type has ignored all
    /// of those fields.
    pub(super) structs: Vec<ShortStruct<'a>>,
    /// Whether the type has filled in a field.
    pub(super) has_defaults: bool,
    /// Whether a float has become an `f32` with the same digits, as after an export.
    pub(super) is_narrowed: bool,
    /// Whether a number has been rounded to other digits.
    pub(super) is_rounded: bool,
    /// Whether a list has lost its duplicates.
    pub(super) is_deduplicated: bool,
}

/// A written struct that lacks some of its stored fields.
pub(super) struct ShortStruct<'a> {
    written: &'a [u8],
    pub(super) fields: Vec<StoredField<'a>>,
    /// The names that only the written struct has, without as many as the type knows by an alias.
    pub(super) missing: Vec<&'a str>,
    /// False in a list whose items may have changed places, as those of a set do.
    pub(super) is_placed: bool,
}

#[derive(Clone, Copy)]
pub(super) struct StoredField<'a> {
    pub(super) name: &'a str,
    key: &'a [u8],
    value: &'a [u8],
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
        // The first written name stands for the type of a struct.
        let group = |short: &ShortStruct<'a>, field: &StoredField<'a>| {
            (field.name, packed::tokens(short.written).nth(1))
        };
        let mut groups: BTreeMap<_, Vec<&[u8]>> = BTreeMap::new();
        for short in &self.structs {
            for field in &short.fields {
                groups
                    .entry(group(short, field))
                    .or_default()
                    .push(field.value);
            }
        }
        let are_ignored = |values: Vec<&[u8]>| {
            let edits = values.into_iter().map(|value| (value, INVALID.to_vec()));
            is_readable(&replace(stored, edits.collect()))
        };
        if groups.is_empty() || are_ignored(groups.values().flatten().copied().collect()) {
            return;
        }
        let probed = groups.into_iter().take(PROBES_MAX);
        let unknown: HashSet<_> = probed
            .filter_map(|(group, values)| are_ignored(values).then_some(group))
            .collect();
        for short in &mut self.structs {
            let mut fields = std::mem::take(&mut short.fields);
            let known = fields.extract_if(.., |field| !unknown.contains(&group(short, field)));
            let kept = short.missing.len().saturating_sub(known.count());
            short.missing.truncate(kept);
            short.fields = fields;
        }
        self.structs.retain(|short| !short.fields.is_empty());
    }

    /// Removes the fields with these names. Returns whether there was one.
    pub(super) fn remove(&mut self, names: &[&str]) -> bool {
        let count = self.fields().count();
        self.structs.retain_mut(|short| {
            short.fields.retain(|field| !names.contains(&field.name));
            !short.fields.is_empty()
        });
        self.fields().count() < count
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &StoredField<'a>> {
        self.structs.iter().flat_map(|short| &short.fields)
    }

    /// The written value, with the fields that its structs lack.
    pub(super) fn complete(&self, written: &[u8]) -> Vec<u8> {
        let edits = self.structs.iter().filter_map(|short| {
            let (mut header, content) = ValueHeader::split(short.written)?;
            header.len += short.fields.len();
            let mut beginning = Vec::new();
            header.write(&mut beginning);
            for field in &short.fields {
                beginning.extend(field.key);
                beginning.extend(field.value);
            }
            Some((short.written.strip_suffix(content)?, beginning))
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
        let mut fields = Vec::new();
        let mut is_equal = true;
        for (key, value) in packed::entries(stored).unwrap_or_default() {
            match (unmatched.remove(key), packed::text(key)) {
                (Some(written), _) => is_equal &= self.visit(value, written),
                (None, Some(name)) => fields.push(StoredField { name, key, value }),
                (None, None) => is_equal = false,
            }
        }
        self.has_defaults |= !unmatched.is_empty();
        if !fields.is_empty() {
            let missing = entries
                .iter()
                .filter(|(key, _)| unmatched.contains_key(key));
            let missing: Vec<_> = missing.filter_map(|(key, _)| packed::text(key)).collect();
            // Without a common name, these may be two variants of an enum.
            is_equal &= missing.is_empty() || missing.len() < entries.len();
            self.structs.push(ShortStruct {
                written,
                fields,
                missing,
                is_placed: true,
            });
        }
        is_equal
    }

    fn visit_list(&mut self, stored: &'a [u8], written: &'a [u8]) -> bool {
        let stored = packed::items(stored).unwrap_or_default();
        let written = packed::items(written).unwrap_or_default();
        let mut is_equal = stored.len() == written.len();
        if stored.len() > written.len() {
            self.is_deduplicated |= stored.iter().collect::<HashSet<_>>().len() == written.len();
        }
        let first = self.structs.len();
        for (stored, written) in stored.into_iter().zip(written) {
            is_equal &= self.visit(stored, written);
        }
        for short in &mut self.structs[first..] {
            short.is_placed &= is_equal;
        }
        is_equal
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

/// A copy of `bytes` in which each of these pieces is replaced. The pieces do not overlap.
fn replace(bytes: &[u8], mut edits: Vec<(&[u8], Vec<u8>)>) -> Vec<u8> {
    edits.sort_unstable_by_key(|(piece, _)| piece.as_ptr());
    let mut copy = Vec::with_capacity(bytes.len());
    let mut end = 0;
    for (piece, replacement) in edits {
        let start = piece.as_ptr().addr() - bytes.as_ptr().addr();
        copy.extend(&bytes[end..start]);
        copy.extend(replacement);
        end = start + piece.len();
    }
    copy.extend(&bytes[end..]);
    copy
}

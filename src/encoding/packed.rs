//! Looks into MessagePack without its type, and without copying it.

use std::iter::from_fn;

use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The maximum nesting depth of arrays and maps. An element of a `Vec` of structs is two levels
/// down.
pub(super) const DEPTH_MAX: usize = 128;

/// The beginning of an array or a map, however wide it is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ValueHeader {
    pub(crate) is_map: bool,
    /// The number of its items or entries.
    pub(crate) len: usize,
}

impl ValueHeader {
    /// The header of a value, and the bytes after it. None for a scalar.
    #[inline]
    pub(crate) fn split(value: &[u8]) -> Option<(Self, &[u8])> {
        let (&marker, after) = value.split_first()?;
        let is_map = match marker {
            0x80..=0x8f | 0xde | 0xdf => true,
            0x90..=0x9f | 0xdc | 0xdd => false,
            _ => return None,
        };
        let (own_bytes, values) = extent(marker, after)?;
        let len = usize::try_from(values >> u8::from(is_map)).ok()?;
        Some((Self { is_map, len }, after.get(own_bytes as usize..)?))
    }

    /// Appends the shortest form.
    pub(crate) fn write(self, to: &mut Vec<u8>) {
        // A write to a vector cannot fail.
        if self.is_map {
            _ = rmp::encode::write_map_len(to, self.len as u32);
        } else {
            _ = rmp::encode::write_array_len(to, self.len as u32);
        }
    }
}

/// The items of an array. None for any other value.
pub(crate) fn items(value: &[u8]) -> Option<Vec<&[u8]>> {
    let (header, mut tail) = ValueHeader::split(value).filter(|(header, _)| !header.is_map)?;
    (0..header.len).map(|_| take_value(&mut tail)).collect()
}

/// The keys and the values of a map. None for any other value.
pub(crate) fn entries(value: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let (header, mut tail) = ValueHeader::split(value).filter(|(header, _)| header.is_map)?;
    let entry = |_| Some((take_value(&mut tail)?, take_value(&mut tail)?));
    (0..header.len).map(entry).collect()
}

/// Each scalar and each header of a value, in their order.
pub(crate) fn tokens(mut tail: &[u8]) -> impl Iterator<Item = &[u8]> {
    from_fn(move || {
        let (&marker, after) = tail.split_first()?;
        let (own_bytes, _) = extent(marker, after)?;
        tail.split_off(..usize::try_from(own_bytes).ok()?.checked_add(1)?)
    })
}

/// The text of a string. None for any other value.
pub(crate) fn text(value: &[u8]) -> Option<&str> {
    Some(rmp::decode::read_str_from_slice(value).ok()?.0)
}

/// A hash of a value that ignores the order of its maps and lists. A `HashMap` and a `HashSet` have
/// another order after each read.
pub(crate) fn unordered_hash(mut value: &[u8]) -> u64 {
    take_hash(&mut value, HashRule::Unordered)
}

/// Like [`unordered_hash`], but the order of the lists counts.
pub(crate) fn ordered_hash(mut value: &[u8]) -> u64 {
    take_hash(&mut value, HashRule::Ordered)
}

/// Like [`unordered_hash`], without the fields that are [empty](is_empty). So it stays when a
/// struct gains a field with a default. Fingerprints store it, so it must never change.
pub(crate) fn hash_without_empty_fields(mut value: &[u8]) -> u64 {
    take_hash(&mut value, HashRule::WithoutEmptyFields)
}

/// Whether these bytes begin with null, false, zero, or an empty string, list or map.
pub(crate) fn is_empty(value: &[u8]) -> bool {
    matches!(value, [0xc0 | 0xc2 | 0x00 | 0xa0 | 0x90 | 0x80, ..])
}

/// A copy of `bytes` in which each of these pieces is replaced. The pieces do not overlap.
pub(crate) fn replace(bytes: &[u8], mut edits: Vec<(&[u8], Vec<u8>)>) -> Vec<u8> {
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

/// Takes the first value off these bytes.
pub(crate) fn take_value<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    bytes.split_off(..bytes.len() - after_value(bytes)?.len())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HashRule {
    Ordered,
    Unordered,
    WithoutEmptyFields,
}

/// The bytes have passed [`after_value`], which limits the recursion.
fn take_hash(bytes: &mut &[u8], rule: HashRule) -> u64 {
    let Some((header, content)) = ValueHeader::split(bytes) else {
        let scalar = tokens(bytes).next().unwrap_or_default();
        *bytes = &bytes[scalar.len()..];
        return xxh3_64(scalar);
    };
    *bytes = content;
    let sum = (0..header.len as u64).fold(0_u64, |sum, index| {
        let place = if header.is_map {
            take_hash(bytes, rule)
        } else {
            index * u64::from(rule == HashRule::Ordered)
        };
        let is_skipped = rule == HashRule::WithoutEmptyFields && header.is_map && is_empty(bytes);
        let item = take_hash(bytes, rule).to_le_bytes();
        if is_skipped {
            return sum;
        }
        sum.wrapping_add(xxh3_64_with_seed(&item, place))
    });
    xxh3_64_with_seed(&sum.to_le_bytes(), header.is_map.into())
}

/// The bytes after the first value. None if the value is truncated or nested too deeply.
pub(super) fn after_value(mut tail: &[u8]) -> Option<&[u8]> {
    // How many values remain in the innermost array or map, and in the enclosing ones.
    let (mut missing, mut around) = (1, SmallVec::<u64, 8>::new());
    loop {
        while missing == 0 {
            match around.pop() {
                Some(outer) => missing = outer,
                None => return Some(tail),
            }
        }
        missing -= 1;
        let (&marker, after) = tail.split_first()?;
        let (bytes, values) = extent(marker, after)?;
        tail = after.get(usize::try_from(bytes).ok()?..)?;
        if values > 0 {
            if around.len() == DEPTH_MAX {
                return None;
            }
            around.push(missing);
            missing = values;
        }
    }
}

/// What follows the marker of a MessagePack value: the number of its own bytes, and then the number
/// of nested values. Each write runs this for each value of its state.
#[inline(always)]
pub(super) fn extent(marker: u8, after: &[u8]) -> Option<(u64, u64)> {
    let number = |bytes: usize| {
        let bytes = after.get(..bytes)?.iter();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    };
    let low = |bits: u8| u64::from(marker & bits);
    Some(match marker {
        0x80..=0x8f => (0, 2 * low(15)),
        0x90..=0x9f => (0, low(15)),
        0xa0..=0xbf => (low(31), 0),
        0xc4 | 0xd9 => (1 + number(1)?, 0),
        0xc5 | 0xda => (2 + number(2)?, 0),
        0xc6 | 0xdb => (4 + number(4)?, 0),
        0xc7 => (2 + number(1)?, 0),
        0xc8 => (3 + number(2)?, 0),
        0xc9 => (5 + number(4)?, 0),
        0xcc | 0xd0 => (1, 0),
        0xcd | 0xd1 => (2, 0),
        0xca | 0xce | 0xd2 => (4, 0),
        0xcb | 0xcf | 0xd3 => (8, 0),
        0xd4..=0xd8 => (1 + (1 << (marker - 0xd4)), 0),
        0xdc => (2, number(2)?),
        0xdd => (4, number(4)?),
        0xde => (2, 2 * number(2)?),
        0xdf => (4, 2 * number(4)?),
        0x00..=0x7f | 0xc0..=0xc3 | 0xe0..=0xff => (0, 0),
    })
}

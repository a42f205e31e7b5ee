//! Finds the names in a call that its type ignores, and refuses them.
//!
//! serde does not reveal them inside `flatten` and tagged enums. But a name is known if the typed
//! call serializes its value. For each other name, such as an alias, a [`NameProbe`] decides.

use std::collections::{HashMap, HashSet};

use rmpv::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::decode::{CallDecoder, DecodedCall};
use crate::encoding;
use crate::lenient::invalid_value;
use crate::lenient::mismatch::{self, Mismatch};

/// Each probe deserializes the whole call, so those of one call may read this many bytes.
const PROBED_BYTES_MAX: usize = 8 << 20;
/// The most probes of one call, and the most names that are collected for them. Names beyond either
/// limit are not checked.
const PROBES_MAX: usize = 128;

/// Returns the call, unless it has a name that its type would ignore.
pub(super) fn refuse_unknown(
    decoder: CallDecoder,
    call: DecodedCall,
) -> Result<DecodedCall, Mismatch> {
    if decoder.is_lenient || !call.may_have_unknown_names() {
        return Ok(call);
    }
    let sent = encoding::read(&call.as_sent).unwrap_or(Value::Nil);
    let mut search = NameSearch::default();
    search.visit(0, &sent, &call.serialized_value().unwrap_or(Value::Nil));
    let mut probe = NameProbe::new(decoder, sent, call.as_sent.len());
    for UnmatchedName { place, name } in search.found {
        if !decoder.dropped.contains(&&*name) && probe.knows(&place, &name) == Some(false) {
            let mismatch = Mismatch::ignored_name().under(&name.into());
            return Err(seen_from(&probe.call, &place, mismatch));
        }
    }
    Ok(call)
}

/// Tests whether a type knows a name, by giving it invalid values under that name.
pub(super) struct NameProbe {
    decoder: CallDecoder,
    call: Value,
    /// The digest of the mismatches that the call has by itself.
    baseline: Option<u64>,
    probes_left: usize,
}

/// A name that a client has sent, and whose value the typed call does not serialize.
struct UnmatchedName {
    /// The place of its map: an index into each enclosing array or map.
    place: Vec<usize>,
    name: String,
}

impl NameProbe {
    /// `bytes` is about the size of the call.
    pub(super) fn new(decoder: CallDecoder, call: Value, bytes: usize) -> Self {
        Self {
            decoder,
            call,
            baseline: None,
            probes_left: (PROBED_BYTES_MAX / bytes.max(1)).min(PROBES_MAX),
        }
    }

    /// Whether the type reads this name in the map at `place`. None if no probe is left.
    pub(super) fn knows(&mut self, place: &[usize], name: &str) -> Option<bool> {
        self.probes_left = self.probes_left.checked_sub(1)?;
        self.baseline = self.baseline.or_else(|| Some(self.digest()));
        // No type but an untyped value accepts both, and a struct rejects any duplicate.
        let invalid = [invalid_value(), true.into()].map(|value| (name.into(), value));
        map_at(&mut self.call, place)?.splice(..0, invalid);
        let digest = self.digest();
        map_at(&mut self.call, place)?.drain(..2);
        Some(Some(digest) != self.baseline)
    }

    fn digest(&mut self) -> u64 {
        mismatch::digest(|| self.decoder.read(&mut self.call)).1
    }
}

/// Finds the names of a call whose values its serialization lacks. The items of an array count as
/// one.
#[derive(Default)]
struct NameSearch {
    place: Vec<usize>,
    /// The paths that were found. A path is the hash of the names on the way to a value.
    seen: HashSet<u64>,
    found: Vec<UnmatchedName>,
}

impl NameSearch {
    fn visit(&mut self, path: u64, sent: &Value, serialized: &Value) {
        match sent {
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.descend(index, path, item, &serialized[index]);
                }
            }
            Value::Map(pairs) => {
                self.visit_map(path, pairs, serialized.as_map().map_or(&[], Vec::as_slice))
            }
            _ => {}
        }
    }

    /// The names of a map come before those of its values, since the probes may run out.
    fn visit_map(&mut self, path: u64, sent: &[(Value, Value)], serialized: &[(Value, Value)]) {
        let known: HashMap<_, _> = named(serialized).collect();
        let path_of = |name: &str| xxh3_64_with_seed(name.as_bytes(), path);
        for (name, value) in named(sent) {
            if known.get(name).is_none_or(|kept| is_changed(value, kept))
                && self.found.len() < PROBES_MAX
                && self.seen.insert(path_of(name))
            {
                self.found.push(UnmatchedName {
                    place: self.place.clone(),
                    name: name.to_owned(),
                });
            }
        }
        for (index, (key, value)) in sent.iter().enumerate() {
            let name = key.as_str().unwrap_or_default();
            self.descend(
                index,
                path_of(name),
                value,
                known.get(name).unwrap_or(&&Value::Nil),
            );
        }
    }

    fn descend(&mut self, index: usize, path: u64, sent: &Value, serialized: &Value) {
        self.place.push(index);
        self.visit(path, sent, serialized);
        self.place.pop();
    }
}

fn named(pairs: &[(Value, Value)]) -> impl Iterator<Item = (&str, &Value)> {
    pairs
        .iter()
        .filter_map(|(key, value)| Some((key.as_str()?, value)))
}

/// Whether the type may have a default in the place of a client's value. It can serialize a name
/// that it does not deserialize.
fn is_changed(sent: &Value, serialized: &Value) -> bool {
    match sent {
        Value::Nil => false,
        Value::Array(_) | Value::Map(_) => serialized.is_nil(),
        Value::Integer(_) => sent.as_f64() != serialized.as_f64(),
        _ => sent != serialized,
    }
}

fn map_at<'a>(value: &'a mut Value, place: &[usize]) -> Option<&'a mut Vec<(Value, Value)>> {
    match (value, place) {
        (Value::Map(pairs), []) => Some(pairs),
        (Value::Map(pairs), [index, inner @ ..]) => map_at(&mut pairs[*index].1, inner),
        (Value::Array(items), [index, inner @ ..]) => map_at(&mut items[*index], inner),
        _ => None,
    }
}

fn seen_from(value: &Value, place: &[usize], mismatch: Mismatch) -> Mismatch {
    match (value, place) {
        (_, []) => mismatch,
        (Value::Map(pairs), [index, inner @ ..]) => {
            let (key, value) = &pairs[*index];
            seen_from(value, inner, mismatch).under(key)
        }
        (_, [index, inner @ ..]) => seen_from(&value[*index], inner, mismatch).at(*index),
    }
}

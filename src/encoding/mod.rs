//! Serialization of the states, calls and answers of actor types: MessagePack, with field names. So
//! all serde attributes work, and a release may add fields. Messages between nodes use another
//! codec: see `wire/mod.rs`.

pub(crate) mod hidden_null;
pub(crate) mod origin;
pub(crate) mod packed;

use rmp_serde::{Deserializer, Serializer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::CallError;
use crate::protocol::blob::{self, Blob};
use crate::protocol::snapshot::VERSIONED;

use self::origin::ValueOrigin;
use self::packed::{DEPTH_MAX, after_value, extent};

/// The largest serialized state, call or answer, in bytes: 4 MiB. MessagePack stores a number in 1
/// to 9 bytes, and field names in full.
pub const VALUE_BYTES_MAX: usize = blob::VALUE_BYTES_MAX;

/// Collects the bytes that `write` appends, within [`VALUE_BYTES_MAX`].
pub(crate) fn collect(
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), CallError>,
) -> Result<Blob, CallError> {
    blob::collect_within(VALUE_BYTES_MAX, write)
}

/// Serializes a value, within [`VALUE_BYTES_MAX`].
pub(crate) fn write<T: Serialize>(value: &T) -> Result<Blob, CallError> {
    collect(|to| append(value, to))
}

/// Appends a serialized value. After an error, the buffer may hold a piece of it.
pub(crate) fn append<T: Serialize>(value: &T, to: &mut Vec<u8>) -> Result<(), CallError> {
    let from = to.len();
    // Inside `flatten` and some enums, serde reports to every type that the format is
    // human-readable. The same must hold outside, or an `IpAddr` could be serialized one way and
    // deserialized the other.
    let mut serializer = Serializer::new(&mut *to)
        .with_struct_map()
        .with_human_readable();
    value
        .serialize(&mut serializer)
        .map_err(|error| CallError::Codec(format!("it cannot be serialized: {error}")))?;
    // Each level takes at least one byte.
    if to.len() - from > DEPTH_MAX && !is_valid(&to[from..]) {
        let reason = format!("it has more than {DEPTH_MAX} levels of nesting");
        return Err(CallError::Codec(reason));
    }
    Ok(())
}

/// Like [`append`], for a value that is stored. It gets the mark of [`ValueOrigin::Own`].
pub(crate) fn append_own<T: Serialize>(value: &T, to: &mut Vec<u8>) -> Result<(), CallError> {
    let start = to.len();
    append(value, to)?;
    ValueOrigin::Own.mark(to, start);
    Ok(())
}

/// Deserializes a value. Trailing bytes are an error.
pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    if !is_valid(bytes) {
        return Err("it is truncated, has bytes left over, or is nested too deeply".to_owned());
    }
    read_valid(bytes)
}

/// As [`read`], for bytes that it has accepted before.
pub(crate) fn read_valid<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let mut deserializer = Deserializer::from_read_ref(bytes).with_human_readable();
    T::deserialize(&mut deserializer).map_err(read_failure)
}

/// For a value of another type, `rmp_serde` would only name its first byte.
#[cold]
fn read_failure(error: rmp_serde::decode::Error) -> String {
    let rmp_serde::decode::Error::TypeMismatch(marker) = error else {
        return format!("it cannot be deserialized: {error}");
    };
    let found = match marker.to_u8() {
        0x80..=0x8f | 0xde | 0xdf => "a struct or a map",
        0x90..=0x9f | 0xdc | 0xdd => "a list",
        0xa0..=0xbf | 0xd9..=0xdb => "a string",
        0x00..=0x7f | 0xca..=0xd3 | 0xe0..=0xff => "a number",
        _ => "a value",
    };
    format!("it cannot be deserialized: it has {found} where this release expects another type")
}

/// Which of the conversions for values from outside a read may make: see `lenient/exact.rs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Conversions {
    None,
    /// Only those that give the same value when they are made backwards.
    Reversible,
    All,
}

/// Like [`read`], with conversions.
pub(crate) fn convert<T: DeserializeOwned>(
    bytes: &[u8],
    conversions: Conversions,
) -> Result<T, String> {
    match conversions {
        Conversions::Reversible | Conversions::All => {
            crate::lenient::convert_with(&read(bytes)?, conversions == Conversions::Reversible)
        }
        Conversions::None => read(bytes),
    }
}

/// Whether this is serde's error for a variant that the type does not have.
pub(crate) fn is_unknown_variant(reason: &str) -> bool {
    reason.contains("unknown variant `")
}

/// The variant name of a serialized call that is an enum. Nothing else is read: the contents might
/// be what crashed the node, and the log must not show what clients send.
pub(crate) fn variant_name(call: &[u8]) -> Option<&str> {
    str::from_utf8(variant_bytes(call)?).ok()
}

/// Like [`variant_name`], without the check for UTF-8.
#[inline]
pub(crate) fn variant_bytes(call: &[u8]) -> Option<&[u8]> {
    // MessagePack serializes a variant as its name, or as a map from its name to its contents.
    let name = match call {
        [0x81, name @ ..] | [0xde, 0, 1, name @ ..] | name => name,
    };
    let (len, tail) = match name {
        [marker @ 0xa0..=0xbf, tail @ ..] => (marker & 0x1f, tail),
        [0xd9, len, tail @ ..] => (*len, tail),
        _ => return None,
    };
    tail.get(..usize::from(len))
}

/// The most characters of a value that are shown.
const SHOWN_MAX: usize = 200;

/// Formats a serialized value for people.
pub(crate) fn show(bytes: &[u8]) -> String {
    let mut text = String::new();
    if show_next(bytes, DEPTH_MAX, &mut text).is_none() {
        text.push_str(" …");
    }
    text
}

/// Formats the first value. Returns the bytes after it; None if it is truncated, or the text is
/// long enough.
fn show_next<'a>(bytes: &'a [u8], depth: usize, text: &mut String) -> Option<&'a [u8]> {
    let (&marker, after) = bytes.split_first()?;
    let (len, values) = extent(marker, after)?;
    let (own, mut tail) = after.split_at_checked(usize::try_from(len).ok()?)?;
    if text.len() > SHOWN_MAX || depth == 0 {
        return None;
    }
    let is_map = matches!(marker, 0x80..=0x8f | 0xde | 0xdf);
    if is_map || matches!(marker, 0x90..=0x9f | 0xdc | 0xdd) {
        text.push(if is_map { '{' } else { '[' });
        for at in 0..values {
            text.push_str(match (at, is_map && at % 2 == 1) {
                (0, _) => "",
                (_, true) => ": ",
                (_, false) => ", ",
            });
            tail = show_next(tail, depth - 1, text)?;
        }
        text.push(if is_map { '}' } else { ']' });
        return Some(tail);
    }
    let value = &bytes[..bytes.len() - tail.len()];
    let text_of = |value: &[u8]| -> Option<String> {
        let mut reader = Deserializer::from_read_ref(value);
        Some(match marker {
            0xc0 => "-".to_owned(),
            0xc2 | 0xc3 => bool::deserialize(&mut reader).ok()?.to_string(),
            0xca | 0xcb => f64::deserialize(&mut reader).ok()?.to_string(),
            0xa0..=0xbf | 0xd9..=0xdb => format!("{:?}", String::deserialize(&mut reader).ok()?),
            0xcf => u64::deserialize(&mut reader).ok()?.to_string(),
            0x00..=0x7f | 0xcc..=0xd3 | 0xe0..=0xff => {
                i64::deserialize(&mut reader).ok()?.to_string()
            }
            _ => format!("{} bytes", own.len()),
        })
    };
    text.extend(
        text_of(value)
            .unwrap_or_else(|| "?".to_owned())
            .chars()
            .take(SHOWN_MAX),
    );
    Some(tail)
}

/// Serializes a state of an actor type that has this [`VERSION`](crate::GenServer::VERSION).
pub(crate) fn write_state<T: Serialize>(version: u32, state: &T) -> Result<Blob, CallError> {
    rewrite_state(version, state, None)
}

/// Like [`write_state`]. It is faster if the state has about the size that it had `before`.
pub(crate) fn rewrite_state<T: Serialize>(
    version: u32,
    state: &T,
    before: Option<&Blob>,
) -> Result<Blob, CallError> {
    blob::collect_about(before.map_or(0, |it| it.len()), VALUE_BYTES_MAX, |to| {
        begin_state(version, to);
        append_own(state, to)
    })
}

/// Like [`write_state`], for a state that is in MessagePack already.
pub(crate) fn join_state(version: u32, state: &[u8]) -> Result<Blob, CallError> {
    collect(|to| {
        begin_state(version, to);
        to.extend(state);
        Ok(())
    })
}

/// Appends the schema version with which a state, an event or a row begins.
pub(crate) fn begin_state(version: u32, to: &mut Vec<u8>) {
    if version > 0 {
        to.push(VERSIONED);
        to.extend(version.to_le_bytes());
    }
}

/// Splits a serialized state into its schema version and its MessagePack.
pub(crate) fn split_state(bytes: &[u8]) -> Result<(u32, &[u8]), String> {
    match bytes.split_first() {
        Some((&VERSIONED, tail)) => match tail.split_first_chunk() {
            Some((version, state)) => Ok((u32::from_le_bytes(*version), state)),
            None => Err("it is truncated".to_owned()),
        },
        Some(_) | None => Ok((0, bytes)),
    }
}

/// Whether a serialized state has a later schema version than this one.
pub(crate) fn is_later(bytes: &[u8], version: u32) -> bool {
    split_state(bytes).is_ok_and(|(of_state, _)| of_state > version)
}

/// Whether a serialized state has an earlier schema version than this one.
pub(crate) fn is_earlier(bytes: &[u8], version: u32) -> bool {
    split_state(bytes).is_ok_and(|(of_state, _)| of_state < version)
}

/// Whether these bytes are exactly one value that is not nested too deeply. rmp-serde does not
/// check this: it ignores trailing bytes, and nested enums overflow its stack.
fn is_valid(bytes: &[u8]) -> bool {
    after_value(bytes).is_some_and(<[u8]>::is_empty)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use super::*;
    use proptest::prelude::*;

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Flat {
        #[serde(flatten)]
        addresses: BTreeMap<String, IpAddr>,
    }

    #[test]
    fn a_type_with_two_forms_has_the_same_inside_flatten() {
        let addresses = [("from".to_owned(), IpAddr::from([127, 0, 0, 1]))].into();
        let flat = Flat { addresses };
        assert_eq!(read(&write(&flat).expect("it is written")), Ok(flat));
    }

    #[test]
    fn a_value_is_shown() {
        let value =
            serde_json::json!({"a": [1, -2, 2.5, true], "b": "x", "c": null, "d": u64::MAX});
        let written = write(&value).expect("it is written");
        assert_eq!(
            show(&written),
            r#"{"a": [1, -2, 2.5, true], "b": "x", "c": -, "d": 18446744073709551615}"#
        );
        assert_eq!(show(&written[..5]), r#"{"a": [1,  …"#);
        let long = write(&vec!["long"; 1_000]).expect("it is written");
        assert!(show(&long).len() < 2 * SHOWN_MAX);
    }

    #[test]
    fn a_value_of_another_type_is_named() {
        let reason = read::<(u32,)>(&write(&["01234"]).unwrap()).unwrap_err();
        assert!(reason.contains("it has a string where"), "{reason}");
    }

    #[test]
    fn truncated_or_trailing_bytes_are_an_error() {
        let written = write(&vec!["a long enough text"; 20]).expect("it is written");
        for end in 0..written.len() {
            assert!(read::<Vec<String>>(&written[..end]).is_err());
        }
        let more = [&*written, &[0]].concat();
        assert!(read::<Vec<String>>(&more).is_err());
    }

    #[derive(Serialize, Deserialize)]
    enum Nested {
        In(Box<Self>),
        End,
    }

    #[test]
    fn a_value_that_is_nested_too_deeply_is_neither_written_nor_read() {
        let nested = |depth| (0..depth).fold(Nested::End, |inner, _| Nested::In(Box::new(inner)));
        let written = write(&nested(100)).expect("it is written");
        assert!(read::<Nested>(&written).is_ok());
        assert!(write(&nested(1_000)).is_err());
        assert!(read::<Nested>(&[0x81; 100_000]).is_err());
    }

    #[test]
    fn a_value_that_is_too_long_is_refused() {
        assert!(write(&vec![0_u8; VALUE_BYTES_MAX]).is_err());
        // The buffer of the thread is free again.
        assert_eq!(write(&7).map(|written| written.len()), Ok(1));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn no_bytes_make_the_reader_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = read::<Vec<serde_json::Value>>(&bytes);
            let _ = read::<BTreeMap<String, Nested>>(&bytes);
        }
    }
}

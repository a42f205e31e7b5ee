//! Serialization of the states, calls and answers of actor types: MessagePack, with field names. So
//! all serde attributes work, and a release may add fields. Messages between nodes use another
//! codec: see `wire/mod.rs`.

use rmp_serde::{Deserializer, Serializer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::error::CallError;
use crate::protocol::blob::{self, Blob};
use crate::protocol::snapshot::VERSIONED;

/// The largest serialized state, call or answer, in bytes: 4 MiB. MessagePack stores a number in 1
/// to 9 bytes, and field names in full.
pub const VALUE_BYTES_MAX: usize = blob::VALUE_BYTES_MAX;

/// The maximum nesting depth of arrays and maps. An element of a `Vec` of structs is two levels
/// down.
const DEPTH_MAX: usize = 128;

/// The MessagePack of null, `None` and `()`.
pub(crate) const NULL: u8 = 0xc0;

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
    T::deserialize(&mut deserializer).map_err(|error| format!("it cannot be deserialized: {error}"))
}

/// Like [`read`], with the exact conversions and the messages for values from outside. Without
/// these features, a node has no such values.
pub(crate) fn convert<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    #[cfg(any(feature = "erlang", feature = "http"))]
    return crate::lenient::convert(&read(bytes)?);
    #[cfg(not(any(feature = "erlang", feature = "http")))]
    read(bytes)
}

/// An imported value that deserializes as `T`: these bytes, or else their conversion.
pub(crate) fn read_or_convert<T: Serialize + DeserializeOwned>(
    bytes: &Blob,
) -> Result<Blob, String> {
    match read::<T>(bytes) {
        Ok(_) => Ok(bytes.clone()),
        Err(_) => write(&convert::<T>(bytes)?).map_err(|error| error.reason()),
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
    let name = call.strip_prefix(&[0x81]).unwrap_or(call);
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
        append(state, to)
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

fn begin_state(version: u32, to: &mut Vec<u8>) {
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

/// Deserializes a state, unless its schema version is later than that of the actor type here.
pub(crate) fn read_state<T: DeserializeOwned>(version: u32, bytes: &[u8]) -> Result<T, String> {
    let (of_state, bytes) = split_state(bytes)?;
    if of_state > version {
        return Err(format!(
            "a later release wrote it: it has version {of_state}, and this node reads up to {version}; upgrade this node"
        ));
    }
    read(bytes)
}

/// Whether these bytes are exactly one value that is not nested too deeply. rmp-serde does not
/// check this: it ignores trailing bytes, and nested enums overflow its stack.
fn is_valid(bytes: &[u8]) -> bool {
    after_value(bytes).is_some_and(<[u8]>::is_empty)
}

/// The bytes after the first value. None if the value is truncated or nested too deeply.
pub(crate) fn after_value(mut tail: &[u8]) -> Option<&[u8]> {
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
/// of nested values.
#[inline]
fn extent(marker: u8, after: &[u8]) -> Option<(u64, u64)> {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use super::*;
    use proptest::prelude::*;

    /// A state in one release, and (below) in the next.
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Before {
        title: String,
        #[serde(flatten)]
        unknown: BTreeMap<String, serde_json::Value>,
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct After {
        #[serde(default)]
        done: bool,
        title: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        due: Option<u64>,
        #[serde(default)]
        from: Option<IpAddr>,
    }

    #[test]
    fn a_state_survives_the_next_release_and_the_way_back() {
        let before = Before {
            title: "Dentist".to_owned(),
            unknown: BTreeMap::new(),
        };
        let written = write(&before).expect("it is written");
        let mut after: After = read(&written).expect("it is read");
        assert_eq!(
            (after.done, after.due, &*after.title),
            (false, None, "Dentist")
        );
        after.done = true;
        after.from = Some(IpAddr::from([127, 0, 0, 1]));
        let back: Before = read(&write(&after).expect("it is written")).expect("it is read");
        let again: After = read(&write(&back).expect("it is written")).expect("it is read");
        assert_eq!(again, after);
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
    fn a_state_of_a_later_version_is_not_read() {
        for (written, here, is_read) in [(0, 0, true), (1, 2, true), (2, 2, true), (3, 2, false)] {
            let state = write_state(written, &7).expect("it is written");
            assert_eq!(read_state::<i32>(here, &state).is_ok(), is_read);
        }
        assert!(read_state::<i32>(1, &[VERSIONED, 1]).is_err());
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
            let _ = read_state::<BTreeMap<String, Nested>>(1, &bytes);
        }
    }
}

//! The extensible codec: the binary serialization format of messages and records. A struct can gain
//! fields, and old and new nodes still read it (forward and backward compatibility).
//!
//! ```text
//!   struct        its length in bytes, then its fields in order
//!   variant       its index, then its payload; named fields are a struct
//!   list          the count, then the elements
//!   text, bytes   the length, then the bytes
//!   number        a varint: 7 bits in each byte, the lowest first
//! ```
//!
//! A reader takes the fields that it knows, and skips the remainder of the struct. A missing
//! trailing field takes its default. The outermost struct has no length prefix, since it ends with
//! the input.
//!
//! To add a field to a struct:
//!
//! ```ignore
//! #[serde(default, skip_serializing_if = "codec::is_default")]
//! zone: Option<String>,
//! ```
//!
//! The new field comes last, but before an [`UnknownFields`] field. While it is unused, the bytes
//! equal those of the previous release. Its default must serialize as a zero byte, which holds for
//! numbers, booleans, options, strings and lists.
//!
//! A reader borrows from the input, and never allocates for data that the input does not contain.

use serde::{Deserialize, Serialize};

mod error;
mod read;
mod unknown_fields;
mod write;

pub use error::Error;
use read::CodecReader;
pub use unknown_fields::UnknownFields;
pub(super) use unknown_fields::short;
use write::CodecWriter;
pub use write::with_length;

/// Serializes a value and appends it. The value has no length prefix, so it must end the input.
///
/// # Errors
/// The type contains something that the codec does not support: a map, a float or a signed number.
pub fn write<T: Serialize + ?Sized>(value: &T, to: &mut Vec<u8>) -> Result<(), Error> {
    value.serialize(&mut CodecWriter::new(to))
}

/// Deserializes a value from the whole input. Trailing bytes are fields of later releases.
///
/// # Errors
/// The bytes are not a value of this type, or contain a variant that only later releases know.
pub fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    T::deserialize(&mut CodecReader::new(bytes))
}

/// Takes a value off the front of `bytes`. If it has a struct, that ends with the input.
///
/// # Errors
/// As for [`read`](fn@read).
pub fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, Error> {
    let mut reader = CodecReader::new(bytes);
    let value = T::deserialize(&mut reader)?;
    *bytes = reader.remaining();
    Ok(value)
}

/// Takes a length-prefixed value, as [`with_length`] writes it, off the front of `bytes`. None if
/// it is truncated.
#[inline]
pub fn take_prefixed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut reader = CodecReader::new(bytes);
    let own = reader.with_length().ok()?;
    *bytes = reader.remaining();
    Some(own)
}

/// Takes a varint off the front of `bytes`. None if it is truncated.
#[inline]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut reader = CodecReader::new(bytes);
    let number = reader.number().ok()?;
    *bytes = reader.remaining();
    Some(number)
}

/// Whether a new field can be omitted.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Identifies a message of a later release that this node does not know. The node reports it to the
/// sender, and continues.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NotKnown {
    /// The index of the message's variant.
    pub kind: u64,
    /// The first number in the message. A request starts with its token, so its sender can tell
    /// which request this was.
    pub token: u64,
}

impl NotKnown {
    /// Identifies a serialized message.
    pub fn of(msg: &[u8]) -> Self {
        let mut reader = CodecReader::new(msg);
        let mut next = || reader.number().unwrap_or_default();
        let (kind, token) = (next(), next());
        Self { kind, token }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn written<T: Serialize>(value: &T) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(value, &mut bytes).expect("it serializes");
        bytes
    }

    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
    struct Old {
        number: u64,
        #[serde(default)]
        later: UnknownFields,
    }

    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
    struct New {
        number: u64,
        #[serde(default, skip_serializing_if = "is_default")]
        names: Vec<String>,
        #[serde(default, skip_serializing_if = "is_default")]
        inner: Option<Old>,
        #[serde(default)]
        later: UnknownFields,
    }

    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    enum OldKind {
        Unit,
        One(Old),
        Two(Old, u16),
        Named { old: Old, flag: bool },
    }

    #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
    enum NewKind {
        Unit,
        One(New),
        Two(New, u16),
        Named {
            old: New,
            flag: bool,
            #[serde(default, skip_serializing_if = "is_default")]
            more: u32,
        },
        Another(u8),
    }

    fn new() -> New {
        New {
            number: 300,
            names: vec!["a name".to_owned(), "x".repeat(200)],
            inner: Some(Old::default()),
            ..New::default()
        }
    }

    #[test]
    fn an_old_node_skips_new_fields_wherever_they_are() {
        let old = |read: Result<OldKind, Error>| match read.expect("it is known") {
            OldKind::Unit => 0,
            OldKind::One(old) => old.number,
            OldKind::Two(old, more) => old.number + u64::from(more),
            OldKind::Named { old, flag } => old.number + u64::from(flag),
        };
        let named = NewKind::Named {
            old: new(),
            flag: true,
            more: 7,
        };
        for (new, number) in [
            (NewKind::Unit, 0),
            (NewKind::One(new()), 300),
            (NewKind::Two(new(), 9), 309),
            (named, 301),
        ] {
            assert_eq!(old(read(&written(&new))), number);
            // Also in a list, where other values follow.
            let list: Vec<OldKind> = read(&written(&vec![new.clone(), new])).expect("a list");
            assert_eq!(list.len(), 2);
        }
    }

    #[test]
    fn a_new_node_takes_a_default_for_what_is_missing() {
        let old = Old {
            number: 7,
            ..Old::default()
        };
        let expected = New {
            number: 7,
            ..New::default()
        };
        assert_eq!(read(&written(&old)), Ok(expected.clone()));
        let (old, new) = (OldKind::Two(old, 9), NewKind::Two(expected, 9));
        assert_eq!(read(&written(&vec![old])), Ok(vec![new]));
    }

    #[test]
    fn what_passes_through_an_old_node_keeps_its_new_fields() {
        let of_new = written(&vec![new(), new()]);
        let through: Vec<Old> = read(&of_new).expect("it is known");
        assert!(!through[0].later.is_empty());
        assert_eq!(written(&through), of_new);
        // Another format, which has no such fields, keeps them as bytes.
        let other = postcard::to_vec(&through).expect("it is written");
        assert_eq!(postcard::from_bytes(&other), Ok(through));
    }

    #[test]
    fn a_new_variant_is_distinguished_from_malformed_bytes() {
        let another = written(&NewKind::Another(7));
        assert_eq!(read::<OldKind>(&another), Err(Error::NotKnown));
        assert_eq!(NotKnown::of(&another), NotKnown { kind: 4, token: 7 });
        assert_eq!(read::<OldKind>(&[2]), Err(Error::Malformed));
    }

    #[test]
    fn a_value_is_followed_by_the_next_one_however_long_it_is() {
        for len in [0, 1, 127, 128, 300, 20_000] {
            for about in [0, len, 1_000_000] {
                let mut bytes = vec![7];
                let text = with_length(&mut bytes, about, |to| {
                    to.resize(to.len() + len, 1);
                    Ok(())
                });
                assert_eq!(text, Ok(()));
                bytes.push(9);
                let mut remaining = &bytes[1..];
                assert_eq!(take_prefixed(&mut remaining), Some(&*vec![1; len]));
                assert_eq!(remaining, [9]);
            }
        }
        assert_eq!(take_prefixed(&mut &[3, 1, 1][..]), None);
    }

    #[test]
    fn a_new_field_costs_nothing_until_it_is_used() {
        let unused = New {
            number: 7,
            ..New::default()
        };
        let old = Old {
            number: 7,
            ..Old::default()
        };
        assert_eq!(written(&unused), written(&old));
        let used = New {
            inner: Some(old),
            ..unused
        };
        assert_eq!(written(&used), [7, 0, 1, 1, 7]);
        assert_eq!(read(&written(&used)), Ok(used));
    }

    #[test]
    fn an_unsupported_type_is_an_error_and_not_read_as_something_else() {
        let mut to = Vec::new();
        assert!(write(&-1, &mut to).is_err());
        assert!(write(&1.5, &mut to).is_err());
        assert!(read::<i64>(&[1]).is_err());
    }

    #[test]
    fn a_truncated_list_is_an_error() {
        let bytes = written(&vec![300_u64, 300, 300]);
        for end in 0..bytes.len() {
            assert_eq!(read::<Vec<u64>>(&bytes[..end]), Err(Error::Malformed));
            assert_eq!(read::<(u8, [u64; 3])>(&bytes[..end]), Err(Error::Malformed));
        }
        assert_eq!(read(&bytes), Ok((3_u8, [300_u64; 3])));
    }

    #[test]
    fn a_claimed_length_reserves_nothing() {
        let mut claims = written(&u64::MAX);
        claims.extend([0; 9]);
        assert!(read::<Vec<u64>>(&claims).is_err());
        assert!(read::<String>(&claims).is_err());
        assert!(read::<u64>(&[0xff; 11]).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn each_number_is_read_as_it_was_written(number: u64, bits in 0_u32..64) {
            let number = number >> bits;
            let bytes = written(&number);
            prop_assert_eq!(&bytes, &postcard::to_vec(&number).expect("it is written"));
            prop_assert_eq!(read(&bytes), Ok(number));
            prop_assert_eq!(read::<u16>(&bytes).ok(), u16::try_from(number).ok());
        }

        #[test]
        fn no_bytes_make_the_reader_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = read::<Vec<NewKind>>(&bytes);
            let _ = read::<NewKind>(&bytes);
        }
    }
}

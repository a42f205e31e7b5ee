//! The mark that says where a stored value comes from. `stored/mod.rs` has the rule for each.
//!
//! MessagePack allows a header to be wider than its number needs, and no serializer makes use of
//! that. So a node marks its own values with a wide outermost header, which every release reads. A
//! scalar has no header and no fields, and stays unmarked. So does an empty array, since a unit
//! struct is read only from its shortest form.

use super::packed::ValueHeader;

/// This byte precedes an event or a row from outside. Alone, it is the value `false`.
const OUTSIDE: u8 = 0xc2;

/// Where a stored value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueOrigin {
    /// Release 0.2.19 or an earlier one has written or imported it, or it is a scalar.
    Unmarked,
    /// A later release has serialized it from its type.
    Own,
    /// It has so many items that it needs the widest header, whoever has written it.
    Unmarkable,
    /// An import has brought it, after a person or a tool has written or changed it.
    Outside,
}

impl ValueOrigin {
    /// The origin of a value, and its MessagePack.
    #[inline]
    pub(crate) fn split(stored: &[u8]) -> (Self, &[u8]) {
        match stored {
            [0xdc | 0xde, 0, 0..16, ..] | [0xdd | 0xdf, 0, 0, ..] => (Self::Own, stored),
            [0xdd | 0xdf, ..] => (Self::Unmarkable, stored),
            [OUTSIDE, value @ ..] if !value.is_empty() => (Self::Outside, value),
            _ => (Self::Unmarked, stored),
        }
    }

    /// Gives the unmarked value that begins at `start` this origin, if it can have it.
    #[inline]
    pub(crate) fn mark(self, bytes: &mut Vec<u8>, start: usize) {
        match (self, bytes.get(start).copied()) {
            (Self::Own, Some(marker @ (0x80..=0x8f | 0x91..=0x9f))) => {
                let wide = if marker < 0x90 { 0xde } else { 0xdc };
                replace_byte(bytes, start, [wide, 0, marker & 0x0f]);
            }
            (Self::Own, Some(marker @ (0xdc | 0xde))) => {
                replace_byte(bytes, start, [marker + 1, 0, 0]);
            }
            (Self::Outside, Some(_)) => bytes.insert(start, OUTSIDE),
            _ => {}
        }
    }

    /// A copy of a value with this origin in place of its own.
    pub(crate) fn marked_copy(self, stored: &[u8]) -> Vec<u8> {
        let (_, value) = Self::split(stored);
        let mut copy = Vec::with_capacity(value.len() + 2);
        match ValueHeader::split(value) {
            Some((header, content)) => {
                header.write(&mut copy);
                copy.extend(content);
            }
            None => copy.extend(value),
        }
        self.mark(&mut copy, 0);
        copy
    }
}

#[inline]
fn replace_byte(bytes: &mut Vec<u8>, at: usize, with: [u8; 3]) {
    let len = bytes.len();
    bytes.extend([0, 0]);
    bytes.copy_within(at + 1..len, at + 3);
    bytes[at..at + 3].copy_from_slice(&with);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_changes_no_value_and_can_be_removed() {
        for len in [1, 15, 16, 255, 256, 65_535, 65_536] {
            let list = vec![7_u8; len];
            let plain = rmp_serde::to_vec(&list).unwrap();
            let marked = ValueOrigin::Own.marked_copy(&plain);
            let origins = [&plain, &marked].map(|bytes| ValueOrigin::split(bytes).0);
            if len > usize::from(u16::MAX) {
                assert_eq!(origins, [ValueOrigin::Unmarkable; 2]);
            } else {
                assert_eq!(origins, [ValueOrigin::Unmarked, ValueOrigin::Own]);
            }
            assert_eq!(rmp_serde::from_slice::<Vec<u8>>(&marked).unwrap(), list);
            assert_eq!(ValueOrigin::Unmarked.marked_copy(&marked), plain);
        }
    }

    #[test]
    fn a_unit_struct_stays_readable() {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Unit;
        let marked = ValueOrigin::Own.marked_copy(&rmp_serde::to_vec(&Unit).unwrap());
        assert!(rmp_serde::from_slice::<Unit>(&marked).is_ok());
    }

    #[test]
    fn false_is_no_mark() {
        assert_eq!(
            ValueOrigin::split(&[0xc2]),
            (ValueOrigin::Unmarked, &[0xc2][..])
        );
        let outside = ValueOrigin::Outside.marked_copy(&[0xc2]);
        assert_eq!(
            ValueOrigin::split(&outside),
            (ValueOrigin::Outside, &[0xc2][..])
        );
    }
}

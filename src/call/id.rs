//! Call ids (idempotency keys). A value gives the same id on every node, whichever compiler built
//! it.

use std::sync::LazyLock;
use std::time::Instant;

use ring::digest::{Context, SHA256};

use crate::protocol::dedup::IdStamp;
use crate::protocol::types::RequestId;
use crate::util::clock;

/// The first byte of the hash input, for domain separation.
const TEXT: u8 = 0;
const BYTES: u8 = 1;
const NUMBER: u8 = 2;
const NEGATIVE: u8 = 3;
const PAIR: u8 = 4;

/// The id of a call, used as an idempotency key: see [`Server::with_id`](crate::Server::with_id).
///
/// It is made from text, bytes, integers, or tuples of these. The same value gives the same id on
/// every node, whichever compiler built the application. The type of an integer does not matter: 5
/// is 5.
///
/// ```
/// use statekeeper::CallId;
///
/// assert_eq!(CallId::from(("order", 5_u8)), CallId::from(("order".to_owned(), 5_i64)));
/// assert_ne!(CallId::from(5), CallId::from("5"));
/// ```
#[doc(alias = "idempotency key", alias = "dedup")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CallId(RequestId, Option<IdStamp>);

/// The stamp of an id that this process generates now. Its time never decreases, whatever the wall
/// clock does.
pub(crate) fn id_stamp() -> IdStamp {
    static START: LazyLock<(u16, u64, Instant)> =
        LazyLock::new(|| (rand::random(), clock::now_ms(), Instant::now()));
    let (issuer, start_ms, start) = *START;
    IdStamp::new(issuer, start_ms + clock::ms_of(start.elapsed()))
}

impl CallId {
    /// Says whether this process has generated the id, and when.
    #[cfg(feature = "http")]
    pub(crate) fn with_stamp(self, stamp: Option<IdStamp>) -> Self {
        Self(self.0, stamp)
    }

    /// None unless this process has generated the id.
    pub(crate) fn stamp(self) -> Option<IdStamp> {
        self.1
    }

    /// Clients may choose pieces of an id, so the hash must be collision-resistant.
    fn of(kind: u8, pieces: &[&[u8]]) -> Self {
        let mut hasher = Context::new(&SHA256);
        hasher.update(&[kind]);
        pieces.iter().for_each(|piece| hasher.update(piece));
        let hash = hasher.finish();
        let (id, _) = hash.as_ref().split_first_chunk().expect("it has 32 bytes");
        Self(RequestId::from(*id), None)
    }

    fn pair(first: Self, second: Self) -> Self {
        let [first, second] = [first, second].map(|id| <[u8; 16]>::from(id.0));
        Self::of(PAIR, &[&first, &second])
    }
}

impl From<CallId> for RequestId {
    fn from(id: CallId) -> Self {
        id.0
    }
}

impl From<&str> for CallId {
    fn from(text: &str) -> Self {
        Self::of(TEXT, &[text.as_bytes()])
    }
}

impl From<String> for CallId {
    fn from(text: String) -> Self {
        Self::from(&*text)
    }
}

impl From<&[u8]> for CallId {
    fn from(bytes: &[u8]) -> Self {
        Self::of(BYTES, &[bytes])
    }
}

impl From<Vec<u8>> for CallId {
    fn from(bytes: Vec<u8>) -> Self {
        Self::from(&*bytes)
    }
}

impl<const N: usize> From<[u8; N]> for CallId {
    fn from(bytes: [u8; N]) -> Self {
        Self::from(&bytes[..])
    }
}

impl<T: Clone + Into<CallId>> From<&T> for CallId {
    fn from(value: &T) -> Self {
        value.clone().into()
    }
}

macro_rules! numbers {
    ($($number:ty)*) => { $(
        impl From<$number> for CallId {
            #[allow(unused_comparisons, clippy::cast_lossless, reason = "for all types alike")]
            fn from(number: $number) -> Self {
                let kind = if number < 0 { NEGATIVE } else { NUMBER };
                Self::of(kind, &[&(number as u128).to_le_bytes()])
            }
        }
    )* };
}

numbers!(i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize);

impl<A: Into<CallId>, B: Into<CallId>> From<(A, B)> for CallId {
    fn from((a, b): (A, B)) -> Self {
        Self::pair(a.into(), b.into())
    }
}

impl<A: Into<CallId>, B: Into<CallId>, C: Into<CallId>> From<(A, B, C)> for CallId {
    fn from((a, b, c): (A, B, C)) -> Self {
        Self::pair(a.into(), (b, c).into())
    }
}

impl<A: Into<CallId>, B: Into<CallId>, C: Into<CallId>, D: Into<CallId>> From<(A, B, C, D)>
    for CallId
{
    fn from((a, b, c, d): (A, B, C, D)) -> Self {
        Self::pair(a.into(), (b, c, d).into())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn hex(id: impl Into<CallId>) -> String {
        let RequestId(id) = id.into().0;
        format!("{id:032x}")
    }

    /// Nodes of all releases must agree, so these never change.
    #[test]
    fn ids_are_the_same_for_ever() {
        for (id, known) in [
            (hex("order"), "04e2acc6c3d4a3c4e9dbc1c00057b5eb"),
            (hex([7_u8, 8]), "9dec04609b16c6042cc3cfa029b841ed"),
            (hex(4711), "ac0f509f3f830fea8800b7ee32665bfd"),
            (hex(-1), "725c77fec1dd216e49d0d43a7280f674"),
            (hex(("order", 4711)), "25f6645513b05c42ff0a7665cef3840e"),
            (
                hex(("pay", "a", "b", 1)),
                "ddb342ed5ab895b312ddbf9f954270f0",
            ),
        ] {
            assert_eq!(id, known);
        }
    }

    #[test]
    fn the_type_of_a_number_does_not_count() {
        let fives = [
            CallId::from(5_i8),
            5_u8.into(),
            5_i32.into(),
            5_u64.into(),
            5_u128.into(),
            5_usize.into(),
            (&5_i128).into(),
        ];
        assert!(fives.iter().all(|five| *five == fives[0]));
        assert_eq!(CallId::from(-5_i8), (-5_i128).into());
        let text = "order".to_owned();
        assert_eq!(CallId::from(&text), "order".into());
        assert_eq!(CallId::from(vec![1_u8, 2]), [1_u8, 2].into());
    }

    #[test]
    fn other_values_have_other_ids() {
        let ids = [
            hex(5),
            hex(-5),
            hex("5"),
            hex([5_u8]),
            hex(""),
            hex([0_u8; 0]),
            hex(("a", "b")),
            hex(("b", "a")),
            hex(("ab", "")),
            hex(("a", "b", "")),
            hex((("a", "b"), "")),
            hex(u128::MAX),
            hex(i128::MIN),
        ];
        assert_eq!(BTreeSet::from(ids.clone()).len(), ids.len());
    }
}

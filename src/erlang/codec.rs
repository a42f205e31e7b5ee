//! Encodes and decodes Erlang's external term format (ETF).
//!
//! The decoder trusts no length prefix: it preallocates nothing for what a header announces, and
//! each element consumes at least one byte. So a decoded term needs at most some tens of times the
//! memory of its encoding. A depth limit protects the stack of code that walks or drops the term.

use super::term::{Opaque, OpaqueKind, Term};

/// The maximum nesting depth of a term.
pub(super) const DEPTH_MAX: usize = 64;

/// The version byte that precedes a top-level term.
const VERSION: u8 = 131;

const FLOAT: u8 = 70;
const BITS: u8 = 77;
const PID: u8 = 88;
const PORT: u8 = 89;
const REFERENCE: u8 = 90;
const SMALL_INTEGER: u8 = 97;
const INTEGER: u8 = 98;
const LATIN_ATOM: u8 = 100;
const SMALL_TUPLE: u8 = 104;
const TUPLE: u8 = 105;
const NIL: u8 = 106;
const STRING: u8 = 107;
const LIST: u8 = 108;
const BINARY: u8 = 109;
const SMALL_BIG: u8 = 110;
const BIG: u8 = 111;
const FUN: u8 = 112;
const EXPORT: u8 = 113;
const SMALL_LATIN_ATOM: u8 = 115;
const MAP: u8 = 116;
const ATOM: u8 = 118;
const SMALL_ATOM: u8 = 119;
const WIDE_PORT: u8 = 120;

/// A cursor over the remaining bytes. Each method returns `None` if the input is truncated or
/// malformed.
pub(super) struct TermReader<'a>(pub(super) &'a [u8]);

impl<'a> TermReader<'a> {
    /// Reads a top-level term, including its version byte.
    pub(super) fn whole(&mut self) -> Option<Term> {
        self.byte().filter(|byte| *byte == VERSION)?;
        self.element()
    }

    /// Reads the header of a top-level small tuple. Returns how many [elements](Self::element)
    /// follow.
    pub(super) fn whole_tuple(&mut self) -> Option<u8> {
        self.byte().filter(|byte| *byte == VERSION)?;
        self.tuple()
    }

    /// Like [`whole_tuple`](Self::whole_tuple), for a tuple inside another term.
    pub(super) fn tuple(&mut self) -> Option<u8> {
        match self.array()? {
            [SMALL_TUPLE, count] => Some(count),
            _ => None,
        }
    }

    pub(super) fn element(&mut self) -> Option<Term> {
        self.term(DEPTH_MAX)
    }

    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, remainder) = self.0.split_at_checked(count)?;
        self.0 = remainder;
        Some(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    /// Reads a length prefix of `width` bytes, and then that many bytes.
    pub(super) fn sized(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.length(width)?;
        self.take(length)
    }

    fn byte(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn length(&mut self, width: usize) -> Option<usize> {
        let digits = self.take(width)?.iter();
        Some(digits.fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    }

    fn term(&mut self, depth: usize) -> Option<Term> {
        let (start, depth) = (self.0, depth.checked_sub(1)?);
        let kind = match self.known(depth)? {
            Ok(term) => return Some(term),
            Err(kind) => kind,
        };
        let bytes = start[..start.len() - self.0.len()].into();
        Some(Term::Opaque(Opaque { kind, bytes }))
    }

    /// Reads a term, or skips an opaque one and returns its kind.
    fn known(&mut self, depth: usize) -> Option<Result<Term, OpaqueKind>> {
        let latin = |bytes: &[u8]| Term::Atom(bytes.iter().copied().map(char::from).collect());
        let code = |byte: &u8| Term::Integer((*byte).into());
        Some(Ok(match self.byte()? {
            SMALL_INTEGER => code(&self.byte()?),
            INTEGER => Term::Integer(i32::from_be_bytes(self.array()?).into()),
            SMALL_BIG => return self.big(1),
            BIG => return self.big(4),
            FLOAT => {
                Term::Float(Some(f64::from_be_bytes(self.array()?)).filter(|it| it.is_finite())?)
            }
            SMALL_ATOM => Term::atom(str::from_utf8(self.sized(1)?).ok()?),
            ATOM => Term::atom(str::from_utf8(self.sized(2)?).ok()?),
            SMALL_LATIN_ATOM => latin(self.sized(1)?),
            LATIN_ATOM => latin(self.sized(2)?),
            BINARY => Term::Binary(self.sized(4)?.to_vec()),
            SMALL_TUPLE => Term::Tuple(self.terms(1, depth)?),
            TUPLE => Term::Tuple(self.terms(4, depth)?),
            NIL => Term::List(Vec::new()),
            STRING => Term::List(self.sized(2)?.iter().map(code).collect()),
            LIST => match (self.terms(4, depth)?, self.term(depth)?) {
                (items, Term::List(tail)) if tail.is_empty() => Term::List(items),
                _ => return Some(Err(OpaqueKind::ImproperList)),
            },
            MAP => {
                let pairs =
                    (0..self.length(4)?).map(|_| Some((self.term(depth)?, self.term(depth)?)));
                Term::Map(pairs.collect::<Option<_>>()?)
            }
            tag => return self.skip_opaque(tag, depth).map(Err),
        }))
    }

    /// Reads a count of `width` bytes, and then that many terms.
    fn terms(&mut self, width: usize, depth: usize) -> Option<Vec<Term>> {
        (0..self.length(width)?).map(|_| self.term(depth)).collect()
    }

    fn big(&mut self, width: usize) -> Option<Result<Term, OpaqueKind>> {
        let (length, is_negative) = (self.length(width)?, self.byte()? != 0);
        let mut digits = self.take(length)?.iter().rev();
        let size = digits.try_fold(0_u128, |sum, byte| {
            Some(sum.checked_mul(256)? | u128::from(*byte))
        });
        let number = size.and_then(|size| match is_negative {
            true => 0_i128.checked_sub_unsigned(size),
            false => size.try_into().ok(),
        });
        Some(number.map(Term::Integer).ok_or(OpaqueKind::Integer))
    }

    /// Skips the remainder of an opaque term: some atoms or numbers, and then some bytes.
    fn skip_opaque(&mut self, tag: u8, depth: usize) -> Option<OpaqueKind> {
        let (kind, terms, bytes) = match tag {
            PID => (OpaqueKind::Pid, 1, 12),
            PORT => (OpaqueKind::Port, 1, 8),
            WIDE_PORT => (OpaqueKind::Port, 1, 12),
            REFERENCE => (OpaqueKind::Reference, 1, 4 + 4 * self.length(2)?),
            BITS => (OpaqueKind::Bits, 0, self.length(4)?.checked_add(1)?),
            FUN => (OpaqueKind::Fun, 0, self.length(4)?.checked_sub(4)?),
            EXPORT => (OpaqueKind::Fun, 3, 0),
            _ => return None,
        };
        (0..terms).try_for_each(|_| self.term(depth).map(drop))?;
        self.take(bytes).map(|_| kind)
    }
}

/// Appends a top-level term, which must have passed [`Term::check`].
pub(super) fn write_whole(term: &Term, to: &mut Vec<u8>) {
    to.push(VERSION);
    write(term, to);
}

/// Encodes a top-level term.
pub(super) fn bytes_of(term: &Term) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_whole(term, &mut bytes);
    bytes
}

fn write(term: &Term, to: &mut Vec<u8>) {
    match term {
        Term::Integer(number) => write_integer(*number, to),
        Term::Float(number) => {
            to.push(FLOAT);
            to.extend(number.to_be_bytes());
        }
        Term::Atom(name) => {
            to.push(ATOM);
            to.extend((name.len() as u16).to_be_bytes());
            to.extend(name.as_bytes());
        }
        Term::Binary(bytes) => {
            write_head(BINARY, bytes.len(), to);
            to.extend(bytes);
        }
        Term::Tuple(items) => {
            match u8::try_from(items.len()) {
                Ok(count) => to.extend([SMALL_TUPLE, count]),
                Err(_) => write_head(TUPLE, items.len(), to),
            }
            items.iter().for_each(|item| write(item, to));
        }
        Term::List(items) => {
            if !items.is_empty() {
                write_head(LIST, items.len(), to);
                items.iter().for_each(|item| write(item, to));
            }
            to.push(NIL);
        }
        Term::Map(pairs) => {
            write_head(MAP, pairs.len(), to);
            for (key, value) in pairs {
                write(key, to);
                write(value, to);
            }
        }
        Term::Opaque(it) => to.extend(&it.bytes),
    }
}

fn write_head(tag: u8, length: usize, to: &mut Vec<u8>) {
    to.push(tag);
    to.extend((length as u32).to_be_bytes());
}

fn write_integer(number: i128, to: &mut Vec<u8>) {
    if let Ok(small) = u8::try_from(number) {
        to.extend([SMALL_INTEGER, small]);
    } else if let Ok(number) = i32::try_from(number) {
        to.push(INTEGER);
        to.extend(number.to_be_bytes());
    } else {
        let size = number.unsigned_abs();
        let length = 16 - size.leading_zeros() as usize / 8;
        to.extend([SMALL_BIG, length as u8, u8::from(number < 0)]);
        to.extend(&size.to_le_bytes()[..length]);
    }
}

/// Builds the term for an integer that may be too large for [`Term::Integer`].
pub(super) fn unsigned(number: u128) -> Term {
    let bytes = [&[SMALL_BIG, 16, 0][..], &number.to_le_bytes()].concat();
    TermReader(&bytes).element().expect("it is an integer")
}

/// Returns the value of an opaque integer, if it fits into a `u128`.
pub(super) fn as_unsigned(term: &Term) -> Option<u128> {
    let mut reader = inside(term, OpaqueKind::Integer)?;
    reader.array().filter(|head| *head == [16, 0])?;
    reader.array().map(u128::from_le_bytes)
}

/// The numbers of a pid: id, serial, and the creation of its node.
pub(super) type PidNumbers = [u32; 3];

/// Builds a pid of that node.
pub(super) fn pid(node: &str, numbers: PidNumbers) -> Term {
    let mut bytes = vec![PID];
    write(&Term::atom(node), &mut bytes);
    bytes.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    let (kind, bytes) = (OpaqueKind::Pid, bytes.into());
    Term::Opaque(Opaque { kind, bytes })
}

/// Creates a list of bytes that C programs recognise as a string. None if it is too long for that.
pub(super) fn string(text: &[u8]) -> Option<Term> {
    let length = u16::try_from(text.len()).ok()?.to_be_bytes();
    let bytes = [&[STRING], &length[..], text].concat().into();
    let kind = OpaqueKind::String;
    Some(Term::Opaque(Opaque { kind, bytes }))
}

/// Returns the numbers of a pid. None if the term is not a pid.
pub(super) fn numbers_of(pid: &Term) -> Option<PidNumbers> {
    let mut reader = inside(pid, OpaqueKind::Pid)?;
    reader.element()?;
    let mut number = || reader.array().map(u32::from_be_bytes);
    Some([number()?, number()?, number()?])
}

/// Splits `[Head | LateReplies]`. None if the term is not an improper list with one element.
pub(super) fn head_and_tail(list: &Term) -> Option<(Term, Term)> {
    let mut reader = inside(list, OpaqueKind::ImproperList)?;
    reader.length(4).filter(|count| *count == 1)?;
    Some((reader.element()?, reader.element()?))
}

/// A reader for the bytes after the tag. None unless the term is opaque, and of that kind.
fn inside(term: &Term, kind: OpaqueKind) -> Option<TermReader<'_>> {
    match term {
        Term::Opaque(it) if it.kind == kind => Some(TermReader(&it.bytes[1..])),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn any_term() -> impl Strategy<Value = Term> {
        let leaves = prop_oneof![
            (any::<i128>(), 0..128).prop_map(|(number, shift)| Term::Integer(number >> shift)),
            Just(Term::Integer(i128::MIN)),
            prop::num::f64::NORMAL.prop_map(Term::Float),
            ".{0,9}".prop_map(Term::Atom),
            any::<Vec<u8>>().prop_map(Term::Binary),
            any::<PidNumbers>().prop_map(|numbers| pid("a@b", numbers)),
        ];
        leaves.prop_recursive(4, 40, 4, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..4).prop_map(Term::Tuple),
                vec(inner.clone(), 0..4).prop_map(Term::List),
                vec((inner.clone(), inner), 0..3).prop_map(Term::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn any_term_round_trips_and_no_truncated_one_does(term in any_term(), truncate_at in any::<prop::sample::Index>()) {
            let bytes = bytes_of(&term);
            prop_assert_eq!(TermReader(&bytes).whole(), Some(term));
            prop_assert_eq!(TermReader(&bytes[..truncate_at.index(bytes.len())]).whole(), None);
        }

        #[test]
        fn what_is_read_of_damaged_bytes_can_be_sent_back(term in any_term(), damage in vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
            let mut bytes = bytes_of(&term);
            for (at, byte) in damage {
                *at.get_mut(&mut bytes) = byte;
            }
            if let Some(read) = TermReader(&bytes).whole() {
                prop_assert_eq!(TermReader(&bytes_of(&read)).whole(), Some(read));
            }
        }
    }

    #[test]
    fn a_header_that_announces_billions_costs_nothing() {
        for tag in [LIST, TUPLE, MAP, BINARY, BIG, BITS, FUN, REFERENCE] {
            let bytes = [VERSION, tag, 255, 255, 255, 255, NIL];
            assert_eq!(TermReader(&bytes).whole(), None, "{tag}");
        }
    }

    #[test]
    fn nesting_depth_is_limited() {
        let nested = |head: &[u8], depth| [&[VERSION], &*head.repeat(depth), &[NIL]].concat();
        let tuple = [SMALL_TUPLE, 1];
        assert!(TermReader(&nested(&tuple, DEPTH_MAX - 1)).whole().is_some());
        assert_eq!(TermReader(&nested(&tuple, DEPTH_MAX)).whole(), None);
        for head in [&tuple[..], &[LIST, 0, 0, 0, 0], &[PID], &[EXPORT]] {
            assert_eq!(TermReader(&nested(head, 500_000)).whole(), None);
        }
    }

    #[test]
    fn an_atom_in_latin_1_is_the_same_atom() {
        let bytes = [VERSION, SMALL_LATIN_ATOM, 1, 0xfc];
        assert_eq!(TermReader(&bytes).whole(), Some(Term::atom("ü")));
    }
}

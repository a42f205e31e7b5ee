//! Erlang terms, their validation, and their formatting as in an Erlang shell.

use std::borrow::Cow;
use std::fmt::{self, Write};

/// The maximum length of an atom, in characters.
const ATOM_MAX: usize = 255;

/// Erlang reads these keywords as atoms only in quotes.
const RESERVED: [&str; 29] = [
    "after", "and", "andalso", "band", "begin", "bnot", "bor", "bsl", "bsr", "bxor", "case",
    "catch", "cond", "div", "else", "end", "fun", "if", "let", "maybe", "not", "of", "or",
    "orelse", "receive", "rem", "try", "when", "xor",
];

/// An Erlang term. It is displayed as an Erlang shell would show it.
///
/// [`read`](Self::read) and [`of`](Self::of) convert terms to your own types, and back.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub enum Term {
    /// An integer. One that does not fit is [opaque](Opaque).
    Integer(i128),
    /// A float. Erlang has neither NaN nor infinity.
    Float(f64),
    /// An atom of at most 255 characters. Erlang never frees atoms, so do not create them from
    /// client input.
    Atom(String),
    /// A binary, which is also an Elixir string.
    Binary(Vec<u8>),
    /// A tuple.
    Tuple(Vec<Term>),
    /// A list, which is also an Erlang string.
    List(Vec<Term>),
    /// A map. Keys must be unique. The pairs may come in any order, but `==` compares the order,
    /// too.
    Map(Vec<(Term, Term)>),
    /// A term that Rust cannot inspect, such as a pid. It can be sent back.
    Opaque(Opaque),
}

/// A pid, a reference, a port, a fun, a bit string, an improper list, or an integer beyond `i128`,
/// kept as it was received.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Opaque {
    pub(super) kind: OpaqueKind,
    /// The encoding in the external term format.
    pub(super) bytes: Box<[u8]>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum OpaqueKind {
    Pid,
    Reference,
    Port,
    Fun,
    Bits,
    ImproperList,
    Integer,
    /// A list of bytes in its compact encoding. It is only sent: a received one is a list.
    String,
}

impl Term {
    /// Creates the atom of that name.
    pub fn atom(name: impl Into<String>) -> Self {
        Self::Atom(name.into())
    }

    /// Creates a tuple of these elements.
    pub fn tuple(elements: impl IntoIterator<Item = Self>) -> Self {
        Self::Tuple(elements.into_iter().collect())
    }

    /// Whether this is the atom of that name.
    pub fn is_atom(&self, name: &str) -> bool {
        matches!(self, Self::Atom(own) if own == name)
    }

    /// Whether this is an integer, of whatever size.
    pub fn is_integer(&self) -> bool {
        matches!(self, Self::Integer(_)) || self.is(OpaqueKind::Integer)
    }

    pub(super) fn is(&self, kind: OpaqueKind) -> bool {
        matches!(self, Self::Opaque(it) if it.kind == kind)
    }

    /// The beginning of the term's text, for error messages.
    pub(super) fn brief(&self) -> String {
        format!("{self:.200}")
    }

    /// Checks that the term is valid in Erlang. An Erlang node that receives an invalid term
    /// disconnects.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        match self {
            Self::Float(number) if !number.is_finite() => Err("a float is not finite"),
            Self::Atom(name) if name.chars().count() > ATOM_MAX => Err("an atom is too long"),
            Self::Tuple(items) | Self::List(items) => items.iter().try_for_each(Self::check),
            Self::Map(pairs) => {
                let mut keys = Vec::from_iter(pairs.iter().map(|(key, _)| key.identity()));
                keys.sort_unstable();
                if keys.array_windows().any(|[key, next]| key == next) {
                    return Err("a map has a key twice");
                }
                let mut terms = pairs.iter().flat_map(|(key, value)| [key, value]);
                terms.try_for_each(Self::check)
            }
            _ => Ok(()),
        }
    }

    /// A value that only equal terms share. Most keys are binaries, which need no formatting.
    fn identity(&self) -> (bool, Cow<'_, [u8]>) {
        match self {
            Self::Binary(bytes) => (true, bytes.into()),
            other => (false, format!("{other:?}").into_bytes().into()),
        }
    }

    fn show(&self, to: &mut dyn Write) -> fmt::Result {
        match self {
            Self::Integer(number) => write!(to, "{number}"),
            Self::Float(number) => write!(to, "{number:?}"),
            Self::Atom(name) if is_bare(name) => to.write_str(name),
            Self::Atom(name) => quoted(to, '\'', name.chars()),
            Self::Binary(bytes) => match str::from_utf8(bytes) {
                Ok(text) if !text.is_empty() && !text.contains(char::is_control) => {
                    to.write_str("<<")?;
                    quoted(to, '"', text.chars())?;
                    to.write_str(if text.is_ascii() { ">>" } else { "/utf8>>" })
                }
                _ => joined(to, ("<<", ">>"), bytes, |to, byte| write!(to, "{byte}")),
            },
            Self::Tuple(items) => joined(to, ("{", "}"), items, |to, it| it.show(to)),
            Self::List(items) => {
                let letters = items.iter().map_while(|item| match item {
                    Self::Integer(code @ 32..127) => Some(char::from(*code as u8)),
                    _ => None,
                });
                match !items.is_empty() && letters.clone().count() == items.len() {
                    true => quoted(to, '"', letters),
                    false => joined(to, ("[", "]"), items, |to, it| it.show(to)),
                }
            }
            Self::Map(pairs) => joined(to, ("#{", "}"), pairs, |to, (key, value)| {
                key.show(to)?;
                to.write_str(" => ")?;
                value.show(to)
            }),
            Self::Opaque(it) => write!(to, "#{:?}<>", it.kind),
        }
    }
}

/// A precision, as in `{:.80}`, truncates the text to that many characters.
impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.show(&mut text)?;
        f.pad(&text)
    }
}

fn is_bare(atom: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@".contains(c);
    atom.starts_with(|c: char| c.is_ascii_lowercase())
        && atom.chars().all(is_plain)
        && !RESERVED.contains(&atom)
}

fn quoted(to: &mut dyn Write, quote: char, text: impl Iterator<Item = char>) -> fmt::Result {
    to.write_char(quote)?;
    for c in text {
        match c {
            _ if c == quote || c == '\\' => write!(to, "\\{c}"),
            _ if c.is_control() => write!(to, "\\x{{{:X}}}", u32::from(c)),
            _ => to.write_char(c),
        }?;
    }
    to.write_char(quote)
}

fn joined<T>(
    to: &mut dyn Write,
    (open, close): (&str, &str),
    items: &[T],
    show: impl Fn(&mut dyn Write, &T) -> fmt::Result,
) -> fmt::Result {
    to.write_str(open)?;
    for (at, item) in items.iter().enumerate() {
        to.write_str(if at == 0 { "" } else { "," })?;
        show(to, item)?;
    }
    to.write_str(close)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_looks_as_in_a_shell() {
        let codes = |codes: &[i128]| Term::List(codes.iter().copied().map(Term::Integer).collect());
        let term = Term::tuple([
            Term::atom("a@b"),
            Term::atom("5"),
            Term::atom("end"),
            Term::atom("it's\n"),
            Term::Binary("ü\"".into()),
            Term::Binary(vec![0, 255]),
            codes(&[53]),
            codes(&[53, 1]),
            Term::Map(vec![(codes(&[]), Term::Float(1.0))]),
        ]);
        let text =
            r#"{a@b,'5','end','it\'s\x{A}',<<"ü\""/utf8>>,<<0,255>>,"5",[53,1],#{[] => 1.0}}"#;
        assert_eq!(term.to_string(), text);
        assert_eq!(format!("{term:.4}"), "{a@b");
    }

    #[test]
    fn what_erlang_would_hang_up_on_is_found_at_any_depth() {
        let pair = (Term::atom("a"), Term::Integer(1));
        let twice = Term::Map(vec![pair.clone(), pair.clone()]);
        let named = (Term::Binary(b"a".into()), Term::Integer(1));
        let apart = Term::Map(vec![named.clone(), pair.clone(), named.clone()]);
        for wrong in [
            Term::Float(f64::NAN),
            Term::atom("ü".repeat(256)),
            twice,
            apart,
        ] {
            let within = Term::Map(vec![(Term::Integer(1), Term::tuple([wrong]))]);
            assert!(within.check().is_err(), "{within}");
        }
        let right = Term::List(vec![
            Term::atom("ü".repeat(255)),
            Term::Map(vec![pair, named]),
        ]);
        assert_eq!(right.check(), Ok(()));
    }
}

//! Converts Erlang terms to Rust values, and back. Calls, and replies of unknown types, go through
//! the same untyped values as JSON does.

use rmpv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::{self, bytes_of};
use super::exception::Exception;
use super::term::Term;
use super::writer::{self, TermSerializer};
use crate::call::CallId;
use crate::lenient;

/// The atoms that mean "no value" in Elixir, JSON and Erlang.
const NOTHING: [&str; 3] = ["nil", "null", "undefined"];

impl Term {
    /// Deserializes a value of your own type, [by the rules for
    /// calls](crate::guide::erlang#calls-and-replies).
    ///
    /// # Errors
    /// The term does not match the type: a [bad call](Exception::bad_call).
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Exception> {
        let (value, _) = lenient::read(&mut value_of(self.clone())?, lenient::CallOrigin::Value)
            .map_err(Exception::bad_call)?;
        Ok(value)
    }

    /// Serializes a value as the idiomatic Erlang term.
    ///
    /// | Rust | Erlang |
    /// | --- | --- |
    /// | `Ok(())`, `Ok((1, "a"))` | `ok`, `{ok, {1, <<"a">>}}` |
    /// | `Err(RoomFull)`, `Err(Banned(7))` | `{error, room_full}`, `{error, {banned, 7}}` |
    /// | `Seat { row: 3 }` | `#{row => 3}`; as a variant, `{seat, #{row => 3}}` |
    ///
    /// # Errors
    /// The value cannot be serialized. The exception reports that the call was executed, and that
    /// its reply is lost.
    pub fn of(value: &impl Serialize) -> Result<Self, Exception> {
        value
            .serialize(TermSerializer)
            .map_err(Exception::answer_lost)
    }

    /// Converts the term to an actor's key: the text of a binary, a string, an atom or an integer.
    /// `<<"7">>`, `"7"`, `'7'` and `7` are the same key.
    ///
    /// # Errors
    /// The term is something else, or is `nil`, `null` or `undefined`: a [bad
    /// call](Exception::bad_call).
    pub fn key(&self) -> Result<String, Exception> {
        let letter = |code: &Self| match code {
            Self::Integer(code) => char::from_u32((*code).try_into().ok()?),
            _ => None,
        };
        let text = match self {
            Self::Binary(bytes) => String::from_utf8(bytes.clone()).ok(),
            Self::List(codes) => codes.iter().map(letter).collect(),
            Self::Atom(name) if !self.is_nothing() => Some(name.clone()),
            Self::Integer(number) => Some(number.to_string()),
            _ => None,
        };
        text.ok_or_else(|| {
            let text = format!(
                "{} is not a valid key; give a binary in UTF-8, a string, an atom or an integer",
                self.brief()
            );
            Exception::bad_call(text)
        })
    }

    /// Converts the term to the idempotency id of a call. None for `nil`, `null` and `undefined`. A
    /// UTF-8 binary is the same id as that text in Rust or in an `Idempotency-Key`, and an integer
    /// is the same id as that number.
    pub fn id(&self) -> Option<CallId> {
        if let Self::Binary(bytes) = self
            && let Ok(text) = str::from_utf8(bytes)
        {
            return Some(text.into());
        }
        match self {
            Self::Integer(number) => Some(number.into()),
            _ if self.is_nothing() => None,
            // Ids are stored, so these bytes must never change.
            _ => Some(("erlang", bytes_of(&sorted(self))).into()),
        }
    }

    fn is_nothing(&self) -> bool {
        NOTHING.iter().any(|name| self.is_atom(name))
    }
}

/// Returns the term with the pairs of each map in canonical order. Two Erlang nodes may send equal
/// maps in different orders.
fn sorted(term: &Term) -> Term {
    match term {
        Term::Tuple(items) => Term::tuple(items.iter().map(sorted)),
        Term::List(items) => Term::List(items.iter().map(sorted).collect()),
        Term::Map(pairs) => {
            let mut pairs = Vec::from_iter(pairs.iter().map(|(key, it)| (sorted(key), sorted(it))));
            pairs.sort_by_cached_key(|(key, _)| bytes_of(key));
            Term::Map(pairs)
        }
        other => other.clone(),
    }
}

/// Converts a caller's term to an untyped value.
pub(super) fn value_of(term: Term) -> Result<Value, Exception> {
    Ok(match term {
        Term::Integer(number) => match (i64::try_from(number), u64::try_from(number)) {
            (Ok(number), _) => number.into(),
            (_, Ok(number)) => number.into(),
            _ => number.to_string().into(),
        },
        Term::Float(number) => number.into(),
        Term::Atom(name) => match &*name {
            "true" => true.into(),
            "false" => false.into(),
            name if NOTHING.contains(&name) => Value::Nil,
            _ => name.into(),
        },
        Term::Binary(bytes) => match String::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(other) => other.into_bytes().into(),
        },
        Term::Tuple(items) | Term::List(items) => {
            Value::Array(items.into_iter().map(value_of).collect::<Result<_, _>>()?)
        }
        Term::Map(pairs) => {
            let pair = |(key, value)| Ok((value_of(key)?, value_of(value)?));
            Value::Map(
                pairs
                    .into_iter()
                    .map(pair)
                    .collect::<Result<_, Exception>>()?,
            )
        }
        Term::Opaque(_) => {
            if let Some(number) = codec::as_unsigned(&term) {
                return Ok(number.to_string().into());
            }
            let text = format!("Rust has no value for {term}; send a binary in its place");
            return Err(Exception::bad_call(text));
        }
    })
}

/// Converts an untyped reply to a term. Without the type, a `Result` is recognized by its shape,
/// and only at the top level.
pub(super) fn answer_of(value: Value) -> Term {
    let tag = match value.as_map().map(Vec::as_slice) {
        Some([(name, _)]) if name.as_str() == Some("Ok") => "ok",
        Some([(name, _)]) if name.as_str() == Some("Err") => "error",
        _ => return term_of(value),
    };
    let pairs = Vec::<(Value, Value)>::try_from(value).into_iter().flatten();
    let content = pairs.map(|(_, content)| term_of(content));
    Term::tuple([Term::atom(tag)].into_iter().chain(content))
}

fn term_of(value: Value) -> Term {
    match value {
        Value::Nil => Term::atom("nil"),
        Value::Boolean(it) => Term::atom(it.to_string()),
        Value::Integer(it) => {
            let number = it.as_i64().map(i128::from).or(it.as_u64().map(i128::from));
            Term::Integer(number.expect("it has 64 bits"))
        }
        Value::F32(number) => writer::float(number.into()),
        Value::F64(number) => writer::float(number),
        Value::String(text) => Term::Binary(text.into_bytes()),
        Value::Binary(bytes) | Value::Ext(_, bytes) => Term::Binary(bytes),
        Value::Array(items) => Term::List(items.into_iter().map(term_of).collect()),
        Value::Map(pairs) => {
            let pair = |(key, value)| (term_of(key), term_of(value));
            Term::Map(pairs.into_iter().map(pair).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    /// Formats a reply as `expose` returns it.
    fn plain(value: &impl Serialize) -> String {
        let bytes = crate::untyped::packed(value).unwrap();
        answer_of(rmpv::decode::read_value(&mut &bytes[..]).unwrap()).to_string()
    }

    #[test]
    fn a_result_of_unknown_type_is_a_tuple_as_the_whole_answer_and_a_map_within_one() {
        assert_eq!(plain(&Ok::<_, ()>(u64::MAX)), "{ok,18446744073709551615}");
        assert_eq!(plain(&Err::<(), _>("no")), r#"{error,<<"no">>}"#);
        assert_eq!(plain(&[Ok::<_, ()>(-1)]), r#"[#{<<"Ok">> => -1}]"#);
    }

    #[test]
    fn floats_that_erlang_lacks_are_atoms() {
        let floats = [0.5, f32::NAN, f32::INFINITY, f32::NEG_INFINITY];
        assert_eq!(plain(&floats), "[0.5,nan,infinity,neg_infinity]");
    }

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Refusal {
        RoomFull,
        HTTPError(u16, bool),
        AlreadyIn { room: Option<String> },
        Scores(BTreeMap<String, (i8, f32)>),
    }

    #[test]
    fn a_value_of_a_known_type_has_atoms_and_tuples_and_can_be_read_again() {
        let scores = [("Err".to_owned(), (-1, 0.5))].into();
        let values = vec![
            Ok(()),
            Err(Refusal::RoomFull),
            Err(Refusal::HTTPError(404, true)),
            Err(Refusal::AlreadyIn { room: None }),
            Err(Refusal::Scores(scores)),
        ];
        let term = Term::of(&values).unwrap();
        let text = r#"[ok,{error,room_full},{error,{http_error,404,true}},{error,{already_in,#{room => nil}}},{error,{scores,#{<<"Err">> => {-1,0.5}}}}]"#;
        assert_eq!(term.to_string(), text);
        assert_eq!(term.read(), Ok(values));
        let none = Term::of(&Ok::<Option<u8>, ()>(None)).unwrap();
        assert_eq!(none.to_string(), "{ok,nil}");
    }

    #[test]
    fn integers_keep_their_value_or_are_refused() {
        for number in [i128::MIN, i64::MIN.into(), u64::MAX.into(), i128::MAX] {
            assert_eq!(Term::Integer(number).read(), Ok(number));
        }
        for number in [5, u128::MAX] {
            let term = Term::of(&number).unwrap();
            assert!(term.is_integer() && term.read() == Ok(number));
        }
        assert!(Term::Integer(1 << 64).read::<u64>().is_err());
    }

    #[test]
    fn an_id_is_that_of_rust_and_never_changes() {
        assert_eq!(Term::Binary("order-7".into()).id(), Some("order-7".into()));
        assert_eq!(Term::Integer(7).id(), Some(7.into()));
        let bytes = [131, 104, 2, 118, 0, 1, b'a', 97, 7];
        let term = Term::tuple([Term::atom("a"), Term::Integer(7)]);
        assert_eq!(term.id(), Some(("erlang", bytes).into()));
    }

    #[test]
    fn equal_maps_are_one_id_in_any_order() {
        let id = |keys: [&str; 2]| {
            let pairs = keys.map(|key| (Term::atom(key), Term::Integer(1)));
            Term::tuple([Term::Map(pairs.into())]).id()
        };
        assert_eq!(id(["a", "b"]), id(["b", "a"]));
        assert_ne!(id(["a", "b"]), id(["a", "c"]));
    }

    #[test]
    fn nothing_is_neither_an_id_nor_a_key() {
        for nothing in NOTHING.map(Term::atom) {
            assert!(nothing.id().is_none() && nothing.key().is_err());
        }
    }
}

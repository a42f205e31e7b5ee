//! Turns terms into the plain values that JSON becomes, too, and back. `foreign` does the rest for both.

use rmpv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec;
use super::exception::Exception;
use super::term::Term;
use crate::call::CallId;
use crate::foreign;

impl Term {
    /// Reads a value of your own type, [by the rules for calls](crate::guide::erlang#calls-and-answers).
    ///
    /// # Errors
    /// The term is no such value: a [bad call](Exception::bad_call).
    pub fn read<T: DeserializeOwned>(self) -> Result<T, Exception> {
        foreign::read(&mut value_of(self)?).map_err(Exception::bad_call)
    }

    /// The term of a value, [by the rules for answers](crate::guide::erlang#calls-and-answers).
    ///
    /// # Errors
    /// The value cannot be written. The exception says that the call was carried out, and that its answer is lost.
    pub fn of(value: &impl Serialize) -> Result<Self, Exception> {
        let bytes = foreign::packed(value).map_err(Exception::answer_lost)?;
        let value = rmpv::decode::read_value(&mut &bytes[..]);
        value.map(answer_of).map_err(Exception::answer_lost)
    }

    /// The key of a server: the text of a binary, a string, an atom or an integer. `<<"7">>`, `"7"`, `'7'` and `7` are one key.
    ///
    /// # Errors
    /// The term is something else: a [bad call](Exception::bad_call).
    pub fn key(&self) -> Result<String, Exception> {
        let letter = |code: &Self| match code {
            Self::Integer(code) => char::from_u32((*code).try_into().ok()?),
            _ => None,
        };
        let text = match self {
            Self::Binary(bytes) => String::from_utf8(bytes.clone()).ok(),
            Self::List(codes) => codes.iter().map(letter).collect(),
            Self::Atom(name) => Some(name.clone()),
            Self::Integer(number) => Some(number.to_string()),
            _ => None,
        };
        text.ok_or_else(|| {
            let text = format!(
                "{} is no key; give a binary in UTF-8, a string, an atom or an integer",
                self.brief()
            );
            Exception::bad_call(text)
        })
    }
}

/// Any term is an id. A binary in UTF-8 is the same id as that text in Rust or in an `Idempotency-Key`, and an integer as that number.
impl From<Term> for CallId {
    fn from(term: Term) -> Self {
        match &term {
            Term::Integer(number) => return (*number).into(),
            Term::Binary(bytes) => {
                if let Ok(text) = str::from_utf8(bytes) {
                    return text.into();
                }
            }
            _ => {}
        }
        // Ids are stored, so these bytes must never change.
        let mut bytes = Vec::new();
        codec::write_whole(&term, &mut bytes);
        ("erlang", bytes).into()
    }
}

/// The plain value of a term that a caller has sent.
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
            "nil" | "null" | "undefined" => Value::Nil,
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
            let text = format!("Rust has no value for {term}; send a binary in its place");
            return Err(Exception::bad_call(text));
        }
    })
}

/// The term of an answer. A value does not tell its type, so we know a `Result` by its form, and only as the whole answer.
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
        Value::F32(number) => term_of(Value::F64(number.into())),
        Value::F64(number) if number.is_nan() => Term::atom("nan"),
        Value::F64(f64::INFINITY) => Term::atom("infinity"),
        Value::F64(f64::NEG_INFINITY) => Term::atom("neg_infinity"),
        Value::F64(number) => Term::Float(number),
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
    use super::*;

    fn shown(value: &impl Serialize) -> String {
        Term::of(value).expect("it can be written").to_string()
    }

    #[test]
    fn a_result_is_a_tuple_as_the_whole_answer_and_a_map_within_one() {
        assert_eq!(shown(&Ok::<_, ()>(u64::MAX)), "{ok,18446744073709551615}");
        assert_eq!(shown(&Err::<(), _>("no")), r#"{error,<<"no">>}"#);
        assert_eq!(shown(&[Ok::<_, ()>(-1)]), r#"[#{<<"Ok">> => -1}]"#);
    }

    #[test]
    fn floats_that_erlang_lacks_are_atoms() {
        let floats = [0.5, f32::NAN, f32::INFINITY, f32::NEG_INFINITY];
        assert_eq!(shown(&floats), "[0.5,nan,infinity,neg_infinity]");
    }

    #[test]
    fn integers_keep_their_value_or_are_refused() {
        for number in [i128::MIN, i64::MIN.into(), u64::MAX.into(), i128::MAX] {
            assert_eq!(Term::Integer(number).read(), Ok(number));
        }
        assert!(Term::Integer(1 << 64).read::<u64>().is_err());
    }

    #[test]
    fn an_id_is_that_of_rust_and_never_changes() {
        let id = CallId::from;
        assert_eq!(id(Term::Binary("order-7".into())), "order-7".into());
        assert_eq!(id(Term::Integer(7)), 7.into());
        let bytes = [131, 104, 2, 118, 0, 1, b'a', 97, 7];
        let term = Term::tuple([Term::atom("a"), Term::Integer(7)]);
        assert_eq!(id(term), ("erlang", bytes).into());
    }
}

//! A lenient deserializer for calls from clients in other languages. The client omits the
//! [`ReplyTo`](crate::ReplyTo).
//!
//! ```text
//!   Reward(i64, ReplyTo<_>)         {"Reward": [5]}, or {"Reward": 5}
//!   Points(ReplyTo<_>)              "Points", or {"Points": []}
//!   Set { text: String, to: … }     {"Set": {"text": "hi"}}
//! ```
//! A variant may also be a list that begins with its name, like an Erlang tuple: `["reward", 5]`,
//! `["set", {"text": "hi"}]`. Variant names match regardless of case and underscores.
//!
//! A `ReplyTo` deserializes through `deserialize_ignored_any`. In a tuple that is too short, that
//! method consumes no item. A missing struct field is detected by the type and not by the
//! deserializer, so [`read`] retries with a null under that name.

use std::fmt::Display;
use std::slice;

use rmpv::Value;
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

/// How many maps of a call are tried as the location of a missing field, outermost first.
const MAPS_MAX: usize = 8;

/// Deserializes a call. `value` is modified temporarily, and restored before this returns.
pub(crate) fn read<T: DeserializeOwned>(value: &mut Value) -> Result<T, String> {
    let error = match T::deserialize(Loose(value)) {
        Ok(call) => return Ok(call),
        Err(error) => error,
    };
    let Error::Missing(field) = error else {
        return Err(error.to_string());
    };
    // A retry that gets past the missing `ReplyTo` may report the real error.
    let mut reason = error;
    for number in 0..MAPS_MAX {
        let Some(map) = nth_map(value, number) else {
            break;
        };
        map.push((field.into(), Value::Nil));
        let tried = T::deserialize(Loose(value));
        nth_map(value, number).and_then(Vec::pop);
        match tried {
            Ok(call) => return Ok(call),
            Err(Error::Missing(other)) if other != field => reason = Error::Missing(other),
            Err(_) => {}
        }
    }
    Err(reason.to_string())
}

/// Returns the map with that index, in breadth-first order.
fn nth_map(value: &mut Value, mut number: usize) -> Option<&mut Vec<(Value, Value)>> {
    let mut next = std::collections::VecDeque::from([value]);
    let may_have_maps = |value: &&mut Value| value.is_map() || value.is_array();
    loop {
        match next.pop_front()? {
            Value::Map(map) => {
                if number == 0 {
                    return Some(map);
                }
                number -= 1;
                let inner = map.iter_mut().map(|(_, value)| value);
                next.extend(inner.filter(may_have_maps).take(MAPS_MAX));
            }
            Value::Array(items) => {
                next.extend(items.iter_mut().filter(may_have_maps).take(MAPS_MAX))
            }
            _ => {}
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("missing field `{0}`")]
    Missing(&'static str),
    #[error("{0}")]
    Other(String),
}

impl de::Error for Error {
    fn custom<T: Display>(text: T) -> Self {
        Self::Other(text.to_string())
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field)
    }
}

/// Deserializes one value.
#[derive(Clone, Copy)]
struct Loose<'a>(&'a Value);

/// JSON has only string keys, and no 128-bit numbers. So a string is accepted where a number is
/// expected.
macro_rules! numbers {
    ($($read:ident $visit:ident $number:ty,)*) => { $(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let number = match self.0 {
                Value::String(text) => text.as_str().and_then(|text| text.parse().ok()),
                Value::Binary(bytes) if size_of::<$number>() == 16 => bytes[..].try_into().ok().map(<$number>::from_be_bytes),
                _ => None,
            };
            match number {
                Some(number) => visitor.$visit(number),
                None => self.deserialize_any(visitor),
            }
        }
    )* };
}

impl<'de> Deserializer<'de> for Loose<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Nil => visitor.visit_unit(),
            Value::Boolean(it) => visitor.visit_bool(*it),
            Value::Integer(it) => match it.as_u64() {
                Some(it) => visitor.visit_u64(it),
                None => visitor.visit_i64(it.as_i64().expect("it is negative")),
            },
            Value::F32(it) => visitor.visit_f32(*it),
            Value::F64(it) => visitor.visit_f64(*it),
            Value::String(it) => match it.as_str() {
                Some(text) => visitor.visit_borrowed_str(text),
                None => visitor.visit_borrowed_bytes(it.as_bytes()),
            },
            Value::Binary(bytes) | Value::Ext(_, bytes) => visitor.visit_borrowed_bytes(bytes),
            Value::Array(items) => SeqReader::read(items, items.len(), visitor),
            Value::Map(pairs) => visitor.visit_map(MapReader(pairs.iter(), &Value::Nil)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Nil => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(items) => SeqReader::read(items, len, visitor),
            only => SeqReader::read(slice::from_ref(only), len, visitor),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (name, content) = match self.0 {
            Value::Map(pairs) if pairs.len() == 1 => {
                (&pairs[0].0, VariantContent::Value(&pairs[0].1))
            }
            Value::Array(items) if !items.is_empty() => {
                (&items[0], VariantContent::SeqReader(&items[1..]))
            }
            name => (name, VariantContent::SeqReader(&[])),
        };
        let Some(name) = name.as_str() else {
            let names = names.join(", ");
            return Err(Error::Other(format!(
                "expected one of these names, alone or with its values: {names}"
            )));
        };
        visitor.visit_enum(LooseVariant(match_variant(name, names), content))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    numbers! {
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16, deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64, deserialize_u128 visit_u128 u128,
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16, deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64, deserialize_i128 visit_i128 i128,
    }

    forward_to_deserialize_any! { bool f32 f64 char str string bytes byte_buf unit unit_struct seq map struct identifier }
}

/// The items of a list or a tuple.
struct SeqReader<'a> {
    left: slice::Iter<'a, Value>,
    /// How many more fields the type has than there are items left.
    gaps: usize,
}

impl<'a> SeqReader<'a> {
    fn read<V: Visitor<'a>>(items: &'a [Value], len: usize, visitor: V) -> Result<V::Value, Error> {
        let mut reader = Self {
            left: items.iter(),
            gaps: len.saturating_sub(items.len()),
        };
        let value = visitor.visit_seq(&mut reader)?;
        match reader.left.len() {
            0 => Ok(value),
            _ => Err(too_many()),
        }
    }

    fn take(&mut self) -> Result<Loose<'a>, Error> {
        let too_few = || Error::Other("a list has too few values".to_owned());
        self.left.next().map(Loose).ok_or_else(too_few)
    }
}

fn too_many() -> Error {
    Error::Other("a list has too many values".to_owned())
}

impl<'de> SeqAccess<'de> for SeqReader<'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let has_place = self.left.len() + self.gaps > 0;
        has_place.then(|| seed.deserialize(self)).transpose()
    }
}

/// Delegates deserializer methods to the next item.
macro_rules! of_next_item {
    ($($read:ident($($name:ident: $kind:ty),*))*) => { $(
        fn $read<V: Visitor<'de>>(self, $($name: $kind,)* visitor: V) -> Result<V::Value, Error> {
            self.take()?.$read($($name,)* visitor)
        }
    )* };
}

/// Deserializes the next field.
impl<'de> Deserializer<'de> for &mut SeqReader<'de> {
    type Error = Error;

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.gaps.checked_sub(1) {
            Some(gaps) => self.gaps = gaps,
            // Reject a surplus value, or the client would think that it had been used.
            None if !self.take()?.0.is_nil() => return Err(too_many()),
            None => {}
        }
        visitor.visit_unit()
    }

    of_next_item! {
        deserialize_any() deserialize_option()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_enum(name: &'static str, names: &'static [&'static str])
    }

    forward_to_deserialize_any! { bool f32 f64 char str string bytes byte_buf unit unit_struct seq map struct identifier }
}

/// The pairs of a map, and the value of the key that was read last.
struct MapReader<'a>(slice::Iter<'a, (Value, Value)>, &'a Value);

impl<'de> MapAccess<'de> for MapReader<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some((key, value)) = self.0.next() else {
            return Ok(None);
        };
        self.1 = value;
        seed.deserialize(Loose(key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(Loose(self.1))
    }
}

/// Returns the variant name that matches `name` regardless of case and underscores, if exactly one
/// does. Otherwise returns `name`. Erlang's `error` means `Err`.
fn match_variant<'a>(name: &'a str, names: &[&'a str]) -> &'a str {
    if (name, names) == ("error", &["Ok", "Err"][..]) {
        return "Err";
    }
    let letters = |name: &'a str| {
        name.chars()
            .filter(|c| *c != '_')
            .flat_map(char::to_lowercase)
    };
    let mut alike = names.iter().filter(|it| letters(it).eq(letters(name)));
    match (alike.next(), alike.next()) {
        (Some(only), None) => only,
        _ => name,
    }
}

/// The name of a variant, and its content.
struct LooseVariant<'a>(&'a str, VariantContent<'a>);

enum VariantContent<'a> {
    /// The value under the name.
    Value(&'a Value),
    /// The items after the name in a list. A name that stands alone has none.
    SeqReader(&'a [Value]),
}

impl<'de> EnumAccess<'de> for LooseVariant<'de> {
    type Error = Error;
    type Variant = VariantContent<'de>;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, VariantContent<'de>), Error> {
        Ok((
            seed.deserialize(BorrowedStrDeserializer::new(self.0))?,
            self.1,
        ))
    }
}

impl<'de> VariantAccess<'de> for VariantContent<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        match self {
            Self::SeqReader([]) | Self::Value(Value::Nil) => Ok(()),
            Self::Value(Value::Array(items)) if items.is_empty() => Ok(()),
            _ => Err(too_many()),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        match self {
            Self::Value(only) | Self::SeqReader([only]) => seed.deserialize(Loose(only)),
            Self::SeqReader([]) => seed.deserialize(Loose(&Value::Nil)),
            Self::SeqReader(_) => Err(too_many()),
        }
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Value(content) => Loose(content).deserialize_tuple(len, visitor),
            Self::SeqReader(items) => SeqReader::read(items, len, visitor),
        }
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Self::Value(content) | Self::SeqReader([content @ Value::Map(_)]) => {
                Loose(content).deserialize_any(visitor)
            }
            Self::SeqReader(items) => SeqReader::read(items, fields.len(), visitor),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::ReplyTo;
    use serde::Deserialize;

    use super::*;

    type To = ReplyTo<u8>;

    #[derive(Debug, Deserialize)]
    #[allow(dead_code, reason = "the tests read the text for debugging")]
    enum Call {
        Reward(i64, To),
        First(To, Option<u8>),
        Points(To),
        Ping,
        Set {
            to: To,
            text: String,
            ttl: Option<u8>,
        },
        Get {
            to: To,
        },
        Admin(Tagged),
        Scores(BTreeMap<u32, (u8, u8)>, u128, To),
    }

    #[derive(Debug, Deserialize)]
    #[serde(tag = "op", deny_unknown_fields)]
    #[allow(dead_code, reason = "the tests read the text for debugging")]
    enum Tagged {
        Ban { who: String, to: To },
    }

    fn call(text: &str) -> String {
        let mut value: Value = serde_json::from_str(text).expect("it is JSON");
        let before = value.clone();
        let call = read::<Call>(&mut value);
        assert_eq!(value, before);
        call.map_or_else(|reason| reason, |call| format!("{call:?}"))
    }

    #[test]
    fn the_reply_to_can_be_omitted_in_any_position() {
        for (text, wanted) in [
            (r#"{"Reward":[5]}"#, "Reward(5, ReplyTo)"),
            (r#"{"Reward":-5}"#, "Reward(-5, ReplyTo)"),
            (r#"{"Reward":[5,null]}"#, "Reward(5, ReplyTo)"),
            (r#"{"First":[5]}"#, "First(ReplyTo, Some(5))"),
            (r#"{"First":[null]}"#, "First(ReplyTo, None)"),
            (r#""Points""#, "Points(ReplyTo)"),
            (r#"{"Points":[]}"#, "Points(ReplyTo)"),
            (r#"{"Ping":[]}"#, "Ping"),
            (r#"{"Get":{}}"#, "Get { to: ReplyTo }"),
            (r#""Get""#, "Get { to: ReplyTo }"),
            (r#"["reward",5]"#, "Reward(5, ReplyTo)"),
            (r#"["ping"]"#, "Ping"),
            (
                r#"["set","a",7]"#,
                r#"Set { to: ReplyTo, text: "a", ttl: Some(7) }"#,
            ),
            (
                r#"["set",{"text":"a"}]"#,
                r#"Set { to: ReplyTo, text: "a", ttl: None }"#,
            ),
            (
                r#"["admin",{"op":"Ban","who":"a"}]"#,
                r#"Admin(Ban { who: "a", to: ReplyTo })"#,
            ),
            (
                r#"{"Set":{"text":"a"}}"#,
                r#"Set { to: ReplyTo, text: "a", ttl: None }"#,
            ),
            (
                r#"{"Admin":{"op":"Ban","who":"a"}}"#,
                r#"Admin(Ban { who: "a", to: ReplyTo })"#,
            ),
            (
                r#"{"Scores":[{"7":[1,2]},"18446744073709551616"]}"#,
                "Scores({7: (1, 2)}, 18446744073709551616, ReplyTo)",
            ),
        ] {
            assert_eq!(call(text), wanted);
        }
    }

    #[test]
    fn a_name_in_another_case_counts_only_if_one_variant_has_it() {
        let names = ["AddItem", "Set", "SET"];
        assert_eq!(match_variant("add_item", &names), "AddItem");
        assert_eq!(match_variant("SET", &names), "SET");
        assert_eq!(match_variant("set", &names), "set");
    }

    #[test]
    fn an_invalid_call_gets_the_reason() {
        for (text, wanted) in [
            (r#"{"Reward":[]}"#, "too few"),
            (r#""Reward""#, "too few"),
            (r#"{"Reward":[5,6]}"#, "too many"),
            (r#"{"Reward":[5,null,7]}"#, "too many"),
            (r#"{"Reward":["five"]}"#, "expected i64"),
            (r#"{"Reward":[1.5]}"#, "expected i64"),
            (
                r#"{"award":[5]}"#,
                "unknown variant `award`, expected one of `Reward`",
            ),
            (r#"{"Set":{}}"#, "missing field `text`"),
            (r#"{"Set":{"text":5}}"#, "expected a string"),
            (r#""Set""#, "too few"),
            (r#"["ping",1]"#, "too many"),
            (r#"["points",1,2]"#, "too many"),
            (r#"["reward",5,6]"#, "too many"),
            (r#"{"Scores":[{"7":[1]},1]}"#, "too few"),
            ("[]", "with its values: Reward"),
        ] {
            assert!(call(text).contains(wanted), "{text}: {}", call(text));
        }
    }
}

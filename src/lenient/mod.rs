//! A lenient deserializer for values from outside: calls from clients in other languages, and
//! imported values. It converts by the rule in `exact.rs`, and `mismatch.rs` says why a value does
//! not fit. A client omits the [`ReplyTo`](crate::ReplyTo).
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

mod exact;
mod mismatch;

use std::slice;
use std::str::FromStr;

use rmpv::Value;
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use self::mismatch::Mismatch;

/// How many maps of a call are tried as the location of a missing field, outermost first.
const MAPS_MAX: usize = 8;

/// Deserializes a call. `value` is modified temporarily, and restored before this returns.
pub(crate) fn read<T: DeserializeOwned>(value: &mut Value) -> Result<T, String> {
    let call = with_reply_to(value, Floats::Keep);
    let call = call.or_else(|error| with_reply_to(value, Floats::Whole).map_err(|_| error));
    call.map_err(|error| error.to_string())
}

/// Deserializes a value that has no `ReplyTo`, such as a state.
pub fn convert<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    let with = |floats| T::deserialize(Loose(value, floats));
    let converted = with(Floats::Keep).or_else(|error| with(Floats::Whole).map_err(|_| error));
    converted.map_err(|error| error.to_string())
}

/// How a float is presented to a type that does not say what it wants. Inside `flatten`, `tag` and
/// `untagged`, serde buffers values before it knows their types, and then takes no float for an
/// integer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Floats {
    Keep,
    /// A float that stands for an integer is presented as that integer.
    Whole,
}

fn with_reply_to<T: DeserializeOwned>(value: &mut Value, floats: Floats) -> Result<T, Mismatch> {
    let mut reason = match T::deserialize(Loose(value, floats)) {
        Ok(call) => return Ok(call),
        Err(error) => error,
    };
    let Some(field) = reason.missing() else {
        return Err(reason);
    };
    for number in 0..MAPS_MAX {
        let Some(map) = nth_map(value, number) else {
            break;
        };
        map.push((field.into(), Value::Nil));
        let tried = T::deserialize(Loose(value, floats));
        nth_map(value, number).and_then(Vec::pop);
        match tried {
            Ok(call) => return Ok(call),
            // A retry that gets past the missing `ReplyTo` may report the real error.
            Err(error) if error.missing().is_some_and(|it| it != field) => reason = error,
            Err(_) => {}
        }
    }
    Err(reason)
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

/// Deserializes one value.
#[derive(Clone, Copy)]
struct Loose<'a>(&'a Value, Floats);

/// Deserializer methods that convert a value of another type, if that is exact.
macro_rules! converting {
    ($($read:ident $visit:ident $convert:expr,)*) => { $(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            let convert: fn(&Value) -> _ = $convert;
            match convert(self.0) {
                Some(converted) => visitor.$visit(converted),
                None => self.deserialize_any(visitor),
            }
        }
    )* };
}

fn integer<N: FromStr>(value: &Value) -> Option<N> {
    exact::integer(value)?.parse().ok()
}

/// MessagePack has a 128-bit integer as 16 bytes.
fn wide<N: FromStr>(value: &Value, of_bytes: fn([u8; 16]) -> N) -> Option<N> {
    match value {
        Value::Binary(bytes) => bytes[..].try_into().ok().map(of_bytes),
        other => integer(other),
    }
}

impl<'de> Deserializer<'de> for Loose<'de> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Nil => visitor.visit_unit(),
            Value::Boolean(it) => visitor.visit_bool(*it),
            Value::Integer(it) => match it.as_u64() {
                Some(it) => visitor.visit_u64(it),
                None => visitor.visit_i64(it.as_i64().expect("it is negative")),
            },
            Value::F32(it) => visitor.visit_f32(*it),
            Value::F64(it) if self.1 == Floats::Keep => visitor.visit_f64(*it),
            Value::F64(it) => match (integer(self.0), integer(self.0)) {
                (Some(unsigned), _) => visitor.visit_u64(unsigned),
                (_, Some(signed)) => visitor.visit_i64(signed),
                _ => visitor.visit_f64(*it),
            },
            Value::String(it) => match it.as_str() {
                Some(text) => visitor.visit_borrowed_str(text),
                None => visitor.visit_borrowed_bytes(it.as_bytes()),
            },
            Value::Binary(bytes) | Value::Ext(_, bytes) => visitor.visit_borrowed_bytes(bytes),
            Value::Array(items) => SeqReader::read(items, items.len(), self.1, visitor),
            Value::Map(pairs) => visitor.visit_map(MapReader(pairs.iter(), None, self.1)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Nil => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Array(items) => SeqReader::read(items, len, self.1, visitor),
            only => SeqReader::read(slice::from_ref(only), len, self.1, visitor),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        let (key, content) = match self.0 {
            Value::Map(pairs) if pairs.len() == 1 => {
                (&pairs[0].0, VariantContent::Value(&pairs[0].1))
            }
            Value::Array(items) if !items.is_empty() => {
                (&items[0], VariantContent::SeqReader(&items[1..]))
            }
            name => (name, VariantContent::SeqReader(&[])),
        };
        let Some(name) = key.as_str() else {
            let names = names.join(", ");
            return Err(Mismatch::custom(format!(
                "expected one of these names, alone or with its values: {names}"
            )));
        };
        let name = match_variant(name, names);
        let variant = visitor.visit_enum(LooseVariant(name, content, self.1));
        variant.map_err(|error| match names.contains(&name) {
            true => error.under(key),
            false => error,
        })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }

    converting! {
        deserialize_u8 visit_u8 integer, deserialize_u16 visit_u16 integer,
        deserialize_u32 visit_u32 integer, deserialize_u64 visit_u64 integer,
        deserialize_i8 visit_i8 integer, deserialize_i16 visit_i16 integer,
        deserialize_i32 visit_i32 integer, deserialize_i64 visit_i64 integer,
        deserialize_u128 visit_u128 |it| wide(it, u128::from_be_bytes),
        deserialize_i128 visit_i128 |it| wide(it, i128::from_be_bytes),
        deserialize_f32 visit_f64 exact::float, deserialize_f64 visit_f64 exact::float,
        deserialize_bool visit_bool exact::boolean, deserialize_char visit_string exact::string,
        deserialize_str visit_string exact::string, deserialize_string visit_string exact::string,
    }

    forward_to_deserialize_any! { bytes byte_buf unit unit_struct seq map struct identifier }
}

/// The items of a list or a tuple.
struct SeqReader<'a> {
    left: slice::Iter<'a, Value>,
    /// How many items were taken.
    taken: usize,
    /// How many more fields the type has than there are items left.
    gaps: usize,
    /// Whether the last fields may be left out, as those of a struct variant may in a map.
    has_defaults: bool,
    /// Whether such a field was left out.
    lacks_field: bool,
    floats: Floats,
}

impl<'a> SeqReader<'a> {
    fn read<V: Visitor<'a>>(
        items: &'a [Value],
        len: usize,
        floats: Floats,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        Self::new(items, len, floats).visit(visitor)
    }

    fn new(items: &'a [Value], len: usize, floats: Floats) -> Self {
        Self {
            left: items.iter(),
            taken: 0,
            floats,
            gaps: len.saturating_sub(items.len()),
            has_defaults: false,
            lacks_field: false,
        }
    }

    fn visit<V: Visitor<'a>>(mut self, visitor: V) -> Result<V::Value, Mismatch> {
        let value = visitor.visit_seq(&mut self);
        let value = value.map_err(|error| if self.lacks_field { too_few() } else { error })?;
        match self.left.len() {
            0 => Ok(value),
            _ => Err(too_many()),
        }
    }

    fn take(&mut self) -> Result<Loose<'a>, Mismatch> {
        self.taken += 1;
        Ok(Loose(self.left.next().ok_or_else(too_few)?, self.floats))
    }
}

fn too_few() -> Mismatch {
    Mismatch::custom("an array has too few values")
}

fn too_many() -> Mismatch {
    Mismatch::custom("an array has too many values")
}

impl<'de> SeqAccess<'de> for SeqReader<'de> {
    type Error = Mismatch;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Mismatch> {
        if self.has_defaults && self.left.len() == 0 {
            // Only a `ReplyTo` needs no item. For any other field, serde looks for a default.
            let value = seed.deserialize(&mut *self).ok();
            self.lacks_field |= value.is_none();
            return Ok(value);
        }
        let has_place = self.left.len() + self.gaps > 0;
        has_place.then(|| seed.deserialize(self)).transpose()
    }
}

/// Delegates deserializer methods to the next item.
macro_rules! of_next_item {
    ($($read:ident($($name:ident: $kind:ty),*))*) => { $(
        fn $read<V: Visitor<'de>>(self, $($name: $kind,)* visitor: V) -> Result<V::Value, Mismatch> {
            let value = self.take()?.$read($($name,)* visitor);
            value.map_err(|error| error.at(self.taken - 1))
        }
    )* };
}

/// Deserializes the next field.
impl<'de> Deserializer<'de> for &mut SeqReader<'de> {
    type Error = Mismatch;

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.gaps.checked_sub(1) {
            Some(gaps) => self.gaps = gaps,
            // Reject a surplus value, or the client would think that it had been used.
            None if !self.take()?.0.is_nil() => return Err(too_many()),
            None => {}
        }
        visitor.visit_unit()
    }

    of_next_item! {
        deserialize_any() deserialize_option() deserialize_bool() deserialize_f32() deserialize_f64()
        deserialize_char() deserialize_str() deserialize_string()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_enum(name: &'static str, names: &'static [&'static str])
    }

    forward_to_deserialize_any! { bytes byte_buf unit unit_struct seq map struct identifier }
}

/// The pairs of a map, and the one whose key was read last.
struct MapReader<'a>(
    slice::Iter<'a, (Value, Value)>,
    Option<&'a (Value, Value)>,
    Floats,
);

impl<'de> MapAccess<'de> for MapReader<'de> {
    type Error = Mismatch;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Mismatch> {
        self.1 = self.0.next();
        let key = self.1.map(|(key, _)| seed.deserialize(Loose(key, self.2)));
        key.transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Mismatch> {
        let (key, value) = self
            .1
            .ok_or_else(|| Mismatch::custom("a value has no key"))?;
        let value = seed.deserialize(Loose(value, self.2));
        value.map_err(|error| error.under(key))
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
struct LooseVariant<'a>(&'a str, VariantContent<'a>, Floats);

enum VariantContent<'a> {
    /// The value under the name.
    Value(&'a Value),
    /// The items after the name in a list. A name that stands alone has none.
    SeqReader(&'a [Value]),
}

impl<'de> EnumAccess<'de> for LooseVariant<'de> {
    type Error = Mismatch;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Mismatch> {
        Ok((
            seed.deserialize(BorrowedStrDeserializer::new(self.0))?,
            self,
        ))
    }
}

impl<'de> VariantAccess<'de> for LooseVariant<'de> {
    type Error = Mismatch;

    fn unit_variant(self) -> Result<(), Mismatch> {
        match self.1 {
            VariantContent::SeqReader([]) | VariantContent::Value(Value::Nil) => Ok(()),
            VariantContent::Value(Value::Array(items)) if items.is_empty() => Ok(()),
            _ => Err(too_many()),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Mismatch> {
        match self.1 {
            VariantContent::Value(only) | VariantContent::SeqReader([only]) => {
                seed.deserialize(Loose(only, self.2))
            }
            VariantContent::SeqReader([]) => seed.deserialize(Loose(&Value::Nil, self.2)),
            VariantContent::SeqReader(_) => Err(too_many()),
        }
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Mismatch> {
        match self.1 {
            VariantContent::Value(content) => {
                Loose(content, self.2).deserialize_tuple(len, visitor)
            }
            VariantContent::SeqReader(items) => SeqReader::read(items, len, self.2, visitor),
        }
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.1 {
            VariantContent::Value(content)
            | VariantContent::SeqReader([content @ Value::Map(_)]) => {
                Loose(content, self.2).deserialize_any(visitor)
            }
            VariantContent::SeqReader(items) => {
                let mut reader = SeqReader::new(items, fields.len(), self.2);
                reader.has_defaults = true;
                reader.visit(visitor)
            }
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
        Mixed(bool, f64, String),
        Scores(BTreeMap<u32, (u8, u8)>, u128, To),
    }

    #[derive(Debug, Deserialize)]
    #[serde(tag = "op", deny_unknown_fields)]
    #[allow(dead_code, reason = "the tests read the text for debugging")]
    enum Tagged {
        Ban { who: String, to: To },
        Mute { days: u8, to: To },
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
    fn a_value_of_another_type_is_accepted_if_it_converts_exactly() {
        for (text, clean) in [
            (r#"{"Reward":5.0}"#, r#"{"Reward":5}"#),
            (r#"{"Reward":["5e1"]}"#, r#"{"Reward":50}"#),
            (r#"{"First":[2e2]}"#, r#"{"First":[200]}"#),
            (r#"["mixed","True","1.5",7]"#, r#"["mixed",true,1.5,"7"]"#),
            (r#"{"Set":{"text":5}}"#, r#"{"Set":{"text":"5"}}"#),
            (
                r#"{"Admin":{"op":"Mute","days":3.0}}"#,
                r#"{"Admin":{"op":"Mute","days":3}}"#,
            ),
        ] {
            assert_eq!(call(text), call(clean));
            assert!(!call(text).contains("expected"), "{}", call(text));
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
            (
                r#"{"Reward":["five"]}"#,
                r#"`Reward[0]`: expected an integer of 64 bits, found the string "five""#,
            ),
            (r#"{"Reward":[1.5]}"#, "of 64 bits, found 1.5"),
            (
                r#"{"Scores":[{"7":[1,256]},1]}"#,
                "`Scores[0].7[1]`: expected an integer from 0 to 255, found 256",
            ),
            (r#"{"Set":null}"#, "`Set`: expected an object, found null"),
            (
                r#"{"award":[5]}"#,
                "unknown variant `award`, expected one of `Reward`",
            ),
            (r#"{"Set":{}}"#, "missing field `text`"),
            (r#"{"Set":{"text":5.0}}"#, "`Set.text`: expected a string"),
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

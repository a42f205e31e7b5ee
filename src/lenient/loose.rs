//! The deserializer of an untyped value. It tells its pass of each value that it gives to a type.

use std::slice;
use std::str::FromStr;

use rmpv::Value;
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};
use serde::{Serialize, forward_to_deserialize_any};

use super::exact;
use super::mismatch::Mismatch;
use super::pass::Pass;

/// Deserializes one value.
#[derive(Clone, Copy)]
pub(super) struct Loose<'a>(pub(super) &'a Value, pub(super) &'a Pass);

/// A value as a type gets it that does not say what it wants.
enum Presented<'a> {
    Null,
    Boolean(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Array(&'a [Value]),
    Map(&'a [(Value, Value)]),
}

impl<'a> Loose<'a> {
    /// Records the value, but not the contents of a map. An array is recorded by its reader.
    fn present(self) -> Presented<'a> {
        let Self(value, pass) = self;
        let unsigned = |number| Presented::Unsigned(pass.record(number));
        let signed = |number| Presented::Signed(pass.record(number));
        if pass.presents_as_integer(value)
            && let Some(number) = integer(value)
                .map(unsigned)
                .or_else(|| integer(value).map(signed))
        {
            return number;
        }
        match value {
            Value::Nil => {
                pass.record(());
                Presented::Null
            }
            Value::Boolean(boolean) => Presented::Boolean(pass.record(*boolean)),
            Value::Integer(number) => match number.as_u64() {
                Some(number) => unsigned(number),
                None => signed(number.as_i64().expect("it is negative")),
            },
            Value::F32(number) => Presented::Float(pass.record(*number).into()),
            Value::F64(number) => Presented::Float(pass.record(*number)),
            Value::String(text) => match text.as_str() {
                Some(text) => Presented::Text(pass.record(text)),
                None => Presented::Bytes(pass.record_bytes(text.as_bytes())),
            },
            // `serde_json` also presents a wide integer as a float.
            Value::Binary(bytes) | Value::Ext(_, bytes) => match exact::float(value) {
                Some(number) => Presented::Float(pass.record(number)),
                None => Presented::Bytes(pass.record_bytes(bytes)),
            },
            Value::Array(items) => Presented::Array(items),
            Value::Map(pairs) => {
                pass.begin_map(value, pairs.len());
                Presented::Map(pairs)
            }
        }
    }

    /// The value as one of these variants, and the name that it has for it.
    fn variant(self, names: &[&'a str]) -> Result<(&'a Value, LooseVariant<'a>), Mismatch> {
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
        Ok((key, LooseVariant(name, content, self.1)))
    }

    /// Gives the visitor the converted value, or without one the value as it is.
    fn visit_scalar<T: Serialize, V: Visitor<'a>>(
        self,
        converted: Option<T>,
        visitor: V,
        visit: fn(V, T) -> Result<V::Value, Mismatch>,
    ) -> Result<V::Value, Mismatch> {
        let start = self.1.position();
        let visited = match converted.filter(|_| self.1.may_convert(self.0)) {
            Some(converted) => visit(visitor, self.1.record(converted)),
            None => self.deserialize_any(visitor),
        };
        if visited.is_err() {
            self.1.record_mismatch(start);
        }
        visited
    }
}

/// Deserializer methods that convert a value of another type, if that is exact.
macro_rules! converting {
    ($($read:ident $visit:ident $convert:expr,)*) => { $(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            let convert: fn(&Value) -> _ = $convert;
            self.visit_scalar(convert(self.0), visitor, V::$visit)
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
        Value::Integer(number) => number.to_string().parse().ok(),
        other => integer(other),
    }
}

impl<'de> Deserializer<'de> for Loose<'de> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.present() {
            Presented::Null => visitor.visit_unit(),
            Presented::Boolean(boolean) => visitor.visit_bool(boolean),
            Presented::Unsigned(number) => visitor.visit_u64(number),
            Presented::Signed(number) => visitor.visit_i64(number),
            Presented::Float(number) => visitor.visit_f64(number),
            Presented::Text(text) => visitor.visit_borrowed_str(text),
            Presented::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Presented::Array(items) => SeqReader::read(items, items.len(), self.1, visitor),
            Presented::Map(pairs) => visitor.visit_map(MapReader(pairs.iter(), None, self.1)),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let boolean = if self.1.is_of_query() {
            exact::form_boolean
        } else {
            exact::boolean
        };
        self.visit_scalar(boolean(self.0), visitor, V::visit_bool)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if self.1.is_of_query() && self.0.as_str().is_some_and(|text| !text.is_empty()) {
            return SeqReader::read(slice::from_ref(self.0), 1, self.1, visitor);
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let single = exact::single(self.0).transpose().map_err(|double| {
            Mismatch::invalid_value(Unexpected::Float(double), &"a float of 32 bits")
        })?;
        self.visit_scalar(single, visitor, V::visit_f32)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let Some(text) = self.0.as_str() else {
            return self.deserialize_any(visitor);
        };
        visitor.visit_borrowed_bytes(self.1.record_bytes(text.as_bytes()))
    }

    /// serde would take a numeric tag for the position of a variant.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0.is_number() && !self.1.is_key(self.0) {
            true => visitor.visit_str(&self.1.record(self.0.to_string())),
            false => self.deserialize_any(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Nil => {
                self.1.record(());
                visitor.visit_none()
            }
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

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.1.begin_struct(self.0);
        self.deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        let (key, variant) = self.variant(names)?;
        let name = variant.0;
        let variant = visitor.visit_enum(variant);
        variant.map_err(|error| match names.contains(&name) {
            true => error.under(key),
            false => error,
        })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.1.record_ignored(self.0);
        visitor.visit_unit()
    }

    converting! {
        deserialize_u8 visit_u8 integer, deserialize_u16 visit_u16 integer,
        deserialize_u32 visit_u32 integer, deserialize_u64 visit_u64 integer,
        deserialize_i8 visit_i8 integer, deserialize_i16 visit_i16 integer,
        deserialize_i32 visit_i32 integer, deserialize_i64 visit_i64 integer,
        deserialize_u128 visit_u128 |it| wide(it, u128::from_be_bytes),
        deserialize_i128 visit_i128 |it| wide(it, i128::from_be_bytes),
        deserialize_f64 visit_f64 exact::float,
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let text = exact::string(self.0).filter(|_| self.1.may_be_string(self.0));
        self.visit_scalar(text, visitor, V::visit_string)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_string(visitor)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_string(visitor)
    }

    forward_to_deserialize_any! { unit unit_struct map }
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
    /// How many fields were read, with or without an item.
    count: usize,
    pass: &'a Pass,
}

impl<'a> SeqReader<'a> {
    fn read<V: Visitor<'a>>(
        items: &'a [Value],
        len: usize,
        pass: &'a Pass,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        Self::new(items, len, pass).visit(visitor)
    }

    fn new(items: &'a [Value], len: usize, pass: &'a Pass) -> Self {
        Self {
            left: items.iter(),
            taken: 0,
            pass,
            gaps: len.saturating_sub(items.len()),
            has_defaults: false,
            lacks_field: false,
            count: 0,
        }
    }

    fn visit<V: Visitor<'a>>(mut self, visitor: V) -> Result<V::Value, Mismatch> {
        let start = self.pass.position();
        let value = visitor.visit_seq(&mut self);
        self.pass.end_array(start, self.count);
        let value = value.map_err(|error| if self.lacks_field { too_few() } else { error })?;
        match self.left.len() {
            0 => Ok(value),
            _ => Err(too_many(self.pass)),
        }
    }

    fn take(&mut self) -> Result<Loose<'a>, Mismatch> {
        let item = self.left.next().ok_or_else(too_few)?;
        self.taken += 1;
        self.count += 1;
        Ok(Loose(item, self.pass))
    }
}

fn too_few() -> Mismatch {
    Mismatch::custom("an array has too few values")
}

/// The record lacks the surplus, so the actor would not get this error.
fn too_many(pass: &Pass) -> Mismatch {
    pass.abandon_record();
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
            Some(gaps) => {
                // An array cannot leave out a field before this one.
                if self.lacks_field {
                    self.pass.abandon_record();
                }
                self.gaps = gaps;
                self.count += 1;
            }
            // Reject a surplus value, or the client would think that it had been used.
            None if !self.take()?.0.is_nil() => return Err(too_many(self.pass)),
            None => {}
        }
        self.pass.record(());
        visitor.visit_unit()
    }

    of_next_item! {
        deserialize_any() deserialize_option() deserialize_bool() deserialize_f32() deserialize_f64()
        deserialize_char() deserialize_str() deserialize_string()
        deserialize_bytes() deserialize_byte_buf() deserialize_identifier()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, names: &'static [&'static str])
    }

    forward_to_deserialize_any! { unit unit_struct seq map }
}

/// The pairs of a map, and the one whose key was read last.
struct MapReader<'a>(
    slice::Iter<'a, (Value, Value)>,
    Option<&'a (Value, Value)>,
    &'a Pass,
);

impl<'de> MapAccess<'de> for MapReader<'de> {
    type Error = Mismatch;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Mismatch> {
        self.1 = self.0.next();
        let Some((key, _)) = self.1 else {
            return Ok(None);
        };
        self.2.begin_key(key);
        seed.deserialize(Loose(key, self.2)).map(Some)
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
    if names.contains(&name) {
        return name;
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
struct LooseVariant<'a>(&'a str, VariantContent<'a>, &'a Pass);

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
        let variant = seed.deserialize(BorrowedStrDeserializer::new(self.0));
        // The type may go on after the error.
        if variant.is_err() {
            self.2.record(self.0);
        }
        Ok((variant?, self))
    }
}

impl<'de> VariantAccess<'de> for LooseVariant<'de> {
    type Error = Mismatch;

    fn unit_variant(self) -> Result<(), Mismatch> {
        self.2.record(self.0);
        match self.1 {
            VariantContent::SeqReader([]) | VariantContent::Value(Value::Nil) => Ok(()),
            VariantContent::Value(Value::Array(items)) if items.is_empty() => Ok(()),
            _ => Err(too_many(self.2)),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Mismatch> {
        self.2.begin_variant(self.0);
        match self.1 {
            VariantContent::Value(only) | VariantContent::SeqReader([only]) => {
                seed.deserialize(Loose(only, self.2))
            }
            VariantContent::SeqReader([]) => seed.deserialize(Loose(&Value::Nil, self.2)),
            VariantContent::SeqReader(_) => Err(too_many(self.2)),
        }
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Mismatch> {
        self.2.begin_variant(self.0);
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
        self.2.begin_variant(self.0);
        match self.1 {
            VariantContent::Value(content)
            | VariantContent::SeqReader([content @ Value::Map(_)]) => {
                Loose(content, self.2).deserialize_struct("", &[], visitor)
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
    use super::*;

    #[test]
    fn a_name_in_another_case_counts_only_if_one_variant_has_it() {
        let names = ["AddItem", "Set", "SET"];
        assert_eq!(match_variant("add_item", &names), "AddItem");
        assert_eq!(match_variant("SET", &names), "SET");
        assert_eq!(match_variant("set", &names), "set");
    }
}

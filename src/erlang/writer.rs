//! A serde serializer from typed values to idiomatic Erlang terms. Only names from the source code
//! become atoms.

use std::fmt::Display;

use serde::ser::{self, Serialize, Serializer};

use super::term::Term;

/// Why a value cannot be serialized.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Error(String);

impl ser::Error for Error {
    fn custom<T: Display>(text: T) -> Self {
        Self(text.to_string())
    }
}

type SerializeResult = Result<Term, Error>;

/// Serializes one value.
pub(super) struct TermSerializer;

/// Converts a float. Erlang has only finite floats, so the others become atoms.
pub(super) fn float(number: f64) -> Term {
    match number {
        f64::INFINITY => Term::atom("infinity"),
        f64::NEG_INFINITY => Term::atom("neg_infinity"),
        _ if number.is_nan() => Term::atom("nan"),
        _ => Term::Float(number),
    }
}

/// The atom of a variant: `RoomFull` is `room_full`, and `HTTPError` is `http_error`.
fn tag(of_type: &str, variant: &str) -> Term {
    if (of_type, variant) == ("Result", "Err") {
        return Term::atom("error");
    }
    let (letters, mut name) = (Vec::from_iter(variant.chars()), String::new());
    for (at, letter) in letters.iter().enumerate() {
        let next_is_small = letters.get(at + 1).is_some_and(|it| it.is_lowercase());
        let ends_word = |before: char| before != '_' && (next_is_small || !before.is_uppercase());
        if at > 0 && letter.is_uppercase() && ends_word(letters[at - 1]) {
            name.push('_');
        }
        name.extend(letter.to_lowercase());
    }
    Term::Atom(name)
}

macro_rules! simple {
    ($($write:ident($($value:ident: $kind:ty)?) $term:expr;)*) => { $(
        fn $write(self, $($value: $kind)?) -> SerializeResult {
            Ok($term)
        }
    )* };
}

impl Serializer for TermSerializer {
    type Ok = Term;
    type Error = Error;
    type SerializeSeq = SeqSerializer;
    type SerializeTuple = SeqSerializer;
    type SerializeTupleStruct = SeqSerializer;
    type SerializeTupleVariant = SeqSerializer;
    type SerializeMap = MapSerializer;
    type SerializeStruct = MapSerializer;
    type SerializeStructVariant = MapSerializer;

    simple! {
        serialize_bool(it: bool) Term::atom(it.to_string());
        serialize_i8(it: i8) Term::Integer(it.into());
        serialize_i16(it: i16) Term::Integer(it.into());
        serialize_i32(it: i32) Term::Integer(it.into());
        serialize_i64(it: i64) Term::Integer(it.into());
        serialize_i128(it: i128) Term::Integer(it);
        serialize_u8(it: u8) Term::Integer(it.into());
        serialize_u16(it: u16) Term::Integer(it.into());
        serialize_u32(it: u32) Term::Integer(it.into());
        serialize_u64(it: u64) Term::Integer(it.into());
        serialize_u128(it: u128) super::codec::unsigned(it);
        serialize_f32(it: f32) float(it.into());
        serialize_f64(it: f64) float(it);
        serialize_char(it: char) Term::Binary(it.to_string().into());
        serialize_str(it: &str) Term::Binary(it.into());
        serialize_bytes(it: &[u8]) Term::Binary(it.into());
        serialize_none() Term::atom("nil");
        serialize_unit() Term::atom("nil");
        serialize_unit_struct(_name: &'static str) Term::atom("nil");
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> SerializeResult {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &str,
        value: &T,
    ) -> SerializeResult {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, of: &str, _: u32, variant: &str) -> SerializeResult {
        Ok(tag(of, variant))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> SerializeResult {
        // The type of `Ok(())` has no payload, so it becomes a bare atom. `Ok(None)` has a payload.
        let (is_empty, value) = (size_of_val(value) == 0, value.serialize(self)?);
        Ok(match is_empty && value.is_atom("nil") {
            true => tag(of, variant),
            false => Term::tuple([tag(of, variant), value]),
        })
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<SeqSerializer, Error> {
        Ok(SeqSerializer(Vec::new()))
    }

    fn serialize_tuple(self, _: usize) -> Result<SeqSerializer, Error> {
        Ok(SeqSerializer(Vec::new()))
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<SeqSerializer, Error> {
        Ok(SeqSerializer(Vec::new()))
    }

    fn serialize_tuple_variant(
        self,
        of: &str,
        _: u32,
        variant: &str,
        _: usize,
    ) -> Result<SeqSerializer, Error> {
        Ok(SeqSerializer(vec![tag(of, variant)]))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<MapSerializer, Error> {
        Ok(MapSerializer::default())
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<MapSerializer, Error> {
        Ok(MapSerializer::default())
    }

    fn serialize_struct_variant(
        self,
        of: &str,
        _: u32,
        variant: &str,
        _: usize,
    ) -> Result<MapSerializer, Error> {
        let (tag, pairs) = (Some(tag(of, variant)), Vec::new());
        Ok(MapSerializer { tag, pairs })
    }
}

/// The elements of a list or a tuple.
pub(super) struct SeqSerializer(Vec<Term>);

macro_rules! items {
    ($($of:ident $add:ident $term:ident,)*) => { $(
        impl ser::$of for SeqSerializer {
            type Ok = Term;
            type Error = Error;

            fn $add<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                value.serialize(TermSerializer).map(|item| self.0.push(item))
            }

            fn end(self) -> SerializeResult {
                Ok(Term::$term(self.0))
            }
        }
    )* };
}

items! {
    SerializeSeq serialize_element List,
    SerializeTuple serialize_element Tuple,
    SerializeTupleStruct serialize_field Tuple,
    SerializeTupleVariant serialize_field Tuple,
}

/// The pairs of a map. For a struct variant, also the atom that tags them.
#[derive(Default)]
pub(super) struct MapSerializer {
    tag: Option<Term>,
    pairs: Vec<(Term, Term)>,
}

impl ser::SerializeMap for MapSerializer {
    type Ok = Term;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.pairs
            .push((key.serialize(TermSerializer)?, Term::Integer(0)));
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let (_, place) = self.pairs.last_mut().expect("its key comes first");
        value.serialize(TermSerializer).map(|value| *place = value)
    }

    fn end(self) -> SerializeResult {
        Ok(match self.tag {
            Some(tag) => Term::tuple([tag, Term::Map(self.pairs)]),
            None => Term::Map(self.pairs),
        })
    }
}

macro_rules! fields {
    ($($of:ident,)*) => { $(
        impl ser::$of for MapSerializer {
            type Ok = Term;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<(), Error> {
                value.serialize(TermSerializer).map(|value| self.pairs.push((Term::atom(name), value)))
            }

            fn end(self) -> SerializeResult {
                ser::SerializeMap::end(self)
            }
        }
    )* };
}

fields! {
    SerializeStruct,
    SerializeStructVariant,
}

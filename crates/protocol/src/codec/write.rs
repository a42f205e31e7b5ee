//! The serializer of the extensible codec. `codec/mod.rs` describes the format.

use std::mem::take;

use serde::ser::{self, Impossible, Serialize, Serializer};

use super::error::Error;
use super::unknown_fields::UNKNOWN_FIELDS;

/// Serializes one value.
pub(super) struct CodecWriter<'a> {
    to: &'a mut Vec<u8>,
    /// Whether the value ends the output. A struct needs no length prefix then.
    is_last: bool,
    /// Whether the next bytes belong to [`UnknownFields`](super::UnknownFields), and so get no
    /// length prefix.
    is_unknown_fields: bool,
}

impl<'a> CodecWriter<'a> {
    pub(super) fn new(to: &'a mut Vec<u8>) -> Self {
        Self {
            to,
            is_last: true,
            is_unknown_fields: false,
        }
    }

    /// Begins a compound value. None of its elements counts as ending the output.
    fn elements(&mut self) -> ElementWriter<'_, 'a> {
        self.is_last = false;
        ElementWriter {
            writer: self,
            length_at: None,
            left_out: 0,
        }
    }

    /// Begins a struct.
    fn fields(&mut self) -> ElementWriter<'_, 'a> {
        let length_at = (!self.is_last).then_some(self.to.len());
        if length_at.is_some() {
            self.to.push(0);
        }
        ElementWriter {
            length_at,
            ..self.elements()
        }
    }
}

/// The varint encoding of a number, and its length.
fn digits(mut number: u64) -> ([u8; 10], usize) {
    let (mut digits, mut last) = ([0; 10], 0);
    while number > 0x7f {
        digits[last] = number as u8 | 0x80;
        number >>= 7;
        last += 1;
    }
    digits[last] = number as u8;
    (digits, last + 1)
}

#[inline]
fn number(mut number: u64, to: &mut Vec<u8>) {
    while number > 0x7f {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

/// Writes the length of the following bytes into the `reserved` bytes at `at`. If the length
/// needs more or fewer bytes, the following bytes are shifted.
fn set_length(to: &mut Vec<u8>, at: usize, reserved: usize) {
    let length = to.len() - at - reserved;
    if reserved == 1 && length <= 0x7f {
        to[at] = length as u8;
        return;
    }
    let (digits, len) = digits(length as u64);
    match len == reserved {
        true => to[at..at + reserved].copy_from_slice(&digits[..len]),
        false => drop(to.splice(at..at + reserved, digits[..len].iter().copied())),
    }
}

/// Appends the output of `write` with a length prefix, so that
/// [`take_prefixed`](super::take_prefixed) finds its end. `estimated_len` is the estimated length:
/// a bad estimate only costs time.
///
/// # Errors
/// `write` fails.
pub fn with_length(
    to: &mut Vec<u8>,
    estimated_len: usize,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
) -> Result<(), Error> {
    let at = to.len();
    number(estimated_len as u64, to);
    let reserved = to.len() - at;
    write(to)?;
    set_length(to, at, reserved);
    Ok(())
}

/// Serializes the elements of a list, a tuple or a struct.
pub(super) struct ElementWriter<'w, 'a> {
    writer: &'w mut CodecWriter<'a>,
    /// The offset of the length prefix, if this is a struct that has one.
    length_at: Option<usize>,
    /// How many preceding fields were skipped as defaults, and are not written yet.
    left_out: usize,
}

impl ElementWriter<'_, '_> {
    fn add<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
        element.serialize(&mut *self.writer)
    }

    /// Adds a field after skipped ones. If it produces any bytes, each skipped field is written
    /// before it as a zero, which is its default.
    fn add_after_gap<T: Serialize + ?Sized>(&mut self, field: &T) -> Result<(), Error> {
        let at = self.writer.to.len();
        self.writer.to.resize(at + self.left_out, 0);
        self.add(field)?;
        if self.writer.to.len() > at + self.left_out {
            self.left_out = 0;
        } else {
            self.writer.to.truncate(at);
        }
        Ok(())
    }

    fn finish(self) -> Result<(), Error> {
        if let Some(at) = self.length_at {
            set_length(self.writer.to, at, 1);
        }
        Ok(())
    }
}

macro_rules! lists {
    ($($kind:ident $add:ident,)*) => {$(
        impl ser::$kind for ElementWriter<'_, '_> {
            type Ok = ();
            type Error = Error;

            fn $add<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
                self.add(element)
            }

            fn end(self) -> Result<(), Error> {
                self.finish()
            }
        }
    )*};
}

lists! {
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field,
}

macro_rules! structs {
    ($($kind:ident,)*) => {$(
        impl ser::$kind for ElementWriter<'_, '_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, _: &'static str, field: &T) -> Result<(), Error> {
                match self.left_out {
                    0 => self.add(field),
                    _ => self.add_after_gap(field),
                }
            }

            fn skip_field(&mut self, _: &'static str) -> Result<(), Error> {
                self.left_out += 1;
                Ok(())
            }

            fn end(self) -> Result<(), Error> {
                self.finish()
            }
        }
    )*};
}

structs! {
    SerializeStruct,
    SerializeStructVariant,
}

macro_rules! numbers {
    ($($write:ident $number:ty,)*) => {$(
        fn $write(self, value: $number) -> Result<(), Error> {
            number(value.into(), self.to);
            Ok(())
        }
    )*};
}

macro_rules! unsupported {
    ($($write:ident $type:ty,)*) => {$(
        fn $write(self, _: $type) -> Result<(), Error> {
            Err(Error::Unsupported)
        }
    )*};
}

impl<'w, 'a> Serializer for &'w mut CodecWriter<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = ElementWriter<'w, 'a>;
    type SerializeTuple = ElementWriter<'w, 'a>;
    type SerializeTupleStruct = ElementWriter<'w, 'a>;
    type SerializeTupleVariant = ElementWriter<'w, 'a>;
    type SerializeStruct = ElementWriter<'w, 'a>;
    type SerializeStructVariant = ElementWriter<'w, 'a>;
    type SerializeMap = Impossible<(), Error>;

    numbers! {
        serialize_u16 u16,
        serialize_u32 u32,
        serialize_u64 u64,
    }

    unsupported! {
        serialize_i8 i8,
        serialize_i16 i16,
        serialize_i32 i32,
        serialize_i64 i64,
        serialize_f32 f32,
        serialize_f64 f64,
        serialize_char char,
    }

    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.serialize_u8(value.into())
    }

    fn serialize_u8(self, value: u8) -> Result<(), Error> {
        self.to.push(value);
        Ok(())
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        if !take(&mut self.is_unknown_fields) {
            number(bytes.len() as u64, self.to);
        }
        self.to.extend_from_slice(bytes);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.to.push(1);
        self.elements().add(value)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        Err(Error::Unsupported)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &str, index: u32, _: &str) -> Result<(), Error> {
        self.serialize_u32(index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.is_unknown_fields = name == UNKNOWN_FIELDS;
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        number(index.into(), self.to);
        value.serialize(self)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<ElementWriter<'w, 'a>, Error> {
        let len = len.ok_or(Error::Unsupported)?;
        number(len as u64, self.to);
        Ok(self.elements())
    }

    fn serialize_tuple(self, _: usize) -> Result<ElementWriter<'w, 'a>, Error> {
        Ok(self.elements())
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        _: usize,
    ) -> Result<ElementWriter<'w, 'a>, Error> {
        Ok(self.elements())
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<ElementWriter<'w, 'a>, Error> {
        number(index.into(), self.to);
        Ok(self.elements())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Impossible<(), Error>, Error> {
        Err(Error::Unsupported)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<ElementWriter<'w, 'a>, Error> {
        Ok(self.fields())
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<ElementWriter<'w, 'a>, Error> {
        number(index.into(), self.to);
        Ok(self.fields())
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

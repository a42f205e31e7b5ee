//! The deserializer of the extensible codec. `codec/mod.rs` describes the format.

use std::mem::take;

use serde::de::value::U32Deserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::error::Error;
use super::unknown_fields::UNKNOWN_FIELDS;

/// Deserializes one value.
pub(super) struct CodecReader<'de> {
    remaining: &'de [u8],
    /// Whether the value ends with the input. A struct has no length prefix then.
    is_last: bool,
}

impl<'de> CodecReader<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self {
            remaining: bytes,
            is_last: true,
        }
    }

    /// The unread bytes.
    pub(super) fn remaining(self) -> &'de [u8] {
        self.remaining
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, Error> {
        let (&byte, remaining) = self.remaining.split_first().ok_or(Error::Malformed)?;
        self.remaining = remaining;
        Ok(byte)
    }

    #[inline]
    pub(super) fn number(&mut self) -> Result<u64, Error> {
        match self.remaining {
            [short @ 0..=0x7f, remaining @ ..] => {
                self.remaining = remaining;
                Ok(u64::from(*short))
            }
            _ => self.long_number(),
        }
    }

    fn long_number(&mut self) -> Result<u64, Error> {
        let (mut number, mut bits) = (0, 0);
        loop {
            let byte = self.byte()?;
            let digit = u64::from(byte & 0x7f);
            if bits > 63 || digit << bits >> bits != digit {
                return Err(Error::Malformed);
            }
            number |= digit << bits;
            if byte <= 0x7f {
                return Ok(number);
            }
            bits += 7;
        }
    }

    fn count(&mut self) -> Result<usize, Error> {
        usize::try_from(self.number()?).map_err(|_| Error::Malformed)
    }

    /// Takes a length prefix, and that many bytes.
    #[inline]
    pub(super) fn with_length(&mut self) -> Result<&'de [u8], Error> {
        let length = self.count()?;
        let (own, remaining) = self
            .remaining
            .split_at_checked(length)
            .ok_or(Error::Malformed)?;
        self.remaining = remaining;
        Ok(own)
    }

    /// Reads `count` values.
    #[inline]
    fn elements<V: Visitor<'de>>(&mut self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.is_last = false;
        visitor.visit_seq(ElementReader {
            reader: self,
            left: Some(count),
        })
    }

    /// Reads as many fields of a struct as the input has.
    fn fields<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        let own = match self.is_last {
            true => take(&mut self.remaining),
            false => self.with_length()?,
        };
        let reader = &mut Self {
            remaining: own,
            is_last: false,
        };
        visitor.visit_seq(ElementReader { reader, left: None })
    }
}

/// The elements of a list, a tuple or a struct.
struct ElementReader<'r, 'de> {
    reader: &'r mut CodecReader<'de>,
    /// How many elements are left. None: they continue to the end of the input.
    left: Option<usize>,
}

impl<'de> SeqAccess<'de> for ElementReader<'_, 'de> {
    type Error = Error;

    /// The next value. A field that an earlier release does not write is missing, and takes its
    /// default.
    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        match &mut self.left {
            Some(0) => return Ok(None),
            None if self.reader.remaining.is_empty() => return Ok(None),
            Some(left) => *left -= 1,
            None => {}
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        // Each value takes at least one byte.
        Some(self.left?.min(self.reader.remaining.len()))
    }
}

macro_rules! numbers {
    ($($read:ident $visit:ident $number:ty,)*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(<$number>::try_from(self.number()?).map_err(|_| Error::Malformed)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut CodecReader<'de> {
    type Error = Error;

    numbers! {
        deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 f32 f64 char unit unit_struct map identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::Unsupported)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.byte()? {
            0 => visitor.visit_bool(false),
            1 => visitor.visit_bool(true),
            _ => Err(Error::Malformed),
        }
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(self.byte()?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor
            .visit_borrowed_str(str::from_utf8(self.with_length()?).map_err(|_| Error::Malformed)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_bytes(self.with_length()?)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.is_last = false;
        match self.byte()? {
            0 => visitor.visit_none(),
            1 => visitor.visit_some(self),
            _ => Err(Error::Malformed),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == UNKNOWN_FIELDS {
            return visitor.visit_borrowed_bytes(take(&mut self.remaining));
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let count = self.count()?;
        if count > self.remaining.len() {
            return Err(Error::Malformed);
        }
        self.elements(count, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.elements(len, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.elements(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.fields(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let index = self.number()?;
        match u32::try_from(index) {
            Ok(index) if (index as usize) < variants.len() => {
                visitor.visit_enum(VariantReader(self, index))
            }
            _ => {
                // The length of an unknown variant is unknown, so nothing after it can be read.
                self.remaining = &[];
                Err(Error::NotKnown)
            }
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// A variant and its index.
struct VariantReader<'r, 'de>(&'r mut CodecReader<'de>, u32);

impl<'r, 'de> EnumAccess<'de> for VariantReader<'r, 'de> {
    type Error = Error;
    type Variant = &'r mut CodecReader<'de>;

    fn variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<(T::Value, &'r mut CodecReader<'de>), Error> {
        let Self(reader, index) = self;
        let index: U32Deserializer<Error> = index.into_deserializer();
        Ok((seed.deserialize(index)?, reader))
    }
}

impl<'de> VariantAccess<'de> for &mut CodecReader<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.elements(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.fields(visitor)
    }
}

//! Finds the name of a call, for spans and reports. In MessagePack a variant looks like a string,
//! and a string may be a secret. So only the variant names of the call's type are accepted.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use serde::forward_to_deserialize_any;

use crate::encoding;

/// The function [`of`] for one type of calls.
pub(crate) type VariantOf = fn(&[u8]) -> Option<&'static str>;

/// The variant of a serialized call of type `C`. None if `C` is not an enum.
pub(crate) fn of<C: DeserializeOwned>(call: &[u8]) -> Option<&'static str> {
    let name = encoding::variant_name(call)?;
    all::<C>().iter().copied().find(|variant| *variant == name)
}

/// The names of the variants of `C`. Empty if it is not an enum.
pub(crate) fn all<C: DeserializeOwned>() -> &'static [&'static str] {
    let mut variants: &[&str] = &[];
    // This always fails.
    let _ = C::deserialize(VariantProbe(&mut variants));
    variants
}

/// A deserializer without a value, which records the variant names that an enum passes to it.
struct VariantProbe<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantProbe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(""))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    fn name<C: Serialize + DeserializeOwned>(call: C) -> Option<&'static str> {
        of::<C>(&encoding::collect(|to| encoding::append(&call, to)).expect("it is written"))
    }

    #[test]
    fn a_variant_has_a_name_and_a_text_has_none() {
        #[derive(Serialize, Deserialize)]
        enum Call {
            Login(String),
            Logout,
        }
        assert_eq!(name(Call::Login("Secret".to_owned())), Some("Login"));
        assert_eq!(name(Call::Logout), Some("Logout"));
        assert_eq!(name("Secret".to_owned()), None);
    }
}

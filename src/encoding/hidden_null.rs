//! Finds a `Some` whose content is serialized as null, and so may be read back as `None`.
//!
//! The search is a serializer that writes nothing. For a type without nested options, the optimiser
//! removes most of it.

use std::fmt::Display;

use serde::ser::{self, Serialize, Serializer};

/// The MessagePack of null, `None` and `()`.
pub(crate) const NULL: u8 = 0xc0;

/// Why a value with a hidden null is refused.
pub(crate) const HIDDEN_NULL: &str = "it has a `Some(None)`, a `Some(())` or another `Some` of null, which is read back as `None`; use an enum there";

/// Whether a value has such a `Some`. `written` contains its serialization.
#[inline]
pub(crate) fn has_hidden_null(value: &impl Serialize, written: &[u8]) -> bool {
    written.contains(&NULL) && matches!(value.serialize(NullSearch::<false>), Err(SearchEnd::Found))
}

#[derive(Clone, Copy)]
struct NullSearch<const IS_IN_SOME: bool>;

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum SearchEnd {
    Found,
    Failed,
}

impl ser::Error for SearchEnd {
    fn custom<T: Display>(_: T) -> Self {
        Self::Failed
    }
}

type Searched<T = ()> = Result<T, SearchEnd>;

/// Methods that look at none of their arguments.
macro_rules! ignoring {
    ($value:expr, $output:ty: $($method:ident($($argument:ty),*))*) => { $(
        #[inline]
        fn $method(self, $(_: $argument),*) -> Searched<$output> {
            Ok($value)
        }
    )* };
}

impl<const IS_IN_SOME: bool> Serializer for NullSearch<IS_IN_SOME> {
    type Ok = ();
    type Error = SearchEnd;
    type SerializeSeq = NullSearch<false>;
    type SerializeTuple = NullSearch<false>;
    type SerializeTupleStruct = NullSearch<false>;
    type SerializeTupleVariant = NullSearch<false>;
    type SerializeMap = NullSearch<false>;
    type SerializeStruct = NullSearch<false>;
    type SerializeStructVariant = NullSearch<false>;

    ignoring! { (), ():
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_unit_struct(&'static str) serialize_unit_variant(&'static str, u32, &'static str)
    }

    ignoring! { NullSearch, NullSearch<false>:
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_struct(&'static str, usize) serialize_tuple_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    #[inline]
    fn serialize_unit(self) -> Searched {
        if IS_IN_SOME {
            Err(SearchEnd::Found)
        } else {
            Ok(())
        }
    }

    #[inline]
    fn serialize_none(self) -> Searched {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, content: &T) -> Searched {
        content.serialize(NullSearch::<true>)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, content: &T) -> Searched {
        content.serialize(self)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        content: &T,
    ) -> Searched {
        content.serialize(NullSearch::<false>)
    }

    #[inline]
    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Searched {
        Ok(())
    }
}

/// The traits of compound values, each with its methods that take an element.
macro_rules! compounds {
    ($($compound:ident { $($method:ident($($name:ty)?))* })*) => { $(
        impl ser::$compound for NullSearch<false> {
            type Ok = ();
            type Error = SearchEnd;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? element: &T) -> Searched {
                    element.serialize(*self)
                }
            )*

            #[inline]
            fn end(self) -> Searched {
                Ok(())
            }
        }
    )* };
}

compounds! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeStructVariant { serialize_field(&'static str) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Serialize)]
    struct Wrapper(Option<u8>);

    #[derive(Serialize)]
    enum Change {
        Set { to: Option<Wrapper> },
        Keep(Option<u8>),
    }

    fn is_found(value: impl Serialize) -> bool {
        has_hidden_null(&value, &rmp_serde::to_vec(&value).unwrap())
    }

    #[test]
    fn only_a_null_directly_in_a_some_is_found() {
        assert!(is_found(Some(None::<u8>)) && is_found(Some(())));
        assert!(is_found(BTreeMap::from([(1, vec![Some(Value::Null)])])));
        let to = Some(Wrapper(None));
        assert!(is_found((1, Change::Set { to })));
        assert!(!is_found((None::<Option<u8>>, Some(Some(1)), ())));
        assert!(!is_found(Some(json!([null, {"a": null}]))));
        assert!(!is_found(Some(Change::Keep(None))));
    }
}

//! Describes the methods of an actor type from the `Deserialize` impl of its calls.
//!
//! A probe finds the names of the arguments. Their types are found by offering empty values to the
//! ordinary deserializer, so an application does not compile them for another one.

use serde::de::value::{EnumAccessDeserializer, Error, StrDeserializer};
use serde::de::{Deserialize, DeserializeSeed, EnumAccess, Error as _, VariantAccess, Visitor};

use crate::encoding;
use crate::inspect::MethodInfo;
use crate::trace::variants;

use super::GenServer;

/// A value as JSON and as MessagePack.
type EmptyValue = (&'static str, u8);

const NULL: EmptyValue = ("null", encoding::NULL);
const EMPTY_VALUES: [EmptyValue; 6] = [
    NULL,
    ("\"\"", 0xa0),
    ("false", 0xc2),
    ("0", 0),
    ("{}", 0x80),
    ("[]", 0x90),
];

/// The MessagePack markers of a map with one entry, and of a map and an array with a 16-bit length.
const MAP_OF_ONE: u8 = 0x81;
const MAP: u8 = 0xde;
const ARRAY: u8 = 0xdc;

/// Deserializes a call, and returns whether it is public.
type CallReader = fn(&[u8]) -> Result<bool, String>;

/// The methods of an actor type. This runs the application's code, which may panic.
pub(crate) fn of<G: GenServer>() -> Vec<MethodInfo> {
    let filter = G::PUBLIC_CALLS;
    let read: CallReader = |call| {
        let call = encoding::read(call)?;
        Ok(G::PUBLIC_CALLS.is_public.is_none_or(|test| test(&call)))
    };
    let mut methods = Vec::new();
    for method in variants::all::<G::Call>() {
        let mut form = VariantForm::Unit;
        let _ = G::Call::deserialize(EnumAccessDeserializer::new(FormProbe(method, &mut form)));
        let mut info = form.describe(method, read);
        if filter.is_public.is_none() || filter.variants.contains(method) {
            info.is_public = Some(true);
        } else if !filter.variants.is_empty() {
            info.is_public.get_or_insert(false);
        }
        methods.push(info);
    }
    methods
}

#[derive(Clone, Copy)]
enum VariantForm {
    Unit,
    Newtype,
    Tuple(usize),
    Struct(&'static [&'static str]),
}

impl VariantForm {
    fn describe(self, method: &str, read: CallReader) -> MethodInfo {
        let (count, names) = match self {
            Self::Unit => (0, &[][..]),
            Self::Newtype => (1, &[][..]),
            Self::Tuple(len) => (len, &[][..]),
            Self::Struct(names) => (names.len(), names),
        };
        let mut values = Vec::new();
        for index in 0..count {
            // A value fits if serde only misses further ones.
            let fits = |value: &EmptyValue| {
                let call = match self {
                    Self::Struct(_) => Self::Struct(&names[index..]).packed(method, &[*value]),
                    _ => self.packed(method, &[&values[..], &[*value]].concat()),
                };
                read(&call).err().is_none_or(|error| {
                    error.contains("missing field") || error.contains("expected tuple variant")
                })
            };
            let value = EMPTY_VALUES.into_iter().find(fits);
            values.push(value.unwrap_or(NULL));
        }
        MethodInfo {
            method: method.to_owned(),
            is_public: read(&self.packed(method, &values)).ok(),
            arguments: names.iter().map(ToString::to_string).collect(),
            example: self.json(method, &values),
        }
    }

    fn packed(self, method: &str, values: &[EmptyValue]) -> Vec<u8> {
        let append = |name: &str, call: &mut Vec<u8>| {
            encoding::append(&name, call).expect("a name is serializable");
        };
        let mut call = vec![MAP_OF_ONE];
        append(method, &mut call);
        let [high, low] = (values.len() as u16).to_be_bytes();
        match self {
            Self::Unit => call.push(encoding::NULL),
            Self::Newtype => {}
            Self::Tuple(_) => call.extend([ARRAY, high, low]),
            Self::Struct(_) => call.extend([MAP, high, low]),
        }
        for (index, (_, packed)) in values.iter().enumerate() {
            if let Self::Struct(names) = self {
                append(names[index], &mut call);
            }
            call.push(*packed);
        }
        call
    }

    fn json(self, method: &str, values: &[EmptyValue]) -> String {
        let argument = |(index, (json, _)): (usize, &EmptyValue)| match self {
            Self::Struct(names) => format!("{:?}:{json}", names[index]),
            _ => (*json).to_owned(),
        };
        let arguments = Vec::from_iter(values.iter().enumerate().map(argument)).join(",");
        match self {
            Self::Unit => format!("{method:?}"),
            Self::Newtype => format!("{{{method:?}:{arguments}}}"),
            Self::Tuple(_) => format!("{{{method:?}:[{arguments}]}}"),
            Self::Struct(_) => format!("{{{method:?}:{{{arguments}}}}}"),
        }
    }
}

/// Selects a variant by its name, records its form, and fails.
struct FormProbe<'a>(&'a str, &'a mut VariantForm);

impl FormProbe<'_> {
    fn record<T>(self, form: VariantForm) -> Result<T, Error> {
        *self.1 = form;
        Err(Error::custom(""))
    }
}

impl<'de> EnumAccess<'de> for FormProbe<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(StrDeserializer::<Error>::new(self.0))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for FormProbe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.record(VariantForm::Unit)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, _: S) -> Result<S::Value, Error> {
        self.record(VariantForm::Newtype)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, _: V) -> Result<V::Value, Error> {
        self.record(VariantForm::Tuple(len))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        self.record(VariantForm::Struct(names))
    }
}

//! Describes the methods of an actor type from the `Deserialize` impl of its calls.
//!
//! A probe finds the names of the arguments. Their types are found by offering empty values to the
//! ordinary deserializer, so an application does not compile them for another one.

use rmp::Marker;
use rmp::encode::{write_array_len, write_map_len, write_nil, write_str};
use serde::de::value::{EnumAccessDeserializer, Error, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, EnumAccess, Error as _, VariantAccess, Visitor,
};

use crate::encoding;
use crate::inspect::MethodInfo;
use crate::trace::variants;

use super::GenServer;

/// A value as JSON and as MessagePack.
type EmptyValue = (&'static str, Marker);

const NULL: EmptyValue = ("null", Marker::Null);
const EMPTY_VALUES: [EmptyValue; 6] = [
    NULL,
    ("\"\"", Marker::FixStr(0)),
    ("false", Marker::False),
    ("0", Marker::FixPos(0)),
    ("{}", Marker::FixMap(0)),
    ("[]", Marker::FixArray(0)),
];

/// Deserializes a call, and returns whether it is public.
type CallReader = fn(&[u8]) -> Result<bool, String>;

/// A method, and its example as a serialized call. That may not deserialize.
pub(crate) struct MethodSignature {
    pub(crate) info: MethodInfo,
    sample: Vec<u8>,
}

/// The methods of an actor type. This runs the application's code, which may panic.
pub(crate) fn of<G: GenServer>() -> Vec<MethodSignature> {
    let filter = G::PUBLIC_CALLS;
    let read: CallReader = |call| {
        let call = encoding::read(call)?;
        Ok(G::PUBLIC_CALLS.is_public.is_none_or(|test| test(&call)))
    };
    let mut methods = Vec::new();
    for method in variants::all::<G::Call>() {
        let form = form_of::<G::Call>(method);
        let MethodSignature { mut info, sample } = form.describe(method, read);
        if filter.is_public.is_none() || filter.variants.contains(method) {
            info.is_public = Some(true);
        } else if !filter.variants.is_empty() {
            info.is_public.get_or_insert(false);
        }
        methods.push(MethodSignature { info, sample });
    }
    methods
}

/// The form of a variant that the enum `C` has.
pub(crate) fn form_of<C: DeserializeOwned>(variant: &str) -> VariantForm {
    let mut form = VariantForm::Unit;
    let _ = C::deserialize(EnumAccessDeserializer::new(FormProbe(variant, &mut form)));
    form
}

/// The calls that can be built from empty values. This runs the application's code too.
pub(crate) fn sample_calls<G: GenServer>() -> Vec<G::Call> {
    let mut samples = Vec::from_iter(of::<G>().into_iter().map(|method| method.sample));
    if samples.is_empty() {
        samples.extend(EMPTY_VALUES.map(|(_, marker)| vec![marker.to_u8()]));
    }
    let calls = samples.iter().map(|sample| encoding::read(sample));
    calls.filter_map(Result::ok).collect()
}

/// Whether serde has accepted the values so far, and only misses further ones. Its errors have no
/// kinds, so this reads their text.
fn lacks_values(error: &str) -> bool {
    error.contains("missing field") || error.contains("expected tuple variant")
}

/// How a variant has its values.
#[derive(Clone, Copy)]
pub(crate) enum VariantForm {
    Unit,
    Newtype,
    Tuple(usize),
    Struct(&'static [&'static str]),
}

impl VariantForm {
    /// The names of its fields, with their aliases.
    pub(crate) fn names(self) -> &'static [&'static str] {
        match self {
            Self::Struct(names) => names,
            Self::Unit | Self::Newtype | Self::Tuple(_) => &[],
        }
    }

    fn describe(self, method: &str, read: CallReader) -> MethodSignature {
        let (count, names) = match self {
            Self::Unit => (0, &[][..]),
            Self::Newtype => (1, &[][..]),
            Self::Tuple(len) => (len, &[][..]),
            Self::Struct(names) => (names.len(), names),
        };
        let mut values = Vec::new();
        for index in 0..count {
            let fits = |value: &EmptyValue| {
                let call = match self {
                    Self::Struct(_) => Self::Struct(&names[index..]).packed(method, &[*value]),
                    _ => self.packed(method, &[&values[..], &[*value]].concat()),
                };
                read(&call).err().is_none_or(|error| lacks_values(&error))
            };
            let value = EMPTY_VALUES.into_iter().find(fits);
            values.push(value.unwrap_or(NULL));
        }
        let sample = self.packed(method, &values);
        let info = MethodInfo {
            method: method.to_owned(),
            is_public: read(&sample).ok(),
            arguments: names.iter().map(ToString::to_string).collect(),
            example: self.json(method, &values),
        };
        MethodSignature { info, sample }
    }

    fn packed(self, method: &str, values: &[EmptyValue]) -> Vec<u8> {
        let count = values.len() as u32;
        let mut call = Vec::new();
        // A write to a vector cannot fail.
        _ = write_map_len(&mut call, 1);
        _ = write_str(&mut call, method);
        match self {
            Self::Unit => _ = write_nil(&mut call),
            Self::Newtype => {}
            Self::Tuple(_) => _ = write_array_len(&mut call, count),
            Self::Struct(_) => _ = write_map_len(&mut call, count),
        }
        for (index, (_, marker)) in values.iter().enumerate() {
            if let Self::Struct(names) = self {
                _ = write_str(&mut call, names[index]);
            }
            call.push(marker.to_u8());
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

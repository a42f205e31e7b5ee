//! Finds the serialized shape of a type from its `Deserialize` impl alone.
//!
//! A probe is a deserializer that invents a value. Each run follows one path, such as
//! `bid.offer.price`, and records what the type asks for on the way. Elsewhere it gives the least
//! that it can: no optional field, no element, the first variant. So serde's error for a missing
//! field tells which fields are required.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, VariantAccess,
    Visitor,
};

/// Texts that common types accept. A probe tries one after the other.
const TEXTS: [&str; 8] = [
    "1",
    "2000-01-01",
    "2000-01-01T00:00:00Z",
    "00000000-0000-0000-0000-000000000000",
    "2000-01-01T00:00:00",
    "127.0.0.1",
    "127.0.0.1:1",
    "http://localhost",
];
/// The longest path. It ends the search in a recursive type that has no smaller value.
const DEPTH_MAX: usize = 32;

/// The names of the variants, fields and elements that lead to a value.
pub(crate) type ShapePath = Vec<String>;

/// The shape of a type, and of all that it contains.
pub(crate) type Shapes = BTreeMap<ShapePath, Shape>;

/// The shape of a type at one path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Shape {
    /// A word such as `u64`, `struct` or `list`.
    pub(crate) kind: String,
    /// Whether it is a field that may not be left out. None if a probe cannot invent its siblings,
    /// and so cannot find out.
    pub(crate) is_required: Option<bool>,
}

/// The shapes of `T`.
pub(crate) fn of<T: DeserializeOwned>() -> Shapes {
    search_with(|probe| T::deserialize(probe).map(drop))
}

fn search_with(deserialize: fn(ShapeProbe<'_>) -> Result<(), ProbeError>) -> Shapes {
    let search = RefCell::new(ShapeSearch::default());
    let mut next = Some(ShapePath::new());
    while let Some(target) = next {
        search.borrow_mut().target = target;
        // Each retry has found a required field or tries the next text, so the loop ends.
        loop {
            let probe = ShapeProbe {
                search: &search,
                path: Vec::new(),
                types: Vec::new(),
            };
            match deserialize(probe) {
                Err(ProbeError::Learned) => {}
                Err(_) if search.borrow_mut().try_next_text() => {}
                _ => break,
            }
        }
        next = search.borrow_mut().pending.pop();
    }
    let ShapeSearch {
        kinds,
        required,
        fields,
        complete,
        ..
    } = search.into_inner();
    let shape = |(path, kind): (ShapePath, String)| {
        let is_known = || complete.contains(&path[..path.len() - 1]);
        let is_required = required.contains(&path);
        let is_required =
            (is_required || !fields.contains(&path) || is_known()).then_some(is_required);
        (path, Shape { kind, is_required })
    };
    kinds.into_iter().map(shape).collect()
}

/// The findings of the runs for one type so far.
#[derive(Default)]
struct ShapeSearch {
    /// The path of this run, and those that still need one.
    target: ShapePath,
    pending: Vec<ShapePath>,
    kinds: BTreeMap<ShapePath, String>,
    fields: BTreeSet<ShapePath>,
    required: BTreeSet<ShapePath>,
    /// The structs all of whose required fields are known.
    complete: BTreeSet<ShapePath>,
    /// The index of the text for each path, and the path that has got a text last.
    texts: BTreeMap<ShapePath, usize>,
    last_text: Option<ShapePath>,
}

impl ShapeSearch {
    /// Blames the latest text for an error. Returns whether there is another one to try.
    fn try_next_text(&mut self) -> bool {
        let Some(path) = self.last_text.take() else {
            return false;
        };
        let index = self.texts.entry(path).or_default();
        *index += 1;
        *index < TEXTS.len()
    }
}

/// The deserializer for one path. `types` are the enclosing structs and enums.
#[derive(Clone)]
struct ShapeProbe<'a> {
    search: &'a RefCell<ShapeSearch>,
    path: ShapePath,
    types: Vec<&'static str>,
}

impl ShapeProbe<'_> {
    fn child(&self, name: &str) -> Self {
        let mut child = self.clone();
        child.path.push(name.to_owned());
        child
    }

    fn is_on_target(&self) -> bool {
        self.search.borrow().target.starts_with(&self.path)
    }

    /// Records the kind at the end of the run's path, and plans a run for each child.
    fn record(&self, kind: &str, children: &[&str]) -> Result<(), ProbeError> {
        let mut search = self.search.borrow_mut();
        if search.target == self.path
            && search
                .kinds
                .insert(self.path.clone(), kind.to_owned())
                .is_none()
        {
            let is_recursive =
                (1..self.types.len()).any(|at| self.types[..at].contains(&self.types[at]));
            if !is_recursive {
                search
                    .pending
                    .extend(children.iter().map(|it| self.child(it).path));
            }
        }
        (self.path.len() < DEPTH_MAX)
            .then_some(())
            .ok_or(ProbeError::Other)
    }

    /// Notes that the visitor's type encloses what follows.
    fn within<V>(mut self) -> Self {
        self.types.push(type_name::<V>());
        self
    }

    fn text(&self) -> &'static str {
        let mut search = self.search.borrow_mut();
        search.last_text = Some(self.path.clone());
        TEXTS[search
            .texts
            .get(&self.path)
            .map_or(0, |index| index % TEXTS.len())]
    }

    /// The probe of an element, if the run's path goes through it.
    fn element(&self, name: &str) -> Option<Self> {
        Some(self.child(name)).filter(Self::is_on_target)
    }

    /// Gives a struct the fields that it is known to require, and that of the run's path.
    fn visit_fields<'de, V: Visitor<'de>>(
        self,
        fields: &[&'static str],
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        self.record("struct", fields)?;
        let mut given = Vec::from_iter(fields.iter().map(|name| (*name, self.child(name))));
        self.search
            .borrow_mut()
            .fields
            .extend(given.iter().map(|it| it.1.path.clone()));
        given.retain(|(_, it)| it.is_on_target() || it.search.borrow().required.contains(&it.path));
        // The run's own field comes first, in case a sibling cannot be invented.
        given.sort_by_key(|(_, it)| !it.is_on_target());
        let value = visitor.visit_map(MapDeserializer::new(given.into_iter()));
        let mut search = self.search.borrow_mut();
        match value {
            Ok(_) if search.target == self.path => _ = search.complete.insert(self.path.clone()),
            Err(ProbeError::Missing(name)) if search.required.insert(self.child(name).path) => {
                return Err(ProbeError::Learned);
            }
            Err(ProbeError::Missing(_)) => return Err(ProbeError::Other),
            _ => {}
        }
        value
    }
}

macro_rules! primitives {
    ($($read:ident $kind:literal $visit:ident($($value:expr)?),)*) => { $(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
            self.record($kind, &[])?;
            visitor.$visit($($value)?)
        }
    )* };
}

impl<'de> Deserializer<'de> for ShapeProbe<'_> {
    type Error = ProbeError;

    primitives! {
        deserialize_u8 "u8" visit_u8(1), deserialize_u16 "u16" visit_u16(1),
        deserialize_u32 "u32" visit_u32(1), deserialize_u64 "u64" visit_u64(1),
        deserialize_i8 "i8" visit_i8(1), deserialize_i16 "i16" visit_i16(1),
        deserialize_i32 "i32" visit_i32(1), deserialize_i64 "i64" visit_i64(1),
        deserialize_u128 "u128" visit_u128(1), deserialize_i128 "i128" visit_i128(1),
        deserialize_f32 "f32" visit_f32(1.0), deserialize_f64 "f64" visit_f64(1.0),
        deserialize_bool "bool" visit_bool(true), deserialize_char "char" visit_char('1'),
        deserialize_bytes "bytes" visit_bytes(&[]), deserialize_byte_buf "bytes" visit_bytes(&[]),
        deserialize_unit "unit" visit_unit(), deserialize_ignored_any "unit" visit_unit(),
        deserialize_identifier "string" visit_str("1"),
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        self.record("any", &[])?;
        visitor.visit_str(self.text())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        self.record("string", &[])?;
        visitor.visit_str(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        self.record("option", &["some"])?;
        match self.element("some") {
            Some(value) => visitor.visit_some(value),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        self.record("list", &["item"])?;
        visitor.visit_seq(SeqDeserializer::new(self.element("item").into_iter()))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ProbeError> {
        self.record("map", &["key", "value"])?;
        let entry = self.element("key").or(self.element("value"));
        let entry = entry.map(|_| (self.child("key"), self.child("value")));
        visitor.visit_map(MapDeserializer::new(entry.into_iter()))
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        let names = Vec::from_iter((0..len).map(|index| index.to_string()));
        self.record(
            &format!("tuple{len}"),
            &Vec::from_iter(names.iter().map(String::as_str)),
        )?;
        visitor.visit_seq(SeqDeserializer::new(names.iter().map(|it| self.child(it))))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        self.within::<V>().deserialize_tuple(len, visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        visitor.visit_newtype_struct(self.within::<V>())
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&'static str],
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        self.within::<V>().visit_fields(fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &[&'static str],
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        let probe = self.within::<V>();
        probe.record("enum", variants)?;
        let wanted = variants.iter().find(|name| probe.element(name).is_some());
        let name = wanted.or(variants.first()).ok_or(ProbeError::Other)?;
        visitor.visit_enum(probe.child(name))
    }
}

/// The last name of the path is the variant.
impl<'de> EnumAccess<'de> for ShapeProbe<'_> {
    type Error = ProbeError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self), ProbeError> {
        let name = self.path.last().ok_or(ProbeError::Other)?;
        Ok((seed.deserialize(StrDeserializer::new(name))?, self))
    }
}

impl<'de> VariantAccess<'de> for ShapeProbe<'_> {
    type Error = ProbeError;

    fn unit_variant(self) -> Result<(), ProbeError> {
        self.record("unit", &[])
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<S::Value, ProbeError> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ProbeError> {
        self.visit_fields(fields, visitor)
    }
}

impl IntoDeserializer<'_, ProbeError> for ShapeProbe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum ProbeError {
    /// The innermost struct or map lacks this field.
    Missing(&'static str),
    /// The search has learned of a required field.
    Learned,
    Other,
}

impl serde::de::Error for ProbeError {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn missing_field(name: &'static str) -> Self {
        Self::Missing(name)
    }
}

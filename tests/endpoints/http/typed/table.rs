//! A table of types that covers the attributes and the data model of serde, and an actor that has
//! them as arguments, replies and refusals. Many of them do not survive a round trip, on purpose.

use std::collections::BTreeMap;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use statekeeper::http::TypedApi;
use statekeeper::{BoxError, Refusal};

/// The typed API of [`Mirror`]. It has no authorization yet.
pub(super) fn api() -> TypedApi {
    TypedApi::new("/actors/").expose::<Mirror>()
}

/// Counts its writes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct Mirror(pub(super) u64);

/// Replies with what it gets.
#[statekeeper::actor(name = "mirror", openapi)]
impl Mirror {
    #[public]
    pub(super) fn put(&mut self, row: Row) -> Reflection {
        self.0 += 1;
        Reflection::of(row)
    }

    #[public]
    pub(super) fn show(&self, row: Row) -> Reflection {
        Reflection::of(row)
    }

    #[public]
    pub(super) fn reject(&mut self, row: Row) -> Result<(), Reflection> {
        Err(Reflection::of(row))
    }

    /// Takes a row as text, since a followed read has only a query.
    #[public]
    pub(super) fn parse(
        &self,
        json: String,
        #[serde(deserialize_with = "to_cents")] price: u64,
    ) -> Result<(u64, u64, Reflection), BoxError> {
        Ok((self.0, price, Reflection::of(serde_json::from_str(&json)?)))
    }

    /// Has the attributes on its own arguments.
    #[public]
    pub(super) fn set(
        &mut self,
        value: Value,
        #[serde(default, deserialize_with = "present")] city: Option<Option<String>>,
        #[serde(default, rename = "price")]
        #[serde(deserialize_with = "to_cents")]
        cents: u64,
        #[serde(default, skip_serializing)] pin: Option<u16>,
    ) -> String {
        self.0 += 1;
        format!("{:?}", (value, city, cents, pin))
    }
}

/// An argument, and its `Debug` text as the method saw it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Reflection {
    seen: String,
    row: Box<Row>,
}

impl Reflection {
    pub(super) fn of(mut row: Row) -> Self {
        let seen = format!("{row:?}");
        if let Row::Skips(skips) = &mut row {
            skips.id = 1;
        }
        let row = Box::new(row);
        Self { seen, row }
    }
}

impl Refusal for Reflection {
    fn http_status(&self) -> u16 {
        409
    }
}

/// One row of the table. It is itself the externally tagged enum.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Row {
    Empty,
    Patch(Patch),
    Skips(Skips),
    Functions(Functions),
    Converted(Doubled, Even),
    Renamed(Renamed),
    Flattened(Flattened),
    Internal(Internal),
    Adjacent(Adjacent),
    Untagged(Untagged),
    Transparent(Label),
    Closed(Closed),
    Unit(Marker),
    Tuple((u8, String, [bool; 2])),
    Bytes(#[schemars(with = "Vec<u8>")] Bytes),
    Char(char),
    Floats { single: f32, double: f64 },
    Long { unsigned: u64, signed: i64 },
    Wide { unsigned: u128, signed: i128 },
    ByNumber(BTreeMap<i16, u8>),
    ByFlag(BTreeMap<bool, u8>),
    ByColor(BTreeMap<Color, u8>),
    Any { value: Value },
    Tree(Tree),
}

/// A partial update: an absent field is kept, and null erases it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Patch {
    #[serde(default, deserialize_with = "present")]
    city: Option<Option<String>>,
    #[serde(default, deserialize_with = "present")]
    motto: Option<Option<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Skips {
    #[serde(skip_deserializing)]
    id: u64,
    #[serde(skip_serializing)]
    #[allow(dead_code, reason = "only its `Debug` text is used")]
    pin: Option<u16>,
    #[serde(skip)]
    #[allow(dead_code, reason = "only its `Debug` text is used")]
    cache: u8,
    #[serde(default = "seven", skip_serializing_if = "Option::is_none")]
    limit: Option<u8>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Functions {
    #[serde(deserialize_with = "to_cents")]
    price: u64,
    #[serde(serialize_with = "decimal::serialize")]
    id: u64,
    #[serde(with = "decimal")]
    #[schemars(with = "String")]
    serial: u64,
}

/// Doubles each time that it is deserialized.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(from = "u16", into = "u32")]
pub(super) struct Doubled(u32);

impl From<u16> for Doubled {
    fn from(number: u16) -> Self {
        Self(u32::from(number) * 2)
    }
}

impl From<Doubled> for u32 {
    fn from(doubled: Doubled) -> Self {
        doubled.0
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "u8")]
pub(super) struct Even(u8);

impl TryFrom<u8> for Even {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        (number & 1 == 0).then_some(Self(number)).ok_or("it is odd")
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Renamed {
    #[serde(alias = "surname")]
    last_name: String,
    #[serde(rename(deserialize = "in", serialize = "out"))]
    one_way: Option<u8>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Flattened {
    id: u8,
    #[serde(flatten)]
    patch: Patch,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type")]
pub(super) enum Internal {
    Edit(Patch),
    Scores {
        by_year: BTreeMap<u16, u8>,
    },
    #[serde(other)]
    Other,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", content = "content")]
pub(super) enum Adjacent {
    Stop,
    Move(i8, i8),
    Scale(Doubled),
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Untagged {
    Id(u64),
    Ratio(f64),
    Name(String),
    Point { x: i8 },
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub(super) struct Label {
    text: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Closed {
    open: bool,
    /// Its form depends on whether the format is human-readable.
    host: Option<std::net::Ipv4Addr>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Marker;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub(super) enum Color {
    Red,
    Green,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Tree {
    weight: Doubled,
    children: Vec<Tree>,
}

/// Tells null from an absent field.
pub(super) fn present<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(from).map(Some)
}

/// Reads euros as cents.
pub(super) fn to_cents<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    u32::deserialize(from).map(|euros| u64::from(euros) * 100)
}

fn seven() -> Option<u8> {
    Some(7)
}

/// A number as a string, for JavaScript.
mod decimal {
    use super::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

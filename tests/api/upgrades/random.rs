//! Seeded random pairs of types, through a rolling upgrade, its rollback, and a second upgrade.
//!
//! The second type of a pair has a further field, or one with another name or type. A model has all
//! that any release has stored. Each read must give its release's part of that, or fail.

use std::fmt;
use std::sync::LazyLock;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use statekeeper::CallError;

use super::holder::{self, Holder, Place, Release, get, put};
use super::*;

static PAIRS: LazyLock<Vec<Pair>> = LazyLock::new(|| (0..60).map(Pair::new).collect());

#[derive(Clone, Debug)]
enum Type {
    Number,
    Text,
    /// Each field has a default.
    Struct(Vec<(String, Self)>),
    List(Box<Self>),
    Map(Box<Self>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Add,
    Rename,
    Retype,
}

#[derive(Debug)]
struct Pair {
    types: [Type; 2],
    change: Change,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let first = Type::random_struct(random, 3);
        let changes = [Change::Add, Change::Add, Change::Rename, Change::Retype];
        let change = changes[seed as usize % changes.len()];
        let mut second = first.clone();
        second.change(random, change);
        let types = [first, second];
        Self { types, change }
    }
}

impl Type {
    /// Each struct begins with the number `n` and the text `t`.
    fn random_struct(random: &mut StdRng, depth: u32) -> Self {
        let mut fields = vec![("n".to_owned(), Self::Number), ("t".to_owned(), Self::Text)];
        for index in 0..random.random_range(0..=depth.min(2)) {
            let inner = Self::random_struct(random, depth - 1);
            let field = match random.random_range(0..3) {
                0 => Self::List(Box::new(inner)),
                1 => Self::Map(Box::new(inner)),
                _ => inner,
            };
            fields.push((format!("f{depth}{index}"), field));
        }
        Self::Struct(fields)
    }

    fn change(&mut self, random: &mut StdRng, change: Change) {
        match self {
            Self::List(inner) | Self::Map(inner) => inner.change(random, change),
            Self::Struct(fields) => match (random.random_range(1..fields.len()), change) {
                (1, Change::Add) => fields.push(("added".to_owned(), Self::Text)),
                (1, Change::Rename) => fields[1].0 = "renamed".to_owned(),
                (1, Change::Retype) => fields[1].1 = Self::Number,
                (index, _) => fields[index].1.change(random, change),
            },
            Self::Number | Self::Text => unreachable!("only a struct has fields"),
        }
    }

    fn value(&self, random: &mut StdRng) -> Value {
        match self {
            Self::Number => random.random_range(1..1_000_000).into(),
            Self::Text => format!("{:03}", random.random_range(1..1_000)).into(),
            Self::Struct(fields) => fields
                .iter()
                .map(|(name, of)| (name, of.value(random)))
                .collect(),
            Self::List(of) => json!([of.value(random), of.value(random)]),
            Self::Map(of) => json!({"a": of.value(random), "b": of.value(random)}),
        }
    }

    /// Whether a list has a struct that differs in the other type.
    fn differs_in_list(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::List(one), Self::List(other)) => format!("{one:?}") != format!("{other:?}"),
            (Self::Map(one), Self::Map(other)) => one.differs_in_list(other),
            (Self::Struct(one), Self::Struct(other)) => one
                .iter()
                .zip(other)
                .any(|(one, other)| one.1.differs_in_list(&other.1)),
            _ => false,
        }
    }
}

/// Deserializes as the code does that serde derives for such a type.
impl<'de> DeserializeSeed<'de> for &Type {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        match self {
            Type::Number => u32::deserialize(from).map(Value::from),
            Type::Text => String::deserialize(from).map(Value::from),
            Type::List(_) => from.deserialize_seq(self),
            Type::Struct(_) | Type::Map(_) => from.deserialize_map(self),
        }
    }
}

impl<'de> Visitor<'de> for &Type {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let Type::List(of) = self else {
            return Err(Error::custom("no list"));
        };
        std::iter::from_fn(|| items.next_element_seed(&**of).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        if let Type::Struct(fields) = self {
            map.extend(fields.iter().map(|(name, _)| (name.clone(), json!(""))));
        }
        while let Some(key) = entries.next_key::<String>()? {
            let of = match self {
                Type::Struct(fields) => fields
                    .iter()
                    .find(|field| field.0 == key)
                    .map(|field| &field.1),
                Type::Map(of) => Some(&**of),
                _ => return Err(Error::custom("no map")),
            };
            match of {
                Some(of) => _ = map.insert(key, entries.next_value_seed(of)?),
                None => _ = entries.next_value::<IgnoredAny>()?,
            }
        }
        Ok(map.into())
    }
}

/// The number of a pair, and a value of its first or its second type.
#[derive(Serialize)]
struct Numbered<const RELEASE: usize>(Map<String, Value>);

impl<'de, const RELEASE: usize> Deserialize<'de> for Numbered<RELEASE> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(Map::new()))
    }
}

impl<'de, const RELEASE: usize> Visitor<'de> for Numbered<RELEASE> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a numbered value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(key) = entries.next_key::<String>()? {
            let pair = &PAIRS[key.parse::<usize>().map_err(Error::custom)?];
            self.0
                .insert(key, entries.next_value_seed(&pair.types[RELEASE])?);
        }
        Ok(self)
    }
}

holder::release!(Old: Numbered<0>, String);
holder::release!(New: Numbered<1>, String);

/// The pointers to all numbers of a value.
fn numbers(value: &Value, pointer: &str) -> Vec<String> {
    let below = |name: &dyn fmt::Display, inner| numbers(inner, &format!("{pointer}/{name}"));
    match value {
        Value::Number(_) => vec![pointer.to_owned()],
        Value::Array(items) => items
            .iter()
            .zip(0..)
            .flat_map(|(item, index)| below(&index, item))
            .collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, field)| below(name, field))
            .collect(),
        _ => Vec::new(),
    }
}

/// One stored value.
struct Model {
    number: usize,
    place: Place,
    key: String,
    value: Value,
}

impl Model {
    async fn put(&self, node: &Node, value: &Value) -> Result<(), CallError> {
        put(
            node,
            &self.key,
            self.place,
            &json!({self.number.to_string(): value}),
        )
        .await
    }

    /// Reads the value, and raises one of its numbers. `releases` are those of the nodes.
    async fn edit(&mut self, node: &Node, releases: &[usize], random: &mut StdRng) {
        let pair = &PAIRS[self.number];
        let context = format!("{} under {releases:?}: {pair:?}", self.key);
        let is_misfit = |release: &usize| *release == 1 && pair.change != Change::Add;
        let Ok(mut read) = get(node, &self.key, self.place).await else {
            return assert!(releases.iter().any(is_misfit), "{context}");
        };
        let mut read = read[self.number.to_string()].take();
        let fitting = releases.iter().filter(|release| !is_misfit(release));
        let mut parts =
            fitting.map(|release| pair.types[*release].deserialize(&self.value).unwrap());
        assert!(
            parts.any(|part| part == read),
            "{read} of {} in {context}",
            self.value
        );

        let pointers = numbers(&read, "");
        let pointer = &pointers[random.random_range(0..pointers.len())];
        let raised = json!(read.pointer(pointer).and_then(Value::as_u64).unwrap() + 1);
        *read.pointer_mut(pointer).unwrap() = raised.clone();
        match self.put(node, &read).await {
            Ok(()) => *self.value.pointer_mut(pointer).unwrap() = raised,
            Err(error) => assert!(
                error == CallError::OtherRelease && pair.types[0].differs_in_list(&pair.types[1]),
                "{error} in {context}"
            ),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_value_of_a_random_pair_of_types_is_lost_or_converted() -> Res {
    let random = &mut StdRng::seed_from_u64(125);
    let cluster = Cluster::start(3, Holder::<Old>::builder).await?;
    let mut models = Vec::new();
    for (number, pair) in PAIRS.iter().enumerate() {
        for place in [Place::State, Place::Row] {
            let model = Model {
                number,
                place,
                key: format!("{place:?} {number}"),
                value: pair.types[0].value(random),
            };
            model.put(&cluster.node(number % 3), &model.value).await?;
            models.push(model);
        }
    }
    for (round, release) in [1, 0, 1, 0].into_iter().enumerate() {
        for node in 0..3 {
            match release {
                0 => cluster.upgrade(node, Holder::<Old>::builder).await?,
                _ => cluster.upgrade(node, Holder::<New>::builder).await?,
            }
            let releases = if node < 2 { &[0, 1][..] } else { &[release] };
            for model in &mut models {
                model
                    .edit(&cluster.node(random.random_range(0..3)), releases, random)
                    .await;
            }
        }
        for model in models
            .iter_mut()
            .filter(|model| round == 0 && PAIRS[model.number].change == Change::Add)
        {
            model.value = PAIRS[model.number].types[1].value(random);
            model.put(&cluster.node(0), &model.value).await?;
        }
    }
    Ok(())
}

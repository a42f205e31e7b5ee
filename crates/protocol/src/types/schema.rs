//! The schemas that a member announces, one for each of its actor types. They tell the other
//! members which states and calls its release can read.

use serde::{Deserialize, Serialize};

use super::key::ActorKind;

/// The most schemas of a member. Every view carries them.
const SCHEMAS_MAX: usize = 250;

/// One actor type, as one release of the application has it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Schema {
    /// The actor type.
    pub kind: ActorKind,
    /// The latest schema version of its states that the release can read.
    pub version: u32,
    /// A hash of the names of its calls and of their arguments. Release 0.2.19 hashes only the
    /// former, so beside it a type with arguments counts as mixed.
    pub calls: u32,
}

impl Schema {
    /// Whether the release can read a state of this actor type and schema version.
    pub fn reads(&self, kind: ActorKind, version: u32) -> bool {
        self.kind == kind && version <= self.version
    }
}

/// The schemas of one member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "Vec<Schema>")]
pub struct Schemas(Vec<Schema>);

impl Schemas {
    /// Keeps those with the highest versions if there are too many.
    pub fn of(mut schemas: Vec<Schema>) -> Self {
        schemas.sort_unstable_by_key(|it| (u32::MAX - it.version, it.kind));
        schemas.truncate(SCHEMAS_MAX);
        Self(schemas)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Schema> {
        self.0.iter()
    }

    /// The schema of this actor type, if it is announced.
    pub fn get(&self, kind: ActorKind) -> Option<&Schema> {
        self.iter().find(|it| it.kind == kind)
    }
}

impl TryFrom<Vec<Schema>> for Schemas {
    type Error = &'static str;

    fn try_from(schemas: Vec<Schema>) -> Result<Self, &'static str> {
        let is_valid = schemas.len() <= SCHEMAS_MAX;
        is_valid
            .then_some(Self(schemas))
            .ok_or("no node announces that many schemas")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_member_announces_the_highest_versions_that_fit_into_four_kib() {
        let schema = |at| Schema {
            kind: ActorKind(u32::MAX - at),
            version: u32::MAX - at,
            calls: u32::MAX,
        };
        let schemas = Schemas::of((0..1_000).rev().map(schema).collect());
        assert_eq!(schemas.iter().last(), Some(&schema(SCHEMAS_MAX as u32 - 1)));
        let mut bytes = Vec::new();
        codec::write(&schemas, &mut bytes).expect("it is written");
        assert!(bytes.len() + 32 <= 4_096, "{}", bytes.len());
    }
}

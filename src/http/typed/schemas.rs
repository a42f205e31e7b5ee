//! The schemas of an interface, as functions that add them to a document.
//!
//! All schemas describe what their type can deserialize. That also covers the responses, since each
//! reply, state and event is serialized and deserialized again on its way there.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::super::events::JsonPage;
use super::super::problem::Details;

pub(super) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The schema of a value that has none.
type AnyJson = serde_json::Value;

/// Why a request has failed. With the code `refused`, the method has refused it.
#[derive(JsonSchema)]
#[schemars(rename = "{E}Problem")]
#[allow(dead_code, reason = "only its schema is used")]
struct RefusalDetails<E> {
    #[serde(flatten)]
    problem: Details<'static>,
    /// With the code `refused`: why.
    refusal: Option<E>,
}

pub(super) struct MethodSchemas {
    /// An object with the arguments, as a reference for a body.
    pub(super) body: SchemaFn,
    /// The object with the arguments, inline, for the parameters of a query.
    pub(super) arguments: SchemaFn,
    pub(super) reply: SchemaFn,
    pub(super) refusal: SchemaFn,
}

impl MethodSchemas {
    pub(super) fn of<A: JsonSchema, T: JsonSchema, E: JsonSchema>() -> Self {
        Self {
            body: SchemaGenerator::subschema_for::<A>,
            arguments: A::json_schema,
            reply: SchemaGenerator::subschema_for::<T>,
            refusal: SchemaGenerator::subschema_for::<RefusalDetails<E>>,
        }
    }
}

impl Default for MethodSchemas {
    fn default() -> Self {
        let object: SchemaFn = |_| json_schema!({ "type": "object" });
        Self {
            body: object,
            arguments: object,
            ..Self::of::<AnyJson, AnyJson, AnyJson>()
        }
    }
}

pub(super) struct TypeSchemas {
    pub(super) state: SchemaFn,
    pub(super) event_page: SchemaFn,
}

impl TypeSchemas {
    pub(super) fn set_state<S: JsonSchema>(&mut self) {
        self.state = SchemaGenerator::subschema_for::<S>;
    }

    pub(super) fn set_event<E: JsonSchema>(&mut self) {
        self.event_page = SchemaGenerator::subschema_for::<JsonPage<E>>;
    }
}

impl Default for TypeSchemas {
    fn default() -> Self {
        Self {
            state: SchemaGenerator::subschema_for::<AnyJson>,
            event_page: SchemaGenerator::subschema_for::<JsonPage<AnyJson>>,
        }
    }
}

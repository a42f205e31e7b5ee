//! The schemas of an interface, and the components that they become in a document.
//!
//! A request has what its type deserializes, and a response what its type serializes. Each type has
//! one name, and so one class in a client. If it travels both ways, its schema admits both forms.

use std::collections::BTreeSet;
use std::mem;

use percent_encoding::percent_decode_str;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use super::super::events::JsonPage;
use super::super::problem::Details;

/// Where the named schemas are in the document.
const SCHEMAS: &str = "/components/schemas";

/// The keywords that list the variants of enums.
const CHOICES: [&str; 4] = ["enum", "oneOf", "anyOf", "allOf"];

pub(super) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The schema of a value that has none.
type AnyJson = Value;

/// Why a request has failed. With the code `refused`, the method has refused it.
#[derive(JsonSchema)]
#[schemars(rename = "{E}Problem")]
#[allow(dead_code, reason = "only its schema is used")]
struct RefusalDetails<E> {
    #[serde(flatten)]
    problem: Details<'static>,
    /// With the code `refused`: why.
    #[serde(skip_serializing_if = "Option::is_none")]
    refusal: Option<E>,
}

pub(super) struct MethodSchemas {
    /// An object with the arguments, as a reference for a body.
    pub(super) body: SchemaFn,
    /// The object with the arguments, inline, for the parameters of a query.
    pub(super) arguments: SchemaFn,
    pub(super) reply: SchemaFn,
    pub(super) refusal: SchemaFn,
    /// The problem details with the refusal.
    pub(super) problem: SchemaFn,
}

impl MethodSchemas {
    pub(super) fn of<A: JsonSchema, T: JsonSchema, E: JsonSchema>() -> Self {
        Self {
            body: SchemaGenerator::subschema_for::<A>,
            arguments: A::json_schema,
            reply: SchemaGenerator::subschema_for::<T>,
            refusal: SchemaGenerator::subschema_for::<E>,
            problem: SchemaGenerator::subschema_for::<RefusalDetails<E>>,
        }
    }
}

impl Default for MethodSchemas {
    fn default() -> Self {
        Self {
            body: |_| json_schema!({ "type": "object" }),
            arguments: |_| json_schema!({ "type": "object", "additionalProperties": true }),
            ..Self::of::<AnyJson, AnyJson, AnyJson>()
        }
    }
}

pub(super) struct TypeSchemas {
    pub(super) state: SchemaFn,
    pub(super) event: SchemaFn,
    pub(super) event_page: SchemaFn,
}

impl TypeSchemas {
    pub(super) fn set_state<S: JsonSchema>(&mut self) {
        self.state = SchemaGenerator::subschema_for::<S>;
    }

    pub(super) fn set_event<E: JsonSchema>(&mut self) {
        self.event = SchemaGenerator::subschema_for::<E>;
        self.event_page = SchemaGenerator::subschema_for::<JsonPage<E>>;
    }
}

impl Default for TypeSchemas {
    fn default() -> Self {
        Self {
            state: SchemaGenerator::subschema_for::<AnyJson>,
            event: SchemaGenerator::subschema_for::<AnyJson>,
            event_page: SchemaGenerator::subschema_for::<JsonPage<AnyJson>>,
        }
    }
}

/// The named schemas of a document. Both generators see each type in the same order, so that they
/// give the same numbers to types whose names clash.
pub(super) struct Components {
    requests: ContractSchemas,
    responses: ContractSchemas,
}

impl Components {
    pub(super) fn new() -> Self {
        Self {
            requests: ContractSchemas::new(SchemaSettings::draft2020_12().for_deserialize()),
            responses: ContractSchemas::new(SchemaSettings::draft2020_12().for_serialize()),
        }
    }

    /// Adds the schema of a value that clients send.
    pub(super) fn request(&mut self, schema: SchemaFn) -> Value {
        schema(&mut self.responses.generator);
        self.requests.add(schema)
    }

    /// Adds the schema of a value that clients receive.
    pub(super) fn response(&mut self, schema: SchemaFn) -> Value {
        schema(&mut self.requests.generator);
        self.responses.add(schema)
    }

    /// The named schemas that the requests refer to.
    pub(super) fn of_requests(&self) -> &Map<String, Value> {
        &self.requests.used
    }

    /// Each name that several types have, with the name that one got instead, such as `Status2`.
    pub(super) fn clashes(&self) -> BTreeSet<(&str, &str)> {
        self.requests
            .clashes()
            .chain(self.responses.clashes())
            .collect()
    }

    pub(super) fn into_named(self) -> Map<String, Value> {
        let mut named = self.requests.used;
        for (name, response) in self.responses.used {
            widen(named.entry(name).or_insert(response.clone()), &response);
        }
        for (name, mut schema) in named.clone() {
            name_variants(&name, &mut schema, tag_of, &mut named);
            named.insert(name, schema);
        }
        named
    }
}

/// The name of the schema that this one refers to.
pub(super) fn referenced_name(schema: &Value) -> Option<String> {
    let name = schema["$ref"].as_str()?.rsplit('/').next()?;
    let name = percent_decode_str(name).decode_utf8_lossy();
    Some(name.replace("~1", "/").replace("~0", "~"))
}

/// Whether two objects have the same fields. Defaults do not count, since one may be the time.
pub(super) fn has_same_fields(one: &Value, other: &Value) -> bool {
    let fields = |object: &Value| {
        let fields = object["properties"].as_object().into_iter().flatten();
        Map::from_iter(fields.map(|(name, field)| (name.clone(), shape(field))))
    };
    one["required"] == other["required"] && fields(one) == fields(other)
}

/// The schemas for deserializing, or those for serializing.
struct ContractSchemas {
    generator: SchemaGenerator,
    /// The generator's definitions that the added schemas refer to, also indirectly.
    used: Map<String, Value>,
}

impl ContractSchemas {
    fn new(mut settings: SchemaSettings) -> Self {
        settings.definitions_path = SCHEMAS.into();
        Self {
            generator: settings.into_generator(),
            used: Map::new(),
        }
    }

    fn add(&mut self, schema: SchemaFn) -> Value {
        let schema = portable(schema(&mut self.generator).to_value());
        let mut pending = vec![&schema];
        while let Some(value) = pending.pop() {
            pending.extend(elements(value));
            pending.extend(value.as_object().into_iter().flat_map(Map::values));
            if let Some(name) = referenced_name(value)
                && !self.used.contains_key(&name)
                && let Some(definition) = self.generator.definitions().get(&name)
            {
                self.used.insert(name, portable(definition.clone()));
                pending.push(definition);
            }
        }
        schema
    }

    fn clashes(&self) -> impl Iterator<Item = (&str, &str)> {
        // A type may itself be called `Address2`. Only this text has the paths of the types.
        let types = format!("{:?}", self.generator);
        self.used.keys().filter_map(move |numbered| {
            let stem = numbered.trim_end_matches(|last: char| last.is_ascii_digit());
            let mut names = (stem.len()..numbered.len()).map(|end| &numbered[..end]);
            let name = names.rfind(|name| self.generator.definitions().contains_key(*name))?;
            (!types.contains(&format!("::{numbered}\""))).then_some((name, numbered.as_str()))
        })
    }
}

/// Rewrites what is valid JSON Schema, but what client generators refuse or misread.
fn portable(mut value: Value) -> Value {
    if let Ok(schema) = <&mut Schema>::try_from(&mut value) {
        RecursiveTransform(replace_keywords).transform(schema);
        let mut booleans = ReplaceBoolSchemas::default();
        booleans.skip_additional_properties = true;
        booleans.transform(schema);
    }
    value
}

fn replace_keywords(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    // An integer of a format that a generator does not know gets 32 bits with a sign.
    let format = schema.get("format").and_then(Value::as_str);
    if matches!(format, Some("uint32" | "uint64" | "uint" | "int")) {
        if format == Some("uint32") {
            schema.entry("maximum").or_insert(u32::MAX.into());
        }
        schema["format"] = "int64".into();
    }
    // Generators ignore patterns, so the class of a map with integer keys would drop all entries.
    if let Some(Value::Object(patterns)) = schema.get("patternProperties").cloned()
        && let [(pattern, values)] = Vec::from_iter(&patterns)[..]
        && schema.get("additionalProperties") == Some(&Value::Bool(false))
        && !schema.contains_key("properties")
    {
        schema.remove("patternProperties");
        schema.insert("propertyNames".into(), json!({ "pattern": pattern }));
        schema["additionalProperties"] = values.clone();
    }
    // A generator drops a class if an object is the default of an optional field.
    if schema.get("default").is_some_and(Value::is_object) {
        schema.remove("default");
    }
}

/// Makes the schema of a request also admit what the same type has in a response.
fn widen(schema: &mut Value, response: &Value) {
    if shape(schema) != shape(response) {
        *schema = json!({ "anyOf": [schema.take(), response] });
        return;
    }
    for (name, field) in response["properties"].as_object().into_iter().flatten() {
        match &mut schema["properties"][name] {
            absent @ Value::Null => *absent = field.clone(),
            own => widen(own, field),
        }
    }
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.retain(|name| elements(&response["required"]).contains(name));
    }
    for keyword in CHOICES {
        let Some(Value::Array(choices)) = schema.get_mut(keyword) else {
            continue;
        };
        let others = elements(&response[keyword]);
        // Untagged variants correspond by their position, and all others by their tag.
        let is_positional = matches!(keyword, "anyOf" | "allOf") && choices.len() == others.len();
        for (index, other) in others.iter().enumerate() {
            let is_same = |own: &Value| shape(own) == shape(other) && tag_of(own) == tag_of(other);
            match is_positional
                .then_some(index)
                .or_else(|| choices.iter().position(is_same))
            {
                Some(index) => widen(&mut choices[index], other),
                None => choices.push(other.clone()),
            }
        }
    }
}

/// The keywords that two schemas must share, so that [`widen`] can merge them.
fn shape(schema: &Value) -> Value {
    let mut shape = schema.clone();
    if let Some(keywords) = shape.as_object_mut() {
        keywords.retain(|keyword, value| {
            if CHOICES.contains(&keyword.as_str()) {
                value.take();
            }
            !["properties", "required", "default"].contains(&keyword.as_str())
        });
    }
    shape
}

/// Gives each variant with fields a schema of its own, such as `ChangeAdded`, since generators fail
/// on some that are inline. A variant without a free name gets the number that they would give it.
fn name_variants(
    name: &str,
    schema: &mut Value,
    tag: fn(&Value) -> Option<&str>,
    named: &mut Map<String, Value>,
) {
    for union in ["oneOf", "anyOf"] {
        let variants = schema.get_mut(union).and_then(Value::as_array_mut);
        for (index, variant) in variants.into_iter().flatten().enumerate() {
            let tag = tag(variant).filter(|_| union == "oneOf");
            let tagged = tag.map(|tag| format!("{name}{}", pascal_case(tag)));
            let numbered = (variant["type"] == "object").then(|| format!("{name}Type{index}"));
            let own = tagged
                .into_iter()
                .chain(numbered)
                .find(|own| !named.contains_key(own));
            let prefix = own.clone().unwrap_or_else(|| format!("{name}Type{index}"));
            name_variants(&prefix, variant, |_| None, named);
            inline_newtype(variant, named);
            if let Some(own) = own {
                let reference = json!({ "$ref": format!("#{SCHEMAS}/{own}") });
                named.insert(own, mem::replace(variant, reference));
            }
        }
    }
}

/// Copies the fields of a struct into the internally tagged variant that wraps it. Generators
/// ignore a tag that stands beside a reference, so their clients would not send it.
fn inline_newtype(variant: &mut Value, named: &Map<String, Value>) {
    if let Some(Value::Object(inner)) = referenced_name(variant).and_then(|name| named.get(&name))
        && inner.get("type").is_some_and(|kind| kind == "object")
        && !CHOICES.iter().any(|keyword| inner.contains_key(*keyword))
        && let Value::Object(variant) = variant
        && variant.contains_key("properties")
    {
        variant.remove("$ref");
        for (keyword, value) in inner.clone() {
            match (variant.entry(keyword).or_insert(Value::Null), value) {
                (Value::Object(own), Value::Object(fields)) => own.extend(fields),
                (Value::Array(own), Value::Array(required)) => own.extend(required),
                (absent @ Value::Null, value) => *absent = value,
                _ => {}
            }
        }
    }
}

/// The name of a variant with fields: the value of its tag, or else its only field.
fn tag_of(variant: &Value) -> Option<&str> {
    let mut fields = variant["properties"].as_object().into_iter().flatten();
    let tag = fields.find_map(|(_, field)| field["const"].as_str());
    tag.or(variant["required"][0].as_str())
}

fn pascal_case(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words = words.map(|word| word.split_at(word.len().min(1)));
    words
        .map(|(first, others)| first.to_uppercase() + others)
        .collect()
}

pub(super) fn elements(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// A doc comment without the space after each `///`.
pub(super) fn unindented(text: &str) -> String {
    let lines = text
        .lines()
        .map(|line| line.strip_prefix(' ').unwrap_or(line));
    Vec::from_iter(lines).join("\n").trim().to_owned()
}

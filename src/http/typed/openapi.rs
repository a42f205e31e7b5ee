//! Generates the OpenAPI 3.1 document of a typed API.

use std::collections::BTreeSet;

use crate::http_stats::TARGET;
use crate::log::warn;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::super::actors::{KeyPage, PAGE_MAX};
use super::super::events::EVENTS_MAX;
use super::super::idempotency::ID_MAX;
use super::super::problem::Details;
use super::interface::ErasedMethod;
use super::path::TypeTable;
use super::schemas::{Components, SchemaFn, has_same_fields, referenced_name, unindented};
use super::types::{BUILT_IN, TypeRoutes};

/// The characters that a path segment has as `%XX`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// How many references and unions [`is_scalar`] follows. A schema may be recursive.
const NESTING_MAX: usize = 8;

const PROBLEM: SchemaFn = SchemaGenerator::subschema_for::<Details<'static>>;

/// A change that the application makes to the document.
pub(super) type Amendment = Box<dyn Fn(&mut Value) + Send + Sync>;

/// The document of these types, which are nested at `mount`.
pub(super) fn document(mount: &str, types: &TypeTable) -> Value {
    let mut schemas = Components::new();
    let mut paths = json!({});
    for (kind, routes) in types {
        let mut writer = PathWriter {
            schemas: &mut schemas,
            paths: &mut paths,
            kind,
            base: format!("{mount}/{}", utf8_percent_encode(kind, ESCAPED)),
        };
        routes.methods().for_each(|method| writer.method(method));
        writer.built_in(routes);
    }
    number_repeated_ids(&mut paths);
    for (name, numbered) in schemas.clashes() {
        log_name_clash(&format!(
            "several types have the schema name `{name}`, so one is called `{numbered}`; give each its own with #[schemars(rename = \"..\")]"
        ));
    }
    let tags = types.iter().map(
        |(kind, routes)| json!({ "name": kind, "description": unindented(routes.interface.about) }),
    );
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Actors", "version": "1" },
        "tags": Value::from_iter(tags),
        "paths": paths,
        "components": { "schemas": schemas.into_named() },
    })
}

/// Makes the operation ids unique: `order.item_count` and `order_item.count` would share one. A
/// numbered id never takes the id of another operation.
fn number_repeated_ids(paths: &mut Value) {
    let mut ids = Vec::new();
    for (path, item) in paths.as_object_mut().into_iter().flatten() {
        for (_, operation) in item.as_object_mut().into_iter().flatten() {
            if let Value::String(id) = &mut operation["operationId"] {
                ids.push((path, id));
            }
        }
    }
    let mut taken = BTreeSet::new();
    ids.retain(|(_, id)| !taken.insert(id.to_string()));
    for (path, id) in ids {
        let mut number = 2;
        while !taken.insert(format!("{id}_{number}")) {
            number += 1;
        }
        log_name_clash(&format!(
            "several operations have the id `{id}`, so that of {path} is `{id}_{number}`; rename a method to avoid that"
        ));
        *id = format!("{id}_{number}");
    }
}

/// Writes the operations of one actor type.
struct PathWriter<'a> {
    schemas: &'a mut Components,
    paths: &'a mut Value,
    kind: &'a str,
    /// The path of the type.
    base: String,
}

impl PathWriter<'_> {
    fn method(&mut self, method: &ErasedMethod) {
        let (schemas, id) = (&method.schemas, format!("{}_{}", self.kind, method.name));
        let path = format!("/{{key}}/{}", utf8_percent_encode(method.name, ESCAPED));
        let mut responses = json!({ "200": self.json("The reply.", schemas.reply) });
        if method.format.can_refuse() {
            let about = "The method has refused, or the request was rejected.";
            responses["4XX"] = self.problem(about, schemas.problem);
        }
        if method.is_read
            && let Some(parameters) = self.query(schemas.arguments)
        {
            let (id, mut responses) = (format!("query_{id}"), responses.clone());
            // A second content type would change the clients that are generated from this.
            responses["200"]["description"] = "The reply. With `Accept: text/event-stream`, the server-sent event `reply`: now, and after changes.".into();
            self.add(("get", &path), (&id, method.about), parameters, responses);
        }
        let body = json!({ "application/json": { "schema": self.body(method) } });
        let post = self.add(
            ("post", &path),
            (&id, method.about),
            [idempotency_key()],
            responses,
        );
        post["requestBody"] = json!({ "required": true, "content": body });
    }

    /// The operations that are no methods.
    fn built_in(&mut self, routes: &TypeRoutes) {
        let (kind, schemas) = (self.kind, &routes.interface.schemas);
        let path = |name| format!("/{{key}}/{BUILT_IN}/{name}");
        let text = |name, about| parameter("query", name, about, json!({ "type": "string" }));
        let count = |name, about, min, max| {
            let schema = json!({ "type": "integer", "minimum": min, "maximum": max });
            parameter("query", name, about, schema)
        };
        let stream = |about: String| {
            let content = json!({ "text/event-stream": { "schema": { "type": "string" } } });
            json!({ "200": { "description": about, "content": content } })
        };
        if routes.has_state {
            let state = json!({ "200": self.json("The state.", schemas.state) });
            let about = "Whether to read at once, without waiting for running or queued calls.";
            let committed = parameter("query", "committed", about, json!({ "type": "boolean" }));
            let name = (&*format!("get_{kind}"), "Reads the state.");
            self.add(("get", "/{key}"), name, [committed], state);
            let changes = stream(format!(
                "The server-sent event `state` with the response of `get_{kind}`, or `absent`: now, and after changes."
            ));
            let name = (&*format!("follow_{kind}"), "Follows the state.");
            self.add(("get", &path("changes")), name, [], changes);
        }
        if routes.events.is_some() {
            let after = text(
                "after",
                "The events after this id. The id `0` is before the first.",
            );
            let parameters = [
                after.clone(),
                text("until", "The latest events up to and including this id."),
                count("limit", "The most events.", 0, EVENTS_MAX),
            ];
            let page = json!({ "200": self.json("The page.", schemas.event_page) });
            let name = (&*format!("history_of_{kind}"), "Reads a page of events.");
            self.add(("get", &path("history")), name, parameters, page);
            let about = "The last id that the client has received.";
            let parameters = [
                after,
                count("last", "How many past events come first.", 0, EVENTS_MAX),
                parameter(
                    "header",
                    "Last-Event-ID",
                    about,
                    json!({ "type": "string" }),
                ),
            ];
            let events = stream(format!(
                "Server-sent events. Each one without a name has an entry, as in a page of `history_of_{kind}`."
            ));
            let name = (&*format!("events_of_{kind}"), "Follows the events.");
            self.add(("get", &path("events")), name, parameters, events);
        }
        if routes.has_listing {
            let parameters = [
                text("prefix", "Only keys that begin with this."),
                text("after", "Only keys after this one."),
                count("limit", "The most keys.", 1, PAGE_MAX),
            ];
            let page = self.json(
                "The page.",
                SchemaGenerator::subschema_for::<KeyPage<'static>>,
            );
            let name = (&*format!("list_{kind}"), "Lists the keys.");
            self.add(("get", ""), name, parameters, json!({ "200": page }));
        }
        if routes.has_deletion {
            let deleted = json!({ "204": { "description": "The actor is deleted." } });
            let name = (&*format!("delete_{kind}"), "Deletes the actor.");
            self.add(("delete", "/{key}"), name, [idempotency_key()], deleted);
        }
    }

    /// Adds an operation, with the parameter and the responses that all have.
    fn add(
        &mut self,
        (verb, path): (&str, &str),
        (id, about): (&str, &str),
        parameters: impl IntoIterator<Item = Value>,
        mut responses: Value,
    ) -> &mut Value {
        if responses.get("4XX").is_none() {
            responses["4XX"] = self.problem("The request was rejected.", PROBLEM);
        }
        responses["5XX"] = self.problem(
            "500: it has failed for good. 503: this try was not executed, so retry with the same Idempotency-Key. 504: the outcome is unknown, so retry with the same Idempotency-Key.",
            PROBLEM,
        );
        let key = (!path.is_empty()).then(|| {
            let about = "The key of the actor: at most 255 bytes, without control characters.";
            parameter(
                "path",
                "key",
                about,
                json!({ "type": "string", "minLength": 1 }),
            )
        });
        let about = unindented(about);
        let (summary, description) = about.split_once("\n\n").unwrap_or((&about, ""));
        let operation = &mut self.paths[format!("{}{path}", self.base)][verb];
        *operation = json!({
            "operationId": id,
            "tags": [self.kind],
            "summary": summary.replace('\n', " "),
            "description": description,
            "parameters": Value::from_iter(key.into_iter().chain(parameters)),
            "responses": responses,
        });
        operation
    }

    /// The arguments as a body. `schemars` takes two types of one module for the same if they are
    /// renamed alike, as the arguments of `Order::item_count` and `OrderItem::count` are.
    fn body(&mut self, method: &ErasedMethod) -> Value {
        let body = self.schemas.request(method.schemas.body);
        let inline = self.schemas.request(method.schemas.arguments);
        if let Some(name) = referenced_name(&body)
            && let Some(named) = self.schemas.of_requests().get(&name)
            && !has_same_fields(named, &inline)
        {
            log_name_clash(&format!(
                "several types have the schema name `{name}`, so the arguments of `{}.{}` have none; rename a method to avoid that",
                self.kind, method.name
            ));
            return inline;
        }
        body
    }

    /// The arguments as the parameters of a query. None if a required one cannot be written there.
    fn query(&mut self, arguments: SchemaFn) -> Option<Vec<Value>> {
        let arguments = self.schemas.request(arguments);
        let mut parameters = Vec::new();
        for (name, schema) in arguments["properties"].as_object().into_iter().flatten() {
            let mut required = arguments["required"].as_array().into_iter().flatten();
            let is_required = required.any(|it| it == name);
            // A query cannot tell an empty list from an absent one, so a list must be optional.
            let element = schema.get("items").filter(|_| !is_required);
            if is_scalar(
                element.unwrap_or(schema),
                self.schemas.of_requests(),
                NESTING_MAX,
            ) {
                let about = schema["description"].as_str().unwrap_or_default();
                let mut parameter = parameter("query", name, about, schema.clone());
                parameter["required"] = is_required.into();
                parameters.push(parameter);
            } else if is_required {
                return None;
            }
        }
        Some(parameters)
    }

    fn json(&mut self, about: &str, schema: SchemaFn) -> Value {
        let content = json!({ "application/json": { "schema": self.schemas.response(schema) } });
        json!({ "description": about, "content": content })
    }

    fn problem(&mut self, about: &str, schema: SchemaFn) -> Value {
        let content =
            json!({ "application/problem+json": { "schema": self.schemas.response(schema) } });
        json!({ "description": about, "content": content })
    }
}

fn parameter(place: &str, name: &str, about: &str, schema: Value) -> Value {
    let required = place == "path";
    json!({ "in": place, "name": name, "description": about, "required": required, "schema": schema })
}

fn idempotency_key() -> Value {
    let about = "A user's requests to one actor with the same key are executed once.";
    let schema = json!({ "type": "string", "minLength": 1, "maxLength": ID_MAX });
    parameter("header", "Idempotency-Key", about, schema)
}

/// Whether no value of this schema is an array or an object, and it is no `untagged` enum.
fn is_scalar(schema: &Value, named: &Map<String, Value>, depth: usize) -> bool {
    let inner_fits = |inner: &Value| depth > 0 && is_scalar(inner, named, depth - 1);
    let is_plain = |kind: &Value| kind.is_string() && kind != "array" && kind != "object";
    if let Some(name) = referenced_name(schema) {
        return named.get(&name).is_some_and(inner_fits);
    }
    match (&schema["oneOf"], &schema["anyOf"], &schema["type"]) {
        (Value::Array(variants), ..) => variants.iter().all(inner_fits),
        // An `Option` has one choice besides null, and an `untagged` enum has several.
        (_, Value::Array(choices), _) => {
            let values = choices.iter().filter(|choice| choice["type"] != "null");
            values.count() == 1 && choices.iter().all(inner_fits)
        }
        (.., Value::Array(kinds)) => kinds.iter().all(is_plain),
        (.., kind) => is_plain(kind),
    }
}

/// Logs that two operations or two types have the same name.
fn log_name_clash(clash: &str) {
    warn!(target: TARGET, "names clash in the OpenAPI document: {clash}");
}

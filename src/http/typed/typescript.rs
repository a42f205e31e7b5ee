//! Generates the TypeScript client of a typed API: `client.ts`, and the types of the schemas.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::interface::ErasedMethod;
use super::path::TypeTable;
use super::schemas::{Components, elements, referenced_name, unindented};
use super::subscriptions::{SUBSCRIPTIONS_BYTES_MAX, SUBSCRIPTIONS_MAX};
use super::types::TypeRoutes;

const HEADER: &str =
    "// The program has generated this file with --print-typescript. Do not edit it.";

/// The greatest integer of which a JavaScript number is exact.
const SAFE_INTEGER_MAX: f64 = ((1_u64 << 53) - 1) as f64;

/// A member of an actor's handle, such as a method.
struct HandleMember {
    name: &'static str,
    about: &'static str,
    /// Its generic type in `client.ts`.
    generic: &'static str,
    /// The schemas of that type's arguments.
    schemas: Vec<Value>,
}

/// The client of these types, which are nested at `mount`.
pub(super) fn client(mount: &str, types: &TypeTable) -> String {
    let mut components = Components::new();
    let members = Vec::from_iter(types.values().map(|it| members_of(it, &mut components)));
    let named = components.into_named();
    let names = identifiers(&named);
    let writer = |prefix| TypeWriter {
        names: &names,
        prefix,
    };
    let aliases = named.iter().map(|(name, schema)| {
        let alias = format!("export type {} = {};", names[name], writer("").of(schema));
        described(schema, alias)
    });
    let handles = (types.iter().zip(&members))
        .map(|((kind, routes), members)| writer("Types.").actor_type(kind, routes, members));
    let methods = types.iter().map(|(kind, routes)| {
        let methods = routes.methods().map(|it| json!([it.name, it.is_read]));
        format!("{},", json!([kind, Value::from_iter(methods)]))
    });
    let layout = [
        format!("path: {},", json!(mount)),
        format!("subscriptionsMax: {SUBSCRIPTIONS_MAX},"),
        format!("subscriptionsBytesMax: {SUBSCRIPTIONS_BYTES_MAX},"),
        format!("types: [{}],", indented(methods)),
    ];
    format!(
        "{HEADER}\n\n{runtime}
/** The types of the arguments, the replies, the refusals, the states and the events. */
export declare namespace Types {{{aliases}}}

/** A function for each actor type, which takes the key of an actor. */
export interface Api {{{handles}}}

const LAYOUT: ApiLayout = {{{layout}}};

/** Makes a client. All its subscriptions share one connection, so a page needs only one. */
export function createApi(options: ApiOptions = {{}}): Api {{
  return handlesFor(LAYOUT, options) as Api;
}}",
        runtime = include_str!("client.ts"),
        aliases = indented(aliases),
        handles = indented(handles),
        layout = indented(layout),
    )
}

fn members_of(routes: &TypeRoutes, components: &mut Components) -> Vec<HandleMember> {
    let mut members = Vec::from_iter(routes.methods().map(|it| method(it, components)));
    let (state, event) = (
        routes.interface.schemas.state,
        routes.interface.schemas.event,
    );
    let has_events = routes.events.is_some();
    for (is_exposed, name, generic, schema) in [
        (routes.has_state, "$state", "ActorState", Some(state)),
        (has_events, "$events", "ActorEvents", Some(event)),
        (has_events, "$history", "ActorHistory", Some(event)),
        (routes.has_deletion, "$delete", "ActorDeletion", None),
    ] {
        if is_exposed && members.iter().all(|method| method.name != name) {
            members.push(HandleMember {
                name,
                about: "",
                generic,
                schemas: Vec::from_iter(schema.map(|schema| components.response(schema))),
            });
        }
    }
    members
}

fn method(method: &ErasedMethod, components: &mut Components) -> HandleMember {
    let arguments = components.request(method.schemas.arguments);
    let reply = components.response(method.schemas.reply);
    let refusal = match method.format.can_refuse() {
        true => components.response(method.schemas.refusal),
        false => Value::Bool(false),
    };
    HandleMember {
        name: method.name,
        about: method.about,
        generic: if method.is_read { "Read" } else { "Method" },
        schemas: vec![arguments, reply, refusal],
    }
}

/// A distinct identifier for each schema. No keyword begins with a capital letter.
fn identifiers(named: &Map<String, Value>) -> BTreeMap<String, String> {
    let spelled = |name: &str| {
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        match name.starts_with(|first: char| first.is_ascii_uppercase()) {
            true => name,
            false => format!("_{name}"),
        }
    };
    // A name that is an identifier already keeps its spelling.
    let mut taken = BTreeSet::from_iter(named.keys().cloned());
    let identifier = |name: &String| {
        let mut identifier = spelled(name);
        while identifier != *name && !taken.insert(identifier.clone()) {
            identifier.push('_');
        }
        (name.clone(), identifier)
    };
    named.keys().map(identifier).collect()
}

/// Writes schemas as types. It uses no global name, since a schema may have the same.
struct TypeWriter<'a> {
    names: &'a BTreeMap<String, String>,
    /// What stands before the name of a schema.
    prefix: &'static str,
}

impl TypeWriter<'_> {
    fn actor_type(&self, kind: &str, routes: &TypeRoutes, members: &[HandleMember]) -> String {
        let members = members.iter().map(|member| {
            let mut generic = member.generic.to_owned();
            if !member.schemas.is_empty() {
                let arguments = member.schemas.iter().map(|schema| self.of(schema));
                generic += &format!("<{}>", Vec::from_iter(arguments).join(", "));
            }
            let declaration = format!("{}: {generic};", json!(member.name));
            commented(member.about, declaration)
        });
        let handle = format!("(key: string): {{{}}};", indented(members));
        let listing = routes.has_listing.then(|| "$keys: KeyListing;".to_owned());
        let function = indented([handle].into_iter().chain(listing));
        let declaration = format!("{}: {{{function}}};", json!(kind));
        commented(routes.interface.about, declaration)
    }

    /// The type of a schema. It admits more where TypeScript cannot express a keyword.
    fn of(&self, schema: &Value) -> String {
        if *schema == false || schema["not"] == json!({}) {
            return "never".to_owned();
        } else if let Some(value) = schema.get("const") {
            return value.to_string();
        } else if let Value::Array(values) = &schema["enum"] {
            return union(values.iter().map(Value::to_string));
        }
        let name = referenced_name(schema).and_then(|name| self.names.get(&name));
        let mut parts = Vec::from_iter(name.map(|name| format!("{}{name}", self.prefix)));
        for keyword in ["oneOf", "anyOf"] {
            if let Value::Array(choices) = &schema[keyword] {
                parts.push(union(choices.iter().map(|choice| self.of(choice))));
            }
        }
        parts.extend(elements(&schema["allOf"]).iter().map(|part| self.of(part)));
        match &schema["type"] {
            Value::Array(kinds) => parts.push(union(kinds.iter().map(|it| self.kind(it, schema)))),
            Value::Null => {}
            // A flattened enum has all fields in its variants.
            kind if kind == "object" && !parts.is_empty() && schema["properties"].is_null() => {}
            kind => parts.push(self.kind(kind, schema)),
        }
        match &parts[..] {
            [] => "unknown".to_owned(),
            [only] => only.clone(),
            _ => Vec::from_iter(parts.into_iter().map(grouped)).join(" & "),
        }
    }

    fn kind(&self, kind: &Value, schema: &Value) -> String {
        match kind.as_str().unwrap_or_default() {
            "integer" if is_wide(schema) => "number | bigint".to_owned(),
            "integer" => "number".to_owned(),
            plain @ ("number" | "string" | "boolean" | "null") => plain.to_owned(),
            "array" => match &schema["prefixItems"] {
                Value::Array(items) => {
                    let items = Vec::from_iter(items.iter().map(|item| self.of(item)));
                    format!("[{}]", items.join(", "))
                }
                _ => format!("{}[]", grouped(self.of(&schema["items"]))),
            },
            "object" => self.object(schema),
            _ => "unknown".to_owned(),
        }
    }

    fn object(&self, schema: &Value) -> String {
        let properties = schema["properties"].as_object().into_iter().flatten();
        let mut fields = Vec::from_iter(properties.map(|(name, field)| {
            let name = json!(name);
            let is_required = elements(&schema["required"]).contains(&name);
            let mark = if is_required { "" } else { "?" };
            described(field, format!("{name}{mark}: {};", self.of(field)))
        }));
        let others = &schema["additionalProperties"];
        let has_patterns = schema.get("patternProperties").is_some();
        if fields.is_empty() && !has_patterns {
            let values = schema
                .get("additionalProperties")
                .unwrap_or(&Value::Bool(false));
            return format!("{{ [key: string]: {} }}", self.of(values));
        } else if has_patterns || !others.is_null() && *others != false {
            // The type of an index must admit each field.
            fields.push("[key: string]: unknown;".to_owned());
        }
        format!("{{{}}}", indented(fields))
    }
}

/// Whether an integer may exceed what a JavaScript number holds.
fn is_wide(schema: &Value) -> bool {
    let is_safe = |keyword| {
        let bound = schema.get(keyword).and_then(Value::as_f64);
        bound.is_some_and(|bound| bound.abs() <= SAFE_INTEGER_MAX)
    };
    schema["format"] != "int32" && !(is_safe("minimum") && is_safe("maximum"))
}

fn union(choices: impl Iterator<Item = String>) -> String {
    let text = Vec::from_iter(choices).join(" | ");
    if text.is_empty() {
        "never".to_owned()
    } else {
        text
    }
}

/// A type in parentheses, if it may need them as an operand.
fn grouped(text: String) -> String {
    match text.contains(['|', '&']) {
        true => format!("({text})"),
        false => text,
    }
}

/// The inside of a block, with each member on its own lines.
fn indented(members: impl IntoIterator<Item = String>) -> String {
    let lines = members.into_iter().map(|member| format!("\n{member}"));
    String::from_iter(lines).replace('\n', "\n  ") + "\n"
}

fn described(schema: &Value, declaration: String) -> String {
    let about = schema["description"].as_str().unwrap_or_default();
    commented(about, declaration)
}

fn commented(about: &str, declaration: String) -> String {
    let about = unindented(about).replace("*/", "*\\/");
    match about.lines().count() {
        0 => declaration,
        1 => format!("/** {about} */\n{declaration}"),
        _ => {
            let lines = about.lines().map(|line| format!(" * {line}"));
            let lines = Vec::from_iter(lines.map(|line| line.trim_end().to_owned()));
            format!("/**\n{}\n */\n{declaration}", lines.join("\n"))
        }
    }
}

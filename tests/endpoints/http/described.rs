//! Validates responses against the OpenAPI document. Supports the few JSON Schema keywords that the
//! document uses, and is stricter: an object must have no undocumented field, and a word must be
//! among its examples.

use std::sync::LazyLock;

use serde_json::{Value, json};
use statekeeper_harness::http::{Request, Response};

use super::solo;

static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../src/http/openapi.json")).expect("it is JSON")
});

/// Checks status, headers, content type and body.
#[track_caller]
pub(super) fn check(request: &Request, response: &Response, body: &Value) {
    let (method, status) = (request.method.to_lowercase(), response.status.to_string());
    let path = request.target.split('?').next().unwrap_or_default();
    let mut paths = DOCUMENT["paths"].as_object().expect("paths").iter();
    let found =
        paths.find(|(pattern, methods)| fits(pattern, path) && methods[&method].is_object());
    let (described, what) = match found {
        Some((_, methods)) => (resolved(&methods[&method]["responses"][&status]), request),
        None => (&DOCUMENT["components"]["responses"]["NotFound"], request),
    };
    assert!(
        described.is_object(),
        "{status} is not described for {what:?}"
    );
    for (name, header) in described["headers"].as_object().into_iter().flatten() {
        let is_there = response.header(&name.to_lowercase()).is_some();
        assert!(
            is_there || resolved(header)["required"] != true,
            "no {name}"
        );
    }
    let kind = response
        .header("content-type")
        .and_then(|it| it.split(';').next());
    let content = described["content"].as_object();
    let content = content.and_then(|all| all.iter().max_by_key(|it| Some(it.0.as_str()) == kind));
    assert_eq!(kind, content.map(|(kind, _)| kind.as_str()), "{what:?}");
    if let Some((_, content)) = content.filter(|(kind, _)| kind.ends_with("json")) {
        assert!(is(body, &content["schema"]), "{body} is not {content}");
    }
}

fn fits(pattern: &str, path: &str) -> bool {
    let (pattern, path) = (
        Vec::from_iter(pattern.split('/')),
        Vec::from_iter(path.split('/')),
    );
    pattern.len() == path.len()
        && pattern
            .iter()
            .zip(path)
            .all(|(it, step)| it.starts_with('{') || *it == step)
}

fn resolved(item: &Value) -> &Value {
    let target = item["$ref"]
        .as_str()
        .map(|path| DOCUMENT.pointer(&path[1..]));
    target.map_or(item, |target| target.expect("a reference leads somewhere"))
}

fn is(value: &Value, schema: &Value) -> bool {
    let schema = resolved(schema);
    let kind = json!(match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    });
    let list = |word: &str| schema[word].as_array();
    let fields = value.as_object().zip(schema["properties"].as_object());
    (schema["type"].is_null()
        || schema["type"] == kind
        || list("type").is_some_and(|it| it.contains(&kind)))
        && (list("enum").or(list("examples"))).is_none_or(|words| words.contains(value))
        && list("oneOf").is_none_or(|all| all.iter().filter(|it| is(value, it)).count() == 1)
        && value
            .as_array()
            .is_none_or(|items| items.iter().all(|it| is(it, &schema["items"])))
        && fields.is_none_or(|(fields, described)| {
            let mut required = list("required")
                .into_iter()
                .flatten()
                .flat_map(Value::as_str);
            required.all(|name| fields.contains_key(name))
                && fields.keys().all(|name| described.contains_key(name))
                && fields.iter().all(|(name, it)| is(it, &described[name]))
        })
}

#[test]
fn the_api_serves_the_document_and_has_each_of_its_operations() {
    let (_runtime, _node, api) = solo(|it| it);
    assert_eq!(api.ask("GET /openapi.json"), (200, DOCUMENT.clone()));
    for (path, methods) in DOCUMENT["paths"].as_object().expect("paths") {
        let path = path.replace("{type}", "account").replace(['{', '}'], "");
        for method in methods.as_object().expect("methods").keys() {
            let request = Request::new(&format!("{} {path}", method.to_uppercase()));
            let mut response = api.send(&request);
            let is_stream = response.header("content-type") == Some("text/event-stream");
            let body = if is_stream {
                Value::Null
            } else {
                response.json().expect("a body")
            };
            check(&request, &response, &body);
            assert_ne!(body["code"], "no_route", "{request:?}");
        }
    }
}

/// Generators take 32 bits for an integer, refuse unknown words and fields, and append a path to
/// the first server's URL.
#[test]
fn the_document_keeps_generators_from_choosing_narrow_types() {
    let mut left = vec![&*DOCUMENT];
    while let Some(item) = left.pop() {
        let kinds = [&item["type"], &item["type"][0]];
        if kinds.contains(&&json!("integer")) {
            assert_eq!(item["format"], "int64", "{item}");
        }
        if item["properties"].is_object() {
            assert_eq!(item["additionalProperties"], true, "{item}");
        }
        assert!(item["enum"].is_null() || item["enum"][0] == "not_done");
        left.extend(item.as_array().into_iter().flatten());
        left.extend(item.as_object().into_iter().flat_map(|it| it.values()));
    }
    let url = DOCUMENT["servers"][0]["url"].as_str();
    assert!(url.is_some_and(|url| url.starts_with("http://") && !url.ends_with('/')));
}

#[test]
fn the_check_finds_a_missing_field_a_further_one_and_another_type() {
    let place = &DOCUMENT["components"]["schemas"]["Place"];
    assert!(is(
        &json!({"owner": null, "keepers": ["a"], "version": 1}),
        place
    ));
    assert!(!is(&json!({"owner": null, "keepers": ["a"]}), place));
    assert!(!is(
        &json!({"owner": null, "keepers": [], "version": 1, "more": 1}),
        place
    ));
    assert!(!is(
        &json!({"owner": null, "keepers": [1], "version": 1}),
        place
    ));
}

//! `docs/reference/error_codes.md` against `CallError`, the OpenAPI description and the Erlang
//! listener.

use statekeeper::{AnswerError, CallError, Crash, untyped};
use syn::Item;

use super::{Facts, assert_same, names, parse, plain, read, rows_under, source};

const PAGE: &str = "docs/reference/error_codes.md";

/// The names of `StatusCode` that the HTTP API uses for its own errors.
const STATUSES: [(&str, &str); 13] = [
    ("BAD_REQUEST", "400"),
    ("UNAUTHORIZED", "401"),
    ("FORBIDDEN", "403"),
    ("NOT_FOUND", "404"),
    ("METHOD_NOT_ALLOWED", "405"),
    ("REQUEST_TIMEOUT", "408"),
    ("CONFLICT", "409"),
    ("GONE", "410"),
    ("PAYLOAD_TOO_LARGE", "413"),
    ("UNSUPPORTED_MEDIA_TYPE", "415"),
    ("UNPROCESSABLE_ENTITY", "422"),
    ("TOO_MANY_REQUESTS", "429"),
    ("SERVICE_UNAVAILABLE", "503"),
];

fn one_of_each() -> Vec<CallError> {
    vec![
        CallError::Alone,
        CallError::Suspended(Vec::new()),
        CallError::OtherCookie(Vec::new()),
        CallError::PossibleLoss(Vec::new()),
        CallError::Leaving,
        CallError::DiskFailed(Vec::new()),
        CallError::Repairing,
        CallError::Restoring,
        CallError::Damaged,
        CallError::Crashed(Crash::default()),
        CallError::Failed(String::new()),
        CallError::FailureForgotten,
        CallError::IdReused { was_applied: true },
        CallError::Invalid(String::new()),
        CallError::Superseded,
        CallError::Loop,
        CallError::Unknown { timeout_ms: 0 },
        CallError::Lost,
        CallError::Abandoned,
        CallError::Overloaded,
        CallError::Full,
        CallError::Key(""),
        CallError::NotHosted,
        CallError::OtherRelease,
        CallError::TooLarge(String::new()),
        CallError::Codec(String::new()),
        CallError::Answer(AnswerError::NotGiven),
    ]
}

/// The outcome of an error and whether it is temporary, as the page derives them from its status.
fn stated_rule(variant: &str, status: &str) -> &'static str {
    match (variant, status) {
        (_, "503") => "not_done yes",
        (_, "504") => "unknown yes",
        ("Abandoned", _) => "unknown no",
        ("Answer", _) => "done no",
        _ => "not_done no",
    }
}

/// The source below a directory without whitespace, so that its formatting does not matter.
fn compact(dir: &str) -> String {
    source(dir).split_whitespace().collect()
}

#[test]
fn each_call_error_has_a_row_with_its_outcome_status_and_code() {
    let mut code = Facts::new();
    for item in parse("src/error/call.rs").items {
        if let Item::Enum(errors) = item
            && errors.ident == "CallError"
        {
            let unknown = |it: &syn::Variant| (it.ident.to_string(), "see one_of_each".to_owned());
            code.extend(errors.variants.iter().map(unknown));
        }
    }
    for error in one_of_each() {
        let debug = format!("{error:?}");
        let name = debug.split(['(', ' ']).next().expect("a name");
        let (outcome, word) = (untyped::word(error.outcome()), untyped::code(&error));
        let temporary = if error.is_temporary() { "yes" } else { "no" };
        let fact = format!("{outcome} {temporary} {} {word}", error.http_status());
        code.insert(name.to_owned(), fact);
    }
    let table = rows_under(PAGE, "CallError").into_iter();
    let table = table.map(|row| {
        let variant = plain(&row[0]);
        let rule = stated_rule(&variant, &row[1]);
        (variant, format!("{rule} {} {}", row[1], plain(&row[2])))
    });
    assert_same(PAGE, &table.collect(), &code);
}

#[test]
fn each_code_in_the_openapi_description_has_a_row() {
    let api = serde_json::from_str::<serde_json::Value>(&read("src/http/openapi.json"));
    let problem = &api.expect("JSON")["components"]["schemas"]["Problem"];
    let code = problem["properties"]["code"]["examples"].as_array();
    let code = code.expect("the codes").iter().filter_map(|it| it.as_str());
    let (calls, own) = (rows_under(PAGE, "CallError"), rows_under(PAGE, "HTTP API"));
    let table = calls.iter().map(|row| plain(&row[2]));
    let table = table.chain(own.iter().map(|row| plain(&row[0])));
    assert_same(PAGE, &names(table), &names(code));
}

#[test]
fn each_error_of_the_http_api_has_a_row_with_its_status() {
    let (source, mut code) = (compact("src/http"), Facts::new());
    for (name, status) in STATUSES {
        for after in source.split(&format!("new(StatusCode::{name},\"")).skip(1) {
            let word = after.split('"').next().expect("a code");
            let statuses = code.entry(word.to_owned()).or_default();
            if !statuses.contains(status) {
                statuses.extend([if statuses.is_empty() { "" } else { ", " }, status]);
            }
        }
    }
    let table = rows_under(PAGE, "HTTP API").into_iter();
    let table = table.map(|row| (plain(&row[0]), row[1].clone()));
    assert_same(PAGE, &table.collect(), &code);
}

#[test]
fn each_exit_reason_of_the_erlang_listener_has_a_row() {
    let source = compact("src/erlang");
    let table = rows_under(PAGE, "Erlang").into_iter();
    let table = table.map(|row| plain(&row[0]));
    let (tuples, atoms): (Vec<_>, Vec<_>) = table.partition(|it| it.starts_with('{'));
    let calls = source.split("with_outcome(").skip(1);
    let code = calls.filter_map(|it| it.split(',').nth(1)?.strip_prefix('"')?.strip_suffix('"'));
    let codes = tuples.iter().filter_map(|it| it.split(", ").nth(1));
    assert_same(PAGE, &names(codes), &names(code));
    let is_used = |atom: &&String| source.contains(&format!("\"{atom}\""));
    assert_same(PAGE, &names(&atoms), &names(atoms.iter().filter(is_used)));
}

//! Tests the requests of real clients: reused idempotency keys, awkward keys, values of other
//! types, other encodings, and an `EventSource` during an outage.

use serde_json::json;
use statekeeper::{CallError, Node};
use statekeeper_harness::http::Request;
use statekeeper_harness::wait_until;

use super::{Api, Three, metric, problem, solo, start_solo};
use crate::actors::steady;

const REUSED: &str = "statekeeper_idempotency_keys_reused_total";

fn keyed(path: &str, call: &str) -> Request {
    let request = Request::new(&format!("POST /servers/account/{path}")).json(call);
    request.header("idempotency-key", "order-7")
}

#[test]
fn a_reused_key_is_noticed_on_any_node_and_after_a_failover() {
    let three = Three::start(steady);
    let [a, b, c] = &three.apis;
    assert_eq!(a.answer(&keyed("x", r#"{"Add": [5]}"#)), (200, json!(5)));
    let check = |api: &Api| {
        for same in [r#"{"Add": [5]}"#, r#"["add", "5"]"#, r#"{"Add": 5.0}"#] {
            assert_eq!(api.answer(&keyed("x", same)), (200, json!(5)));
        }
        problem(
            api.answer(&keyed("x", r#"{"Add": 700}"#)),
            (422, "key_reused", "not_done"),
        );
        assert_eq!(api.ask("GET /servers/account/x").1["total"], 5);
    };
    [a, b, c].into_iter().for_each(check);
    assert_eq!(metric(a, REUSED), Some(3.0));
    assert_eq!(b.send(&keyed("x/cast", r#"{"Add": 9}"#)).status, 202);
    wait_until("the cast counts", || metric(a, REUSED) == Some(4.0));

    three.runtime.block_on(three.cluster.kill(0));
    for api in [b, c] {
        wait_until("it serves", || api.ask("GET /servers/account/x").0 == 200);
        check(api);
    }
}

#[test]
fn a_reused_key_is_refused_and_the_first_call_can_still_be_retried() {
    let (runtime, node, api) = solo(|it| it);
    for (key, first, status, fate) in [
        ("a", r#"{"Add": 5}"#, 200, "was applied"),
        ("b", r#""Fail""#, 500, "has failed"),
    ] {
        assert_eq!(api.answer(&keyed(key, first)).0, status);
        let second = api.answer(&keyed(key, r#"{"Add": 700}"#));
        let detail = problem(second, (422, "key_reused", "not_done"));
        assert!(detail.contains(fate), "{detail}");
        assert_eq!(api.answer(&keyed(key, first)).0, status);
    }
    let account = node.actor::<super::Account>("a").with_id("order-7");
    let in_rust = runtime.block_on(account.call(|to| super::Call::Add(700, to)));
    assert_eq!(in_rust, Err(CallError::IdReused { was_applied: true }));
}

#[test]
fn an_unknown_query_parameter_is_refused_unless_the_api_is_lenient() {
    let (_runtime, _node, api) = solo(|it| it);
    let (_runtime, _node, lenient) = solo(statekeeper::http::Http::lenient);
    for request in [
        keyed("x?dry_run=true", r#"{"Add": 5}"#),
        Request::new("GET /servers/account/x?dry_run=true"),
        Request::new("DELETE /servers/account/x?dry_run=true"),
        keyed("x/cast?dry_run=true", r#"{"Add": 5}"#),
    ] {
        let detail = problem(api.answer(&request), (400, "bad_request", "not_done"));
        assert!(detail.contains("'dry_run'"), "{detail}");
        assert!(lenient.send(&request).status < 300);
    }
    assert_eq!(api.ask("GET /servers/account/x").0, 404);
}

#[test]
fn every_key_can_be_given_in_the_query() {
    let (_runtime, _node, api) = solo(|it| it);
    let keys = [
        "-",
        ".",
        "..",
        "a b+c&d=?#%",
        "ann/cast",
        "cast",
        "ü\u{fffd}",
    ];
    for key in keys {
        let key = String::from_iter(key.bytes().map(|byte| format!("%{byte:02x}")));
        assert_eq!(api.call(&format!("-?key={key}"), r#"{"Add": 1}"#).1, 1);
        let cast = api.call(&format!("-/cast?key={key}"), r#"{"Add": 2}"#);
        assert_eq!(cast.0, 202);
        let follow = Request::new(&format!("GET /servers/account/-/changes?key={key}"));
        let mut stream = api.send(&follow);
        while !stream.piece().expect("an event").contains(r#""total":3"#) {}
    }
    assert_eq!(api.ask("GET /servers/account").1["keys"], json!(keys));
    assert_eq!(api.ask("DELETE /servers/account/-?key=.").0, 204);
    assert_eq!(api.ask("GET /servers/account/-?key=.").0, 404);
    // Elsewhere the parameter has no meaning, and `-` alone is a key.
    assert_eq!(api.ask("GET /servers/account/cast?key=.").0, 200);
    assert_eq!(api.ask("GET /servers/account/-").0, 200);
    for bad in ["%ff", "", "a&key=b"] {
        let read = api.ask(&format!("GET /servers/account/-?key={bad}"));
        problem(read, (400, "bad_request", "not_done"));
    }
}

#[test]
fn bodies_as_other_tools_send_them_equal_the_clean_one() {
    let (_runtime, _node, api) = solo(|it| it);
    let add = || Request::new("POST /servers/account/a");
    let utf16 = Vec::from_iter(
        "\u{feff}{\"Add\":10}"
            .encode_utf16()
            .flat_map(u16::to_le_bytes),
    );
    let vendor = add().json(r#"{"Add":10}"#);
    let requests = [
        add().json(r#"{"Add":10.0}"#),
        add().json(r#"{"Add":1e+1}"#),
        add().json(r#"{"Add":"10"}"#),
        add().json("\u{feff}{\r\n\t\"Add\" : [ 10 ]\r\n}\r\n"),
        add().bytes(&utf16),
        vendor.header("content-type", "application/vnd.bank+json; charset=UTF-8"),
    ];
    for (request, count) in requests.iter().zip(1..) {
        assert_eq!(api.answer(request), (200, json!(10 * count)), "{request:?}");
    }
    let places = api.answer(&Request::new("POST /places/account").json("[1001]"));
    assert_eq!(places, (200, json!([null])));
    for (body, status, words) in [
        (
            &br#"{"Take":{"amount":2.5}}"#[..],
            422,
            "`Take.amount`: expected an integer",
        ),
        (br#"{"Add":9007199254740993.0}"#, 422, "a string of digits"),
        (b"{\n\"Add\": 5,\n}", 400, "at line 3"),
        (b"{\"Add\": \"\xfc\"}", 400, "encode it as UTF-8"),
        (&utf16[2..], 400, "encode it as UTF-8"),
        (&utf16[..utf16.len() - 1], 400, "not valid UTF-16"),
    ] {
        let (got, details) = api.answer(&add().bytes(body));
        let detail = details["detail"].as_str().expect("a detail");
        assert!(got == status && detail.contains(words), "{details}");
    }
}

#[test]
fn an_event_source_is_told_to_reconnect_only_after_a_temporary_error() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk());
    let api = Api::open(&runtime, &node, |it| it);
    runtime.block_on(node.leave()).expect("it leaves");
    let plain = Request::new("GET /servers/account/a/changes");
    problem(api.answer(&plain), (503, "not_serving", "not_done"));
    let browser = plain.header("accept", "text/event-stream");
    let mut stream = api.send(&browser);
    let head = (stream.status, stream.header("content-type"));
    assert_eq!(head, (200, Some("text/event-stream")));
    let events = stream.text().expect("a body");
    assert!(events.starts_with("retry: 1000\nevent: problem\ndata: {"));
    assert!(events.contains("not_serving") && events.ends_with("}\n\n"));
    assert_eq!(api.send(&browser.without("authorization")).status, 401);
}

//! The routes for actors: calls, problem details, idempotency keys, listings and event streams.

use std::time::Duration;

use serde_json::{Value, json};
use statekeeper::Node;
use statekeeper::config::Config;
use statekeeper_harness::http::{Request, Response};
use statekeeper_harness::{wait_for, wait_until};

use super::{Api, Three, problem, solo, start_solo};
use crate::actors::steady;

fn total(total: i64) -> (u16, Value) {
    (200, json!({"total": total, "by_year": {}}))
}

/// Retries while the cluster is unavailable or the outcome is unknown, as a client does.
fn with_retries(api: &Api, request: &Request) -> (u16, Value) {
    wait_for("an answer", || {
        Some(api.answer(request)).filter(|(status, _)| *status < 503)
    })
}

pub(super) fn next_event(stream: &mut Response) -> String {
    wait_for("an event", || {
        let piece = stream.piece().expect("the stream goes on");
        (!piece.starts_with(':')).then(|| piece.trim_end().replace('\n', " "))
    })
}

#[test]
fn a_client_reads_calls_casts_and_deletes_with_the_names_of_the_rust_types() {
    let (_runtime, node, api) = solo(|it| it);
    let read = || api.ask("GET /servers/account/ann%2F%C3%A4");
    problem(read(), (404, "no_server", "not_done"));
    let refused = api.call("ann%2F%C3%A4", r#"{"Take": {"amount": 1}}"#);
    assert_eq!(refused, (200, json!({"Err": "too little"})));
    assert_eq!(
        api.ask("GET /counts/account"),
        (200, json!({"count": 0})),
        "neither creates it"
    );

    assert_eq!(api.call("ann%2F%C3%A4", r#"{"Add": [5]}"#), (200, json!(5)));
    assert_eq!(read(), total(5));
    let committed = |value| {
        api.ask(&format!(
            "GET /servers/account/ann%2F%C3%A4?committed={value}"
        ))
    };
    assert_eq!(committed("true"), total(5));
    assert_eq!(committed("perhaps").0, 400);
    assert_eq!(api.ask("GET /servers/account").1["keys"], json!(["ann/ä"]));
    assert_eq!(
        api.call("ann%2F%C3%A4/cast", r#"{"Note": [2026, 7]}"#).0,
        202
    );
    wait_until("the cast is done", || {
        read().1["by_year"] == json!({"$map": [[2026, 7]]})
    });

    assert_eq!(api.ask("DELETE /servers/account/ann%2F%C3%A4").0, 204);
    problem(
        api.ask("DELETE /servers/account/ann%2F%C3%A4"),
        (404, "no_server", "not_done"),
    );
    assert_eq!(node.vitals().calls[0].server_type, "account");
    let own = Request::new("GET /own")
        .without("authorization")
        .send(api.0);
    assert_eq!(own.and_then(|mut it| it.text()).expect("an answer"), "own");
}

#[test]
fn each_problem_has_its_status_and_says_whether_anything_has_changed() {
    let (_runtime, _node, api) = solo(|it| it);
    assert_eq!(api.call("a", r#"{"Add": 1}"#).0, 200);
    let too_large = format!("\"{}\"", "x".repeat(1 << 20));
    for (call, status, code, detail) in [
        ("{", 400, "bad_request", "line 1"),
        (r#"{"Add": [{"$bytes": 5}]}"#, 400, "bad_request", "base64"),
        (&"[".repeat(10_000), 400, "bad_request", "recursion"),
        (&too_large, 413, "too_large", "send less"),
        (r#"{"Sub": [1]}"#, 422, "bad_call", "expected one of `Add`"),
        (r#""Fail""#, 500, "failed", "no luck"),
        (r#""Crash""#, 500, "crashed", "on purpose"),
    ] {
        let reported = problem(api.call("a", call), (status, code, "not_done"));
        assert!(reported.contains(detail), "{reported}");
    }
    for (line, status, code) in [
        ("POST /servers/account/a", 415, "not_json"),
        ("GET /servers/account/%FF", 400, "bad_request"),
        ("GET /servers/account/a%0A", 400, "bad_request"),
        ("GET /servers/account/a%0A/changes", 400, "bad_request"),
        ("GET /servers/account?limit=0", 400, "bad_request"),
        ("GET /servers/account?limit=many", 400, "bad_request"),
        ("GET /servers/account?prefx=a", 400, "bad_request"),
        ("GET /counts/account?here=true", 400, "bad_request"),
        ("GET /servers/secret/a", 404, "no_type"),
        ("POST /nodes/solo/kill", 404, "no_switch"),
        ("GET /nothing", 404, "no_route"),
        ("PUT /servers/account/a", 405, "no_route"),
        ("PUT /readyz", 405, "no_route"),
    ] {
        problem(api.ask(line), (status, code, "not_done"));
    }
    assert_eq!(api.ask("GET /servers/account/a"), total(1));
    problem(
        api.call("b", r#"{"Note": [1, 1]}"#),
        (500, "answer_lost", "done"),
    );
}

#[test]
fn an_unknown_outcome_is_told_as_such() {
    let mut config = Config::new("solo");
    config.call_timeout = Duration::from_millis(50);
    let (runtime, node) = start_solo(Node::builder(config).no_disk());
    let api = Api::open(&runtime, &node, |it| it);
    let reported = problem(
        api.call("a", r#""Hang""#),
        (504, "unknown_outcome", "unknown"),
    );
    assert!(reported.contains("Idempotency-Key"), "{reported}");
}

#[test]
#[ignore = "slow"]
fn a_key_makes_a_request_count_once_on_whichever_node() {
    let three = Three::start(steady);
    let keyed = |line: &str, key: &str| Request::new(line).header("idempotency-key", key);
    let add = |key: &str| keyed("POST /servers/account/a", key).json(r#"{"Add": [5]}"#);
    for (api, key) in three.apis.iter().zip(["one", "\"one\"", "one"]) {
        assert_eq!(with_retries(api, &add(key)), (200, json!(5)));
    }
    three.runtime.block_on(three.cluster.kill(0));
    let [_, b, c] = &three.apis;
    assert_eq!(with_retries(b, &add("one")), (200, json!(5)));
    assert_eq!(with_retries(c, &add("two")), (200, json!(10)));

    let delete = keyed("DELETE /servers/account/a", "two");
    assert_eq!(with_retries(b, &delete).0, 204);
    assert_eq!(with_retries(c, &add("three")), (200, json!(5)));
    assert_eq!(with_retries(c, &delete).0, 204);
    assert_eq!(
        with_retries(b, &Request::new("GET /servers/account/a")),
        total(5)
    );
    problem(b.answer(&add("")), (400, "bad_request", "not_done"));
}

#[test]
fn lists_continue_page_by_page_on_any_node_and_places_name_owner_and_keepers() {
    let three = Three::start(steady);
    let [a, b, c] = &three.apis;
    for (api, key) in [(a, "x1"), (b, "x2"), (a, "x3"), (c, "y")] {
        let add = Request::new(&format!("POST /servers/account/{key}")).json(r#"{"Add": [0]}"#);
        assert_eq!(with_retries(api, &add).0, 200);
    }
    let get = |api, target: &str| with_retries(api, &Request::new(&format!("GET {target}"))).1;
    let first = get(a, "/servers/account?prefix=x&limit=2");
    assert_eq!(first, json!({"keys": ["x1", "x2"], "next": "x2"}));
    let second = get(c, "/servers/account?prefix=x&limit=1&after=x2");
    assert_eq!(second, json!({"keys": ["x3"], "next": null}));
    assert_eq!(get(b, "/counts/account?prefix=x")["count"], 3);
    assert_eq!(
        get(a, "/servers/account?here=true&after=x1")["keys"],
        json!(["x3"])
    );

    let (_, places) = with_retries(
        a,
        &Request::new("POST /places/account").json(r#"["y", "z"]"#),
    );
    assert_eq!(places[0]["owner"], three.cluster.node(2).name().as_str());
    assert_eq!(places[0]["keepers"].as_array().map(Vec::len), Some(1));
    assert_eq!(places[1], Value::Null);
}

#[test]
#[ignore = "slow"]
fn a_stream_has_each_new_state_whichever_node_is_lost_and_ends_when_its_own_leaves() {
    let three = Three::start(steady);
    let [a, b, c] = &three.apis;
    let add = |api, key| {
        let add = Request::new("POST /servers/account/a").json(r#"{"Add": [5]}"#);
        with_retries(api, &add.header("idempotency-key", key))
    };
    add(a, "1");
    let mut stream = c.send(&Request::new("GET /servers/account/a/changes"));
    assert_eq!(
        next_event(&mut stream),
        r#"event: state data: {"total":5,"by_year":{}}"#
    );
    three.runtime.block_on(three.cluster.kill(0));
    add(b, "2");
    assert_eq!(
        next_event(&mut stream),
        r#"event: state data: {"total":10,"by_year":{}}"#
    );
    with_retries(b, &Request::new("DELETE /servers/account/a"));
    assert_eq!(next_event(&mut stream), "event: absent data: null");
    three.runtime.block_on(three.cluster.node(2).leave()).ok();
    assert_eq!(next_event(&mut stream), "");
}

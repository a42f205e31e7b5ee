//! Tests what clients may do: public calls, read-only types, and the tokens with fewer rights.

use std::fs;

use serde::{Deserialize, Serialize};
use serde_json::json;
use statekeeper::erlang::{self, Term};
use statekeeper::http::Token;
use statekeeper::{Answer, CallFilter, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::http::{Request, write_token};

use super::{Account, Api, Call, problem, solo, start_solo};
use crate::actors::Res;

struct Purse;

#[derive(Serialize, Deserialize)]
enum PurseCall {
    Earn(u64, ReplyTo<u64>),
    Settle(u64, ReplyTo<u64>),
}

impl GenServer for Purse {
    const NAME: &'static str = "purse";
    const PUBLIC_CALLS: CallFilter<PurseCall> =
        CallFilter::only(|call| matches!(call, PurseCall::Earn(..=10, _)));
    type State = u64;
    type Call = PurseCall;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        (PurseCall::Earn(amount, to) | PurseCall::Settle(amount, to)): PurseCall,
        gold: &mut u64,
    ) -> Res<Answer> {
        *gold += amount;
        to.reply(gold)
    }
}

#[test]
fn a_call_that_is_not_public_is_refused_like_an_unknown_one_and_so_is_deletion() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Purse));
    let api = Api::open(&runtime, &node, |it| it.expose::<Purse>());
    let post = |path: &str, call| {
        api.answer(&Request::new(&format!("POST /servers/purse/{path}")).json(call))
    };
    assert_eq!(post("ann", r#"{"Earn": 5}"#), (200, json!(5)));

    let unknown = post("ann", r#"{"Steal": 5}"#);
    let detail = problem(unknown.clone(), (422, "bad_call", "not_done"));
    assert!(!detail.contains("Settle"), "{detail}");
    for call in [
        r#"{"Settle": 5}"#,
        r#"["settle", 5]"#,
        r#"{"Settle": "x"}"#,
        r#"{"Earn": 11}"#,
        "5",
    ] {
        assert_eq!(post("ann", call), unknown, "{call}");
        assert_eq!(post("ann/cast", call), unknown, "{call}");
    }
    problem(
        api.ask("DELETE /servers/purse/ann"),
        (403, "forbidden", "not_done"),
    );
    assert_eq!(api.ask("GET /servers/purse/ann"), (200, json!(5)));

    let purse = node.actor::<Purse>("ann");
    assert_eq!(
        runtime.block_on(purse.call(|to| PurseCall::Settle(2, to))),
        Ok(7)
    );
}

#[test]
fn erlang_can_make_only_the_public_calls_too() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Purse));
    let call = |name| {
        let call = Term::tuple([Term::atom(name), Term::Integer(5)]);
        format!(
            "{:?}",
            runtime.block_on(erlang::call(node.actor::<Purse>("ann"), call))
        )
    };
    assert_eq!(call("settle"), call("steal"));
    assert_eq!(call("earn"), format!("Ok({:?})", Term::Integer(5)));
}

#[test]
fn a_read_only_type_can_be_read_and_listed_but_not_changed() {
    let (runtime, node, api) = solo(|it| it.expose_read_only::<Account>());
    let account = node.actor::<Account>("ann");
    assert_eq!(runtime.block_on(account.call(|to| Call::Add(5, to))), Ok(5));
    for refused in [
        api.call("ann", r#"{"Add": 1}"#),
        api.call("ann/cast", r#"{"Add": 1}"#),
        api.ask("DELETE /servers/account/ann"),
    ] {
        problem(refused, (403, "forbidden", "not_done"));
    }
    assert_eq!(api.ask("GET /servers/account/ann").1["total"], 5);
    assert_eq!(api.ask("GET /servers/account").1["keys"], json!(["ann"]));
    assert_eq!(api.ask("GET /cluster").1["callable_types"], json!([]));
}

#[test]
fn the_read_only_token_reads_and_changes_nothing() {
    const SECRET: &str = "the-token-that-only-reads";
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    write_token(&file);
    fs::write(&file, SECRET).expect("a file");
    let (_runtime, _node, api) = solo(|http| http.read_token(Token::read(&file).expect("a token")));
    let reader = |line| Request::new(line).header("authorization", &format!("Bearer {SECRET}"));
    assert_eq!(api.call("ann", r#"{"Add": 5}"#).0, 200);
    assert_eq!(api.call("ann", r#""Fail""#).0, 500);
    for line in [
        "POST /servers/account/ann",
        "POST /servers/account/-?key=ann",
        "POST /servers/account/ann/cast",
        "DELETE /servers/account/ann",
        "POST /nodes/solo/kill",
    ] {
        let refused = api.answer(&reader(line).json(r#"{"Add": 1}"#));
        problem(refused, (403, "forbidden", "not_done"));
    }
    for request in [
        reader("POST /places/account").json(r#"["ann"]"#),
        reader("GET /cluster/activity"),
        reader("GET /cluster/state?type=account&key=ann"),
        reader("GET /cluster/top?by=calls"),
        reader("GET /cluster/actor?type=account&key=ann"),
    ] {
        assert_eq!(api.answer(&request).0, 200, "{request:?}");
    }
    assert_eq!(
        api.answer(&reader("GET /servers/account/ann")).1["total"],
        5
    );
}

#[test]
fn the_token_for_metrics_reads_only_metrics_and_health() {
    const SECRET: &str = "the-token-of-prometheus";
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    write_token(&file);
    fs::write(&file, SECRET).expect("a file");
    let (_runtime, _node, api) = solo(|it| it.metrics_token(Token::read(&file).expect("a token")));
    let with_it = |line| Request::new(line).header("authorization", &format!("Bearer {SECRET}"));
    for line in ["GET /metrics", "GET /healthz", "GET /readyz"] {
        assert_eq!(api.send(&with_it(line)).status, 200, "{line}");
    }
    for line in [
        "GET /",
        "GET /cluster",
        "GET /servers/account",
        "DELETE /servers/account/ann",
    ] {
        problem(api.answer(&with_it(line)), (403, "forbidden", "not_done"));
    }
    assert!(api.text("GET /metrics").contains("statekeeper_node_info"));
}

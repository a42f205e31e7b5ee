//! The routes of methods: arguments, refusals, errors, idempotency and limits. Also the helpers for
//! an application's own routes.

use std::future::{pending, ready};
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::Path;
use axum::http::HeaderValue;
use axum::routing::post;
use serde_json::json;
use statekeeper::config::Config;
use statekeeper::http::{IdempotencyKey, RefusalResponse};
use statekeeper::testing::{self, Cluster};
use statekeeper::{Answer, CallError, GenServer, ReplyTo};
use statekeeper_harness::WAIT_TIMEOUT;

use super::*;
use crate::actors::Res;

fn start() -> Site {
    Site::start(everything().authorize(any_user))
}

#[test]
fn a_method_takes_named_arguments_and_values_have_the_json_of_serde() {
    let site = start();
    for (line, reply) in [
        (
            r#"POST /wallet/a/deposit {"cents":500,"in_year":2030}"#,
            json!(500),
        ),
        (r#"POST /wallet/a/deposit {"cents":"20"}"#, json!(520)),
        (r#"POST /wallet/a/balance {"years":[2030]}"#, json!(500)),
        ("GET /wallet/a/balance", json!(520)),
        ("GET /wallet/a/balance?unit=Euros", json!(5)),
        ("GET /wallet/-/balance?unit=Euros&key=a", json!(5)),
        ("GET /wallet/a/events", json!({ "0": 20, "2030": 500 })),
        (
            "GET /wallet/a",
            json!({ "cents": 520, "by_year": { "0": 20, "2030": 500 } }),
        ),
        (
            r#"POST /wallet/a/echo {"texts":{"$bytes":"?"}}"#,
            json!({ "$bytes": "?" }),
        ),
        (
            "GET /wallet?prefix=a",
            json!({ "keys": ["a"], "next": null }),
        ),
        (r#"POST /door/d/build {"key":7}"#, json!(null)),
        // After any other key than `-`, the parameter `key` is an argument.
        ("GET /door/d/fits?key=7", json!(true)),
    ] {
        assert_eq!(site.ask(line), (200, reply), "{line}");
    }
    assert_eq!(site.ask("DELETE /wallet/a"), (204, json!(null)));
    problem(site.ask("GET /wallet/a"), (404, "no_server", "not_done"));
}

#[test]
fn a_bad_request_says_what_is_wrong_and_creates_nothing() {
    let site = start();
    for (line, status, code, text) in [
        ("POST /wallet/a/deposit {}", 422, "bad_call", "cents"),
        (
            r#"POST /wallet/a/deposit {"cents":-1}"#,
            422,
            "bad_call",
            "cents",
        ),
        ("POST /wallet/a/deposit [5]", 422, "bad_call", "by name"),
        ("POST /wallet/a/deposit {", 400, "bad_request", "not JSON"),
        ("POST /wallet/a/balance", 415, "not_json", "Content-Type"),
        ("GET /wallet/a/balance?unit=Yen", 422, "bad_call", "Euros"),
        ("GET /wallet/%0A/balance", 400, "bad_request", "control"),
        ("GET /wallet/%FF/balance", 400, "bad_request", "UTF-8"),
        ("GET /wallet/a/deposit?cents=1", 405, "no_route", "Allow"),
        ("POST /wallet/a/mint {}", 404, "no_route", "nothing"),
        ("POST /wallet/a/Deposit {}", 404, "no_route", "nothing"),
        ("POST /account/a/add {}", 404, "no_route", "nothing"),
        ("GET /door/a", 404, "no_route", "nothing"),
        ("GET /door", 404, "no_route", "nothing"),
        ("DELETE /door/a", 404, "no_route", "nothing"),
        ("GET /door/a/-/changes", 404, "no_route", "nothing"),
        ("GET /door/a/-/history", 404, "no_route", "nothing"),
    ] {
        let detail = problem(site.ask(line), (status, code, "not_done"));
        assert!(detail.contains(text), "{line}: {detail}");
    }
    assert_eq!(site.wallets(), [""; 0]);
    let allowed = |line| {
        site.send(&request(None, line))
            .header("allow")
            .map(str::to_owned)
    };
    assert_eq!(
        allowed("PUT /wallet/a/balance").as_deref(),
        Some("GET, HEAD, POST")
    );
    assert_eq!(
        allowed("POST /wallet/a").as_deref(),
        Some("GET, HEAD, DELETE")
    );
}

#[test]
fn a_refusal_is_a_typed_body_whose_type_chooses_the_status() {
    let site = start();
    site.ask(r#"POST /wallet/a/deposit {"cents":5}"#);
    site.ask(r#"POST /door/d/build {"key":7}"#);
    for (line, status, refusal) in [
        (
            r#"POST /wallet/a/withdraw {"cents":7}"#,
            402,
            json!({ "TooPoor": { "missing": 2 } }),
        ),
        (
            r#"POST /wallet/a/withdraw {"cents":1,"withStatus":404}"#,
            404,
            json!({ "Status": 404 }),
        ),
        (
            r#"POST /wallet/a/withdraw {"cents":1,"withStatus":200}"#,
            409,
            json!({ "Status": 200 }),
        ),
        (
            r#"POST /wallet/a/withdraw {"cents":1,"withStatus":503}"#,
            409,
            json!({ "Status": 503 }),
        ),
        ("GET /door/none/fits?key=1", 409, json!("Missing")),
        ("GET /door/d/fits?key=0", 409, json!("Jammed")),
        (r#"POST /door/d/build {"key":8}"#, 409, json!("Exists")),
        (
            r#"POST /account/a/take {"amount":1}"#,
            409,
            json!("too little"),
        ),
    ] {
        let answer = site.ask(line);
        assert_eq!(answer.1["refusal"], refusal, "{line}");
        problem(answer, (status, "refused", "not_done"));
    }
    assert_eq!(
        site.ask(r#"POST /wallet/a/withdraw {"cents":1}"#),
        (200, json!(4))
    );
}

/// Counts wrong passwords, and so replies with an `Err` that it does not roll back.
struct Lock;

#[derive(Serialize, Deserialize)]
enum LockCall {
    TryOpen { to: ReplyTo<Result<(), u8>> },
}

impl GenServer for Lock {
    const NAME: &'static str = "a lock";
    type State = u8;
    type Call = LockCall;

    async fn init(&self, _: &Context<Self>) -> Res<u8> {
        Ok(0)
    }

    async fn handle_call(&self, _: &Context<Self>, call: LockCall, tries: &mut u8) -> Res<Answer> {
        let LockCall::TryOpen { to } = call;
        *tries += 1;
        to.reply(&Err(*tries))
    }
}

impl HasInterface for Lock {
    fn interface() -> Interface {
        Interface::new("").method(PublicMethod::<()>::write("try_open").refusal::<u8>(|_| 403))
    }
}

#[test]
fn an_err_that_keeps_its_changes_has_the_outcome_done() {
    let api = TypedApi::new("/actors").expose::<Lock>().allow_all();
    assert!(api.openapi()["paths"]["/actors/a%20lock/{key}/try_open"].is_object());
    let site = Site::with(
        Node::builder("solo").no_disk().register(Lock),
        api,
        |_, it| it,
    );
    for tries in 1..=2 {
        let answer = site.ask("POST /a%20lock/a/try_open {}");
        assert_eq!(answer.1["refusal"], tries);
        problem(answer, (403, "refused", "done"));
    }
}

#[test]
fn users_see_neither_errors_nor_panics_nor_the_names_of_nodes() {
    let site = start();
    for (panics, code) in [(false, "failed"), (true, "crashed")] {
        let answer = site.ask(&format!(r#"POST /wallet/a/fail {{"panics":{panics}}}"#));
        let detail = problem(answer, (500, code, "not_done"));
        assert!(
            !detail.contains("secret") && detail.contains("log"),
            "{detail}"
        );
    }
    site.runtime.block_on(site.node.leave()).expect("it leaves");
    let refused = || site.send(&request(Some("ann"), "GET /wallet/a/balance"));
    statekeeper_harness::wait_until("the wait has grown with the outage", || {
        let wait = refused().header("retry-after").map(str::parse::<u8>);
        wait.is_some_and(|wait| wait.is_ok_and(|seconds| (2..=15).contains(&seconds)))
    });
    let mut response = refused();
    let answer = (response.status, response.json().expect("a body"));
    let detail = problem(answer, (503, "not_serving", "not_done"));
    assert_eq!(
        detail,
        "this try was not executed; try again, and keep any Idempotency-Key"
    );
}

#[derive(Default, Serialize, Deserialize)]
struct BrokenGauge;

#[statekeeper::actor(name = "gauge")]
impl BrokenGauge {
    #[public]
    fn level(&self) -> Result<u8, BoxError> {
        Err("it is broken".into())
    }
}

#[test]
fn only_a_failure_that_is_remembered_under_its_key_advises_a_new_one() {
    let api = everything().expose::<BrokenGauge>().authorize(any_user);
    let builder = Node::builder("solo")
        .no_disk()
        .register(BrokenGauge::actor());
    let site = Site::with(builder, api, |_, router| router);
    let advises = |request: Request| {
        problem(site.answer(&request), (500, "failed", "not_done")).contains("new Idempotency-Key")
    };
    assert!(advises(with_key("ann", "POST /gauge/a/level {}")));
    assert!(!advises(with_key("ann", "GET /gauge/a/level")));
    assert!(!advises(request(Some("ann"), "POST /gauge/a/level {}")));
}

fn with_key(user: &str, line: &str) -> Request {
    request(Some(user), line).header("idempotency-key", "7")
}

#[test]
fn a_retry_runs_once_through_any_node_and_never_gets_the_reply_of_another_user() -> Res {
    let runtime = Runtime::new()?;
    let builder = |config: Config| register(crate::actors::steady(config));
    let cluster = runtime.block_on(Cluster::start(2, builder))?;
    let addrs = [0, 1].map(|at| {
        let service = everything().authorize(any_user).service(&cluster.node(at));
        serve(&runtime, Router::new().nest_service("/actors", service))
    });
    let deposit = r#"POST /wallet/joint/deposit {"cents":5}"#;
    for (at, user, line, status, reply) in [
        (0, "ann", deposit, 200, json!(5)),
        (1, "ann", deposit, 200, json!(5)),
        (1, "bob", deposit, 200, json!(10)),
        (0, "bob", deposit, 200, json!(10)),
        (1, "cat", "POST /wallet/joint/caller {}", 200, json!("cat")),
        (0, "dan", "POST /wallet/joint/caller {}", 200, json!("dan")),
        // A read by `GET` has no id.
        (0, "ann", "GET /wallet/joint/balance", 200, json!(10)),
        (0, "ann", "DELETE /wallet/joint", 204, json!(null)),
        (1, "ann", "DELETE /wallet/joint", 204, json!(null)),
    ] {
        let mut response = with_key(user, line).send(addrs[at])?;
        assert_eq!(
            (response.status, response.json()?),
            (status, reply),
            "{user}: {line}"
        );
    }
    assert_eq!(
        with_key("bob", "DELETE /wallet/joint")
            .send(addrs[0])?
            .status,
        404
    );
    Ok(())
}

#[test]
fn a_user_cannot_guess_the_id_of_a_call_of_the_application() {
    let site = start();
    let own = site
        .node
        .actor::<Wallet>("a")
        .deposit(5, 0)
        .with_id(("order", "7"));
    assert_eq!(site.runtime.block_on(own.into_future()), Ok(5));
    let guess = with_key("order", r#"POST /wallet/a/deposit {"cents":1}"#);
    assert_eq!(site.answer(&guess), (200, json!(6)));
}

#[test]
fn a_reused_key_executes_nothing() {
    let first = with_key("ann", r#"POST /wallet/a/deposit {"cents":5}"#);
    let other = with_key("ann", r#"POST /wallet/a/deposit {"cents":6}"#);
    let site = start();
    site.send(&first);
    problem(site.answer(&other), (422, "key_reused", "not_done"));
    let read = with_key("ann", "POST /wallet/a/events {}");
    problem(site.answer(&read), (422, "key_reused", "not_done"));

    let strict = Site::start(everything().allow_all().refuse_reused_keys());
    strict.send(&first);
    problem(strict.answer(&other), (422, "key_reused", "not_done"));
    assert_eq!([site.cents("a"), strict.cents("a")], [Some(5); 2]);
}

/// Calls the wallet `a` until it has evicted all its present replies. The oldest goes first.
fn evict_replies(site: &Site) {
    let has_reply = |id: u32| {
        let call = site.node.actor::<Wallet>("a").deposit(0, 0).with_id(id);
        site.runtime.block_on(call.into_future()).is_ok()
    };
    assert!((0..15_000).any(|id| has_reply(id) && !has_reply(0)));
}

#[test]
fn a_late_retry_learns_that_its_call_was_executed() {
    let (site, line) = (start(), r#"POST /wallet/a/deposit {"cents":1}"#);
    for user in 0..200 {
        site.send(&with_key(&user.to_string(), line));
    }
    evict_replies(&site);
    let detail = problem(
        site.answer(&with_key("0", line)),
        (500, "answer_lost", "done"),
    );
    assert!(detail.contains("do not repeat"), "{detail}");
    assert_eq!(site.cents("a"), Some(200));
}

#[test]
fn a_retry_finds_its_small_reply_after_many_calls_of_others_and_a_failover() -> Res {
    let runtime = Runtime::new()?;
    let builder = |config: Config| register(crate::actors::steady(config));
    let cluster = runtime.block_on(Cluster::start(3, builder))?;
    // The first node becomes the owner, so the second one forwards the calls.
    let wallet = cluster.node(0).actor::<Wallet>("joint");
    runtime.block_on(wallet.deposit(0, 0).into_future())?;
    let service = everything().authorize(any_user).service(&cluster.node(1));
    let addr = serve(&runtime, Router::new().nest_service("/actors", service));
    let deposit = |user: u64| -> Res<Value> {
        let line = r#"POST /wallet/joint/deposit {"cents":1}"#;
        Ok(with_key(&user.to_string(), line).send(addr)?.json()?)
    };
    for user in 1..=120 {
        assert_eq!(deposit(user)?, json!(user));
    }
    assert_eq!(deposit(1)?, json!(1));
    runtime.block_on(cluster.kill(0));
    runtime.block_on(cluster.ready())?;
    assert_eq!(deposit(121)?, json!(121));
    assert_eq!(deposit(1)?, json!(1));
    Ok(())
}

#[test]
fn a_durable_type_needs_a_disk() {
    let api = || {
        TypedApi::new("/actors")
            .expose_durable::<Wallet>()
            .allow_all()
    };
    let deposit = r#"POST /wallet/a/deposit {"cents":5}"#;
    problem(Site::start(api()).ask(deposit), (500, "failed", "not_done"));
    let site = Site::with(testing::solo(), api(), |_, it| it);
    assert_eq!(site.ask(deposit), (200, json!(5)));
}

#[test]
fn only_granted_requests_count_against_the_rate_limit() {
    let site = Site::start(everything().authorize(any_user).rate_max(1));
    for _ in 0..5 {
        assert_eq!(site.answer(&request(None, "GET /wallet/a/balance")).0, 401);
    }
    let large = format!(
        r#"POST /wallet/a/echo {{"texts":"{}"}}"#,
        "x".repeat(1 << 20)
    );
    problem(site.ask(&large), (413, "too_large", "not_done"));
    let answers = (0..1_000).map(|_| site.ask("GET /wallet/a/balance"));
    let refused = answers.into_iter().find(|it| it.0 != 200);
    problem(refused.expect("a limit"), (429, "too_fast", "not_done"));
}

#[test]
fn an_own_route_returns_a_call_error_and_extracts_the_idempotency_key() {
    async fn tip(node: &Node, user: &str, key: IdempotencyKey) -> Result<String, CallError> {
        let wallet = node.actor::<Wallet>("jar").with_id(key.id(user));
        match user {
            "mallory" => wallet.fail(false).await.map(|()| String::new()),
            _ => Ok(wallet.deposit(1, 0).await?.to_string()),
        }
    }
    let site = Site::with(
        Node::builder("solo").no_disk(),
        everything(),
        |node, router| {
            let tip = async move |Path(user): Path<String>, key| tip(&node, &user, key).await;
            let router = router.route("/tip/nobody", post(async || Denial::Unauthenticated));
            router.route("/tip/{user}", post(tip))
        },
    );
    let tip = |user: &str, key: Option<&str>| {
        let request = Request::new(&format!("POST /tip/{user}"));
        site.answer(
            &key.into_iter()
                .fold(request, |it, key| it.header("idempotency-key", key)),
        )
    };
    for (user, key, cents) in [
        ("ann", Some("7"), 1),
        ("ann", Some("7"), 1),
        ("bob", Some("7"), 2),
        ("ann", None, 3),
        ("ann", None, 4),
    ] {
        assert_eq!(tip(user, key), (200, json!(cents)));
    }
    problem(tip("nobody", None), (401, "unauthenticated", "not_done"));
    problem(tip("ann", Some("")), (400, "bad_request", "not_done"));
    let detail = problem(tip("mallory", None), (500, "failed", "not_done"));
    assert!(!detail.contains("secret"), "{detail}");
}

#[test]
fn an_own_route_returns_a_refusal_as_the_typed_api_does() {
    async fn pay(node: &Node) -> axum::response::Result<String> {
        let reply = node.actor::<Wallet>("a").withdraw(7, None).await?;
        Ok(reply.map_err(RefusalResponse)?.to_string())
    }
    let api = everything().allow_all();
    let site = Site::with(Node::builder("solo").no_disk(), api, |node, router| {
        router.route("/pay", post(async move || pay(&node).await))
    });
    let own = site.answer(&Request::new("POST /pay"));
    assert_eq!(own, site.ask(r#"POST /wallet/a/withdraw {"cents":7}"#));
    problem(own, (402, "refused", "not_done"));
}

#[test]
fn an_anonymous_retry_has_an_unknown_outcome_also_after_its_reply_is_evicted() {
    let site = Site::start(everything().authorize(async |_| Ok(Grant::anonymous())));
    let ask = |line, key: &str| site.answer(&request(None, line).header("idempotency-key", key));
    let deposit = r#"POST /wallet/a/deposit {"cents":5}"#;
    let fail = r#"POST /wallet/a/fail {"panics":false}"#;
    let both = || [ask(deposit, "1"), ask(fail, "2")];
    assert_eq!(both().map(|(status, _)| status), [200, 500]);
    let early = both();
    evict_replies(&site);
    for answer in early.into_iter().chain(both()) {
        let detail = problem(answer, (422, "key_reused", "unknown"));
        assert!(!detail.contains("new"), "{detail}");
    }
    assert_eq!(site.cents("a"), Some(5));
}

#[test]
fn head_has_the_status_and_the_headers_of_get() {
    let site = start();
    site.ask(r#"POST /wallet/a/deposit {"cents":500}"#);
    for (path, status) in [
        ("/wallet/a/balance?unit=Euros", 200),
        ("/wallet/a", 200),
        ("/wallet", 200),
        ("/wallet/b", 404),
    ] {
        let [get, head] =
            ["GET", "HEAD"].map(|verb| site.send(&request(Some("ann"), &format!("{verb} {path}"))));
        assert_eq!(head.status, status, "{path}");
        assert_eq!(head.header("content-length"), get.header("content-length"));
    }
    assert_eq!(site.ask("HEAD /wallet/a/deposit?cents=1").0, 405);
}

#[tokio::test]
async fn head_holds_no_stream_even_if_the_web_server_keeps_the_body() -> Res {
    let node = register(Node::builder("solo").no_disk())
        .solo()
        .no_disk()
        .start()
        .await?;
    let presence = Arc::new(());
    let weak = Arc::downgrade(&presence);
    let api = everything().authorize(move |_| {
        let held = weak.upgrade();
        ready(Ok(Grant::to("ann").while_open(async move {
            pending::<()>().await;
            drop(held);
        })))
    });
    let mut service = api.service(&node);
    for path in [
        "/wallet/a/balance",
        "/wallet/a/-/changes",
        "/wallet/a/-/events",
    ] {
        let head = axum::http::Request::head(path).header("accept", "text/event-stream");
        let response =
            tower_service::Service::call(&mut service, head.body(Body::empty())?).await?;
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        assert_eq!(Arc::strong_count(&presence), 1, "{path}");
        let body = to_bytes(Body::new(response.into_body()), usize::MAX);
        tokio::time::timeout(WAIT_TIMEOUT, body).await??;
    }
    Ok(())
}

#[test]
fn an_empty_body_has_no_arguments_and_needs_a_content_type_with_a_preflight() {
    let site = start();
    let empty = request(Some("ann"), "POST /wallet/a/balance");
    assert_eq!(site.answer(&empty).0, 415);
    for (content_type, status) in [
        ("application/json", 200),
        ("application/merge-patch+json", 200),
        ("application/Expect-CT-Report+json; charset=utf-8", 415),
        ("text/plain", 415),
    ] {
        let typed = empty.clone().header("content-type", content_type);
        assert_eq!(site.answer(&typed).0, status, "{content_type}");
    }
    let deposit = request(Some("ann"), "POST /wallet/a/deposit").json("");
    problem(site.answer(&deposit), (422, "bad_call", "not_done"));
}

#[test]
fn each_401_has_the_challenge_that_the_application_has_set() {
    let cookie = everything().challenge(HeaderValue::from_static("Cookie"));
    for (api, challenge) in [(everything(), "Bearer"), (cookie, "Cookie")] {
        let site = Site::start(api.authorize(any_user));
        let refused = r#"POST /wallet/a/withdraw {"cents":1,"withStatus":401}"#;
        for (user, line, expected) in [
            (None, "GET /wallet/a/balance", Some(challenge)),
            (Some("ann"), refused, Some(challenge)),
            (Some("ann"), "GET /wallet/a/balance", None),
        ] {
            let response = site.send(&request(user, line));
            assert_eq!(response.header("www-authenticate"), expected, "{line}");
        }
    }
}

//! Authorization: each operation as its owner, as another user and as nobody.

use std::sync::mpsc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method};
use serde_json::json;
use statekeeper::config::Config;
use statekeeper::http::{Action, MethodOf};
use statekeeper_harness::http::TOKEN;
use statekeeper_harness::wait_until;
use tower_http::cors::CorsLayer;

use super::super::Api;
use super::*;

/// Lets each user reach only the actors under their own name.
async fn only_own(access: Access) -> Result<Grant, Denial> {
    let user = user_of(&access)?;
    match access.action() {
        Action::List(prefix) if *prefix == user => Ok(Grant::to(user)),
        _ if access.key() == Some(&user) => Ok(Grant::to(user)),
        _ => Err(Denial::Forbidden),
    }
}

/// Each operation on one actor: its HTTP method, what follows the key, its action, and its status.
/// The deletion comes last.
const OPERATIONS: [(&str, &str, Action, u16); 9] = [
    ("POST", "/deposit", Action::Write("deposit"), 200),
    ("POST", "/balance", Action::Read("balance"), 200),
    ("GET", "/balance", Action::Read("balance"), 200),
    ("GET", "/events", Action::Read("events"), 200),
    ("GET", "", Action::State, 200),
    ("GET", "/-/changes", Action::Changes, 200),
    ("GET", "/-/events", Action::Events, 200),
    ("GET", "/-/history", Action::Events, 200),
    ("DELETE", "", Action::Delete, 204),
];

/// A request line for an operation. `actor` has `{}` where that follows the key.
fn line(verb: &str, actor: &str, tail: &str) -> String {
    let body = if tail == "/deposit" {
        r#"{"cents":5}"#
    } else {
        "{}"
    };
    format!("{verb} {} {body}", actor.replace("{}", tail))
}

#[test]
fn each_operation_is_allowed_only_to_the_owner_however_the_key_is_spelt() {
    // By default, a second key in the query would be refused before it could do harm.
    let site = Site::start(everything().lenient().authorize(only_own));
    for (owner, actor) in [
        ("ann", "/wallet/ann{}"),
        ("ann", "/%77allet/%61n%6E{}"),
        ("ann", "/wallet/-{}?key=ann"),
        ("ann", "/wallet/%2D{}?k%65y=%61nn"),
        ("ann", "/wallet/ann{}?key=bob"),
        ("Ann", "/wallet/Ann{}"),
        ("-", "/wallet/-{}"),
        ("..", "/wallet/..{}"),
        ("bob/../ann", "/wallet/bob%2F..%2Fann{}"),
        ("bob/../ann", "/wallet/-{}?key=bob/../ann"),
        ("%62ob", "/wallet/%2562ob{}"),
        ("bob;ann", "/wallet/bob;ann{}"),
        ("bob ann", "/wallet/-{}?key=bob+ann"),
        ("bob+ann", "/wallet/bob+ann{}"),
    ] {
        for (verb, tail, _, status) in OPERATIONS {
            let (line, before) = (line(verb, actor, tail), site.cents(owner));
            let as_user = |user| site.answer(&request(user, &line));
            problem(as_user(None), (401, "unauthenticated", "not_done"));
            problem(as_user(Some("bob")), (403, "forbidden", "not_done"));
            assert_eq!(site.cents(owner), before, "{line}");
            assert_eq!(
                site.send(&request(Some(owner), &line)).status,
                status,
                "{line}"
            );
            assert_eq!(site.cents(owner), (verb != "DELETE").then_some(5), "{line}");
        }
    }
    assert_eq!(site.cents("bob"), None);
    site.ask(r#"POST /wallet/ann/deposit {"cents":5}"#);
    for (user, query, status) in [
        (Some("ann"), "?prefix=ann", 200),
        (Some("ann"), "?prefix=%61nn&after=a", 200),
        (Some("bob"), "?prefix=ann", 403),
        (Some("bob"), "", 403),
        (Some("bob"), "?prefix=bob&prefix=ann", 400),
        (Some("bob"), "?prefix=bob&key=ann", 400),
        (Some("ann"), "?prefix=ann&here=true", 400),
        (None, "?prefix=ann", 401),
    ] {
        let (actual, body) = site.answer(&request(user, &format!("GET /wallet{query}")));
        assert_eq!(
            (actual, body["keys"] == json!(["ann"])),
            (status, status == 200),
            "{query}"
        );
    }
}

#[test]
fn no_path_leads_from_the_key_of_one_user_to_the_actor_of_another() {
    let site = Site::start(everything().authorize(only_own));
    site.ask(r#"POST /wallet/ann/deposit {"cents":5}"#);
    for actor in [
        "/wallet/bob/../ann{}",
        "/wallet/bob/%2E%2E/ann{}",
        "/wallet/bob/-/../../ann{}",
        "/wallet/bob%2F..%2Fann{}",
        "/wallet/bob%00ann{}",
        "/wallet/bob/ann{}",
        "/wallet//ann{}",
        "//wallet/ann{}",
        "/wallet/./ann{}",
        "/wallet/ann/.{}",
        "/wallet%2Fann{}",
        "/Wallet/ann{}",
        "/wallet/-{}?key=bob&key=ann",
        "/wallet/-{}?key=ann&key=bob",
        "/wallet/-{}?key=bob%FF",
        "/wallet/-{}?key=",
    ] {
        for (verb, tail, ..) in OPERATIONS {
            let line = line(verb, actor, tail);
            let status = site.send(&request(Some("bob"), &line)).status;
            assert!([400, 403, 404, 405].contains(&status), "{line}: {status}");
        }
    }
    assert_eq!(
        (site.cents("ann"), site.wallets()),
        (Some(5), vec!["ann".to_owned()])
    );
}

#[test]
fn the_function_sees_the_type_the_key_and_the_action() {
    let (sender, seen) = mpsc::channel();
    let site = Site::start(everything().authorize(move |access: Access| {
        let key = access.key().map(str::to_owned);
        let sent = sender.send((access.actor_type(), key, access.action().clone()));
        async move { Err(sent.map_or(Denial::Forbidden, |()| Denial::Unavailable)) }
    }));
    for (verb, tail, action, _) in OPERATIONS {
        problem(
            site.ask(&line(verb, "/wallet/a%2Fb{}", tail)),
            (503, "overloaded", "not_done"),
        );
        assert_eq!(
            seen.try_recv(),
            Ok(("wallet", Some("a/b".to_owned()), action))
        );
    }
    site.ask("GET /wallet?prefix=a%2F");
    assert_eq!(
        seen.try_recv(),
        Ok(("wallet", None, Action::List("a/".to_owned())))
    );
}

#[test]
fn nothing_is_allowed_by_default_and_no_route_of_the_operator_exists() {
    let closed = Site::start(everything());
    for (verb, tail, ..) in OPERATIONS {
        let request = request(Some("ann"), &line(verb, "/wallet/ann{}", tail));
        let request = request.header("authorization", &format!("Bearer {TOKEN}"));
        let detail = problem(closed.answer(&request), (403, "forbidden", "not_done"));
        assert!(detail.contains("TypedApi::authorize"), "{detail}");
    }
    assert_eq!(closed.ask("GET /wallet").0, 403);

    let open = Site::start(everything().allow_all());
    for line in [
        "GET ",
        "GET /",
        "GET /metrics",
        "GET /healthz",
        "GET /cluster",
        "GET /openapi.json",
        "GET /servers/wallet",
        "GET /counts/wallet",
        "GET /../statekeeper/",
        r#"POST /servers/wallet/ann "mint""#,
        r#"POST /wallet/ann/cast "mint""#,
        r#"POST /places/wallet ["ann"]"#,
    ] {
        assert_eq!(open.ask(line).0, 404, "{line}");
    }
}

#[test]
fn a_denial_activates_nothing_and_does_not_reveal_whether_the_actor_exists() {
    let mut config = Config::from("solo");
    config.idle = Duration::from_millis(100);
    let api = everything().authorize(only_own);
    let site = Site::with(Node::builder(config).no_disk(), api, |_, it| it);
    site.ask(r#"POST /wallet/ann/deposit {"cents":5}"#);
    let is_passivated = || {
        let place = site.runtime.block_on(site.node.whereis::<Wallet>("ann"));
        place.expect("a place").is_some_and(|it| it.node.is_none())
    };
    wait_until("it is passivated", is_passivated);
    site.node.count_calls();
    let calls = || {
        let vitals = site.node.vitals();
        vitals.calls.iter().map(|it| it.calls).sum::<u64>()
    };
    for (verb, tail, ..) in OPERATIONS {
        for user in [None, Some("bob")] {
            let [existing, absent] = ["/wallet/ann{}", "/wallet/cat{}"]
                .map(|actor| site.answer(&request(user, &line(verb, actor, tail))));
            assert_eq!(existing, absent);
        }
    }
    assert_eq!((calls(), is_passivated()), (0, true));
    assert_eq!(site.cents("cat"), None);
    assert_eq!(calls(), 1, "a granted request would have been counted");
}

#[test]
fn only_the_function_names_the_caller() {
    let site = Site::start(everything().lenient().authorize(async |access: Access| {
        Ok(user_of(&access).map_or(Grant::anonymous(), Grant::to))
    }));
    for line in [
        "GET /wallet/a/caller?caller=root",
        r#"POST /wallet/a/caller {"caller":"root","cx":{"caller":"root"}}"#,
    ] {
        assert_eq!(site.ask(line), (200, json!("ann")));
        assert_eq!(site.answer(&request(None, line)), (200, json!(null)));
    }
}

#[test]
fn an_anonymous_call_or_deletion_runs_once_and_gets_no_stored_reply() {
    let site = Site::start(everything().authorize(async |_| Ok(Grant::anonymous())));
    let deposit = request(None, r#"POST /wallet/a/deposit {"cents":5}"#);
    let with_key = |key| site.answer(&deposit.clone().header("idempotency-key", key));
    assert_eq!(with_key("7"), (200, json!(5)));
    problem(with_key("7"), (422, "key_reused", "unknown"));
    assert_eq!(with_key("8"), (200, json!(10)));
    let delete = request(None, "DELETE /wallet/a").header("idempotency-key", "7");
    assert_eq!(site.send(&delete).status, 204);
    assert_eq!(with_key("9"), (200, json!(5)));
    problem(site.answer(&delete), (422, "key_reused", "unknown"));
    assert_eq!(with_key("10"), (200, json!(10)));
}

#[test]
fn another_site_can_change_nothing_unless_a_cors_layer_admits_it() {
    const FRIEND: &str = "https://friend.example";
    let cors = CorsLayer::new()
        .allow_origin([HeaderValue::from_static(FRIEND)])
        .allow_methods([Method::GET, Method::POST, Method::DELETE])
        .allow_headers([CONTENT_TYPE])
        .allow_credentials(true);
    let api = everything().authorize(only_own);
    let site = Site::with(Node::builder("solo").no_disk(), api, |_, it| it.layer(cors));
    let deposit = request(Some("ann"), r#"POST /wallet/ann/deposit {"cents":5}"#);
    // A browser sends these with the user's cookies, and without asking first.
    let foreign = deposit.clone().header("origin", "https://foe.example");
    for kind in [
        "text/plain; application/json",
        "application/x-www-form-urlencoded",
    ] {
        assert_eq!(
            site.send(&foreign.clone().header("content-type", kind))
                .status,
            415
        );
    }
    assert_eq!(site.send(&foreign.without("content-type")).status, 415);
    assert_eq!(site.cents("ann"), None);

    for (origin, admitted) in [(FRIEND, Some(FRIEND)), ("https://foe.example", None)] {
        let preflight = request(None, "OPTIONS /wallet/ann/deposit").header("origin", origin);
        let response = site.send(&preflight.header("access-control-request-method", "POST"));
        assert_eq!(response.header("access-control-allow-origin"), admitted);
    }
    let response = site.send(&deposit.header("origin", FRIEND));
    assert_eq!(response.header("access-control-allow-origin"), Some(FRIEND));
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert_eq!(site.cents("ann"), Some(5));
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Card {
    cents: u64,
}

/// Has no schema, since only a backend sends it.
#[derive(Serialize, Deserialize)]
struct Payment(u64);

#[statekeeper::actor(name = "card", openapi)]
impl Card {
    #[public(backend)]
    fn top_up(&mut self, payment: Payment) -> u64 {
        self.cents += payment.0;
        self.cents
    }

    /// Has the name of a method of the wallet.
    #[public]
    fn balance(&self) -> u64 {
        self.cents
    }

    #[public]
    #[serde(rename = "clear")]
    fn pay_out(&mut self) -> u64 {
        std::mem::take(&mut self.cents)
    }

    #[public]
    async fn audit(&self, cx: &Context<Self>) -> Result<(), BoxError> {
        Ok(cx.actor::<Wallet>(cx.key()).mint().await?)
    }
}

fn site_with_cards(api: TypedApi) -> Site {
    let builder = Node::builder("solo").no_disk().register(Card::actor());
    Site::with(builder, api.expose::<Card>(), |_, router| router)
}

#[test]
fn a_backend_method_needs_the_token_and_has_no_route_for_users() {
    let site = site_with_cards(everything().authorize(any_user));
    let as_user = site.ask(r#"POST /card/ann/top_up {"payment":7}"#);
    problem(as_user, (404, "no_route", "not_done"));

    let backend = Api::open(&site.runtime, &site.node, |http| http.expose::<Card>());
    let top_up = Request::new("POST /servers/card/ann").json(r#"{"top_up":{"payment":5}}"#);
    assert_eq!(backend.send(&top_up).status, 200);
    assert_eq!(site.ask("GET /card/ann/balance"), (200, json!(5)));

    let document = TypedApi::new("").expose::<Card>().openapi().to_string();
    assert!(document.contains("/balance") && !document.contains("top_up"));
}

type CardMethod = MethodOf<Card>;

async fn by_method(access: Access) -> Result<Grant, Denial> {
    let user = user_of(&access)?;
    let is_allowed = match access.method_of::<Card>() {
        Some(CardMethod::Balance | CardMethod::Audit) => true,
        Some(CardMethod::PayOut) => access.key() == Some(&user),
        None => false,
    };
    is_allowed.then(|| Grant::to(user)).ok_or(Denial::Forbidden)
}

#[test]
fn an_authorization_names_the_methods_of_one_type_by_an_enum() {
    let site = site_with_cards(everything().expose_state::<Card>().authorize(by_method));
    for (line, status) in [
        ("GET /card/bob/balance", 200),
        ("POST /card/bob/balance {}", 200),
        ("GET /wallet/bob/balance", 403),
        ("POST /card/ann/clear {}", 200),
        ("POST /card/bob/clear {}", 403),
        ("GET /card/ann", 403),
        ("POST /card/ann/audit {}", 500),
    ] {
        assert_eq!(site.ask(line).0, status, "{line}");
    }
    assert_eq!(site.cents("ann"), None, "a granted read cannot write");
}

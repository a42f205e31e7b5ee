//! Many streams on one connection, and the reads that users share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::http::Method;
use serde_json::json;

use super::*;
use crate::actors::steady;

/// An event of one subscription.
#[derive(Debug)]
struct SharedEvent {
    name: String,
    id: String,
    data: Value,
}

/// An open request, and the events of each subscription that a test has not taken yet.
struct Subscriptions {
    response: Response,
    received: BTreeMap<usize, Vec<SharedEvent>>,
}

impl Subscriptions {
    fn open(addr: SocketAddr, user: &str, wanted: Value) -> Self {
        let request = request(Some(user), &format!("POST /-/subscriptions {wanted}"));
        let response = request.send(addr).expect("a response");
        assert_eq!(response.status, 200);
        let received = BTreeMap::new();
        Self { response, received }
    }

    fn next(&mut self, index: usize) -> SharedEvent {
        while self.received.get(&index).is_none_or(Vec::is_empty) {
            let frame = self.response.piece().expect("a frame");
            assert!(!frame.is_empty(), "the stream has ended");
            let field = |name| frame.lines().find_map(|line| line.strip_prefix(name));
            if let Some((of, name)) = field("event: ").and_then(|it| it.split_once('/')) {
                let event = SharedEvent {
                    name: name.to_owned(),
                    id: field("id: ").unwrap_or_default().to_owned(),
                    data: serde_json::from_str(field("data: ").expect("data")).expect("JSON"),
                };
                let events = self.received.entry(of.parse().expect("an index"));
                events.or_default().push(event);
            }
        }
        self.received.get_mut(&index).expect("events").remove(0)
    }

    /// The data of the next event, which must have this name.
    #[track_caller]
    fn expect(&mut self, index: usize, name: &str) -> Value {
        let event = std::iter::repeat_with(|| self.next(index)).find(|it| it.name != "unchanged");
        let event = event.expect("an event");
        assert_eq!(event.name, name, "{event:?}");
        event.data
    }
}

fn paths(paths: &[&str]) -> Value {
    paths.iter().map(|path| json!({ "path": path })).collect()
}

#[test]
fn each_subscription_is_authorized_like_its_own_stream_and_fails_alone() {
    let by_uri = async |access: Access| {
        let (user, request) = (user_of(&access)?, access.request());
        match request.uri.path() {
            path if path.contains("/hung/") => std::future::pending().await,
            path if request.method == Method::GET && path.contains("/bob/") => {
                Err(Denial::Forbidden)
            }
            _ => Ok(Grant::to(user)),
        }
    };
    let site = Site::start(everything().authorize(by_uri));
    let mut wanted = paths(&[
        "/wallet/hung/balance",
        "/wallet/bob/balance",
        "/wallet/ann/deposit?cents=1",
        "/wallet/ann/mint",
        "/wallet/ann",
        "/wallet/ann/balance?unit=Pounds",
        "wallet",
        "/wallet/-/-/changes?key=ann",
        "/wallet/ann/-/events",
    ]);
    let echo = json!({ "path": "/wallet/ann/echo", "arguments": { "texts": { "a": "b" } } });
    wanted.as_array_mut().expect("a list").push(echo);
    let mut stream = Subscriptions::open(site.addr, "ann", wanted);
    for (index, status) in (1..).zip([403, 405, 404, 400, 422, 400]) {
        assert_eq!(stream.expect(index, "problem")["status"], status, "{index}");
        stream.expect(index, "end");
    }
    stream.expect(7, "absent");
    stream.expect(8, "start");
    assert_eq!(stream.expect(9, "reply"), json!({ "a": "b" }));
    assert_eq!(site.ask(r#"POST /wallet/ann/deposit {"cents":5}"#).0, 200);
    assert_eq!(stream.expect(7, "state")["cents"], 5);
    assert_eq!(stream.expect(8, "message")["event"]["cents"], 5);
}

#[test]
fn no_subscription_passes_the_layers_of_an_api_that_has_not_exposed_them() {
    let site = Site::start(TypedApi::new("/actors").expose::<Wallet>().allow_all());
    let wanted = paths(&["/wallet/ann/balance"]);
    let (status, problem) = site.ask(&format!("POST /-/subscriptions {wanted}"));
    assert_eq!(status, 404);
    assert!(
        problem.to_string().contains("expose_subscriptions"),
        "{problem}"
    );
}

#[test]
fn each_subscription_counts_as_a_stream_and_expires_by_itself() {
    let brief = async |access: Access| {
        let seconds = if access.key() == Some("brief") {
            0
        } else {
            3_600
        };
        Ok(Grant::to(user_of(&access)?).expires_in(Duration::from_secs(seconds)))
    };
    let site = Site::start(everything().authorize(brief).streams_max(6));
    let wanted = paths(&["/wallet/brief/balance", "/wallet/ann/balance"]);
    let mut first = Subscriptions::open(site.addr, "ann", wanted);
    while first.next(0).name != "end" {}
    first.expect(1, "reply");

    let mut second = Subscriptions::open(site.addr, "ann", paths(&["/wallet/ann/caller"]));
    second.expect(0, "reply");
    let mut third = Subscriptions::open(site.addr, "ann", paths(&["/wallet/ann/events"]));
    third.expect(0, "reply");
    let further = || Subscriptions::open(site.addr, "ann", paths(&["/wallet/ann/balance"]));
    assert_eq!(further().expect(0, "problem")["code"], "overloaded");

    site.ask(r#"POST /wallet/ann/deposit {"cents":5}"#);
    assert_eq!(first.expect(1, "reply"), 5);
    drop(first);
    statekeeper_harness::wait_until("its permit is free", || further().next(0).name == "reply");
}

#[test]
fn a_request_beyond_its_limits_or_from_a_form_is_refused() {
    let site = Site::start(everything().authorize(any_user));
    let post = |body: Value| request(Some("ann"), &format!("POST /-/subscriptions {body}"));
    for (request, status) in [
        (post(paths(&["/wallet/ann/balance"; 257])), 413),
        (post(paths(&[&"/wallet".repeat(10_000)])), 413),
        (post(json!([{ "url": "/wallet/ann/balance" }])), 400),
        (post(json!([])).header("content-type", "text/plain"), 415),
    ] {
        assert_eq!(site.send(&request).status, status);
    }
}

#[test]
fn events_resume_on_another_node_and_a_call_tells_which_values_include_it() {
    let sites = ThreeSites::start(|config| register(steady(config)), |_| everything());
    let deposit = |node: usize, cents: u64| {
        let line = format!(r#"POST /wallet/ann/deposit {{"cents":{cents}}}"#);
        let request = request(None, &line).header("accept", "application/json; with=version");
        let response = request.send(sites.addrs[node]).expect("a response");
        assert_eq!(response.status, 200);
        response.header("actor-version").map(str::to_owned)
    };
    deposit(2, 1);
    let wanted = paths(&["/wallet/ann/-/events", "/wallet/ann/balance"]);
    let mut stream = Subscriptions::open(sites.addrs[0], "ann", wanted);
    stream.expect(0, "start");
    let (position, before) = (stream.next(0).id, stream.next(1).id);
    // A slow machine may omit the version.
    let version = wait_for("a call has a version", || deposit(1, 0));
    assert!(before < version, "{before} {version}");
    assert_eq!(stream.next(1).name, "unchanged");

    sites.lose(2);
    deposit(0, 7);
    let after = std::iter::repeat_with(|| stream.next(1)).find(|it| it.name == "reply");
    assert!(after.is_some_and(|it| it.data == 8 && it.id >= version));
    let wanted = paths(&[&format!("/wallet/ann/-/events?after={position}")]);
    let mut resumed = Subscriptions::open(sites.addrs[1], "ann", wanted);
    resumed.expect(0, "start");
    for number in 2.. {
        let entry = resumed.expect(0, "message");
        assert_eq!(entry["number"], number);
        if entry["event"]["cents"] == 7 {
            break;
        }
    }
}

/// How often [`Board::show`] has run.
static SHOWS: AtomicU64 = AtomicU64::new(0);

#[derive(Default, Serialize, Deserialize)]
struct Board {
    round: u64,
}

#[statekeeper::actor(name = "board")]
impl Board {
    #[public]
    fn advance(&mut self) {
        self.round += 1;
    }

    #[public]
    fn show(&self) -> u64 {
        SHOWS.fetch_add(1, Relaxed);
        self.round
    }

    /// Asks for its caller only in some rounds, and then replies, refuses or passes the name on.
    #[public]
    async fn hand(&self, cx: &Context<Self>) -> Reply<(u64, String), String> {
        let caller = || cx.caller().expect("a caller").to_owned();
        let name = match self.round % 6 {
            1 => caller(),
            3 => return Err(caller().into()),
            5 => {
                let wallet = cx.actor::<Wallet>("bank").with_caller(&caller());
                wallet.caller().await?.unwrap_or_default()
            }
            _ => "all".to_owned(),
        };
        Ok((self.round, name))
    }
}

/// Three nodes with a board, and a stream on each for each of twenty users.
fn followed_board(method: &str) -> (ThreeSites, Vec<(String, Subscriptions)>) {
    let hosting = |config| register(steady(config)).register(Board::actor());
    let sites = ThreeSites::start(hosting, |_| {
        TypedApi::new("/actors")
            .expose::<Board>()
            .expose_subscriptions()
    });
    let addrs = [0, 1, 2].map(|node| {
        let api = TypedApi::new("/actors")
            .expose::<Board>()
            .expose_subscriptions();
        let service = api.authorize(any_user).service(&sites.cluster.node(node));
        serve(
            &sites.runtime,
            Router::new().nest_service("/actors", service),
        )
    });
    let follow = |number: usize| {
        let (user, wanted) = (
            format!("u{number}"),
            paths(&[&format!("/board/b/{method}")]),
        );
        let mut stream = Subscriptions::open(addrs[number % 3], &user, wanted);
        stream.expect(0, "reply");
        (user, stream)
    };
    let streams = (0..60).map(follow).collect();
    (sites, streams)
}

#[test]
fn users_share_a_read_that_does_not_ask_for_its_caller() {
    let (sites, mut streams) = followed_board("show");
    let mut counts = BTreeSet::new();
    for round in 1..=10 {
        let before = SHOWS.load(Relaxed);
        sites.ask(0, "POST /board/b/advance {}");
        for (_, stream) in &mut streams {
            assert_eq!(stream.expect(0, "reply"), round);
        }
        counts.insert(SHOWS.load(Relaxed) - before);
    }
    // Without sharing, each round has a read for each of the users.
    assert!(counts.first() < Some(&20), "{counts:?}");
}

#[test]
fn a_read_that_asks_for_its_caller_reaches_no_other_user() {
    let (sites, mut streams) = followed_board("hand");
    for round in 1..=12 {
        sites.ask(0, "POST /board/b/advance {}");
        for (user, stream) in &mut streams {
            match round % 6 {
                1 | 5 => assert_eq!(stream.expect(0, "reply"), json!([round, user])),
                3 => assert_eq!(stream.expect(0, "refused")["refusal"], **user),
                _ => assert_eq!(stream.expect(0, "reply"), json!([round, "all"])),
            }
        }
    }
}

//! The history of an actor over HTTP: pages, streams that resume, and the dashboard.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::http::request::Parts;
use axum::response::Html;
use axum::routing::{get, post};
use futures_util::StreamExt;
use serde_json::{Value, json};
use statekeeper::{Answer, Context, GenServer, History, Node, ReplyTo, Retention};
use statekeeper_harness::browser::{self, Browser};
use statekeeper_harness::http::{Request, Response, TOKEN};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, has};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::{Api, MOUNT, Three, described, problem, start_solo};
use crate::actors::{Res, steady};

/// Emits the numbers of a call, and keeps five events.
struct Feed;

impl History for Feed {
    type Event = u64;
    const RETENTION: Retention = Retention::UNLIMITED.count(5);
}

impl GenServer for Feed {
    const NAME: &'static str = "feed";
    const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
    type State = ();
    type Call = (Vec<u64>, ReplyTo<()>);

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        (numbers, to): Self::Call,
        (): &mut (),
    ) -> Res<Answer> {
        numbers.iter().try_for_each(|it| cx.emit(it).map(drop))?;
        to.reply(&())
    }
}

fn open(runtime: &Runtime, node: &Node) -> Api {
    Api::open(runtime, node, |it| it.expose::<Feed>())
}

fn solo() -> (Runtime, Api) {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Feed));
    let api = open(&runtime, &node);
    (runtime, api)
}

fn emit(api: &Api, numbers: &[u64]) {
    let request = Request::new("POST /servers/feed/a").json(&json!([numbers]).to_string());
    assert_eq!(api.answer(&request), (200, Value::Null));
}

/// A client of a stream, which remembers the last id as a browser does.
struct Source {
    response: Response,
    id: String,
}

impl Source {
    fn open(api: &Api, query: &str, id: &str) -> Self {
        let request = Request::new(&format!("GET /servers/feed/a/events{query}"));
        let request = request.header("last-event-id", id);
        let response = api.send(&request);
        described::check(&request, &response, &Value::Null);
        let id = id.to_owned();
        let mut source = Self { response, id };
        assert_eq!(source.next(), "start");
        source
    }

    /// The name of the next event, or its value if it has no name.
    fn next(&mut self) -> String {
        let frame = self.response.piece().expect("a frame");
        let field = |name| frame.lines().find_map(|it| it.strip_prefix(name));
        self.id = field("id: ").expect("each frame has an id").to_owned();
        let data = field("data: ").and_then(|it| serde_json::from_str::<Value>(it).ok());
        let value = data.map(|it| it["event"].to_string());
        field("event: ").map_or(value.unwrap_or_default(), str::to_owned)
    }

    #[track_caller]
    fn has(&mut self, wanted: &[&str]) {
        assert_eq!(Vec::from_iter(wanted.iter().map(|_| self.next())), wanted);
    }
}

#[test]
fn pages_go_both_ways_and_say_what_is_gone() {
    let (_runtime, api) = solo();
    let page = |query: &str| api.ask(&format!("GET /servers/feed/a/history?{query}"));
    let values = |page: &Value| {
        let events = page["events"].as_array().expect("events").iter();
        Vec::from_iter(events.flat_map(|it| it["event"].as_u64()))
    };
    let text = |value: &Value| value.as_str().expect("an id").to_owned();
    assert_eq!(
        page(""),
        (200, json!({"events": [], "start": "0", "end": "0"}))
    );
    emit(&api, &[10, 20, 30, 40, 50, 60, 70]);
    let (_, last) = page("limit=2");
    assert_eq!(
        (values(&last), &last["events"][0]["number"]),
        (vec![60, 70], &json!(6))
    );
    assert_eq!(
        values(&page(&format!("until={}", text(&last["start"]))).1),
        [30, 40, 50]
    );
    assert_eq!(api.ask("GET /servers/feed/-/history?key=a&limit=2").1, last);

    let dropped = page("after=0");
    let resume = text(&dropped.1["resume"]);
    problem(dropped, (410, "dropped", "not_done"));
    assert_eq!(values(&page(&format!("after={resume}&limit=1")).1), [30]);
    problem(
        page("after=7-1-0000000000000000"),
        (410, "diverged", "not_done"),
    );
    for query in ["after=7", "limit=1001", "afer=0", "after=0&until=0"] {
        problem(page(query), (400, "bad_request", "not_done"));
    }
}

#[test]
fn a_stream_reports_dropped_events_and_a_deletion_and_goes_on() {
    let (_runtime, api) = solo();
    emit(&api, &[1, 2, 3, 4, 5, 6]);
    let mut all = Source::open(&api, "", "");
    all.has(&["dropped", "2", "3", "4", "5", "6"]);
    let mut latest = Source::open(&api, "?last=1", "");
    latest.has(&["6"]);
    assert_eq!(api.ask("DELETE /servers/feed/a").0, 204);
    for source in [&mut all, &mut latest] {
        source.has(&["reset"]);
    }
    emit(&api, &[7]);
    for source in [&mut all, &mut latest] {
        source.has(&["7"]);
    }
    let request = Request::new("GET /servers/feed/a/events").header("last-event-id", "6");
    problem(api.answer(&request), (400, "bad_request", "not_done"));
}

#[test]
#[ignore = "slow"]
fn a_stream_resumes_on_another_node_after_its_last_id() {
    let Three {
        cluster, runtime, ..
    } = &Three::start(|it| steady(it).register(Feed));
    let [a, b, c] = [0, 1, 2].map(|node| open(runtime, &cluster.node(node)));
    emit(&a, &[1, 2]);
    let (mut first, mut idle) = (
        Source::open(&a, "?last=9", ""),
        Source::open(&a, "?last=0", ""),
    );
    first.has(&["1", "2"]);
    runtime.block_on(cluster.kill(0));
    for source in [&mut first, &mut idle] {
        assert_eq!(source.response.text().ok().as_deref(), Some(""), "it ends");
    }
    runtime.block_on(cluster.ready()).expect("two nodes serve");
    emit(&b, &[3, 4]);
    Source::open(&c, "?last=9", &first.id).has(&["3", "4"]);
    Source::open(&c, "?last=0", &idle.id).has(&["3", "4"]);
}

#[test]
fn a_polyfill_resumes_with_a_parameter_in_place_of_the_header() {
    let (_runtime, api) = solo();
    emit(&api, &[1, 2, 3]);
    let mut source = Source::open(&api, "?lastEventId=", "");
    let [first, second] = ["1", "2"].map(|event| {
        source.has(&[event]);
        source.id.clone()
    });
    let query = format!("?after=0&last=9&lastEventId={first}");
    Source::open(&api, &query, "").has(&["2", "3"]);
    Source::open(&api, &query, &second).has(&["3"]);
    let refused = api.ask("GET /servers/feed/a/events?lastEventId=2");
    problem(refused, (400, "bad_request", "not_done"));
}

/// A page that reports its events to the server, so that it needs no driver.
const PAGE: &str = "<script>new EventSource('/live?last=0').onmessage =
    event => fetch('/seen/' + JSON.parse(event.data).event, { method: 'POST' })</script>";

/// The first stream ends after its opening frame, and an event is emitted before the second begins.
fn misses_no_event_between_two_connections(browser: fn(&Sandbox, &str) -> KillOnDrop) {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Feed));
    let (connections, (seen, events)) = (Arc::new(AtomicU64::new(0)), mpsc::channel());
    let live = async move |request: Parts| {
        let (feed, number) = (node.actor::<Feed>("a"), connections.fetch_add(1, Relaxed));
        if number == 1 {
            feed.call(|to| (vec![1], to)).await.expect("an event");
        }
        let response = statekeeper::http::event_stream(&node, feed.events(), &request).await;
        if number == 1 {
            feed.call(|to| (vec![2], to)).await.expect("an event");
        }
        // The second stream ends with the first event that it has.
        let frames = if number == 0 { 1 } else { 2 };
        response.map(|body| Body::from_stream(Body::new(body).into_data_stream().take(frames)))
    };
    let report = async move |Path::<u64>(event)| seen.send(event).unwrap_or_default();
    let routes = Router::new()
        .route("/", get(async || Html(PAGE)))
        .route("/live", get(live))
        .route("/seen/{event}", post(report));
    let sandbox = Sandbox::new();
    let listener = runtime.block_on(TcpListener::bind(sandbox.addr(0)));
    let listener = listener.expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("a port"));
    runtime.spawn(axum::serve(listener, routes).into_future());
    let _browser = browser(&sandbox, &url);
    assert_eq!(events.recv_timeout(WAIT_TIMEOUT), Ok(1));
}

#[test]
#[ignore = "slow"]
fn firefox_resumes_a_stream_that_has_ended_before_its_first_event() {
    if has("firefox-esr") {
        misses_no_event_between_two_connections(browser::firefox);
    }
}

#[test]
#[ignore = "slow"]
fn chromium_resumes_a_stream_that_has_ended_before_its_first_event() {
    if has("chromium") {
        misses_no_event_between_two_connections(browser::chromium);
    }
}

#[test]
#[ignore = "slow"]
fn the_dashboard_shows_the_latest_events_of_the_selected_actor() -> Res {
    if !Browser::is_there("events on the dashboard") {
        return Ok(());
    }
    let ((runtime, api), dir) = (solo(), tempfile::tempdir()?);
    emit(&api, &[1, 2]);
    let url = format!(
        "http://{}{MOUNT}?token={TOKEN}#actor?type=feed&key=a",
        api.0
    );
    let mut browser = runtime.block_on(Browser::open(dir.path(), &url))?;
    let shown =
        "[...document.querySelectorAll('#events td:first-child')].map(it => it.innerText).join()";
    runtime.block_on(browser.until(&format!("{shown} === '2,1'")))?;
    emit(&api, &[u64::MAX]);
    runtime.block_on(browser.until(&format!("{shown} === '{},2,1'", u64::MAX)))
}

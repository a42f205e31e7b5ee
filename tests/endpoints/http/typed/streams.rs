//! The filters of events for each reader, and the expiry of streams.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::routing::get;
use serde_json::json;
use statekeeper::http::mapped_event_stream;
use statekeeper_harness::{wait_for, wait_until};

use super::*;

/// Hides the small deposits of others, and the names of the others.
async fn with_privacy(access: Access) -> Result<Grant, Denial> {
    let user = user_of(&access)?;
    let grant = Grant::to(&user).expires_in(Duration::from_secs(3_600));
    Ok(grant.map_events(
        move |event: Deposited| match event.by == Some(user.clone()) {
            true => Some(event),
            false => (event.cents >= 100).then_some(Deposited { by: None, ..event }),
        },
    ))
}

fn deposit(site: &Site, user: &str, cents: u64) {
    let line = format!(r#"POST /wallet/joint/deposit {{"cents":{cents}}}"#);
    assert_eq!(site.send(&request(Some(user), &line)).status, 200);
}

/// The next entry of a stream.
fn next_entry(stream: &mut Response) -> Value {
    loop {
        let frame = stream.piece().expect("a frame");
        assert!(!frame.is_empty(), "the stream has ended");
        let data = frame.lines().find_map(|it| it.strip_prefix("data: "));
        if let Some(data) = data.filter(|_| !frame.contains("event: start")) {
            return serde_json::from_str(data).expect("JSON");
        }
    }
}

#[test]
fn each_reader_gets_their_own_view_in_streams_and_in_pages() {
    let site = Site::start(everything().authorize(with_privacy));
    deposit(&site, "ann", 1);
    let open = |user| site.send(&request(Some(user), "GET /wallet/joint/-/events"));
    let mut streams = ["ann", "bob"].map(open);
    for (user, cents) in [("bob", 2), ("ann", 3), ("bob", 400)] {
        deposit(&site, user, cents);
    }
    let event = |by: Option<&str>, cents: u64| json!({ "by": by, "cents": cents });
    let ann = vec![
        event(Some("ann"), 1),
        event(Some("ann"), 3),
        event(None, 400),
    ];
    let bob = vec![event(Some("bob"), 2), event(Some("bob"), 400)];
    for ((user, expected), stream) in [("ann", ann), ("bob", bob)].into_iter().zip(&mut streams) {
        let streamed = Vec::from_iter(expected.iter().map(|_| next_entry(stream)));
        assert_eq!(
            Vec::from_iter(streamed.iter().map(|it| it["event"].clone())),
            expected
        );
        let (_, page) = site.answer(&request(Some(user), "GET /wallet/joint/-/history"));
        assert_eq!(page["events"], json!(streamed));
    }
}

#[test]
fn a_reader_from_whom_all_events_are_hidden_still_gets_a_position_to_resume_at() {
    let site = Site::start(everything().authorize(with_privacy));
    (0..101).for_each(|_| deposit(&site, "ann", 1));
    let mut stream = site.send(&request(Some("bob"), "GET /wallet/joint/-/events"));
    let (_, page) = site.ask("GET /wallet/joint/-/history?limit=1");
    assert_eq!(next_entry(&mut stream), page["start"]);
}

#[test]
fn a_map_for_another_type_shows_no_event() {
    let wrong = async |_| Ok(Grant::to("ann").map_events(|_: u8| None));
    let site = Site::start(everything().authorize(wrong));
    deposit(&site, "ann", 1);
    for route in ["events", "history"] {
        problem(
            site.ask(&format!("GET /wallet/joint/-/{route}")),
            (500, "failed", "not_done"),
        );
    }
}

#[test]
fn a_stream_ends_when_its_grant_expires_and_resumes_only_with_a_new_one() {
    let brief = async |access: Access| {
        Ok(Grant::to(user_of(&access)?).expires_in(Duration::from_millis(200)))
    };
    let site = Site::start(everything().authorize(brief));
    deposit(&site, "ann", 1);
    let read = |request: &Request| site.send(request).text().expect("the stream ends");
    let changes = request(Some("ann"), "GET /wallet/joint/-/changes");
    // On a slow machine, a grant may expire before the first event.
    wait_until("it has the state", || {
        read(&changes) == "event: state\ndata: {\"cents\":1,\"by_year\":{\"0\":1}}\n\n"
    });
    let events = request(Some("ann"), "GET /wallet/joint/-/events");
    let text = wait_for("it has the event", || {
        Some(read(&events)).filter(|it| it.contains("cents"))
    });
    let id = text
        .lines()
        .filter_map(|it| it.strip_prefix("id: "))
        .next_back();
    let resumed = events.header("last-event-id", id.expect("an id"));

    deposit(&site, "ann", 2);
    assert_eq!(site.send(&resumed.clone().without("x-user")).status, 401);
    let text = wait_for("it resumes", || {
        Some(read(&resumed)).filter(|it| it.contains("cents"))
    });
    assert!(
        text.contains(r#""cents":2"#) && !text.contains(r#""cents":1"#),
        "{text}"
    );
}

#[test]
fn an_own_route_can_map_events_to_another_type() {
    let api = everything().authorize(any_user);
    let site = Site::with(Node::builder("solo").no_disk(), api, |node, router| {
        let large = async move |request: Parts| {
            let events = node.actor::<Wallet>("joint").as_ref().events();
            let amount = |it: Deposited| Some(it.cents).filter(|cents| *cents >= 100);
            mapped_event_stream(&node, events, &request, amount).await
        };
        router.route("/large", get(large))
    });
    let mut stream = site.send(&Request::new("GET /large"));
    deposit(&site, "ann", 1);
    deposit(&site, "ann", 200);
    let entry = next_entry(&mut stream);
    assert_eq!(
        (&entry["number"], &entry["event"]),
        (&json!(2), &json!(200))
    );
}

#[test]
fn a_followed_read_has_an_event_for_each_new_reply_and_outlasts_a_refusal() {
    let site = Site::start(everything().authorize(any_user));
    let follow = |line| open(&site, request(Some("ann"), line));
    let reply = |value| ("reply".to_owned(), value);
    let mut euros = follow("GET /wallet/joint/balance?unit=Euros");
    let mut cents = follow("GET /wallet/joint/balance");
    for stream in [&mut euros, &mut cents] {
        assert_eq!(next_event(stream), reply(json!(0)));
    }
    for total in [40, 80, 120] {
        deposit(&site, "bob", 40);
        assert_eq!(next_event(&mut cents), reply(json!(total)));
    }
    assert_eq!(next_event(&mut euros), reply(json!(1)));
    assert_eq!(
        next_event(&mut follow("GET /wallet/joint/caller")),
        reply(json!("ann"))
    );

    let mut fits = follow("GET /door/a/fits?key=7");
    let (name, details) = next_event(&mut fits);
    assert_eq!(
        (&*name, &details["refusal"]),
        ("refused", &json!("Missing"))
    );
    site.ask(r#"POST /door/a/build {"key":7}"#);
    assert_eq!(next_event(&mut fits), reply(json!(true)));

    assert_eq!(follow("GET /door/a/fits?key=many").status, 422);
    assert_eq!(follow("GET /door/%00/fits?key=7").status, 400);
    assert_eq!(follow("GET /wallet/joint/deposit?cents=1").status, 405);
    assert_eq!(
        open(&site, request(None, "GET /wallet/joint/balance")).status,
        401
    );
}

#[test]
fn the_task_of_a_grant_runs_until_its_stream_closes_or_expires() {
    let tasks = Arc::new(());
    let counted = Arc::downgrade(&tasks);
    let site = Site::start(everything().authorize(move |access: Access| {
        let counted = counted.clone();
        let grant = Grant::anonymous().while_open(async move {
            let _running = counted.upgrade();
            pending().await
        });
        ready(Ok(match access.key() {
            Some("brief") => grant.expires_in(Duration::from_millis(100)),
            _ => grant,
        }))
    }));
    let running = || Arc::strong_count(&tasks) - 1;
    for route in ["balance", "-/changes", "-/events"] {
        let follow = |key| open(&site, request(None, &format!("GET /wallet/{key}/{route}")));
        let stream = follow("long");
        wait_until("the task runs", || running() == 1);
        drop(stream);
        let mut brief = follow("brief");
        brief.text().expect("the stream ends");
        wait_until("both tasks have ended", || running() == 0);
    }
}

#[test]
fn a_node_that_does_not_serve_tells_a_follower_why() {
    let site = Site::start(everything().allow_all());
    site.runtime
        .block_on(site.node.leave())
        .expect("it has left");
    let (name, details) = next_event(&mut open(&site, request(None, "GET /wallet/a/balance")));
    assert_eq!(
        (&*name, &details["code"]),
        ("problem", &json!("not_serving"))
    );
}

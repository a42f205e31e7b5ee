//! The dashboard names each trouble of a cluster, and a token sees only what it may.

use std::fs;

use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, Response, TOKEN, http_addr, with_http, write_token};
use statekeeper_harness::programs::troubles;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{has, wait_until};

use super::{Browser, Key, ODD_KEY, fit_a_phone};

const READ_TOKEN: &str = "the-token-that-only-reads";
const ODD_ERROR: &str = "</td><img src=x onerror=alert(2)><script>alert(3)</script>";

#[test]
#[ignore = "slow"]
fn the_dashboard_names_each_trouble_and_shows_markup_as_text() {
    if !has("chromium") {
        return;
    }
    let cluster = start(&["a", "b", "c"]);
    cluster.kill9("c");
    cluster.wait_members(&["a", "b"]);
    cast(&cluster, ODD_KEY, json!({"deposit": {"amount": 5}}));
    cast(&cluster, ODD_KEY, json!({"remind": {}}));
    cast(&cluster, ODD_KEY, json!({"close": {}}));
    cast(
        &cluster,
        ODD_KEY,
        json!({"pay": {"error": ODD_ERROR, "failures": 9}}),
    );
    cluster
        .node("b")
        .ask(r#"call ledger main {"record": {"text": "private"}}"#);
    cluster
        .node("b")
        .ask(r#"call profile ann {"sign_up": {"name": "Ann", "password": "private"}}"#);

    let site = format!("http://{}/", http_addr(&cluster.sandbox, "a"));
    let mut browser = Browser::open(&cluster.sandbox, &format!("{site}?token={TOKEN}"));
    browser.wait_text("#headline", "2 of 3 nodes are serving. c is missing.");
    assert_eq!(browser.run("location.href"), site);
    // A failure is a problem for only a minute, and a browser can take longer to start.
    wait_until("the dashboard names the failing method", || {
        cast(&cluster, "bob", json!({"verify": {"error": ODD_ERROR}}));
        let problems = browser.text("#problems");
        problems.contains("Failing method account.verify")
    });
    browser.wait_text("#problems", &format!("Failing job account {ODD_KEY}"));
    browser.wait_text("#problems", &format!("Stuck send account {ODD_KEY}"));
    for _ in 0..13 {
        cast(&cluster, ODD_KEY, json!({"report": {"ms": 600_000}}));
    }
    show_the_disks(&mut browser, &cluster);
    browser.wait_text("#problems", &format!("Hot actor account {ODD_KEY}"));
    visit_the_views(&mut browser);
    fit_a_phone(&mut browser);
    assert_eq!(browser.run("document.images.length"), 0);
    assert_eq!(browser.complaints, [""; 0]);

    // A reload keeps the token and the view.
    browser.run("window.isOld = true, location.reload()");
    browser.wait("window.isOld", Value::Null);
    browser.wait_text("#state", r#""balance": 5"#);

    // A link has no token.
    let link = format!("{site}?new#actor?type=account&key=bob");
    browser.command("Page.navigate", json!({ "url": link }));
    browser.wait_text("#login", "Sign in");
    browser.fill("#token", READ_TOKEN);
    browser.press(Key::ENTER);
    browser.wait_text("#source", "read-only");
    browser.wait_text("#actor-title", "account bob");
    assert_eq!(browser.text("#call"), "");

    cluster.kill9("b");
    browser.wait_text("#headline", "0 of 3 nodes are serving.");
    follow(&mut browser, "[href='#work']");
    wait_until("the list names the lost node", || {
        let text = browser.text("#job-table");
        text.contains("b did not answer") || text.contains("b and c did not answer")
    });
}

#[test]
#[ignore = "slow"]
fn the_read_only_token_sees_no_key_of_a_type_that_is_not_exposed() {
    let cluster = start(&["a", "b"]);
    let node = cluster.node("b");
    node.ask(r#"call ledger hidden-key {"record": {"text": "hidden-state"}}"#);
    node.ask(r#"call ledger hidden-key {"close": {}}"#);
    node.ask(r#"call profile ann {"sign_up": {"name": "Ann", "password": "hidden-state"}}"#);
    cast(&cluster, "ann", json!({"close": {}}));
    cast(
        &cluster,
        "ann",
        json!({"pay": {"error": "hidden-key", "failures": 9}}),
    );
    cast(&cluster, "ann", json!({"verify": {"error": "hidden-key"}}));
    // This call times out, and its handler raises an alarm.
    node.lines(r#"call ledger hidden-key {"report": {"ms": 600000}}"#);

    let get = |token: &str, path: &str| body(&cluster, "a", token, path);
    for (path, visible) in [
        ("/cluster", "slow_handler"),
        ("/cluster/activity", r#""sender":"ann""#),
        ("/cluster/top?by=size", r#""key":"ann""#),
        ("/cluster/actor?type=account&key=ann", "payment"),
        ("/cluster/actor?type=ledger&key=hidden-key", "forbidden"),
    ] {
        wait_until(path, || get(TOKEN, path).contains("hidden-key"));
        assert!(!get(TOKEN, path).contains("hidden-state"), "{path}");
        wait_until(visible, || get(READ_TOKEN, path).contains(visible));
        let text = get(READ_TOKEN, path);
        // The receiver of the sends has the key `closed`.
        assert!(
            !text.contains("hidden-") && !text.contains("closed"),
            "{text}"
        );
    }
    states_are_redacted(&cluster);
    secret_keys_are_masked(&cluster);
}

fn states_are_redacted(cluster: &Cluster) {
    let redacted = r#"{"name":"Ann","password":"(removed)"}"#;
    for token in [TOKEN, READ_TOKEN] {
        let state = body(cluster, "a", token, "/cluster/state?type=profile&key=ann");
        assert_eq!(state.trim(), redacted);
        let state = body(
            cluster,
            "a",
            token,
            "/cluster/state?type=ledger&key=hidden-key",
        );
        assert!(
            state.contains("no_type") || state.contains("forbidden"),
            "{state}"
        );
    }
    for tail in ["ann", "-?key=ann", "ann?committed=true", "ann/changes"] {
        for (token, expected) in [(READ_TOKEN, redacted), (TOKEN, "hidden-state")] {
            let request = Request::new(&format!("GET /servers/profile/{tail}"));
            let mut response = send(cluster, "a", token, request);
            let text = match tail.ends_with("changes") {
                true => response.piece(),
                false => response.text(),
            };
            let text = text.expect("a state");
            assert!(text.contains(expected), "{tail}: {text}");
        }
    }
}

fn secret_keys_are_masked(cluster: &Cluster) {
    cluster
        .node("b")
        .ask(r#"call session SEKRET {"close": {}}"#);
    let page = "/cluster/actor?type=session&key=SEKRET";
    let state = "/cluster/state?type=session&key=SEKRET";
    for (path, refusal) in [
        ("/servers/session", 404),
        ("/counts/session?prefix=S", 404),
        ("/servers/session/SEKRET", 404),
        ("/servers/session/-?key=SEKRET", 404),
        ("/servers/session/SEKRET/changes", 404),
        ("/servers/session/SEKRET/events", 404),
        ("/servers/session/SEKRET/history", 404),
        (page, 403),
        (state, 403),
    ] {
        let status =
            |node, token| send(cluster, node, token, Request::new(&format!("GET {path}"))).status;
        assert_eq!(status("a", TOKEN), 200, "{path}");
        assert_eq!(status("a", READ_TOKEN), refusal, "{path}");
        assert_eq!(status("b", TOKEN), refusal, "{path}");
    }
    let places = Request::new("POST /places/session").json(r#"["SEKRET"]"#);
    assert_eq!(send(cluster, "a", READ_TOKEN, places).status, 404);
    let overview = body(cluster, "a", READ_TOKEN, "/cluster");
    assert!(overview.contains(r#""types":["account","profile"]"#));

    cast(cluster, "eve", json!({"resume": {"session": "SEKRET"}}));
    for (token, error) in [(TOKEN, "has expired"), (READ_TOKEN, "hidden from")] {
        wait_until(error, || {
            let text = body(cluster, "a", token, "/cluster/actor?type=account&key=eve");
            assert!(!text.contains("SEKRET"), "{text}");
            text.contains(error)
        });
    }

    let report = Request::new("POST /servers/session/SEKRET/cast");
    let report = report.json(r#"{"report": {"ms": 600000}}"#);
    assert_eq!(send(cluster, "a", TOKEN, report).status, 202);
    for (node, token) in [("a", TOKEN), ("a", READ_TOKEN), ("b", TOKEN)] {
        for (path, row) in [
            ("/cluster/activity", r#""sender_type":"session""#),
            (
                "/cluster/activity",
                r#""slow_handler","actor_type":"session""#,
            ),
            ("/cluster/top?by=size", "session"),
            ("/cluster", "slow_handler"),
        ] {
            wait_until(row, || {
                let text = body(cluster, node, token, path);
                assert!(!text.contains("SEKRET"), "{text}");
                text.contains(row)
            });
        }
    }
}

fn send(cluster: &Cluster, node: &str, token: &str, request: Request) -> Response {
    let request = request.header("authorization", &format!("Bearer {token}"));
    let response = request.send(http_addr(&cluster.sandbox, node));
    response.expect("an answer")
}

fn body(cluster: &Cluster, node: &str, token: &str, path: &str) -> String {
    let request = Request::new(&format!("GET {path}"));
    send(cluster, node, token, request).text().expect("a body")
}

/// Starts nodes with both tokens. The node `b` does not expose the type `session`.
fn start(names: &[&str]) -> Cluster {
    let cluster = Cluster::empty(Sandbox::new());
    let file = cluster.sandbox.path("read-token");
    write_token(&file);
    fs::write(&file, READ_TOKEN).expect("a file");
    cluster.add_all(names.iter().map(|name| {
        let mut spec = cluster.spec_among(name, names).program(troubles());
        if *name == "b" {
            spec = spec.env("TROUBLES_HIDE_SESSIONS", "1");
        }
        with_http(&cluster.sandbox, spec)
            .option("--call-timeout", "5000")
            .option("--http-read-token-file", &file.to_string_lossy())
    }));
    cluster.wait_serving();
    cluster
}

fn cast(cluster: &Cluster, account: &str, call: Value) {
    let key = Vec::from_iter(account.bytes().map(|byte| format!("%{byte:02X}"))).concat();
    let request = Request::new(&format!("POST /servers/account/-/cast?key={key}"));
    let response = request
        .json(&call.to_string())
        .send(http_addr(&cluster.sandbox, "a"));
    assert_eq!(response.expect("an answer").status, 202);
}

fn follow(browser: &mut Browser, link: &str) {
    browser.run(&format!("document.querySelector({}).click()", json!(link)));
}

fn show_the_disks(browser: &mut Browser, cluster: &Cluster) {
    let fault = cluster.data("b").join("b.disk/fault");
    fs::write(&fault, "slow fsync").expect("a file");
    wait_until("the dashboard names the slow disk", || {
        cast(cluster, "bob", json!({"deposit": {"amount": 1}}));
        browser.text("#problems").contains("disk_slow on b")
    });
    browser.wait_text(".usage[data-key=b] .bad[data-key=Disk]", "fsync");
    fs::remove_file(fault).expect("a file");
}

/// Ends on the page of the hot actor, whose handler hangs.
fn visit_the_views(browser: &mut Browser) {
    browser.run("location.hash = '#actor?type=profile&key=ann'");
    browser.wait_text("#state", r#""password": "(removed)""#);
    browser.run("location.hash = '#actor?type=ledger&key=main'");
    browser.wait_text("#state-note", "not exposed");
    assert_eq!(browser.text("#call"), "");
    follow(browser, "[href='#methods']");
    browser.wait_text("#method-table", "account.deposit");
    browser.wait_text("#method-table", "c did not answer");
    browser.wait_text("#error-table", ODD_ERROR);
    follow(browser, "[href='#work']");
    browser.wait_text("#job-table", ODD_ERROR);
    browser.wait_text("#send-table", "archive");
    follow(browser, "[href='#top?by=queue']");
    browser.wait_text("#top-table td", ODD_KEY);
    follow(browser, "#top-table a");
    for (selector, text) in [
        ("#actor-title", ODD_KEY),
        ("#location", "running report"),
        ("#state", r#""balance": 5"#),
        ("#events", "deposited 5"),
        ("#actor-timers", "reminder"),
        ("#actor-jobs", ODD_ERROR),
        ("#actor-sends", "archive"),
        ("#method", "withdraw"),
    ] {
        browser.wait_text(selector, text);
    }
    assert!(!browser.text("#method").contains("reset"));
    browser.tab_to("#method");
    browser.press(Key("d", 68, "d"));
    browser.wait_text("#curl", r#"{"deposit":"#);
}

//! Access control: the token, host and origin checks, and the rate limit.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use statekeeper::Node;
use statekeeper::http::Token;
use statekeeper_harness::http::{Request, TOKEN, write_token};
use statekeeper_harness::wait_until;

use super::actors::next_event;
use super::{Api, problem, solo, start_solo};

fn add() -> Request {
    Request::new("POST /servers/account/a").json(r#"{"Add": [1]}"#)
}

#[test]
fn only_the_health_checks_need_no_token() {
    let (_runtime, _node, api) = solo(|it| it);
    let without = |line: &str| Request::new(line).without("authorization");
    for line in ["GET /healthz", "GET /readyz"] {
        assert_eq!(
            api.answer(&without(line).header("host", "pod.example")).0,
            200
        );
    }
    for line in [
        "GET /",
        "GET /metrics",
        "GET /openapi.json",
        "GET /cluster",
        "GET /nothing",
        "DELETE /servers/account/a",
    ] {
        problem(api.answer(&without(line)), (401, "no_token", "not_done"));
    }
    for wrong in [
        "Bearer",
        "Bearer ",
        &format!("Bearer {TOKEN}x"),
        &format!("Basic {TOKEN}"),
    ] {
        assert_eq!(
            api.answer(&add().header("authorization", wrong)).0,
            401,
            "{wrong}"
        );
    }
    assert_eq!(
        api.answer(&without(&format!("GET /?a=b&token={TOKEN}"))).0,
        200
    );
    let head = without(&format!("HEAD /?token={TOKEN}"));
    assert_eq!(api.send(&head).status, 200);
    let in_query = without(&format!("POST /servers/account/a?token={TOKEN}"));
    assert_eq!(api.answer(&in_query.json(r#"{"Add": [1]}"#)).0, 401);
    assert_eq!(api.ask("GET /counts/account").1["count"], 0);
}

#[test]
fn a_page_of_another_site_can_do_nothing_even_with_the_token() {
    let (_runtime, _node, api) = solo(|it| it);
    for (header, value, status, code) in [
        ("host", "rebound.example:80", 403, "other_host"),
        ("origin", "https://other.example", 403, "other_origin"),
        ("origin", "http://localhost:3000", 403, "other_origin"),
        ("origin", "null", 403, "other_origin"),
        ("content-type", "text/plain", 415, "not_json"),
    ] {
        problem(
            api.answer(&add().header(header, value)),
            (status, code, "not_done"),
        );
    }
    assert_eq!(api.answer(&add().header("origin", "http://localhost")).1, 1);
    let page = api.send(&Request::new("GET /"));
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(policy.contains("frame-ancestors 'none'") && policy.contains("script-src 'nonce-"));
    assert_eq!(page.header("access-control-allow-origin"), None);
}

#[test]
fn behind_a_proxy_any_host_counts_and_still_no_other_origin() {
    let (_runtime, _node, api) = solo(|it| it.any_host());
    let add = add().header("host", "game.example");
    assert_eq!(
        api.answer(&add.clone().header("origin", "https://game.example"))
            .0,
        200
    );
    assert_eq!(
        api.answer(&add.header("origin", "https://other.example")).0,
        403
    );
}

#[test]
fn the_default_port_of_an_origin_may_be_in_the_host() {
    let (_runtime, _node, api) = solo(|it| it.any_host());
    for (origin, host, status) in [
        ("https://game.example", "game.example:443", 200),
        ("http://game.example", "game.example:80", 200),
        ("https://game.example", "game.example:80", 403),
        ("http://game.example", "game.example:443", 403),
        ("https://game.example:8443", "game.example:443", 403),
    ] {
        let request = add().header("origin", origin).header("host", host);
        assert_eq!(api.answer(&request).0, status, "{origin} at {host}");
    }
}

#[test]
fn a_token_in_base64_works_in_the_header_and_in_the_query() {
    const BASE64: &str = "AAAA+BBBB/CCCC~DDDD==";
    let dir = tempfile::tempdir().expect("a directory");
    let (file, (runtime, node)) = (
        dir.path().join("token"),
        start_solo(Node::builder("solo").no_disk()),
    );
    write_token(&file);
    fs::write(&file, BASE64).expect("a file");
    let token = Token::read(&file).expect("a token");
    let api = Api::with_token(&runtime, &node, token, |it| it);
    let request = add().header("authorization", &format!("Bearer {BASE64}"));
    assert_eq!(api.answer(&request).0, 200);
    for (token, status) in [
        (BASE64, 200),
        ("AAAA%2BBBBB%2fCCCC%7EDDDD%3D%3D", 200),
        ("AAAA+BBBB/CCCC~DDDD", 401),
    ] {
        let request = Request::new(&format!("GET /counts/account?token={token}"));
        let answer = api.answer(&request.without("authorization"));
        assert_eq!(answer.0, status, "{token}");
    }
}

#[test]
fn a_client_that_asks_too_often_is_told_to_wait_and_a_balancer_is_not() {
    let (_runtime, _node, api) = solo(|it| it.rate_max(1));
    wait_until("a request is refused", || api.answer(&add()).0 == 429);
    assert_eq!(api.ask("GET /readyz").0, 200);
    wait_until("a request is taken again", || api.answer(&add()).0 == 200);
}

#[test]
fn a_token_is_made_once_for_its_user_alone_and_a_weak_or_open_one_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    let refusal = || Token::read(&file).expect_err("it is refused").to_string();
    assert!(refusal().contains("does not exist"));
    let token = Token::read_or_create(&file).expect("it is made");
    assert_eq!(
        Token::read_or_create(&file).expect("it is read").as_str(),
        token.as_str()
    );
    assert!(!format!("{token:?}").contains(token.as_str()));
    assert_eq!(
        fs::metadata(&file).expect("a file").permissions().mode() & 0o777,
        0o600
    );
    for weak in [
        "",
        "short",
        "two words of some length",
        "padding=in-the-middle",
        "a===============",
        &"x".repeat(100_000),
    ] {
        fs::write(&file, weak).expect("a file");
        assert!(refusal().contains("one word"), "{}", refusal());
    }
    fs::write(&file, TOKEN).expect("a file");
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("a file");
    assert!(refusal().contains("chmod 600"));
}

#[test]
fn a_token_is_rotated_through_its_file_and_stays_while_that_is_invalid() {
    const NEW: &str = "the-next-token-of-the-tests";
    let dir = tempfile::tempdir().expect("a directory");
    let (file, (runtime, node)) = (
        dir.path().join("token"),
        start_solo(Node::builder("solo").no_disk()),
    );
    write_token(&file);
    let token = Token::read(&file).expect("a token");
    let api = Api::with_token(&runtime, &node, token, |it| it);
    let works = |token: &str| {
        let request = add().header("authorization", &format!("Bearer {token}"));
        api.send(&request).status == 200
    };
    assert!(!works(NEW));
    fs::write(&file, format!("{TOKEN}\r\n{NEW}\r\n")).expect("a file");
    wait_until("the new token works", || works(NEW) & works(TOKEN));
    fs::write(&file, NEW).expect("a file");
    wait_until("the old token is refused", || !works(TOKEN));
    fs::write(&file, "").expect("a file");
    // The file is read again within a second.
    let begun = std::time::Instant::now();
    wait_until("the file was read again", || {
        assert!(works(NEW) && !works(""));
        begun.elapsed().as_millis() > 1_500
    });
}

#[test]
fn a_stream_ends_once_its_token_is_removed() {
    const NEW: &str = "the-next-token-of-the-tests";
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    let (runtime, node) = start_solo(Node::builder("solo").no_disk());
    write_token(&file);
    fs::write(&file, format!("{TOKEN}\n{NEW}")).expect("a file");
    let api = Api::with_token(
        &runtime,
        &node,
        Token::read(&file).expect("a token"),
        |it| it,
    );
    let send = |request: Request, token: &str| {
        api.send(&request.header("authorization", &format!("Bearer {token}")))
    };
    let [mut revoked, mut valid] = [TOKEN, NEW].map(|token| {
        let mut stream = send(Request::new("GET /servers/account/a/changes"), token);
        assert_eq!(next_event(&mut stream), "event: absent data: null");
        stream
    });
    fs::write(&file, NEW).expect("a file");
    assert_eq!(next_event(&mut revoked), "");
    assert_eq!(send(add(), NEW).status, 200);
    assert!(next_event(&mut valid).contains(r#""total":1"#));
}

#[test]
fn a_token_file_in_utf_16_needs_a_byte_order_mark() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    write_token(&file);
    let text = format!("\u{feff}{TOKEN}\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&file, &utf16).expect("a file");
    Token::read(&file).expect("a token");
    fs::write(&file, &utf16[2..]).expect("a file");
    let refusal = Token::read(&file).expect_err("a refusal").to_string();
    assert!(refusal.contains("save it as UTF-8"), "{refusal}");
}

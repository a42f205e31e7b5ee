//! Kept-alive connections: after a refusal, during a drain, and in the metrics.

use std::future::pending;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use statekeeper::Node;
use statekeeper::app::HttpServer;
use statekeeper_harness::http::{Request, Response};
use statekeeper_harness::{WAIT_TIMEOUT, wait_until};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::{Api, MOUNT, metric, solo, start_solo};

fn post(path: &str, body: &str) -> Request {
    Request::new(&format!("POST {MOUNT}{path}")).json(body)
}

fn connect(addr: SocketAddr) -> TcpStream {
    TcpStream::connect(addr).expect("a connection")
}

/// The status, and whether the response announces the end of its connection.
fn ending(response: std::io::Result<Response>) -> (u16, bool) {
    let mut response = response.expect("a response");
    let closes = response.header("connection") == Some("close");
    response.text().expect("a body");
    (response.status, closes)
}

/// An `HttpServer` of that node with 8 slots, and one route of the application.
fn own_server(runtime: &Runtime, node: &Node) -> SocketAddr {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let server = HttpServer::new(listener.expect("a port")).node(node);
    let addr = server.local_addr().expect("a port");
    let routes = Router::new().route("/own", get(async || "own"));
    runtime.spawn(server.connections_max(8).serve(routes, pending::<()>()));
    addr
}

#[test]
fn a_refusal_before_the_body_has_arrived_leaves_the_connection_usable() {
    const BODY: &str = r#"{"Add": 1}"#;
    let (runtime, node, api) = solo(|it| it);
    let (own, add) = (
        own_server(&runtime, &node),
        post("/servers/account/a", BODY),
    );
    for (addr, refused, status) in [
        (api.0, add.clone().without("authorization"), 401),
        (api.0, add.clone().header("origin", "null"), 403),
        (api.0, add.clone().header("content-type", "text/plain"), 415),
        (api.0, post("/servers/shelf/a", BODY), 404),
        (api.0, post("/healthz", BODY), 405),
        (own, Request::new("POST /own").json(BODY), 405),
    ] {
        let mut socket = connect(addr);
        socket.write_all(refused.head().as_bytes()).expect("a head");
        // Python sends the body separately. No condition shows that the server has seen the head.
        std::thread::sleep(Duration::from_millis(20));
        socket.write_all(BODY.as_bytes()).expect("a body");
        assert_eq!(ending(Response::on(&socket)), (status, false));
        let next = Request::new("GET /own").send_on(&socket);
        assert_eq!(ending(next), (200, false), "after {status}");
    }
}

#[test]
#[ignore = "slow"]
fn a_large_body_gets_its_refusal_and_need_not_be_sent() {
    let (_runtime, _node, api) = solo(|it| it);
    let large = post("/servers/account/a", &" ".repeat(8 << 20));
    let mut socket = connect(api.0);
    for _ in 0..2 {
        assert_eq!(ending(large.send_on(&socket)), (413, false));
    }
    let asking = large.header("expect", "100-continue").head();
    socket.write_all(asking.as_bytes()).expect("a head");
    assert_eq!(ending(Response::on(&socket)), (413, true));
}

#[test]
#[ignore = "slow"]
fn a_draining_node_answers_and_closes_each_connection() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().drain(WAIT_TIMEOUT));
    let api = Api::open(&runtime, &node, |it| it);
    let own = own_server(&runtime, &node);
    let pooled = [
        (connect(api.0), post("/servers/account/a", r#"{"Add": 1}"#)),
        (connect(own), Request::new("GET /own")),
    ];
    for (socket, request) in &pooled {
        assert_eq!(ending(request.send_on(socket)), (200, false));
    }
    runtime.spawn(async move { node.leave().await });
    wait_until("it drains", || api.ask("GET /readyz").0 == 503);
    for (socket, request) in &pooled {
        assert_eq!(ending(request.send_on(socket)), (200, true));
    }
    let mut socket = connect(own);
    let old = b"GET /own HTTP/1.0\r\nConnection: keep-alive\r\n\r\n";
    socket.write_all(old).expect("a request");
    let mut response = String::new();
    socket.read_to_string(&mut response).expect("a response");
    assert!(
        response.contains("connection: close\r\n") && !response.contains("keep-alive"),
        "{response}"
    );
}

#[test]
#[ignore = "slow"]
fn hundreds_of_clients_connect_before_the_server_accepts_one() {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let server = HttpServer::new(listener.expect("a port"));
    let addr = server.local_addr().expect("a port");
    // A closed connection keeps its place in the backlog.
    for number in 0..500 {
        let connected = TcpStream::connect_timeout(&addr, Duration::from_secs(20));
        assert!(connected.is_ok(), "client {number}: {connected:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "slow"]
fn a_client_that_does_not_read_holds_little_memory_in_the_kernel() {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let server = HttpServer::new(listener.expect("a port"));
    let addr = server.local_addr().expect("a port");
    let routes = Router::new().route("/", get(async || vec![0; 16 << 20]));
    runtime.spawn(server.serve(routes, pending::<()>()));
    let socket = connect(addr);
    let _unread = Request::new("GET /").send_on(&socket).expect("a head");
    let ports = [addr, socket.local_addr().expect("a port")].map(|it| it.port());
    let unsent = || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the sockets");
        let pair = format!(":{:04X} 0100007F:{:04X} 01 ", ports[0], ports[1]);
        let (_, queues) = sockets.split_once(&pair)?;
        u64::from_str_radix(queues.get(..8)?, 16).ok()
    };
    // The queue has reached its limit when it stays as it is.
    let mut samples = Vec::new();
    wait_until("the queue stays", || {
        samples.extend(unsent().filter(|it| *it > 0));
        samples
            .last_chunk::<10>()
            .is_some_and(|it| it.iter().all(|one| *one == it[0]))
    });
    assert!(samples.iter().all(|it| *it < 256 << 10), "{samples:?}");
}

#[test]
#[ignore = "slow"]
fn a_client_that_half_closes_gets_its_reply_from_a_retry() {
    let (_runtime, _node, api) = solo(|it| it);
    let add = post("/servers/account/a", r#"{"Add": 1}"#).header("idempotency-key", "1");
    let mut socket = connect(api.0);
    let request = add.head() + r#"{"Add": 1}"#;
    socket.write_all(request.as_bytes()).expect("a request");
    socket.shutdown(Shutdown::Write).expect("a half-close");
    socket.read_to_end(&mut Vec::new()).expect("its end");
    let reply = add.send(api.0).and_then(|mut it| it.text());
    assert_eq!(reply.expect("a reply"), "1\n");
}

#[test]
#[ignore = "slow"]
fn a_request_may_have_a_hundred_headers() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk());
    let own = own_server(&runtime, &node);
    // The request has four headers of its own.
    for (further, status) in [(96, 200), (97, 431)] {
        let add = |request: Request, number| request.header(&format!("x{number}"), "1");
        let request = (0..further).fold(Request::new("GET /own"), add);
        assert_eq!(ending(request.send(own)).0, status);
    }
}

#[test]
#[ignore = "slow"]
fn what_the_server_refuses_or_closes_is_counted() {
    let (runtime, node, api) = solo(|it| it);
    let own = own_server(&runtime, &node);
    let counts = |name: &str, count: f64| {
        let name = format!("statekeeper_http_{name}");
        wait_until(&name, || metric(&api, &name) == Some(count));
    };
    for status in [429, 500, 503, 504] {
        counts(&format!(r#"responses_total{{status="{status}"}}"#), 0.0);
    }
    let mut garbage = connect(own);
    garbage
        .write_all(b"\x16\x03\x01 hello\r\n\r\n")
        .expect("bytes");
    counts(r#"responses_total{status="400"}"#, 1.0);
    // The connection may be reset before the response is read.
    let long = Request::new("GET /own").header("cookie", &"a".repeat(200_000));
    drop(long.send(own));
    counts(r#"responses_total{status="431"}"#, 1.0);
    counts(r#"connections_closed_total{reason="malformed"}"#, 2.0);
    let _silent = [(); 11].map(|()| connect(own));
    counts(r#"connections_closed_total{reason="limit"}"#, 3.0);
    assert_eq!(ending(Request::new("GET /none").send(own)).0, 404);
    counts(r#"responses_total{status="404"}"#, 1.0);
}

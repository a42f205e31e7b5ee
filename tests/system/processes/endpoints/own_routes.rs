//! An application's own routes behind the nginx and HAProxy files: routes that ignore idempotency
//! keys, WebSockets, and event streams.

use std::convert::Infallible;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};

use axum::Router;
use axum::extract::ws::{WebSocket, WebSocketUpgrade};
use axum::http::HeaderMap;
use axum::response::Html;
use axum::response::sse::{Event, Sse};
use axum::routing::{get, post};
use futures_util::{StreamExt, stream};
use statekeeper_harness::http::Request;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, browser, has, wait_until};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_tungstenite::tungstenite::client;

use super::balancers::{Balancer, Kind, TLS_PORT, lose_answers};

/// A page that reports how it has fared. It needs the first event of eight streams, and an echo.
const PAGE: &str = "<script>
    const message = source => new Promise((done, fail) => {
        source.onmessage = done;
        source.onerror = () => fail(source.url);
    });
    const streams = [...'12345678'].map(number => message(new EventSource('/live?' + number)));
    Promise.all(streams).then(() => {
        const socket = new WebSocket(`wss://${location.host}/echo`);
        socket.onopen = () => socket.send('echo');
        return message(socket);
    }).then(echo => echo.data, String).then(body => fetch('/report', { method: 'POST', body }));
</script>";

/// A web server in place of the nodes.
struct Application {
    addr: SocketAddr,
    /// How often `/add` has run.
    added: Arc<AtomicU64>,
    reports: mpsc::Receiver<String>,
    _runtime: Runtime,
}

impl Application {
    fn start(sandbox: &Sandbox) -> Self {
        let (added, (report, reports)) = (Arc::new(AtomicU64::new(0)), mpsc::channel());
        let counter = Arc::clone(&added);
        let add = async move || counter.fetch_add(1, Relaxed).to_string();
        let echo = async |mut socket: WebSocket| {
            while let Some(Ok(message)) = socket.recv().await {
                socket.send(message).await.unwrap_or_default();
            }
        };
        let upgrade = move |it: WebSocketUpgrade| async move { it.on_upgrade(echo) };
        // One event, and no header that disables buffering.
        let live = async || {
            let first = Ok::<_, Infallible>(Event::default().data("first"));
            Sse::new(stream::iter([first]).chain(stream::pending()))
        };
        let report = async move |text: String| report.send(text).unwrap_or_default();
        let forwarded_for = async |headers: HeaderMap| {
            format!("{:?}", Vec::from_iter(headers.get_all("x-forwarded-for")))
        };
        let routes = Router::new()
            .route("/", get(async || Html(PAGE)))
            .route("/readyz", get(async || ()))
            .route("/add", post(add.clone()).patch(add))
            .route("/echo", get(upgrade))
            .route("/live", get(live))
            .route("/report", post(report))
            .route("/address", get(forwarded_for))
            .route("/servers/address", get(forwarded_for));
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind(sandbox.addr(0)));
        let listener = listener.expect("a port");
        let addr = listener.local_addr().expect("a port");
        runtime.spawn(axum::serve(listener, routes).into_future());
        Self {
            addr,
            added,
            reports,
            _runtime: runtime,
        }
    }
}

/// Runs a scenario for each load balancer that is installed.
fn behind_each(scenario: impl Fn(Kind, &Sandbox, &Application)) {
    for kind in [Kind::Nginx, Kind::Haproxy] {
        if kind.is_installed() {
            let sandbox = Sandbox::new();
            scenario(kind, &sandbox, &Application::start(&sandbox));
        }
    }
}

/// One server runs a request and loses its response, and another one is down.
#[test]
#[ignore = "slow"]
fn a_post_that_has_reached_a_node_is_not_retried() {
    behind_each(|kind, sandbox, application| {
        let (lossy, lost) = lose_answers(sandbox, application.addr);
        let balancer = Balancer::start(kind, sandbox, [lossy, sandbox.addr(1), application.addr]);
        let mut statuses = Vec::new();
        for line in ["POST /add", "PATCH /add"] {
            let before = lost.load(Relaxed);
            wait_until("responses are lost", || {
                statuses.push(balancer.send(&Request::new(line)).status);
                lost.load(Relaxed) >= before + 3
            });
        }
        let failed = statuses.iter().filter(|it| **it != 200).count() as u64;
        let expected = (statuses.len() as u64, lost.load(Relaxed));
        let added = application.added.load(Relaxed);
        assert_eq!((added, failed), expected, "{kind:?}: {statuses:?}");
    });
}

#[test]
#[ignore = "slow"]
fn x_forwarded_for_has_only_the_address_of_the_client() {
    behind_each(|kind, sandbox, application| {
        let balancer = Balancer::start(kind, sandbox, [application.addr; 3]);
        let claiming = |line| Request::new(line).header("x-forwarded-for", "192.0.2.1");
        for request in [
            Request::new("GET /address"),
            claiming("GET /address"),
            claiming("GET /servers/address"),
            claiming("GET /address").header("upgrade", "websocket"),
        ] {
            let socket = TcpStream::connect(balancer.addr).expect("a connection");
            let address = socket.local_addr().expect("an address").ip();
            let seen = request
                .send_on(&socket)
                .and_then(|mut response| response.text());
            assert_eq!(
                seen.ok(),
                Some(format!(r#"["{address}"]"#)),
                "{kind:?}: {request:?}"
            );
        }
    });
}

#[test]
#[ignore = "slow"]
fn an_idle_websocket_outlasts_an_idle_response() {
    behind_each(|kind, sandbox, application| {
        let balancer = Balancer::with_timeout(kind, sandbox, [application.addr; 3], "3s");
        let stream = TcpStream::connect(balancer.addr).expect("a connection");
        let (mut socket, _) = client("ws://localhost/echo", stream).expect("a WebSocket");
        let mut idle = balancer.send(&Request::new("GET /live"));
        assert!(idle.text().is_err(), "{kind:?} has closed the stream");
        socket.send("echo".into()).expect("it is open");
        assert_eq!(socket.read().ok(), Some("echo".into()), "{kind:?}");
    });
}

#[test]
#[ignore = "slow"]
fn over_tls_a_browser_has_eight_event_streams_and_a_websocket() {
    if !has("chromium") {
        return;
    }
    behind_each(|kind, sandbox, application| {
        // No timeout may free a connection, or flush a buffer.
        let _balancer = Balancer::with_timeout(kind, sandbox, [application.addr; 3], "1h");
        let _browser = browser::chromium(sandbox, &format!("https://{}/", sandbox.addr(TLS_PORT)));
        let report = application.reports.recv_timeout(WAIT_TIMEOUT);
        assert_eq!(report.as_deref(), Ok("echo"), "{kind:?}");
    });
}

//! The bounded HTTP server, alone and with an application's routes.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::extract::ws::{WebSocket, WebSocketUpgrade};
use axum::routing::get;
use futures_util::{SinkExt, StreamExt};
use statekeeper::app::HttpServer;
use statekeeper_harness::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio_tungstenite::connect_async;
use tokio_tungstenite::tungstenite::Error;

/// Serves with 8 slots, until the sender is dropped.
async fn serve(routes: Router) -> (SocketAddr, oneshot::Sender<()>, JoinHandle<()>) {
    let peer = async |ConnectInfo(peer): ConnectInfo<SocketAddr>| peer.ip().to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let server = HttpServer::new(listener).connections_max(8);
    let (addr, (stop, stopped)) = (server.local_addr().expect("a port"), oneshot::channel());
    let served = server.serve(routes.route("/", get(peer)), async { drop(stopped.await) });
    (addr, stop, tokio::spawn(served))
}

async fn send(to: SocketAddr, path: &str) -> TcpStream {
    let mut socket = TcpStream::connect(to).await.expect("a connection");
    let request = format!("GET {path} HTTP/1.1\r\nconnection: close\r\n\r\n");
    socket
        .write_all(request.as_bytes())
        .await
        .expect("a request");
    socket
}

async fn read(mut socket: TcpStream) -> String {
    let mut response = String::new();
    // A closed connection may be reset.
    let _ = socket.read_to_string(&mut response).await;
    response
}

#[tokio::test]
async fn neither_silent_clients_nor_panics_keep_others_out() {
    let panics = async || -> () { panic!("on purpose") };
    let (addr, _stop, _) = serve(Router::new().route("/panic", get(panics))).await;
    for _ in 0..10 {
        assert_eq!(read(send(addr, "/panic").await).await, "");
    }
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(TcpStream::connect(addr).await.expect("a connection"));
    }
    assert!(read(send(addr, "/").await).await.ends_with("127.0.0.1"));
    assert_eq!(read(silent.remove(0)).await, "", "the oldest was evicted");
}

#[tokio::test]
async fn websockets_count_against_the_limit_and_leave_capacity_for_requests() {
    let echo = async |mut socket: WebSocket| {
        while let Some(Ok(message)) = socket.recv().await {
            let _ = socket.send(message).await;
        }
    };
    let upgrade = move |upgrade: WebSocketUpgrade| async move { upgrade.on_upgrade(echo) };
    let (addr, _stop, _) = serve(Router::new().route("/echo", get(upgrade))).await;
    let connect = || connect_async(format!("ws://{addr}/echo"));
    let mut sockets = Vec::new();
    for _ in 0..7 {
        sockets.push(connect().await.expect("a WebSocket").0);
    }
    assert!(matches!(connect().await, Err(Error::Http(refusal)) if refusal.status() == 503));
    assert!(
        read(send(addr, "/").await)
            .await
            .starts_with("HTTP/1.1 200")
    );
    sockets[0].send("hi".into()).await.expect("it is open");
    assert_eq!(
        sockets[0].next().await.expect("an echo").expect("text"),
        "hi".into()
    );
    sockets.pop();
    until("the slot is free again", async || connect().await.is_ok()).await;
}

#[tokio::test]
async fn a_shutdown_closes_the_listener_and_finishes_the_response_in_progress() {
    let gates = Arc::new([Notify::new(), Notify::new()]);
    let shared = Arc::clone(&gates);
    let slow = move || async move {
        shared[0].notify_one();
        shared[1].notified().await;
        "done"
    };
    let (addr, stop, served) = serve(Router::new().route("/slow", get(slow))).await;
    let waiting = send(addr, "/slow").await;
    gates[0].notified().await;
    drop(stop);
    until("the listener is closed", async || {
        TcpStream::connect(addr).await.is_err()
    })
    .await;
    assert!(!served.is_finished());
    gates[1].notify_one();
    assert!(read(waiting).await.ends_with("done"));
    served.await.expect("it ends");
}

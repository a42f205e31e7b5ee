//! The same writes on Redis and etcd, over the same links. Redis has one replica, and a write is an
//! `INCR` with a `WAIT`. etcd has three members, and a write is a put. A missing program is
//! skipped.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use statekeeper_harness::bench::{Res, is_installed};
use statekeeper_harness::delay::LinkDelay;
use statekeeper_harness::process::{KillOnDrop, free_port};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::links::proxied_port;
use super::open_loop::{KEYS, OpenLoop};
use crate::cluster::redis;

const ETCD: &str = "etcd";

/// How often a server is asked whether it is ready, and the pause in between.
const READY_POLLS: (usize, Duration) = (300, Duration::from_millis(100));

/// The title of a workload, and its latencies in milliseconds.
type Row = (&'static str, Vec<f64>);

/// Measures the servers that are installed.
pub(super) fn measure(delay: LinkDelay, load: OpenLoop) -> Res<Vec<Row>> {
    let (runtime, mut rows) = (tokio::runtime::Runtime::new()?, Vec::new());
    if is_installed(redis::PROGRAM) {
        rows.extend(runtime.block_on(of_redis(delay, load))?);
    }
    if is_installed(ETCD) {
        rows.extend(runtime.block_on(of_etcd(delay, load))?);
    }
    Ok(rows)
}

async fn of_redis(delay: LinkDelay, load: OpenLoop) -> Res<[Row; 2]> {
    let (dir, (port, proxy)) = (tempfile::tempdir()?, proxied_port(delay)?);
    let _primary = redis::server(dir.path(), port, None);
    let _replica = redis::server(dir.path(), free_port()?, Some(proxy.addr.port()));
    let increment = async |mut connection: redis::Connection| {
        let commands = format!("INCR p{}\r\nWAIT 1 0\r\n", rand::random_range(0..KEYS));
        connection.run(&commands, 2).await.map(|_| connection)
    };
    let measure = |port| pooled(load, move || redis::Connection::open(port), increment);
    Ok([
        ("Redis, beside its primary", measure(port).await?),
        (
            "Redis, from another zone",
            measure(proxy.addr.port()).await?,
        ),
    ])
}

async fn of_etcd(delay: LinkDelay, load: OpenLoop) -> Res<[Row; 2]> {
    let (dir, url) = (tempfile::tempdir()?, |port| {
        format!("http://127.0.0.1:{port}")
    });
    let members = (0..3).map(|_| Ok((free_port()?, proxied_port(delay)?)));
    let members = members.collect::<Res<Vec<_>>>()?;
    let names = members
        .iter()
        .map(|(port, (_, proxy))| (port, url(proxy.addr.port())));
    let cluster = Vec::from_iter(names.map(|(name, url)| format!("{name}={url}"))).join(",");
    let _servers = Vec::from_iter(members.iter().map(|(port, (peer_port, proxy))| {
        let mut command = Command::new(ETCD);
        command.args(["--name", &port.to_string(), "--initial-cluster", &cluster]);
        command.args(["--listen-peer-urls", &url(*peer_port)]);
        command.args(["--initial-advertise-peer-urls", &url(proxy.addr.port())]);
        command.args(["--listen-client-urls", &url(*port)]);
        command.args(["--advertise-client-urls", &url(*port)]);
        KillOnDrop::spawn(command.current_dir(dir.path()).stderr(Stdio::null()))
    }));
    let put = async |mut connection: Http| {
        let key = BASE64_STANDARD.encode(format!("p{}", rand::random_range(0..KEYS)));
        let entry = json!({ "key": key, "value": "MQ==" });
        connection.post("kv/put", entry).await.map(|_| connection)
    };
    let (mut on_leader, mut on_follower) = (Vec::new(), Vec::new());
    for &(port, _) in &members {
        let mut connection = when_ready(|| async { put(Http::open(port).await?).await }).await?;
        let status = connection.post("maintenance/status", json!({})).await?;
        let row = match status["leader"] == status["header"]["member_id"] {
            true => &mut on_leader,
            false => &mut on_follower,
        };
        row.extend(pooled(load, move || Http::open(port), put).await?);
    }
    Ok([
        ("etcd, on its leader", on_leader),
        ("etcd, on a follower", on_follower),
    ])
}

/// Runs the load. Each write takes an idle connection, or opens one.
async fn pooled<C: Send + 'static, Opened, Written>(
    load: OpenLoop,
    open: impl Fn() -> Opened + Copy + Send + Sync + 'static,
    write: impl Fn(C) -> Written + Copy + Send + Sync + 'static,
) -> Res<Vec<f64>>
where
    Opened: Future<Output = Res<C>> + Send,
    Written: Future<Output = Res<C>> + Send,
{
    let first = when_ready(|| async { write(open().await?).await }).await?;
    let idle = Arc::new(Mutex::new(vec![first]));
    load.run(|| {
        let idle = Arc::clone(&idle);
        async move {
            let found = idle.lock().await.pop();
            let connection = match found {
                Some(connection) => connection,
                None => open().await?,
            };
            let connection = write(connection).await?;
            idle.lock().await.push(connection);
            Ok(())
        }
    })
    .await
}

/// Repeats an attempt while a server starts.
async fn when_ready<T, F: Future<Output = Res<T>>>(attempt: impl Fn() -> F) -> Res<T> {
    for _ in 0..READY_POLLS.0 {
        if let Ok(ready) = attempt().await {
            return Ok(ready);
        }
        tokio::time::sleep(READY_POLLS.1).await;
    }
    attempt().await
}

/// A connection to the JSON gateway of etcd.
struct Http(BufReader<TcpStream>);

impl Http {
    async fn open(port: u16) -> Res<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    async fn post(&mut self, path: &str, body: Value) -> Res<Value> {
        let body = body.to_string();
        let request = format!(
            "POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while self.0.read_line(&mut head).await? > "\r\n".len() {}
        let mut lines = head.lines().filter(|_| head.starts_with("HTTP/1.1 200"));
        let length = lines.find_map(|it| it.strip_prefix("Content-Length: ")?.parse().ok());
        let mut body = vec![0; length.ok_or(format!("etcd answers {head:?}"))?];
        self.0.read_exact(&mut body).await?;
        Ok(serde_json::from_slice(&body)?)
    }
}

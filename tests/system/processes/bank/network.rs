//! A network on loopback that can be partitioned without root. Each node advertises the address of
//! a TCP proxy. The proxy holds back the bytes of all connections from and to an isolated node, as
//! TCP does while its packets are dropped.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use statekeeper_harness::lock;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

/// Dropping this ends the proxies.
pub(super) struct Network {
    runtime: Runtime,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The latest process of each node.
    pids: Mutex<BTreeMap<usize, u32>>,
    isolated: watch::Sender<Option<usize>>,
}

impl Network {
    pub(super) fn new() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_io()
            .build();
        Self {
            runtime: runtime.expect("a runtime"),
            shared: Arc::default(),
        }
    }

    /// Forwards the connections to `public` to the node that listens at `private`.
    pub(super) fn add_proxy(&self, node: usize, public: SocketAddr, private: SocketAddr) {
        let listener = self.runtime.block_on(TcpListener::bind(public));
        let (listener, shared) = (listener.expect("a free port"), Arc::clone(&self.shared));
        self.runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).forward(stream, node, private));
            }
        });
    }

    pub(super) fn set_pid(&self, node: usize, pid: u32) {
        lock(&self.shared.pids).insert(node, pid);
    }

    /// Partitions a node from the others. `None` heals the partition.
    pub(super) fn isolate(&self, node: Option<usize>) {
        self.shared.isolated.send_replace(node);
    }
}

impl Shared {
    async fn forward(
        self: Arc<Self>,
        mut client: TcpStream,
        node: usize,
        private: SocketAddr,
    ) -> io::Result<()> {
        // The table of sockets may be long, and all links share this thread.
        let (local, remote) = (client.peer_addr()?, client.local_addr()?);
        let socket = spawn_blocking(move || socket_of(local, remote)).await?;
        let mut server = TcpStream::connect(private).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        // Reading `/proc` for each chunk would stall the links of the majority on a busy machine.
        let is_client = Mutex::new(BTreeMap::new());
        let is_affected = |isolated| {
            let owns = || self.owns(isolated, socket.as_deref());
            isolated == node || *lock(&is_client).entry(isolated).or_insert_with(owns)
        };
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        let (there, back) = tokio::join!(
            self.copy(from_client, to_server, &is_affected),
            self.copy(from_server, to_client, &is_affected),
        );
        there.and(back)
    }

    async fn copy(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        is_affected: &(impl Fn(usize) -> bool + Sync),
    ) -> io::Result<()> {
        let (mut buffer, mut isolated) = (vec![0; 64 * 1024], self.isolated.subscribe());
        loop {
            let count = from.read(&mut buffer).await.unwrap_or(0);
            let healed = isolated.wait_for(|node| !node.is_some_and(is_affected));
            healed.await.map(drop).map_err(io::Error::other)?;
            if count == 0 {
                return to.shutdown().await;
            }
            to.write_all(&buffer[..count]).await?;
        }
    }

    /// Whether the process of a node has that socket open.
    fn owns(&self, node: usize, socket: Option<&str>) -> bool {
        let files = fs::read_dir(format!("/proc/{}/fd", lock(&self.pids)[&node]));
        let files = files.into_iter().flatten().flatten();
        files
            .filter_map(|file| fs::read_link(file.path()).ok())
            .any(|target| target.to_str() == socket)
    }
}

/// The name that `/proc` has for the socket that connects these addresses.
fn socket_of(local: SocketAddr, remote: SocketAddr) -> Option<String> {
    let [local, remote] = [local, remote].map(|addr| match addr {
        SocketAddr::V4(addr) => {
            let ip = u32::from_ne_bytes(addr.ip().octets());
            format!("{ip:08X}:{:04X}", addr.port())
        }
        SocketAddr::V6(_) => unreachable!("a sandbox has an IPv4 address"),
    });
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    let ends = format!("{local} {remote}");
    let line = table.lines().find(|line| line.contains(&ends))?;
    Some(format!("socket:[{}]", line.split_whitespace().nth(9)?))
}

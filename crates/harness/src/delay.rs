//! A TCP proxy that delays the bytes of a link, and limits their rate. The kernel's `netem` needs
//! root, and many kernels lack it. Each direction has two threads, because a thread sleeps more
//! precisely than tokio's timer.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 64 * 1024;
/// The most chunks in flight in one direction. Beyond that, the sender has to wait.
const CHUNKS_MAX: usize = 1_024;

/// The delay, the jitter and the rate limit of a link, in each direction.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkDelay {
    pub one_way: Duration,
    /// Each chunk takes up to this much longer, at random. The bytes keep their order.
    pub jitter: Duration,
    pub bits_per_second: Option<f64>,
}

/// A running proxy. Dropping it closes its port.
pub struct DelayProxy {
    pub addr: SocketAddr,
    bytes: Arc<AtomicU64>,
    listener: TcpListener,
}

impl DelayProxy {
    /// Passes the connections of `listener` on to `target`.
    pub fn start(listener: TcpListener, target: SocketAddr, delay: LinkDelay) -> io::Result<Self> {
        let proxy = Self {
            addr: listener.local_addr()?,
            bytes: Arc::default(),
            listener: listener.try_clone()?,
        };
        let bytes = Arc::clone(&proxy.bytes);
        let connect = move |client: TcpStream| {
            let server = TcpStream::connect(target)?;
            delay.copy(client.try_clone()?, server.try_clone()?, &bytes)?;
            delay.copy(server, client, &bytes)
        };
        // A client whose target is down sees its connection close.
        thread::spawn(move || {
            let clients = listener.incoming().map_while(Result::ok);
            clients.for_each(|client| drop(connect(client)));
        });
        Ok(proxy)
    }

    /// The bytes that have passed so far, in both directions.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        // This makes the pending `accept` fail.
        let _ = socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }
}

impl LinkDelay {
    /// Starts the threads of one direction.
    fn copy(
        self,
        mut from: TcpStream,
        mut to: TcpStream,
        bytes: &Arc<AtomicU64>,
    ) -> io::Result<()> {
        to.set_nodelay(true)?;
        let ((chunk_tx, chunks), bytes) = (sync_channel(CHUNKS_MAX), Arc::clone(bytes));
        thread::spawn(move || {
            let (mut buffer, mut free_at) = (vec![0; CHUNK_BYTES], Instant::now());
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                bytes.fetch_add(count as u64, Relaxed);
                let seconds = self.bits_per_second.map(|it| 8.0 * count as f64 / it);
                free_at = free_at.max(Instant::now());
                free_at += Duration::from_secs_f64(seconds.unwrap_or(0.0));
                let due = free_at + self.one_way + self.jitter.mul_f64(rand::random());
                if chunk_tx.send((due, buffer[..count].to_vec())).is_err() {
                    return;
                }
            }
        });
        thread::spawn(move || {
            for (due, chunk) in chunks {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if to.write_all(&chunk).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
        Ok(())
    }
}

//! The stream of an HTTP connection. It holds the connection's slot, and accounts for its memory
//! while the client does not read.
//!
//! All blocked connections of a server share a part of the node's memory budget. Beyond it, the
//! connection that has been blocked for longest is reset.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::Node;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

use super::node::HttpServerNode;

/// The memory of a blocked connection, beside the bytes that it tries to write: the next events of
/// its stream, and the buffers of TLS and of the kernel.
const OVERHEAD_BYTES: usize = 384 << 10;

/// The connections of one server that cannot write.
#[derive(Default)]
pub(super) struct BlockedWrites {
    /// Each has its bytes and its task. The one that has been blocked for longest comes first.
    by_age: BTreeMap<u64, (usize, Waker)>,
    next: u64,
    bytes: usize,
}

impl BlockedWrites {
    /// Adds a connection, and returns its number. It evicts other connections until all fit into
    /// `bytes_max`.
    fn insert(&mut self, bytes: usize, waker: &Waker, bytes_max: usize) -> u64 {
        self.bytes += bytes;
        while self.bytes > bytes_max
            && let Some((_, (evicted, waker))) = self.by_age.pop_first()
        {
            self.bytes -= evicted;
            waker.wake();
        }
        self.next += 1;
        self.by_age.insert(self.next, (bytes, waker.clone()));
        self.next
    }

    fn remove(&mut self, number: u64) {
        self.bytes -= self.by_age.remove(&number).map_or(0, |(bytes, _)| bytes);
    }
}

/// A connection's share of the limits of its server.
pub(super) struct ConnectionShare {
    pub(super) _permit: OwnedSemaphorePermit,
    pub(super) node: Arc<HttpServerNode>,
    pub(super) blocked: Arc<Mutex<BlockedWrites>>,
}

impl ConnectionShare {
    fn blocked(&self) -> MutexGuard<'_, BlockedWrites> {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A stream that holds its share, also after an upgrade has handed it to the application.
pub(super) struct CountedStream<S> {
    stream: S,
    socket: fn(&S) -> &TcpStream,
    share: ConnectionShare,
    /// Its number among the blocked connections. If it is missing there, it was evicted.
    number: Option<u64>,
}

type Polled<T> = Poll<io::Result<T>>;

impl<S: Unpin> CountedStream<S> {
    pub(super) fn new(stream: S, socket: fn(&S) -> &TcpStream, share: ConnectionShare) -> Self {
        Self {
            stream,
            socket,
            share,
            number: None,
        }
    }

    /// Tries to write that many bytes, and records whether the connection is blocked.
    fn count<T>(
        &mut self,
        cx: &mut Context<'_>,
        len: usize,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Polled<T>,
    ) -> Polled<T> {
        let polled = write(Pin::new(&mut self.stream), cx);
        match (&polled, self.number) {
            (Poll::Ready(_), None) => {}
            (Poll::Ready(_), Some(number)) => {
                self.share.blocked().remove(number);
                self.number = None;
            }
            (Poll::Pending, None) => {
                let node = self.share.node.get();
                let bytes_max = node.map_or(usize::MAX, Node::memory_for_http);
                let mut blocked = self.share.blocked();
                self.number = Some(blocked.insert(OVERHEAD_BYTES + len, cx.waker(), bytes_max));
            }
            (Poll::Pending, Some(number)) => {
                if let Some((_, waker)) = self.share.blocked().by_age.get_mut(&number) {
                    waker.clone_from(cx.waker());
                    return polled;
                }
                // Otherwise the kernel would keep the unsent bytes after the close.
                let _ = SockRef::from((self.socket)(&self.stream)).set_linger(Some(Duration::ZERO));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        polled
    }
}

impl<S> Drop for CountedStream<S> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.share.blocked().remove(number);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Polled<()> {
        Pin::new(&mut self.stream).poll_read(cx, to)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Polled<usize> {
        self.count(cx, bytes.len(), |it, cx| it.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Polled<usize> {
        let len = slices.iter().map(|it| it.len()).sum();
        self.count(cx, len, |it, cx| it.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        self.count(cx, 0, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_blocked_connections_make_way_and_the_last_one_stays() {
        let mut blocked = BlockedWrites::default();
        let insert = |blocked: &mut BlockedWrites, bytes| {
            blocked.insert(bytes, Waker::noop(), 100);
            Vec::from_iter(blocked.by_age.keys().copied())
        };
        assert_eq!(insert(&mut blocked, 40), [1]);
        assert_eq!(insert(&mut blocked, 60), [1, 2]);
        assert_eq!(insert(&mut blocked, 1), [2, 3]);
        blocked.remove(1);
        blocked.remove(3);
        assert_eq!(insert(&mut blocked, 40), [2, 4]);
        assert_eq!(insert(&mut blocked, 500), [5]);
    }
}

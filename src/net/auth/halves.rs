//! The two halves of an encrypted connection: one encrypts and writes records, and the other reads
//! and decrypts them.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::noise::{Channel, HEAD_BYTES, Opener, Sealer};

/// The maximum size of a record, including its header.
const RECORD_MAX: usize = HEAD_BYTES + u16::MAX as usize;

/// Splits a connection.
pub(crate) fn split(channel: Channel<TcpStream>) -> (ReadHalf, WriteHalf) {
    let (read, write) = channel.io.into_split();
    let read = ReadHalf {
        socket: read,
        opener: channel.opener,
        sealed: vec![0; RECORD_MAX].into(),
        unopened: 0..0,
        record: vec![0; RECORD_MAX].into(),
    };
    let write = WriteHalf {
        socket: write,
        sealer: channel.sealer,
        record: Vec::new(),
        sealed: Vec::new(),
        written: 0,
    };
    (read, write)
}

/// The reading half.
pub(crate) struct ReadHalf {
    socket: OwnedReadHalf,
    opener: Opener,
    sealed: Box<[u8]>,
    /// The range of `sealed` that was read from the socket and is not decrypted yet.
    unopened: Range<usize>,
    record: Box<[u8]>,
}

impl ReadHalf {
    /// Reads the bytes that are available on the socket. Returns false at EOF.
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let Range { start, end } = self.unopened;
        self.sealed.copy_within(start..end, 0);
        self.unopened = 0..end - start;
        let mut space = ReadBuf::new(&mut self.sealed[end - start..]);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut space))?;
        let n = space.filled().len();
        self.unopened.end += n;
        Poll::Ready(Ok(n > 0))
    }

    /// Decrypts the next record. None if it has not arrived completely.
    ///
    /// # Errors
    /// The record fails authentication.
    pub(crate) fn next(&mut self) -> io::Result<Option<&[u8]>> {
        let unopened = &self.sealed[self.unopened.clone()];
        let Some((head, remainder)) = unopened.split_first_chunk() else {
            return Ok(None);
        };
        let Some(sealed) = remainder.get(..usize::from(u16::from_be_bytes(*head))) else {
            return Ok(None);
        };
        self.unopened.start += HEAD_BYTES + sealed.len();
        let length = self.opener.open(sealed, &mut self.record)?;
        Ok(Some(&self.record[..length]))
    }
}

/// The writing half. Dropping it ends the stream.
pub(crate) struct WriteHalf {
    socket: OwnedWriteHalf,
    sealer: Sealer,
    /// The next record. It is filled only when the previous one [is written](Self::is_done).
    pub(crate) record: Vec<u8>,
    /// The current record, encrypted, and how many of its bytes are written.
    sealed: Vec<u8>,
    written: usize,
}

impl WriteHalf {
    /// Whether the current record is completely written.
    pub(crate) fn is_done(&self) -> bool {
        self.written == self.sealed.len()
    }

    /// Makes all further records invalid.
    #[cfg(test)]
    pub(crate) fn forge(&mut self) {
        self.sealer.skip();
    }

    /// Waits until the socket has capacity.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Writes the next record, or resumes a partial write. Returns false if the socket would block.
    pub(crate) fn write(&mut self) -> io::Result<bool> {
        if self.is_done() {
            self.sealed.clear();
            self.written = 0;
            self.sealer.seal(&self.record, &mut self.sealed)?;
        }
        while !self.is_done() {
            match self.socket.try_write(&self.sealed[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => self.written += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(true)
    }
}

/// Creates the two ends of an encrypted connection.
#[cfg(test)]
pub(crate) async fn sockets() -> (Channel<TcpStream>, Channel<TcpStream>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let (ours, theirs) = tokio::join!(TcpStream::connect(addr), listener.accept());
    let (ours, (theirs, _)) = (ours.unwrap(), theirs.unwrap());
    for stream in [&ours, &theirs] {
        stream.set_nodelay(true).unwrap();
    }
    super::noise::pair(ours, theirs).await
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    /// Writes numbered records of all lengths, while the other side reads and checks them.
    async fn load(mut write: WriteHalf, mut read: ReadHalf, records: usize) {
        let length = |n: usize| (n * 3_701) % 60_000;
        let writes = tokio::spawn(async move {
            for n in 0..records {
                write.record.clear();
                write.record.resize(length(n), n as u8);
                while !write.write().unwrap() {
                    write.writable().await.unwrap();
                }
            }
        });
        let mut next = 0;
        while poll_fn(|cx| read.poll_fill(cx)).await.unwrap() {
            while let Some(record) = read.next().unwrap() {
                assert_eq!(record.len(), length(next));
                assert!(record.iter().all(|byte| *byte == next as u8));
                next += 1;
            }
        }
        assert_eq!(next, records, "then the stream ends");
        writes.await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn both_directions_carry_records_at_once() {
        let (ours, theirs) = sockets().await;
        let ((our_read, our_write), (their_read, their_write)) = (split(ours), split(theirs));
        let (one, two) = (
            tokio::spawn(load(our_write, their_read, 1_000)),
            tokio::spawn(load(their_write, our_read, 1_000)),
        );
        let both = async { tokio::join!(one, two) };
        let (one, two) = timeout(LIMIT, both).await.unwrap();
        one.and(two).unwrap();
    }
}

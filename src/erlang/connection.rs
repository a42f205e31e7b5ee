//! The I/O loop between one Erlang node and its [`Session`], with backpressure and graceful
//! shutdown.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy, sink};
use tokio::time::{sleep, timeout};

use super::session::{FRAME_MAX, Session};
use super::signal;

/// The write timeout for a peer that does not read. Erlang allows a silent node the same time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The linger timeout: how long we wait for the peer to close its side after we have closed ours.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// The keepalive interval while backpressure stops us from reading, so that we cannot see and
/// answer the peer's ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(250);

/// Serves a peer until it disconnects, in which case the session may still have jobs, or until
/// `closing` has completed and all jobs have ended.
///
/// # Errors
/// `InvalidData` after a frame that no Erlang node sends, `TimedOut` if the peer does not read.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite,
    session: &mut Session,
    closing: impl Future,
) -> io::Result<()> {
    let (from, mut to) = tokio::io::split(stream);
    let frames = stream::unfold(BufReader::new(from), async |mut from| {
        Some((frame(&mut from).await.ok()?, from))
    });
    let (mut frames, mut closing) = (pin!(frames), pin!(closing));
    loop {
        let has_capacity = session.has_capacity();
        tokio::select! {
            frame = frames.next(), if has_capacity => {
                let Some(frame) = frame else { return Ok(()) };
                let signal = signal::read(&frame).ok_or(io::ErrorKind::InvalidData)?;
                session.receive(signal, frame.len());
            }
            Some(()) = session.finish_one() => {}
            () = sleep(TICK_INTERVAL), if !has_capacity => {}
            _ = &mut closing => break,
        }
        if !has_capacity {
            session.outgoing.tick();
        }
        write(&mut to, session).await?;
    }
    while session.finish_one().await.is_some() {
        write(&mut to, session).await?;
    }
    // Closing a socket with unread bytes resets the connection, and the peer may lose our last
    // replies.
    if to.shutdown().await.is_ok() {
        let _has_hung_up = timeout(LINGER_TIMEOUT, frames.count()).await;
    }
    Ok(())
}

/// Reads a frame, and returns its first [`FRAME_MAX`] bytes.
async fn frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = u64::from(from.read_u32().await?);
    let mut frame = vec![0; length.min(FRAME_MAX as u64) as usize];
    from.read_exact(&mut frame).await?;
    if length > frame.len() as u64 {
        copy(&mut from.take(length - frame.len() as u64), &mut sink()).await?;
    }
    Ok(frame)
}

/// Flushes the session's outgoing frames. A disconnected peer is not an error: we still read the
/// casts that it sent earlier.
async fn write(to: &mut (impl AsyncWrite + Unpin), session: &mut Session) -> io::Result<()> {
    let bytes = session.outgoing.take();
    let _is_gone = timeout(WRITE_TIMEOUT, to.write_all(&bytes)).await?;
    Ok(())
}

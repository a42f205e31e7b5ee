//! Moves the frames between one Erlang node and its [`Session`].

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy, sink};
use tokio::time::{sleep, timeout};

use super::session::{FRAME_MAX, Session};
use super::signal;

/// How long a peer may read nothing while we have something to write. Erlang gives a silent node as long.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long we wait for the peer to hang up after we have.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// How often we tick while we do not read, and so do not see the ticks of the peer.
const TICK_EVERY: Duration = Duration::from_millis(250);

/// Serves a peer until it hangs up: then the session may still have jobs. Or until the door is `closing`, and all jobs have ended.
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
        let has_room = session.has_room();
        tokio::select! {
            frame = frames.next(), if has_room => {
                let Some(frame) = frame else { return Ok(()) };
                let signal = signal::read(&frame).ok_or(io::ErrorKind::InvalidData)?;
                session.receive(signal, frame.len());
            }
            Some(()) = session.finish_one() => {}
            () = sleep(TICK_EVERY), if !has_room => {}
            _ = &mut closing => break,
        }
        if !has_room {
            session.outgoing.tick();
        }
        write(&mut to, session).await?;
    }
    while session.finish_one().await.is_some() {
        write(&mut to, session).await?;
    }
    // A socket that closes with unread bytes resets its connection, and the peer may lose our last answers.
    if to.shutdown().await.is_ok() {
        let _has_hung_up = timeout(LINGER_MAX, frames.count()).await;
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

/// Writes what the session has for the peer. It is no error if the peer is gone: we still read the casts that it has sent before.
async fn write(to: &mut (impl AsyncWrite + Unpin), session: &mut Session) -> io::Result<()> {
    let bytes = session.outgoing.take();
    let _is_gone = timeout(STALL_MAX, to.write_all(&bytes)).await?;
    Ok(())
}

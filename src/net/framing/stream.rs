//! An ordered, flow-controlled byte stream beside the frames of a link, for the
//! [tunnel](crate::net::link::ractor_tunnel). It is an in-memory pipe whose bytes travel on their
//! own lane.
//!
//! ```text
//!   tunnel ──▶ pipe ──▶ at most one window that the peer's tunnel has not read ──▶ the peer
//!          ◀── pipe ◀──                                                        ◀──
//! ```
//! Each side announces once that it joins. The stream begins when both have joined, and ends as
//! soon as either side ends.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, split};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::frames::{AckFlags, Form};
use super::outgoing::Outgoing;
use super::queue::WINDOW;
use crate::util::sync::lock;

/// The size of the pipe, and of each read from it.
pub(crate) const PIPE: usize = 16 * 1024;

/// Receives the stream's frames from the link's reader. Without a tunnel, they are dropped.
#[derive(Debug, Default)]
pub(crate) struct Inlet(Mutex<Option<InletState>>);

/// The state of a stream that the link's reader needs.
#[derive(Debug)]
struct InletState {
    sink: UnboundedSender<StreamInput>,
    /// The flow control credit: how many bytes may be sent.
    credit: Arc<Semaphore>,
    /// How many received bytes the tunnel has not read.
    unread: Arc<AtomicUsize>,
}

#[derive(Debug)]
enum StreamInput {
    Joined,
    /// An empty vector marks the end of the stream.
    Bytes(Vec<u8>),
}

impl Inlet {
    /// Handles a frame of the stream's lane.
    pub(crate) fn take(&self, form: Form, body: &[u8]) {
        let mut open = lock(&self.0);
        let Some(InletState {
            sink,
            credit,
            unread,
        }) = &*open
        else {
            return;
        };
        let arrived = match (form, body.try_into()) {
            (Form::Credit, Ok(bytes)) => {
                // Cap the credit: a peer that grants more than it received only hurts itself.
                let free = WINDOW.saturating_sub(credit.available_permits());
                return credit.add_permits(free.min(u32::from_be_bytes(bytes) as usize));
            }
            (Form::Credit, Err(_)) => return,
            (Form::Whole(_), _) => StreamInput::Joined,
            (Form::Piece | Form::Last(_), _) => StreamInput::Bytes(body.to_vec()),
        };
        // This fails if nobody reads the stream any more.
        let _ = sink.send(arrived);
        if unread.fetch_add(body.len().max(1), Relaxed) > 2 * WINDOW {
            // The peer has violated flow control. This ends the stream.
            *open = None;
        }
    }
}

/// This side's end of the stream of one link.
pub(crate) struct Stream {
    out: Arc<Outgoing>,
    lane: usize,
    arrived: UnboundedReceiver<StreamInput>,
    /// The flow control credit: how many bytes may be sent.
    credit: Arc<Semaphore>,
    /// How many received bytes the tunnel has not read.
    unread: Arc<AtomicUsize>,
}

impl Stream {
    /// Sets up the stream of a link, on that lane.
    pub(crate) fn new(out: Arc<Outgoing>, lane: usize, inlet: &Inlet) -> Self {
        let (sink, arrived) = unbounded_channel();
        let (credit, unread) = (Arc::new(Semaphore::new(WINDOW)), Arc::default());
        *lock(&inlet.0) = Some(InletState {
            sink,
            credit: Arc::clone(&credit),
            unread: Arc::clone(&unread),
        });
        Self {
            out,
            lane,
            arrived,
            credit,
            unread,
        }
    }

    /// Waits until both sides have joined. This side joins when the peer does, or when `wanted`
    /// completes.
    pub(crate) async fn begin(&mut self, wanted: impl Future<Output = ()>) {
        let is_asked = tokio::select! {
            _ = self.arrived.recv() => true,
            () = wanted => false,
        };
        // If this does not arrive, the link has ended, and so has the stream.
        let _ = self.out.send(self.lane, AckFlags::default(), Vec::new());
        if !is_asked {
            let _ = self.arrived.recv().await;
        }
    }

    /// Copies bytes between the pipe and the peer, until one of the two ends.
    pub(crate) async fn carry(mut self, pipe: DuplexStream) {
        let (mut from, mut to) = split(pipe);
        let inward = async {
            while let Some(StreamInput::Bytes(bytes)) = self.arrived.recv().await
                && !bytes.is_empty()
            {
                to.write_all(&bytes).await?;
                self.unread.fetch_sub(bytes.len(), Relaxed);
                self.out.grant(self.lane, bytes.len());
            }
            Ok(())
        };
        let outward = async {
            let mut bytes = vec![0; PIPE];
            while let n @ 1.. = from.read(&mut bytes).await? {
                let credit = self.credit.acquire_many(n as u32).await;
                credit.map_err(io::Error::other)?.forget();
                self.out.stream(self.lane, bytes[..n].to_vec());
            }
            Ok(())
        };
        // An error means that nobody uses the pipe any more.
        let _: io::Result<()> = tokio::select! {
            end = inward => end,
            end = outward => end,
        };
        self.out.stream(self.lane, Vec::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_sends_more_than_was_asked_for_ends_the_stream() {
        let inlet = Inlet::default();
        let mut stream = Stream::new(Outgoing::new(), 0, &inlet);
        let piece = vec![0; PIPE];
        for _ in 0..8 * WINDOW / PIPE {
            inlet.take(Form::Piece, &piece);
        }
        let mut arrived = 0;
        while let Ok(StreamInput::Bytes(bytes)) = stream.arrived.try_recv() {
            arrived += bytes.len();
        }
        assert!((WINDOW..3 * WINDOW).contains(&arrived), "{arrived}");
        assert!(stream.arrived.is_closed());
    }
}

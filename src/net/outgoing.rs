//! The send side of a link: decides which thread writes to the socket, and when. It combines inline
//! writes, for low latency, with write coalescing.
//!
//! ```text
//!   Free ──a thread adds a frame──▶ Taken ──all is written──▶ Free
//!    │                              ▲ │ ▲
//!    │ more shards are expected     │ │ │ the socket has room: the writer task resumes
//!    ▼                              │ ▼ │
//!   Soon ──the last of them, or ────┘ Blocked: the socket is full
//!          the writer task
//! ```
//! The thread that adds a frame also writes it to the socket, at once. If another thread is already
//! writing, that thread writes the new frame as well. So a lone frame waits for no task. If
//! [`Groups`] expects frames from other shards, the frame waits for the last of them, or until they
//! have had time to send. So frames that belong together leave together.
//!
//! Owning the [`WriteHalf`] is what gives a thread the turn, so no other thread can write.

use std::mem::replace;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use super::frames::AckFlags;
use super::groups::{Groups, Lanes};
use super::halves::WriteHalf;
use super::queue::SendQueue;
use crate::sync::lock;

/// How many records a thread writes in one turn, since others may keep adding frames. Then the
/// writer task takes over.
const RECORDS_PER_TURN_MAX: usize = 4;
/// A frame larger than this usually carries more than one message.
const LONE_BYTES: usize = 96;
/// The coalescing delay: how often the writer task yields to the expected shards before it writes
/// without their frames.
const YIELDS_MAX: usize = 4;

/// Why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnqueueError {
    /// The link is not up.
    Closed,
    /// The send queue is full.
    Full,
}

/// Who may write to the socket.
enum WriteTurn {
    /// Any thread that has a frame.
    Free(WriteHalf),
    /// The thread that is writing now, or the writer task while it waits for the socket.
    Taken,
    /// The writer task, when the socket has room.
    Blocked(WriteHalf),
    /// The last of the expected shards, or the writer task when these shards have had time to send.
    Soon(WriteHalf),
    /// Nobody: the link is not up yet, or no longer.
    Closed,
}

/// The send side of one link.
pub(super) struct Outgoing {
    state: Mutex<OutgoingState>,
    /// Wakes the writer task when it has the turn, or when the link is closed.
    task: Notify,
}

struct OutgoingState {
    turn: WriteTurn,
    /// Whether a [`Held`] exists. Dropping it flushes the queue.
    is_held: bool,
    /// No more frames are accepted. The stream ends when the queue is flushed.
    is_ending: bool,
    queue: SendQueue,
    groups: Groups,
}

impl Outgoing {
    /// Creates a send side that is still closed.
    pub(super) fn new() -> Arc<Self> {
        let state = OutgoingState {
            turn: WriteTurn::Closed,
            is_held: false,
            is_ending: false,
            queue: SendQueue::default(),
            groups: Groups::default(),
        };
        Arc::new(Self {
            state: Mutex::new(state),
            task: Notify::new(),
        })
    }

    /// Opens the send side, so that any thread may send. Spawns the writer task, which writes when
    /// no other thread can. [`close`](Self::close) ends the task.
    pub(super) fn open(self: &Arc<Self>, socket: WriteHalf) {
        lock(&self.state).turn = WriteTurn::Free(socket);
        tokio::spawn(Arc::clone(self).run());
    }

    /// Refuses further frames, drops the queued ones, and ends the stream.
    pub(super) fn close(&self) {
        lock(&self.state).close();
        self.task.notify_one();
    }

    /// Refuses further frames, and ends the stream when the queue is flushed.
    pub(super) fn finish(&self) {
        let mut state = lock(&self.state);
        state.is_ending = true;
        self.write_or_wait(state, false);
    }

    /// Whether a shard may send an ack-eliciting frame. If not, [`arrived`](Self::arrived) reports
    /// when it may.
    pub(super) fn may_ask(&self, lane: usize) -> bool {
        lock(&self.state).groups.may_ask(lane)
    }

    /// Adds a frame. Writes it at once, if the socket has room and the frame need not wait for others.
    pub(super) fn send(
        &self,
        lane: usize,
        ack_flags: AckFlags,
        body: Vec<u8>,
    ) -> Result<(), EnqueueError> {
        let mut state = lock(&self.state);
        if state.is_ending || matches!(state.turn, WriteTurn::Closed) {
            return Err(EnqueueError::Closed);
        }
        if !state.queue.has_place_for(body.len()) {
            return Err(EnqueueError::Full);
        }
        // Such a frame carries one shard's replies to many requests, so other shards are about to
        // send theirs.
        let has_others = body.len() > LONE_BYTES && ack_flags == AckFlags::default();
        state.queue.add(lane, ack_flags, body);
        state.groups.sends(lane, ack_flags);
        self.write_or_wait(state, has_others);
        Ok(())
    }

    /// Adds bytes of a stream. They stay in order, and are subject to their lane's flow control
    /// window.
    #[cfg(feature = "ractor_cluster")]
    pub(super) fn stream(&self, lane: usize, bytes: Vec<u8>) {
        let mut state = lock(&self.state);
        if !matches!(state.turn, WriteTurn::Closed) {
            state.queue.add_large(lane, AckFlags::default(), bytes);
            self.write_or_wait(state, false);
        }
    }

    /// Records that a shard has nothing to send, so that other frames need not wait for it.
    pub(super) fn pass(&self, lane: usize) {
        let mut state = lock(&self.state);
        state.groups.sends(lane, AckFlags::default());
        if let WriteTurn::Soon(_) = state.turn {
            self.write_or_wait(state, false);
        }
    }

    /// Records frames that arrived from the peer. Returns the shards that waited for others, and
    /// may send now.
    pub(super) fn arrived(&self, frames: impl Iterator<Item = (usize, AckFlags)>) -> Lanes {
        lock(&self.state).groups.arrived(frames)
    }

    /// Grants the peer flow control credit for bytes of pieces that this side has read.
    pub(super) fn grant(&self, lane: usize, bytes: usize) {
        let mut state = lock(&self.state);
        if state.queue.grant(lane, bytes) {
            self.write_or_wait(state, false);
        }
    }

    /// Adds flow control credit from the peer, and sends more pieces.
    pub(super) fn credit(&self, lane: usize, bytes: usize) {
        let mut state = lock(&self.state);
        state.queue.credit(lane, bytes);
        self.write_or_wait(state, false);
    }

    /// Corks the socket: frames are only queued until the returned guard is dropped.
    pub(super) fn hold(&self) -> Held<'_> {
        lock(&self.state).is_held = true;
        Held(self)
    }

    /// Backpressure: whether the queue is short enough for more frames.
    pub(super) fn has_room(&self) -> bool {
        lock(&self.state).queue.has_room()
    }

    /// Flushes the queue, unless another thread is writing, or other shards are about to add
    /// frames.
    fn write_or_wait(&self, mut state: MutexGuard<'_, OutgoingState>, has_others: bool) {
        let is_whole = state.groups.is_whole() && !has_others && !state.is_held;
        match replace(&mut state.turn, WriteTurn::Taken) {
            WriteTurn::Free(socket) | WriteTurn::Soon(socket) if is_whole => {
                self.write(state, socket)
            }
            WriteTurn::Free(socket) => {
                state.turn = WriteTurn::Soon(socket);
                // The guard of `hold` flushes the queue when it is dropped.
                if !state.is_held {
                    drop(state);
                    self.task.notify_one();
                }
            }
            other => state.turn = other,
        }
    }

    /// Writes the queue as far as the socket has room. The caller has set the turn to [`WriteTurn::Taken`].
    fn write<'a>(&'a self, mut state: MutexGuard<'a, OutgoingState>, mut socket: WriteHalf) {
        for _ in 0..RECORDS_PER_TURN_MAX {
            if socket.is_done() {
                if !state.queue.take(&mut socket.record) {
                    if state.is_ending && state.queue.is_empty() {
                        return state.close();
                    }
                    state.turn = WriteTurn::Free(socket);
                    return;
                }
                state.groups.written();
            }
            drop(state);
            let written = socket.write();
            state = lock(&self.state);
            match written {
                _ if matches!(state.turn, WriteTurn::Closed) => return,
                Ok(true) => {}
                Ok(false) => break,
                // The socket's reader sees the failure, too, and ends the link.
                Err(_) => return state.close(),
            }
        }
        state.turn = WriteTurn::Blocked(socket);
        drop(state);
        self.task.notify_one();
    }

    /// The writer task.
    async fn run(self: Arc<Self>) {
        loop {
            let blocked = {
                let mut state = lock(&self.state);
                match replace(&mut state.turn, WriteTurn::Taken) {
                    WriteTurn::Closed => return state.close(),
                    WriteTurn::Blocked(socket) => Some(socket),
                    other => {
                        state.turn = other;
                        None
                    }
                }
            };
            match blocked {
                Some(socket) => self.resume(socket).await,
                None if self.is_soon() => {
                    for _ in 0..YIELDS_MAX {
                        tokio::task::yield_now().await;
                        if lock(&self.state).groups.is_whole() {
                            break;
                        }
                    }
                    let mut state = lock(&self.state);
                    match replace(&mut state.turn, WriteTurn::Taken) {
                        WriteTurn::Soon(socket) => self.write(state, socket),
                        other => state.turn = other,
                    }
                }
                None => self.task.notified().await,
            }
        }
    }

    fn is_soon(&self) -> bool {
        matches!(lock(&self.state).turn, WriteTurn::Soon(_))
    }

    /// Waits until the socket has room, and writes.
    async fn resume(&self, socket: WriteHalf) {
        loop {
            tokio::select! {
                ready = socket.writable() => {
                    let mut state = lock(&self.state);
                    return match ready {
                        _ if matches!(state.turn, WriteTurn::Closed) => {}
                        Ok(()) => self.write(state, socket),
                        Err(_) => state.close(),
                    };
                }
                // Most likely the link is closed.
                () = self.task.notified() => if let WriteTurn::Closed = lock(&self.state).turn {
                    return;
                },
            }
        }
    }
}

/// A cork: while this guard exists, frames are queued. When it is dropped, they leave together.
pub(super) struct Held<'a>(&'a Outgoing);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.is_held = false;
        match replace(&mut state.turn, WriteTurn::Taken) {
            // Act as if the frames were added only now: if more are expected, the writer task has
            // to wait for them.
            WriteTurn::Soon(socket) => {
                state.turn = WriteTurn::Free(socket);
                self.0.write_or_wait(state, false);
            }
            other => state.turn = other,
        }
    }
}

impl OutgoingState {
    fn close(&mut self) {
        self.turn = WriteTurn::Closed;
        self.queue = SendQueue::default();
    }
}

#[cfg(test)]
#[path = "outgoing_tests.rs"]
mod tests;

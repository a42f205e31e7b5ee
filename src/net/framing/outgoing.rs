//! The send side of a link: decides which thread writes to the socket, and when. It combines inline
//! writes, for low latency, with write coalescing.
//!
//! ```text
//!   Free ──a thread adds a frame──▶ Taken ──all is written──▶ Free
//!    │                              ▲ │ ▲
//!    │ more shards are expected     │ │ │ the socket has capacity: the writer task resumes
//!    ▼                              │ ▼ │
//!   Soon ──the last of them, or ────┘ Blocked: the socket is full
//!          the writer task
//! ```
//! The thread that adds a frame also writes it to the socket, at once. If another thread is already
//! writing, that thread writes the new frame as well. So a lone frame waits for no task. If
//! [`Groups`] expects frames from other shards, the frame waits for the last of them, or until they
//! have had time to send. So frames that belong together leave together. A thread with a
//! [cork](cork::Cork) writes only when it drops that. On a busy node, it leaves the frames outside
//! of a group to the writer task, so that those of other shards can join them.
//!
//! Owning the [`WriteHalf`] is what gives a thread the turn, so no other thread can write.

use std::borrow::Cow;
use std::mem::replace;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::coalesce::{Groups, Lanes};
use super::frames::AckFlags;
use super::queue::SendQueue;
use crate::net::auth::halves::WriteHalf;
use crate::util::cork::{self, Corked};
use crate::util::sync::lock;

/// How many records a thread writes in one turn, since others may keep adding frames. Then the
/// writer task takes over.
const RECORDS_PER_TURN_MAX: usize = 4;
/// The coalescing delay: how often the writer task yields to the expected shards before it writes
/// without their frames.
const YIELDS_MAX: usize = 4;

/// Why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EnqueueError {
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
    /// The writer task, when the socket has capacity.
    Blocked(WriteHalf),
    /// The thread with the cork, the last of the expected shards, or the writer task when these
    /// shards have had time to send.
    Soon(WriteHalf),
    /// Nobody: the link is not up yet, or no longer.
    Closed,
}

/// The send side of one link.
pub(crate) struct Outgoing {
    state: Mutex<OutgoingState>,
    /// Wakes the writer task when it has the turn, or when the link is closed.
    task: Notify,
    /// Wakes [`paced`](Self::paced) when shards wait for the spacing of the groups.
    pacer: Notify,
}

struct OutgoingState {
    turn: WriteTurn,
    /// No more frames are accepted. The stream ends when the queue is flushed.
    is_ending: bool,
    queue: SendQueue,
    groups: Groups,
    /// Whether a queued frame asks for an acknowledgement, or has one.
    has_group: bool,
    /// The shards that have found the queue too long.
    blocked: Lanes,
}

impl Outgoing {
    /// Creates a send side that is still closed.
    pub(crate) fn new() -> Arc<Self> {
        let state = OutgoingState {
            turn: WriteTurn::Closed,
            is_ending: false,
            queue: SendQueue::default(),
            groups: Groups::default(),
            has_group: false,
            blocked: 0,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            task: Notify::new(),
            pacer: Notify::new(),
        })
    }

    /// Opens the send side, so that any thread may send. Spawns the writer task, which writes when
    /// no other thread can. [`close`](Self::close) ends the task.
    pub(crate) fn open(self: &Arc<Self>, socket: WriteHalf) {
        lock(&self.state).turn = WriteTurn::Free(socket);
        tokio::spawn(Arc::clone(self).run());
    }

    /// Refuses further frames, drops the queued ones, and ends the stream.
    pub(crate) fn close(&self) {
        lock(&self.state).close();
        self.task.notify_one();
    }

    /// Refuses further frames, and ends the stream when the queue is flushed.
    pub(crate) fn finish(&self) {
        let mut state = lock(&self.state);
        state.is_ending = true;
        self.write_or_wait(state, false);
    }

    /// Whether a shard may send an ack-eliciting frame. If not, a later call of this function,
    /// [`arrived`](Self::arrived) or [`paced`](Self::paced) reports when it may. Also returns the
    /// other shards that may send now.
    pub(crate) fn may_ask(&self, lane: usize, is_in_flight: bool) -> (bool, Lanes) {
        self.with_groups(|groups| groups.may_ask(lane, is_in_flight, Instant::now))
    }

    /// Whether a shard may have several frames in flight.
    pub(crate) fn is_pipelined(&self) -> bool {
        lock(&self.state).groups.is_pipelined()
    }

    /// Waits until shards may send that have waited only for the spacing, and returns them.
    pub(crate) async fn paced(&self) -> Lanes {
        loop {
            let until = lock(&self.state).groups.paced_until();
            match until {
                Some(until) => sleep_until(until).await,
                None => self.pacer.notified().await,
            }
            if let lanes @ 1.. = lock(&self.state).groups.admit(Instant::now) {
                return lanes;
            }
        }
    }

    /// Changes the groups, and wakes [`paced`](Self::paced) if shards now wait for it.
    fn with_groups<T>(&self, change: impl FnOnce(&mut Groups) -> T) -> T {
        let groups = &mut lock(&self.state).groups;
        let result = change(groups);
        if groups.paced_until().is_some() {
            self.pacer.notify_one();
        }
        result
    }

    /// Whether fewer bytes than that are queued. If not, the next [`credit`](Self::credit) reports
    /// the shard.
    pub(crate) fn has_capacity(&self, lane: usize, bytes_max: usize) -> bool {
        let mut state = lock(&self.state);
        let has_capacity = state.queue.bytes() < bytes_max;
        state.blocked |= Lanes::from(!has_capacity) << lane;
        has_capacity
    }

    /// Adds a frame. Writes it at once, if the socket has capacity and the frame need not wait for
    /// others.
    pub(crate) fn send<'a>(
        self: &Arc<Self>,
        lane: usize,
        ack_flags: AckFlags,
        body: impl Into<Cow<'a, [u8]>>,
    ) -> Result<(), EnqueueError> {
        let body = body.into();
        let mut state = lock(&self.state);
        if state.is_ending || matches!(state.turn, WriteTurn::Closed) {
            return Err(EnqueueError::Closed);
        }
        if !state.queue.has_place_for(body.len()) {
            return Err(EnqueueError::Full);
        }
        state.queue.add(lane, ack_flags, body);
        state.groups.sends(lane, ack_flags);
        state.has_group |= ack_flags != AckFlags::default();
        self.write_unless_corked(state);
        Ok(())
    }

    /// Adds bytes of a stream. They stay in order, and are subject to their lane's flow control
    /// window.
    #[cfg(feature = "ractor_cluster")]
    pub(crate) fn stream(&self, lane: usize, bytes: Vec<u8>) {
        let mut state = lock(&self.state);
        if !matches!(state.turn, WriteTurn::Closed) {
            state.queue.add_large(lane, AckFlags::default(), bytes);
            self.write_or_wait(state, false);
        }
    }

    /// Records that a shard has nothing to send, so that other frames need not wait for it.
    pub(crate) fn pass(self: &Arc<Self>, lane: usize) {
        let mut state = lock(&self.state);
        state.groups.sends(lane, AckFlags::default());
        if let WriteTurn::Soon(_) = state.turn {
            self.write_unless_corked(state);
        }
    }

    /// Records frames that arrived from the peer. Returns the shards that waited for others, and
    /// may send now.
    pub(crate) fn arrived(&self, frames: impl Iterator<Item = (usize, AckFlags)>) -> Lanes {
        self.with_groups(|groups| groups.arrived(frames, Instant::now()))
    }

    /// Records that a frame of a shard has timed out. Returns the shards that may send now.
    pub(crate) fn time_out(&self, lane: usize) -> Lanes {
        self.with_groups(|groups| groups.time_out(lane, Instant::now()))
    }

    /// Grants the peer flow control credit for bytes of pieces that this side has read.
    pub(crate) fn grant(&self, lane: usize, bytes: usize) {
        let mut state = lock(&self.state);
        if state.queue.grant(lane, bytes) {
            self.write_or_wait(state, false);
        }
    }

    /// Adds flow control credit from the peer, and sends more pieces. Returns the shards that have
    /// found the queue too long, and may try again.
    pub(crate) fn credit(&self, lane: usize, bytes: usize) -> Lanes {
        let mut state = lock(&self.state);
        state.queue.credit(lane, bytes);
        let blocked = std::mem::take(&mut state.blocked);
        self.write_or_wait(state, false);
        blocked
    }

    /// How many bytes wait for the socket.
    #[cfg(test)]
    pub(crate) fn queued_bytes(&self) -> usize {
        lock(&self.state).queue.bytes()
    }

    fn write_unless_corked(self: &Arc<Self>, mut state: MutexGuard<'_, OutgoingState>) {
        if !cork::defer(self) {
            return self.write_or_wait(state, false);
        }
        state.turn = match replace(&mut state.turn, WriteTurn::Taken) {
            WriteTurn::Free(socket) => WriteTurn::Soon(socket),
            other => other,
        };
    }

    /// Flushes the queue, unless another thread is writing, or other shards are about to add
    /// frames.
    fn write_or_wait(&self, mut state: MutexGuard<'_, OutgoingState>, has_others: bool) {
        let is_whole = state.groups.is_whole() && !has_others;
        match replace(&mut state.turn, WriteTurn::Taken) {
            WriteTurn::Free(socket) | WriteTurn::Soon(socket) if is_whole => {
                self.write(state, socket)
            }
            WriteTurn::Free(socket) | WriteTurn::Soon(socket) => {
                state.turn = WriteTurn::Soon(socket);
                drop(state);
                self.task.notify_one();
            }
            other => state.turn = other,
        }
    }

    /// Writes the queue as far as the socket has capacity. The caller has set the turn to
    /// [`WriteTurn::Taken`].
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
                state.has_group = false;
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

    /// Waits until the socket has capacity, and writes.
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

impl Corked for Outgoing {
    fn uncork(&self, has_others: bool) {
        let state = lock(&self.state);
        if let WriteTurn::Soon(_) = state.turn {
            // Frames that ask or answer wait only for their groups, or the window would idle.
            let has_others = has_others && !state.has_group;
            self.write_or_wait(state, has_others);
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
mod tests {
    //! Tests of what is written to a socket, in which order, and what stays queued meanwhile.

    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;
    use crate::net::auth::halves::{self, ReadHalf};
    use crate::net::framing::frames::{Form, Frame};
    use crate::net::until;

    const LIMIT: Duration = Duration::from_secs(30);

    /// The other end of a link.
    struct Peer {
        read: ReadHalf,
        /// The payloads being reassembled, by lane.
        large: [Vec<u8>; 4],
        /// The frames that have arrived, and that the test has not taken yet.
        frames: Vec<(usize, Vec<u8>)>,
        _write: WriteHalf,
    }

    impl Peer {
        /// Reads a frame. Grants credit for pieces at once, as the peer's reader would.
        async fn next(&mut self, out: &Outgoing) -> (usize, Vec<u8>) {
            while self.frames.is_empty() {
                let filled = timeout(LIMIT, poll_fn(|cx| self.read.poll_fill(cx))).await;
                assert!(filled.unwrap().unwrap(), "the stream goes on");
                while let Some(mut record) = self.read.next().unwrap() {
                    while !record.is_empty() {
                        let Frame { lane, form, body } = Frame::read(&mut record).unwrap();
                        if let Form::Whole(_) = form {
                            self.frames.push((lane, body.to_vec()));
                            continue;
                        }
                        self.large[lane].extend(body);
                        out.credit(lane, body.len());
                        if let Form::Last(_) = form {
                            self.frames
                                .push((lane, std::mem::take(&mut self.large[lane])));
                        }
                    }
                }
            }
            self.frames.remove(0)
        }

        /// Waits for the end of the stream.
        async fn has_ended(mut self) -> bool {
            while let Ok(true) = timeout(LIMIT, poll_fn(|cx| self.read.poll_fill(cx)))
                .await
                .expect("an end")
            {
                while self.read.next().unwrap().is_some() {}
            }
            true
        }
    }

    /// Creates a send side with a socket, and the other end of the connection.
    async fn connected() -> (Arc<Outgoing>, Peer, ReadHalf) {
        let (ours, theirs) = halves::sockets().await;
        let (read, write) = halves::split(ours);
        let out = Outgoing::new();
        out.open(write);
        let (theirs, _write) = halves::split(theirs);
        let peer = Peer {
            read: theirs,
            large: Default::default(),
            frames: Vec::new(),
            _write,
        };
        (out, peer, read)
    }

    /// Whether the queue is flushed.
    fn is_idle(out: &Outgoing) -> bool {
        let state = lock(&out.state);
        state.queue.is_empty() && matches!(state.turn, WriteTurn::Free(_))
    }

    /// Sends frames until the socket takes one at once.
    async fn gets_ready(out: &Arc<Outgoing>) {
        until("the socket is ready", || {
            out.send(0, AckFlags::default(), vec![1]).unwrap();
            is_idle(out)
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn frames_of_many_senders_stay_whole() {
        const FRAMES: usize = 2_000;
        let (out, mut theirs, _read) = connected().await;
        let senders: Vec<_> = (0..4)
            .map(|lane| {
                let out = Arc::clone(&out);
                tokio::task::spawn_blocking(move || {
                    for n in 0..FRAMES {
                        let mut body = n.to_be_bytes().to_vec();
                        // Now and then a frame is too long for a socket to take at once.
                        let length = if n % 500 == 7 { 6_000_000 } else { n % 300 };
                        body.resize(8 + length, lane as u8);
                        while out.queued_bytes() >= 4 << 20 {
                            std::thread::yield_now();
                        }
                        out.send(lane, AckFlags::default(), body).unwrap();
                    }
                })
            })
            .collect();
        let mut seen = [(); 4].map(|()| vec![false; FRAMES]);
        let mut last = [0; 4];
        for _ in 0..4 * FRAMES {
            let (lane, body) = theirs.next(&out).await;
            let (number, payload) = body.split_first_chunk().unwrap();
            let n = usize::from_be_bytes(*number);
            assert!(payload.iter().all(|byte| usize::from(*byte) == lane));
            assert!(!std::mem::replace(&mut seen[lane][n], true));
            if payload.len() < 300 {
                assert!(n >= last[lane], "small frames keep their order");
                last[lane] = n;
            }
        }
        for sender in senders {
            sender.await.unwrap();
        }
        until("all is written", || is_idle(&out)).await;
    }

    #[tokio::test]
    async fn a_lone_frame_is_written_by_its_sender() {
        let (out, mut theirs, _read) = connected().await;
        gets_ready(&out).await;
        // No other task runs between the next two lines, so the sender itself writes the frame.
        out.send(1, AckFlags::default(), vec![2]).unwrap();
        assert!(is_idle(&out));
        loop {
            match theirs.next(&out).await {
                (0, body) => assert_eq!(body, [1]),
                other => break assert_eq!(other, (1, vec![2])),
            }
        }
    }

    const ASKS: AckFlags = AckFlags {
        asks: true,
        answers: false,
    };

    #[tokio::test]
    async fn what_belongs_together_is_written_by_the_last_of_its_senders() {
        let (out, mut theirs, _read) = connected().await;
        let answers = |lane| (lane, AckFlags::ANSWERS);
        for lane in [0, 1] {
            out.send(lane, ASKS, vec![1]).unwrap();
        }
        until("they are written", || is_idle(&out)).await;
        assert_eq!(out.arrived([0, 1].map(answers).into_iter()), 0);
        // No other task runs between the next lines, so the senders themselves write the frames.
        out.send(1, ASKS, vec![2]).unwrap();
        assert!(!is_idle(&out));
        out.send(0, ASKS, vec![3]).unwrap();
        assert!(is_idle(&out));
        assert_eq!(out.arrived([0, 1].map(answers).into_iter()), 0);
        out.send(0, ASKS, vec![4]).unwrap();
        assert!(!is_idle(&out));
        out.pass(1);
        assert!(is_idle(&out));
        for n in [1, 1, 2, 3, 4] {
            assert_eq!(theirs.next(&out).await.1, [n]);
        }
    }

    #[tokio::test]
    async fn what_is_sent_while_it_is_held_leaves_at_the_end() {
        let (out, mut theirs, _read) = connected().await;
        gets_ready(&out).await;
        let held = cork::Cork::new();
        for n in [2, 3] {
            out.send(n, AckFlags::default(), vec![n as u8]).unwrap();
        }
        assert!(!is_idle(&out));
        drop(held);
        assert!(is_idle(&out));
        let mut bodies = Vec::new();
        while bodies.last() != Some(&3) {
            bodies.extend(theirs.next(&out).await.1);
        }
        assert!(bodies.ends_with(&[1, 2, 3]));
    }

    #[tokio::test]
    async fn who_is_expected_and_does_not_come_is_not_waited_for() {
        let (out, mut theirs, _read) = connected().await;
        let both = [0, 1].map(|lane| (lane, ASKS));
        assert_eq!(out.arrived(both.into_iter()), 0);
        out.send(0, AckFlags::ANSWERS, vec![7]).unwrap();
        assert!(!is_idle(&out));
        assert_eq!(theirs.next(&out).await.1, [7]);
    }

    #[tokio::test]
    async fn what_was_held_leaves_even_if_an_expected_shard_never_comes() {
        let (out, mut theirs, _read) = connected().await;
        gets_ready(&out).await;
        // The writer task is idle now.
        tokio::task::yield_now().await;
        let both = [0, 1].map(|lane| (lane, ASKS));
        assert_eq!(out.arrived(both.into_iter()), 0);
        let held = cork::Cork::new();
        out.send(0, AckFlags::ANSWERS, vec![7]).unwrap();
        drop(held);
        while theirs.next(&out).await.1 != [7] {}
    }

    #[tokio::test]
    async fn what_a_peer_does_not_read_is_limited() {
        let (out, mut theirs, _read) = connected().await;
        for body in [vec![7; 1024 * 1024], vec![7; 1024]] {
            let mut sent = 0;
            while out.send(0, AckFlags::default(), body.clone()).is_ok() {
                sent += 1;
            }
            let refused = out.send(0, AckFlags::default(), body.clone());
            assert_eq!(refused, Err(EnqueueError::Full));
            assert!(out.queued_bytes() > 60 << 20);
            assert!(sent * body.len() > 60 << 20, "the queue's capacity is used");
            for _ in 0..sent {
                assert!(theirs.next(&out).await.1 == body);
            }
            until("all is written", || is_idle(&out)).await;
            assert_eq!(out.queued_bytes(), 0);
        }
    }

    #[tokio::test]
    async fn a_shard_that_finds_the_queue_too_long_is_reported_when_the_peer_reads() {
        let (out, _theirs, _read) = connected().await;
        out.send(0, AckFlags::default(), vec![7; 4 << 20]).unwrap();
        assert!(out.has_capacity(1, 8 << 20) && !out.has_capacity(2, 1 << 20));
        assert_eq!([out.credit(0, 1), out.credit(0, 1)], [0b100, 0]);
    }

    #[tokio::test]
    async fn nothing_is_taken_before_the_beginning_and_after_the_end() {
        let closed = Outgoing::new();
        let refused = |out: &Arc<Outgoing>| {
            out.send(0, AckFlags::default(), vec![1]) == Err(EnqueueError::Closed)
        };
        assert!(refused(&closed));
        let (out, theirs, _read) = connected().await;
        out.send(0, AckFlags::default(), vec![0; 15_000_000])
            .unwrap();
        out.close();
        assert!(refused(&out));
        assert!(theirs.has_ended().await);
        until("the task has ended", || Arc::strong_count(&out) == 1).await;
    }

    #[tokio::test]
    async fn the_stream_ends_after_all_that_was_sent() {
        let (out, mut theirs, _read) = connected().await;
        let large = vec![5; 8_000_000];
        out.send(1, AckFlags::default(), large.clone()).unwrap();
        out.finish();
        assert_eq!(
            out.send(0, AckFlags::default(), vec![1]),
            Err(EnqueueError::Closed),
            "nothing more"
        );
        assert!(theirs.next(&out).await == (1, large));
        assert!(theirs.has_ended().await);
    }

    #[tokio::test]
    async fn a_broken_socket_ends_it() {
        let (out, theirs, _read) = connected().await;
        drop(theirs);
        until("the link is closed", || {
            out.send(0, AckFlags::default(), vec![1]) == Err(EnqueueError::Closed)
        })
        .await;
    }
}

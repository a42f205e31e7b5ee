//! Tests of what is written to a socket, in which order, and what stays queued meanwhile.

use std::future::poll_fn;
use std::time::Duration;

use tokio::time::timeout;

use super::*;
use crate::net::frames::{Form, Frame};
use crate::net::halves::{self, ReadHalf};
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
async fn gets_ready(out: &Outgoing) {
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
                    while !out.has_room() {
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
    let held = out.hold();
    for n in [2, 3] {
        out.send(n, AckFlags::default(), vec![n as u8]).unwrap();
    }
    // The writer task does not write them either.
    tokio::task::yield_now().await;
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
    let held = out.hold();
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
        assert!(!out.has_room());
        assert!(sent * body.len() > 60 << 20, "the queue's capacity is used");
        for _ in 0..sent {
            assert!(theirs.next(&out).await.1 == body);
        }
        until("all is written", || is_idle(&out)).await;
        assert!(out.has_room());
    }
}

#[tokio::test]
async fn nothing_is_taken_before_the_beginning_and_after_the_end() {
    let closed = Outgoing::new();
    let refused =
        |out: &Outgoing| out.send(0, AckFlags::default(), vec![1]) == Err(EnqueueError::Closed);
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

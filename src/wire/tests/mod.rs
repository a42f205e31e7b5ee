//! Tests frames, both as nodes send them and as malformed bytes.
//!
//! | file | job |
//! | --- | --- |
//! | `recorded.rs` | the golden files of each release |
//! | `samples.rs`, `calls.rs`, `frames.rs`, `load.rs`, `members.rs`, `stored.rs` | the messages that those files record |
//! | `later.rs` | compatibility with what a later release may add |

mod backup;
mod calls;
mod dead_letters;
mod frames;
mod history;
mod jobs;
mod later;
mod later_replies;
mod load;
mod members;
pub(crate) mod recorded;
mod samples;
mod sends;
mod stored;
mod tables;

use proptest::prelude::*;

use super::*;
use crate::protocol::blob::Blob;
use crate::protocol::shard::KeptCopies;
use crate::protocol::types::{Member, NodeId};

const CLUSTER: ClusterId = ClusterId(7);

/// A member whose release flags are all false and whose level is 0, as in most recordings.
pub(crate) fn flagless(id: NodeId, addr: &str) -> Member {
    Member {
        reports_load: false,
        knows_sends: false,
        knows_jobs: false,
        knows_delegation: false,
        joins_in_groups: false,
        level: 0,
        ..Member::new(id, addr)
    }
}

fn head() -> FrameHead {
    let copies = KeptCopies::Kept {
        except: vec![3, 300],
    };
    FrameHead {
        epoch: Epoch(3),
        number: 2,
        ack: Some(FrameAck {
            number: 9,
            copies,
            is_backlogged: false,
        }),
    }
}

fn key(name: &str) -> Key {
    Key::new(ActorKind::of("player"), name)
}

fn whole(read: FrameMessage<'_>) -> Msg {
    match read {
        FrameMessage::Copy(key, copied) => copied.to_msg(key.to_key()),
        FrameMessage::Other(msg) => msg,
        FrameMessage::NotKnown { what, .. } => Msg::NotKnown(what),
    }
}

fn messages() -> Vec<Msg> {
    let named_timers = samples::of_shards().into_iter();
    named_timers.map(|(_, msg)| msg).collect()
}

#[test]
fn a_frame_reads_back_as_it_was_written() {
    let mut frame = FrameBuffer::default();
    messages().iter().for_each(|msg| frame.push(msg));
    let bytes = frame.finish(CLUSTER, head()).into_owned();
    let (cluster, read, messages_read) = read_frame(&bytes).expect("a frame");
    assert_eq!((cluster, read), (CLUSTER, head()));
    assert_eq!(
        messages_read
            .map(|read| read.map(whole))
            .collect::<Result<Vec<_>, _>>()
            .expect("messages"),
        messages()
    );
}

#[test]
fn a_finished_frame_is_empty_and_keeps_a_little_capacity() {
    let mut frame = FrameBuffer::default();
    for bytes in [10, 2 * FRAME_CAPACITY_MAX] {
        let (mut state, mut once) = (Vec::new(), FrameBuffer::default());
        state.resize(bytes, 7);
        for frame in [&mut frame, &mut once] {
            frame.copy(&key("b"), copied(false, &state));
        }
        assert_eq!(frame.finish(CLUSTER, head()), once.finish(CLUSTER, head()));
        assert_eq!(frame.len(), 0);
        assert!((1..=FRAME_CAPACITY_MAX).contains(&frame.body.capacity()));
        assert!(frame.finished.capacity() <= FRAME_CAPACITY_MAX);
    }
}

#[test]
fn a_truncated_frame_yields_its_complete_messages_and_then_one_error() {
    let mut frame = FrameBuffer::default();
    messages().iter().for_each(|msg| frame.push(msg));
    let bytes = frame.finish(CLUSTER, head()).into_owned();
    for end in 0..bytes.len() {
        let Ok((.., read)) = read_frame(&bytes[..end]) else {
            continue;
        };
        let read: Vec<_> = read.map(|read| read.map(whole)).collect();
        let whole = read.iter().take_while(|msg| msg.is_ok()).count();
        assert!(read.len() - whole <= 1);
        for (msg, expected) in read.iter().take(whole).zip(messages()) {
            assert_eq!(msg.as_ref().ok(), Some(&expected));
        }
    }
}

#[test]
fn another_version_is_named() {
    assert_eq!(
        read_control(&[VERSION + 1, 1, 2]).err(),
        Some(DecodeError::Version(VERSION + 1))
    );
    let said = read_frame(&[]).expect_err("it is empty").to_string();
    assert_eq!(said, "0 bytes arrived where a version was expected");
}

#[test]
fn a_claimed_length_reserves_nothing() {
    // A Put whose state claims to be 2^63 bytes long.
    let mut frame = FrameBuffer::default();
    frame.push(&Msg::Put {
        key: key("b"),
        gen_: Epoch(1),
        ver: 1,
        data: Blob::EMPTY,
    });
    let mut bytes = frame.finish(CLUSTER, head()).into_owned();
    bytes.pop();
    bytes.extend_from_slice(&[0xff; 9]);
    bytes.push(0x01);
    let (.., mut read) = read_frame(&bytes).expect("the header is whole");
    assert!(matches!(
        read.next().map(Result::err),
        Some(Some(DecodeError::Malformed { .. }))
    ));
    assert!(read.next().is_none());
}

fn copied(is_hold: bool, data: &[u8]) -> Copied<'_> {
    Copied {
        is_hold,
        gen_: Epoch(1_000),
        ver: 2_000_000,
        data,
    }
}

#[test]
fn a_copy_is_written_without_a_message_as_it_is_with_one() {
    let (mut with, mut without) = (FrameBuffer::default(), FrameBuffer::default());
    for is_hold in [false, true] {
        let copied = copied(is_hold, b"state");
        without.copy(&key("b"), copied);
        with.push(&copied.to_msg(key("b")));
    }
    assert_eq!(
        with.finish(CLUSTER, head()),
        without.finish(CLUSTER, head())
    );
}

#[test]
fn a_put_of_a_name_that_no_actor_has_is_malformed() {
    let mut frame = FrameBuffer::default();
    frame.copy(&key("a\nb"), copied(false, b""));
    let bytes = frame.finish(CLUSTER, head()).into_owned();
    let (.., mut read) = read_frame(&bytes).expect("the header is whole");
    assert!(read.next().is_some_and(|read| read.is_err()));
}

#[test]
fn a_reward_of_a_name_of_16_bytes_costs_at_most_48_bytes() {
    let mut frame = FrameBuffer::default();
    let snapshot = [0, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];
    frame.copy(&key("player0123456789"), copied(false, &snapshot));
    assert!(frame.body.len() <= 48, "{}", frame.body.len());
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..512), ours: bool) {
        if ours && !bytes.is_empty() {
            bytes[0] = VERSION;
        }
        let _ = read_control(&bytes);
        if let Ok((.., messages)) = read_frame(&bytes) {
            let _ = messages.count();
        }
        let _ = crate::protocol::snapshot::Snapshot::decode(&bytes);
    }

    /// Changes, truncates or duplicates a few bytes of valid frames. Such bytes get further into
    /// the decoder than random ones.
    #[test]
    fn a_frame_that_was_touched_never_panics_nor_says_more_than_it_holds(
        changes in proptest::collection::vec((any::<usize>(), any::<u8>(), 0_u8..3), 1..8),
    ) {
        let mut frame = FrameBuffer::default();
        messages().iter().for_each(|msg| frame.push(msg));
        let mut bytes = frame.finish(CLUSTER, head()).into_owned();
        for (at, with, how) in changes {
            let at = at % bytes.len().max(1);
            match how {
                0 if !bytes.is_empty() => bytes[at] ^= with,
                1 => bytes.truncate(at),
                _ => {
                    let tail = bytes[at.min(bytes.len())..].to_vec();
                    bytes.extend(tail);
                }
            }
            bytes.truncate(4_096);
        }
        if let Ok((.., messages)) = read_frame(&bytes) {
            // Every message takes at least one byte, and the frame contains the data that the
            // message carries.
            let mut carried = 0;
            for read in messages.flatten() {
                carried += 1;
                let msg = whole(read);
                if let Msg::Put { data, .. } | Msg::Grant { data, .. } | Msg::Hold { data, .. } = msg {
                    carried += data.len();
                }
            }
            prop_assert!(carried <= bytes.len());
        }
        let _ = read_control(&bytes);
    }
}

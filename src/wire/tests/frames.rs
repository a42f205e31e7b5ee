//! Samples of whole frames, for `recorded.rs`.

use super::super::*;
use super::recorded::check;
use super::samples::key;
use crate::protocol::delta::Delta;
use crate::protocol::engine::Patch;

/// The header of a frame, and its number of messages.
type Summary = (ClusterId, FrameHead, usize);

#[test]
fn whole_frames_are_read_and_written_as_recorded() {
    let head = |number, copies: Option<KeptCopies>| FrameHead {
        epoch: Epoch(300),
        number,
        ack: copies.map(|copies| FrameAck {
            number: 6,
            is_backlogged: false,
            copies,
        }),
    };
    let kept = KeptCopies::Kept {
        except: vec![3, 300],
    };
    let samples = [
        ("nothing new", (ClusterId(u64::MAX), head(0, None), 0)),
        (
            "all copies are void",
            (ClusterId(1), head(0, Some(KeptCopies::Void)), 0),
        ),
        (
            "a Put, a Patch, and an acknowledgement",
            (ClusterId(1), head(7, Some(kept)), 2),
        ),
    ];
    let write = |(cluster, head, messages): &Summary| {
        let mut frame = FrameBuffer::default();
        if *messages > 0 {
            let copied = Copied {
                is_hold: false,
                gen_: Epoch(1),
                ver: 2,
                data: b"state",
            };
            frame.copy(&key("a"), copied);
            frame.push_copy(&Msg::Patch(Patch {
                key: key("b"),
                gen_: Epoch(1),
                ver: 2,
                base: 1,
                delta: Delta::default(),
                hash: 7,
            }));
        }
        frame.finish(*cluster, head.clone()).into_owned()
    };
    let read = |bytes: &[u8]| {
        let (cluster, head, messages) = read_frame(bytes).ok()?;
        let messages: Vec<_> = messages.collect::<Result<_, _>>().ok()?;
        Some((cluster, head, messages.len()))
    };
    check("frames", &samples, write, read);
}

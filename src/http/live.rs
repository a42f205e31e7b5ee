//! The frames of a followed state or read. A stream reads only after its client has consumed the
//! previous frame, so nothing queues up for a slow client.

use std::future::ready;
use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use tokio::time::sleep;

use super::sse::SseFrame;

/// The minimum interval between two frames of a stream. Changes within it are coalesced into one
/// frame.
const FRAME_PAUSE: Duration = Duration::from_millis(20);

/// Paces a stream, and leaves out each value that equals the one before it.
///
/// A client holds a value back while its version is below that of the client's own call. The value
/// may include that call all the same, so the first repetition of it becomes `Unchanged`.
pub(super) fn changes_in(frames: BoxStream<'static, SseFrame>) -> impl Stream<Item = SseFrame> {
    let hasher = RandomState::new();
    // A value may be large, and there may be many streams.
    let mut last_hash = None;
    let mut was_new = false;
    paced(frames).filter_map(move |frame| {
        let SseFrame::Value(value) = &frame else {
            return ready(Some(frame));
        };
        let hash = hasher.hash_one((value.name, &value.json));
        let is_new = last_hash.replace(hash) != Some(hash);
        let is_first_repetition = mem::replace(&mut was_new, is_new);
        ready(match is_new {
            true => Some(frame),
            false => is_first_repetition.then_some(SseFrame::Unchanged(value.version)),
        })
    })
}

fn paced(frames: BoxStream<'static, SseFrame>) -> impl Stream<Item = SseFrame> {
    stream::unfold((frames, true), |(mut frames, is_first)| async move {
        if !is_first {
            sleep(FRAME_PAUSE).await;
        }
        Some((frames.next().await?, (frames, false)))
    })
}

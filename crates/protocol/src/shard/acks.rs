//! Receives a frame: counts the copies that it acknowledges, passes its messages to the engine, and
//! queues its own acknowledgement.
//!
//! Rule: **Acknowledgements** (frames).
//!
//! One acknowledgement covers all copies of a frame, and lists those that the receiver did not
//! keep. The receiver keeps copies only if it is in the epoch in which the frame was sent. The
//! sender counts them only if both are still in that epoch when the acknowledgement arrives.
//! Otherwise it retransmits the missing copies under the new view. This file has no state of its
//! own.

use smallvec::SmallVec;

use super::super::engine::{Engine, KeyVersion, Msg, PREFETCHED};
use super::super::types::{Epoch, Key, NodeId};
use super::frame::{FrameAck, FrameMessage, KeptCopies, ShardFrame};
use super::in_flight::SentCopy;
use super::out::Out;

/// Handles a frame from the shard's own cluster. Calls `on_ack` for each key of which the engine
/// has counted a copy.
///
/// # Errors
/// Returns the error of the first message that cannot be deserialized. The messages before it have
/// taken effect.
pub(super) fn receive_frame<'a, E>(
    engine: &mut Engine,
    out: &mut Out,
    leased: bool,
    frame: ShardFrame<'_, impl IntoIterator<Item = Result<FrameMessage<'a>, E>>>,
    mut on_ack: impl FnMut(&Key, &mut Engine, &mut Out),
) -> Result<(), E> {
    let ShardFrame {
        from,
        head,
        messages,
        ..
    } = frame;
    let same_epoch = head.epoch == engine.epoch();
    if let Some(FrameAck {
        number,
        copies,
        is_backlogged,
    }) = head.ack
    {
        let queue = out.exchange.peer_queue(from);
        queue.repair_pause.on_ack(is_backlogged);
        let sent = queue.acked(number, engine.planted());
        if same_epoch && !matches!(&copies, KeptCopies::Kept { except } if except.is_empty()) {
            sent.iter()
                .for_each(|(key, _)| engine.not_kept(from, key, out));
        }
        let count = sent.len();
        let kept = without_exceptions(sent, copies).filter(|_| same_epoch);
        if kept.as_ref().map_or(0, Vec::len) < count {
            out.exchange.peer_queue(from).forget_bases();
        }
        if let Some(kept) = kept {
            engine.kept(leased, from, &kept, out);
            kept.iter().for_each(|(key, _)| on_ack(key, engine, out));
        }
    }
    let mut outcome = ReadOutcome::default();
    let read = read(
        engine,
        leased,
        from,
        head.epoch,
        messages,
        &mut outcome,
        out,
    );
    let ReadOutcome { except, acked } = outcome;
    acked.iter().for_each(|key| on_ack(key, engine, out));
    if head.number > 0 {
        let copies = match same_epoch && read.is_ok() {
            true => KeptCopies::Kept { except },
            false => KeptCopies::Void,
        };
        let (number, is_backlogged) = (head.number, engine.is_backlogged());
        let queue = out.exchange.peer_queue(from);
        queue.owe_ack(FrameAck {
            number,
            copies,
            is_backlogged,
        });
    }
    read
}

/// The state that is collected while the messages of a frame are read.
#[derive(Default)]
struct ReadOutcome {
    /// The indices of the copies that we do not keep.
    except: Vec<u32>,
    /// The keys that are acknowledged by a separate message, since their copies had to wait for a
    /// view, or their frames did not ask.
    acked: Vec<Key>,
}

/// Handles the messages of a frame.
fn read<'a, E>(
    engine: &mut Engine,
    leased: bool,
    from: &NodeId,
    epoch: Epoch,
    messages: impl IntoIterator<Item = Result<FrameMessage<'a>, E>>,
    outcome: &mut ReadOutcome,
    out: &mut Out,
) -> Result<(), E> {
    let mut messages = messages.into_iter();
    let same_epoch = epoch == engine.epoch();
    let mut place = 0;
    let mut near = SmallVec::<_, PREFETCHED>::new();
    loop {
        near.extend(messages.by_ref().take(PREFETCHED));
        if near.is_empty() {
            return Ok(());
        }
        engine.prefetch(near.iter().flatten().filter_map(FrameMessage::key));
        for read in near.drain(..) {
            match read? {
                FrameMessage::Copy(key, copied) if same_epoch => {
                    if !engine.keep(from, key, copied, out) {
                        outcome.except.push(place);
                    }
                    place += 1;
                }
                FrameMessage::Other(Msg::Patch(patch)) if same_epoch => {
                    if !engine.patch(from, &patch, out) {
                        outcome.except.push(place);
                    }
                    place += 1;
                }
                FrameMessage::Copy(key, copied) => {
                    let msg = copied.to_msg(key.to_key());
                    engine.receive(leased, from, epoch, msg, out);
                }
                FrameMessage::Other(msg) => {
                    if let Msg::PutAck { key, .. } | Msg::Synced(KeyVersion { key, .. }) = &msg {
                        outcome.acked.push(key.clone());
                    }
                    engine.receive(leased, from, epoch, msg, out);
                }
                FrameMessage::NotKnown { what, is_copy } => {
                    if is_copy {
                        outcome.except.push(place);
                        place += 1;
                    }
                    if engine.view().contains(from) {
                        out.send(from, Msg::NotKnown(what));
                    }
                }
            }
        }
    }
}

/// Which copies of a frame its receiver has kept. None if they are void.
fn without_exceptions(mut copies: Vec<SentCopy>, answer: KeptCopies) -> Option<Vec<SentCopy>> {
    let KeptCopies::Kept { except } = answer else {
        return None;
    };
    if !except.is_sorted_by(|a, b| a < b) {
        return None;
    }
    // Back to front, so that the earlier indices stay valid.
    for place in except.into_iter().rev() {
        if let Ok(place) = usize::try_from(place)
            && place < copies.len()
        {
            copies.swap_remove(place);
        }
    }
    Some(copies)
}

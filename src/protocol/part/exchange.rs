//! Exchanges messages with the same part of other nodes, many in each frame.
//!
//! ```text
//!   machine ──▶ Out ──▶ Outbox of the peer ── fill ──▶ frame
//!   frame ── receive ──▶ machine
//! ```
//! *A frame with requests of the protocol or with copies has a number.* The next such frame waits until the receiver
//! acknowledges this one, and names the copies that it did not keep. So frames grow with the load, and one answer acknowledges
//! many copies.
//!
//! *Copies count in one epoch.* The receiver keeps them only if it is in the epoch that the frame was sent in, and the sender
//! counts them only if both are still in that epoch when the answer arrives. Otherwise the copies that are still missing are
//! sent again under the new view.

use smallvec::SmallVec;

use super::super::engine::Engine;
use super::super::engine::PREFETCHED;
use super::super::engine::{Answer, Msg};
use super::super::engine::{Effect, Effects};
use super::super::types::{Epoch, Key, NodeId};
use super::frame::{Copies, Head, Read, Taken};
use super::outbox::{Outbox, Sent};
use super::pace;

/// The outboxes of a part, one for each peer.
#[derive(Clone, Debug, Default)]
pub struct Exchange {
    /// A list, since there are few peers.
    outboxes: Vec<(NodeId, Outbox)>,
}

impl Exchange {
    /// The outbox of this peer, which is created if there is none.
    pub fn outbox(&mut self, peer: &NodeId) -> &mut Outbox {
        let at = match self.outboxes.iter().position(|(id, _)| id == peer) {
            Some(at) => at,
            None => {
                self.outboxes.push((peer.clone(), Outbox::default()));
                self.outboxes.len() - 1
            }
        };
        &mut self.outboxes[at].1
    }

    /// All outboxes, with their peers.
    pub fn outboxes(&mut self) -> impl Iterator<Item = (&NodeId, &mut Outbox)> {
        self.outboxes
            .iter_mut()
            .map(|(peer, outbox)| (&*peer, outbox))
    }

    /// Clears the outbox of a peer whose connection has ended. The frames in flight are lost, and the machine sends the
    /// messages again that still matter.
    pub fn disconnected(&mut self, peer: &NodeId) {
        let mut outboxes = self.outboxes.iter_mut();
        if let Some((_, outbox)) = outboxes.find(|(id, _)| id == peer) {
            outbox.disconnected();
        }
    }

    /// Whether every peer can take more copies that no client waits for.
    pub fn has_room_to_heal(&self) -> bool {
        let has_room = |(_, outbox): &(NodeId, Outbox)| outbox.heals() < pace::AHEAD_MAX;
        self.outboxes.iter().all(has_room)
    }

    /// Clears all outboxes at an install, since their messages belong to the view before.
    pub fn clear(&mut self) {
        self.outboxes
            .iter_mut()
            .for_each(|(_, outbox)| outbox.clear());
    }

    /// Forgets all but these peers.
    pub fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.outboxes.retain(|(peer, _)| is_member(peer));
    }
}

/// The effects of a part, sorted by their destination.
#[derive(Debug, Default)]
pub struct Out {
    /// Everything but copies and answers.
    pub effects: Vec<Effect>,
    /// The answers for clients, by their tokens.
    pub answers: Vec<(u64, Answer)>,
    /// The messages and copies for other nodes.
    pub exchange: Exchange,
}

impl Effects for Out {
    fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    fn copy(&mut self, to: &NodeId, key: &Key, awaited: bool) {
        self.exchange.outbox(to).copy(key, awaited);
    }

    fn answer(&mut self, token: u64, answer: Answer) {
        self.answers.push((token, answer));
    }
}

impl Engine {
    /// Handles a frame from this part's own cluster.
    ///
    /// # Errors
    /// Returns the error of the first message that cannot be read. The messages before it count.
    pub fn take_in<'a, E>(
        &mut self,
        leased: bool,
        from: &NodeId,
        head: Head,
        messages: impl IntoIterator<Item = Result<Read<'a>, E>>,
        out: &mut Out,
    ) -> Result<(), E> {
        let same_epoch = head.epoch == self.epoch();
        if let Some(Taken { number, copies }) = head.taken {
            let outbox = out.exchange.outbox(from);
            let sent = outbox.acked(number, self.planted());
            let count = sent.len();
            let kept = without_exceptions(sent, copies).filter(|_| same_epoch);
            outbox.keep(kept.as_deref().filter(|kept| kept.len() == count));
            if let Some(kept) = kept {
                self.kept(leased, from, &kept, out);
            }
        }
        let mut except = Vec::new();
        let read = self.read(leased, (from, head.epoch), messages, &mut except, out);
        if head.number > 0 {
            let copies = match same_epoch && read.is_ok() {
                true => Copies::Kept { except },
                false => Copies::Void,
            };
            let number = head.number;
            let outbox = out.exchange.outbox(from);
            outbox.owe_ack(Taken { number, copies });
        }
        read
    }

    /// Handles the messages of a frame. Adds the places of the copies that we do not keep to `except`.
    fn read<'a, E>(
        &mut self,
        leased: bool,
        (from, epoch): (&NodeId, Epoch),
        messages: impl IntoIterator<Item = Result<Read<'a>, E>>,
        except: &mut Vec<u32>,
        out: &mut Out,
    ) -> Result<(), E> {
        let mut messages = messages.into_iter();
        let same_epoch = epoch == self.epoch();
        let mut place = 0;
        let mut near = SmallVec::<[_; PREFETCHED]>::new();
        loop {
            near.extend(messages.by_ref().take(PREFETCHED));
            if near.is_empty() {
                return Ok(());
            }
            self.prefetch(near.iter().flatten().filter_map(Read::key));
            for read in near.drain(..) {
                match read? {
                    Read::Copy(key, copied) if same_epoch => {
                        if !self.keep(from, key, copied, out) {
                            except.push(place);
                        }
                        place += 1;
                    }
                    Read::Other(Msg::Patch(patch)) if same_epoch => {
                        if !self.patch(from, &patch, out) {
                            except.push(place);
                        }
                        place += 1;
                    }
                    Read::Copy(key, copied) => {
                        let msg = copied.to_msg(key.to_key());
                        self.receive(leased, from, epoch, msg, out);
                    }
                    Read::Other(msg) => self.receive(leased, from, epoch, msg, out),
                    Read::NotKnown { what, is_copy } => {
                        if is_copy {
                            except.push(place);
                            place += 1;
                        }
                        if self.view().contains(from) {
                            let (to, msg) = (from.clone(), Msg::NotKnown(what));
                            Effects::push(out, Effect::Send { to, msg });
                        }
                    }
                }
            }
        }
    }
}

/// Which copies of a frame its receiver has kept. None if they are void.
fn without_exceptions(mut copies: Vec<Sent>, answer: Copies) -> Option<Vec<Sent>> {
    let Copies::Kept { except } = answer else {
        return None;
    };
    if !except.is_sorted_by(|a, b| a < b) {
        return None;
    }
    // From the last to the first, so that the earlier places stay valid.
    for place in except.into_iter().rev() {
        if let Ok(place) = usize::try_from(place)
            && place < copies.len()
        {
            copies.swap_remove(place);
        }
    }
    Some(copies)
}

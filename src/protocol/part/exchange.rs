//! Exchanges messages with the same part of other nodes, many in each frame.
//!
//! Rule: **One frame in flight** (frames).
//!
//! A frame with requests or copies *asks*: it has a number, and the next such frame waits until the receiver acknowledges this one. So
//! frames grow with the load, and a single update never waits. This file owns the outboxes, and only reads the engine.

use std::collections::VecDeque;

use super::super::engine::{Engine, Msg};
use super::super::types::NodeId;
use super::super::view::View;
use super::effect::Effect;
use super::frame::{FrameWriter, Head};
use super::outbox::Outbox;
use super::pace;

/// What a part must know of the links to its peers. The parts of a node share these links, and their frames leave in groups.
pub trait Links {
    /// Whether the link can take one more frame.
    fn has_room(&mut self, _peer: &NodeId) -> bool {
        true
    }

    /// Whether the part may send a frame that asks. It may not while frames of other parts wait for their answers.
    fn may_ask(&mut self, _peer: &NodeId) -> bool {
        true
    }

    /// Notes that the part has nothing for a peer that has answered it. The frames of other parts need not wait for this part.
    fn pass(&mut self, _peer: &NodeId) {}
}

/// Links that take every frame at once.
#[derive(Debug)]
pub struct OpenLinks;

impl Links for OpenLinks {}

/// The outboxes of a part, one for each peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Exchange {
    /// Sorted by peer. A list, since there are few peers.
    outboxes: Vec<(NodeId, Outbox)>,
    /// The outbox that filled the last frame. The search for the next frame begins there.
    at: usize,
    /// Whether a tick has passed since all frames left. No frame waits longer than that for those of other parts.
    is_overdue: bool,
}

impl Exchange {
    /// The outbox of this peer, which is created if there is none.
    pub(super) fn outbox(&mut self, peer: &NodeId) -> &mut Outbox {
        self.at = 0;
        let at = self.outboxes.iter().position(|(id, _)| id == peer);
        let at = at.unwrap_or_else(|| {
            let at = self.outboxes.partition_point(|(id, _)| id < peer);
            self.outboxes.insert(at, (peer.clone(), Outbox::default()));
            at
        });
        &mut self.outboxes[at].1
    }

    /// Fills a frame for the next peer that may get one.
    pub(super) fn next_frame(
        &mut self,
        engine: &Engine,
        links: &mut impl Links,
        frame: &mut impl FrameWriter,
    ) -> Option<(&NodeId, Head)> {
        for (at, (peer, outbox)) in self.outboxes.iter_mut().enumerate().skip(self.at) {
            let may_ask = outbox.would_ask() && (self.is_overdue || links.may_ask(peer));
            let was_expected = outbox.was_expected();
            if outbox.is_ready(may_ask)
                && links.has_room(peer)
                && let Some(head) = outbox.fill(peer, engine, may_ask, frame)
            {
                self.at = at;
                return Some((peer, head));
            }
            if was_expected {
                links.pass(peer);
            }
        }
        (self.at, self.is_overdue) = (0, false);
        None
    }

    /// Counts a tick, and gives up the frames that were not acknowledged in time.
    pub(super) fn tick(&mut self, effects: &mut VecDeque<Effect>) {
        (self.at, self.is_overdue) = (0, true);
        for (peer, outbox) in &mut self.outboxes {
            if outbox.tick() {
                effects.push_back(Effect::GaveUp(peer.clone()));
            }
        }
    }

    /// Clears the outbox of a peer whose connection has ended. The frames in flight are lost, and the engine sends the
    /// messages again that still matter.
    pub(super) fn disconnected(&mut self, peer: &NodeId) {
        let mut outboxes = self.outboxes.iter_mut();
        if let Some((_, outbox)) = outboxes.find(|(id, _)| id == peer) {
            outbox.disconnected();
        }
    }

    /// Whether every peer can take more copies that no client waits for.
    pub(super) fn has_room_to_heal(&self) -> bool {
        let has_room = |(_, outbox): &(NodeId, Outbox)| outbox.heals() < pace::AHEAD_MAX;
        self.outboxes.iter().all(has_room)
    }

    /// Clears all outboxes at an install, since their messages belong to the view before.
    pub(super) fn clear(&mut self) {
        self.outboxes
            .iter_mut()
            .for_each(|(_, outbox)| outbox.clear());
    }

    /// Forgets the peers that are not in this view.
    pub(super) fn keep_members(&mut self, view: &View) {
        self.at = 0;
        self.outboxes.retain(|(peer, _)| view.contains(peer));
    }

    pub(super) fn ready_peers(&self) -> impl Iterator<Item = &NodeId> {
        let outboxes = self.outboxes.iter();
        outboxes.filter_map(|(peer, outbox)| outbox.is_ready(true).then_some(peer))
    }

    pub(super) fn queued_answers(&self) -> impl Iterator<Item = (&NodeId, &Msg)> {
        let outboxes = self.outboxes.iter();
        outboxes.flat_map(|(peer, outbox)| outbox.answers().map(move |msg| (peer, msg)))
    }

    pub(super) fn next_message(&mut self) -> Option<(NodeId, Msg)> {
        let mut outboxes = self.outboxes.iter_mut();
        outboxes.find_map(|(peer, outbox)| outbox.next_message().map(|msg| (peer.clone(), msg)))
    }

    /// For models: lets each outbox `forget` something, and drops those that are like new then.
    pub(super) fn tidy(&mut self, forget: impl Fn(&mut Outbox)) {
        self.at = 0;
        self.outboxes.retain_mut(|(_, outbox)| {
            forget(outbox);
            *outbox != Outbox::default()
        });
    }
}

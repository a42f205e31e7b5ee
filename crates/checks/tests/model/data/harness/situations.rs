//! The situations that a configuration must reach. Each parameter calls for those that show its
//! effect, so that no search becomes vacuous unnoticed.

use statekeeper_protocol::attempts::NODES_MAX;
use stateright::Property;

use super::checks::is_durable;
use super::content::{Content, Packet};
use super::net::*;
use super::node::Node;
use super::world::*;
use crate::search::{Situation, applicable};
use crate::trail::Mark;

impl Cfg {
    pub(super) fn situations(&self) -> impl Iterator<Item = Property<Self>> {
        let subjects = [
            self.of_requests(),
            self.of_copies(),
            self.of_views(),
            self.of_actors(),
        ];
        applicable(subjects.into_iter().flatten())
    }

    /// Whether a request can find the actor on another node.
    fn forwards(&self) -> bool {
        self.clients * self.ops + self.retries > 1
    }

    fn of_requests(&self) -> Vec<Situation<Self>> {
        let has_new_view = self.evicts + self.joins + self.leaves > 0;
        let retransmits = self.forwards() && !self.lacks_memory();
        vec![
            (true, "every operation is acknowledged", is_answered),
            (self.retries > 0, "a retry is deduplicated", |_, w| {
                w.trail.has(Mark::Dedup)
            }),
            (
                retransmits && has_new_view && !self.poison,
                "the reply cache answers after a new view",
                |_, w| w.last > 1 && w.trail.has(Mark::CachedReply),
            ),
            (
                retransmits && self.evicts > 0,
                "a request on probation reaches its actor",
                |_, w| w.trail.has(Mark::Probation),
            ),
            (self.short_replies, "a keeper passes a reply on", |_, w| {
                w.trail.has(Mark::KeeperReply)
            }),
            (
                self.hints && self.forwards(),
                "a request is redirected",
                |_, w| w.trail.has(Mark::Redirect),
            ),
            (self.direct, "a request bypasses the shard", |_, w| {
                w.trail.has(Mark::DirectCall)
            }),
            (self.reads, "a read sees a write", |cfg, w| {
                iter(w.acked & cfg.read_ops()).any(|op| w.seen[usize::from(op)].operations() != 0)
            }),
            (
                self.slow_actor && self.clients > 1,
                "two requests wait for the actor",
                |_, w| w.living().any(|(_, node)| node.running.len() > 1),
            ),
        ]
    }

    fn of_copies(&self) -> Vec<Situation<Self>> {
        vec![
            (self.slow_puts, "a write waits for its link", |_, w| {
                w.living()
                    .any(|(_, node)| node.due() != 0 && has_write(node))
            }),
            (
                self.framed && self.clients > 1,
                "two frames with copies are in flight on one link",
                |_, w| uses_window(w),
            ),
            (
                self.frame_timeouts > 0,
                "all is acknowledged despite the timeout of a frame",
                |cfg, w| w.frame_timeouts == 0 && is_answered(cfg, w),
            ),
            (
                self.offers,
                "a member asks for a copy that was offered",
                |_, w| w.acked != 0 && w.trail.has(Mark::Want),
            ),
            (self.refusing != 0, "a member refuses a copy", |_, w| {
                w.trail.has(Mark::RefusedCopy)
            }),
            (
                self.headroom_changes > 0,
                "all is acknowledged while the headroom changes",
                |cfg, w| w.headroom_changes == 0 && is_answered(cfg, w),
            ),
        ]
    }

    fn of_views(&self) -> Vec<Situation<Self>> {
        let answered = self.clients * self.ops - u8::from(self.poison);
        let has_losses = self.crashes + self.evicts > 0;
        // Two owners answer the same write so rarely that no bounded search with a joiner sees it.
        let is_rare = self.reads && self.ops == 1 && self.joins > 0;
        vec![
            (
                has_losses && !self.poison,
                "all losses happen beside an acknowledged operation",
                |_, w| w.acked != 0 && w.crashes + w.evicts == 0,
            ),
            (
                is_rare,
                "a later owner continues with an acknowledged write",
                |cfg, w| {
                    let is_later = |node: &Node| {
                        node.own().is_some_and(|(at, _)| at.gen_ > 1) && has_write(node)
                    };
                    w.acker[1].is_some()
                        && is_answered(cfg, w)
                        && w.living().any(|(_, node)| is_later(node))
                },
            ),
            (
                answered > 1 && has_losses && !self.lacks_memory() && !is_rare,
                "another node goes on answering",
                |_, w| {
                    let mut ackers = w.acker.iter().flatten();
                    let first = ackers.next();
                    ackers.any(|acker| Some(acker) != first)
                },
            ),
            (self.joins > 0, "a joiner has a write", |cfg, w| {
                iter(cfg.joiners).filter_map(|n| w.node(n)).any(has_write)
            }),
            (
                self.leaves > 0,
                "a leaver stops beside an acknowledged operation",
                |_, w| w.acked != 0 && w.trail.has(Mark::Exit),
            ),
            (self.together != 0, "a whole machine is lost", |cfg, w| {
                w.acked != 0 && w.lost == cfg.together
            }),
            (
                !self.constrained,
                "too many losses lose something",
                |cfg, w| !is_durable(cfg, w),
            ),
            (
                self.poison,
                "a call is quarantined after its third node",
                |_, w| usize::from(w.deaths) == NODES_MAX && w.trail.has(Mark::Quarantine),
            ),
        ]
    }

    fn of_actors(&self) -> Vec<Situation<Self>> {
        // Dropping a tombstone takes two views.
        let has_two_views = self.leaves > 0 || self.joins + self.evicts > 1;
        vec![
            (self.passivations > 0, "all passivations happen", |_, w| {
                w.passivations == 0
            }),
            (
                self.passivations > 0 && self.short == 0 && self.forwards(),
                "a passivated actor is activated on another node in the same epoch",
                |cfg, w| {
                    let is_next =
                        |node: &Node| node.own().is_some() && node.engine().passivations() == 0;
                    w.last == 1
                        && w.acked != 0
                        && w.passivations < cfg.passivations
                        && w.living().any(|(_, node)| is_next(node))
                },
            ),
            (
                self.moves > 0,
                "all is acknowledged beside a move",
                |cfg, w| w.trail.has(Mark::Move) && is_answered(cfg, w),
            ),
            (
                self.deletes && has_two_views,
                "nothing is left of a deleted actor",
                |_, w| {
                    let is_empty = |node: &Node| {
                        node.epoch() == w.last && node.own().is_none() && node.rec().is_none()
                    };
                    has(w.acked, DELETE) && w.living().all(|(_, node)| is_empty(node))
                },
            ),
        ]
    }
}

fn is_answered(cfg: &Cfg, w: &World) -> bool {
    let poison = if cfg.poison { bit(POISON) } else { 0 };
    (w.acked | poison).count_ones() == u32::from(cfg.clients * cfg.ops)
}

fn has_write(node: &Node) -> bool {
    let own = node.own().map(|(_, val)| val);
    own.or(node.rec().map(|(_, val, ..)| val))
        .is_some_and(|val| val.operations() != 0)
}

fn uses_window(w: &World) -> bool {
    let has_copy =
        |packet: &&Packet| matches!(packet.content, Content::Frame(frame) if frame.has_copy());
    let links = w
        .net
        .iter()
        .filter(has_copy)
        .map(|packet| (packet.epoch, packet.from, packet.to));
    links
        .clone()
        .zip(links.skip(1))
        .any(|(one, next)| one == next)
}

//! Exchanges hellos with the linked nodes that share no view with this node.
//!
//! Rule: **Hello** (bootstrap).
//!
//! A node resends its whole hello whenever it changes, so the loss of an earlier hello does not
//! matter. While many nodes join, each new member changes the hellos of all. So a large audience
//! gets such a change only with the next retransmission, as if the first attempt had been lost.
//!
//! [`Hellos`] owns the hellos received from and sent to each linked node, and drops them when
//! the link ends. It reads the facts and the failure detector.

use std::collections::{BTreeMap, BTreeSet};

use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, send};
use crate::membership::liveness::failure_detector::FailureDetector;
use crate::membership::messages::{Hello, Msg};
use crate::membership::validate::EPOCH_MAX;
use crate::types::{Millis, NodeId, NodeName};

/// The interval, in heartbeats, at which an unchanged hello is retransmitted.
pub(crate) const HELLO_HEARTBEATS: u64 = 5;
/// The idle timeout, in heartbeats, of the link to a node outside the view. Such nodes retransmit
/// their hellos several times within it.
const SILENCE_HEARTBEATS: u64 = 20;

/// The largest audience that gets every change of a hello at once.
const EAGER_AUDIENCE_MAX: usize = 8;

/// The hellos that this node has received and sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Hellos {
    /// The last hello of each linked node.
    received: BTreeMap<NodeId, Hello>,
    /// The last invitation of each linked node.
    invitations: BTreeMap<NodeId, u64>,
    /// When each linked node outside the view was last heard.
    heard: BTreeMap<NodeId, Millis>,
    /// This node's hello, as last sent.
    own: Option<Hello>,
    /// The serial of the last hello sent to each linked node.
    sent: BTreeMap<NodeId, u64>,
}

impl Hellos {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Hello)> {
        self.received.iter()
    }

    /// The hello of exactly this incarnation.
    pub(crate) fn of(&self, id: &NodeId) -> Option<&Hello> {
        self.received.get(id)
    }

    /// The hellos of all linked incarnations of `name`.
    pub(crate) fn of_name(
        &self,
        name: &NodeName,
    ) -> impl DoubleEndedIterator<Item = (&NodeId, &Hello)> {
        let id = |incarnation| NodeId {
            name: name.clone(),
            incarnation,
        };
        self.received.range(id(0)..=id(u64::MAX))
    }

    /// Whether any linked incarnation of `name` has sent a hello.
    pub(crate) fn has_name(&self, name: &NodeName) -> bool {
        self.of_name(name).next().is_some()
    }

    /// The last invitation of each linked node.
    pub(crate) fn invitations(&self) -> Vec<(NodeId, u64)> {
        self.invitations.clone().into_iter().collect()
    }

    /// Whether this hello, or a later one from its sender, has arrived already.
    pub(crate) fn is_outdated(&self, from: &NodeId, hello: &Hello) -> bool {
        self.of(from).is_some_and(|it| it.serial >= hello.serial)
    }

    pub(crate) fn insert(&mut self, from: &NodeId, mut hello: Hello) {
        // No correct cluster reaches such an epoch. Continuing from it would soon exceed what other
        // nodes accept.
        hello.latest = hello.latest.filter(|it| it.epoch.0 < EPOCH_MAX / 2);
        if hello.invites > 0 {
            self.invitations.insert(from.clone(), hello.invites);
        }
        self.received.insert(from.clone(), hello);
    }

    /// Assigns a serial to this node's hello, and sends the hello to those in `audience` that do
    /// not have it yet.
    pub(crate) fn send(&mut self, mut hello: Hello, audience: &[NodeId], out: &mut Vec<Effect>) {
        hello.serial = self.own.as_ref().map_or(0, |own| own.serial);
        if self.own.as_ref() != Some(&hello) {
            hello.serial += 1;
        }
        let can_wait = audience.len() > EAGER_AUDIENCE_MAX
            && self
                .own
                .as_ref()
                .is_some_and(|own| agree_in_urgent_fields(own, &hello));
        for peer in audience {
            if can_wait && self.sent.contains_key(peer) {
                continue;
            }
            if self.sent.insert(peer.clone(), hello.serial) != Some(hello.serial) {
                out.push(send(peer, Msg::Hello(Box::new(hello.clone()))));
            }
        }
        self.own = Some(hello);
    }

    /// Makes the next [`Self::send`] retransmit to all, since hellos can be lost.
    pub(crate) fn repeat(&mut self) {
        self.sent.clear();
    }

    /// Records that a linked node outside the view was heard.
    pub(crate) fn hear(&mut self, now: Millis, from: &NodeId) {
        if let Some(heard) = self.heard.get_mut(from) {
            *heard = now;
        } else {
            self.heard.insert(from.clone(), now);
        }
    }

    /// Restarts all idle timeouts. Those of nodes that the new view evicts may be stale.
    pub(crate) fn hear_all(&mut self, now: Millis) {
        self.heard.values_mut().for_each(|heard| *heard = now);
    }

    /// Discounts a pause of this process from each node's silence, since nothing could be heard
    /// during it.
    pub(crate) fn on_pause(&mut self, pause: Millis) {
        for heard in self.heard.values_mut() {
            *heard = *heard + pause;
        }
    }

    /// Closes the links to silent nodes outside the view, which forces a reconnect.
    pub(crate) fn hang_up_silent(
        &mut self,
        facts: &Facts,
        health: &FailureDetector,
        out: &mut Vec<Effect>,
    ) {
        let (now, timeout) = (facts.now, facts.heartbeats(SILENCE_HEARTBEATS));
        self.heard.retain(|id, heard| {
            let is_silent = !health.watches(id) && now - *heard >= timeout;
            if is_silent {
                out.push(Effect::Hangup(id.clone()));
            }
            !is_silent
        });
    }

    pub(crate) fn on_link_down(&mut self, peer: &NodeId) {
        self.received.remove(peer);
        self.invitations.remove(peer);
        self.heard.remove(peer);
        self.sent.remove(peer);
    }
}

/// Whether two hellos of a node agree in the fields whose changes are sent at once. The view is not
/// among these, so a large cold start may wait for one retransmission.
fn agree_in_urgent_fields(a: &Hello, b: &Hello) -> bool {
    (&a.role, a.leads, a.invites, a.refuses) == (&b.role, b.leads, b.invites, b.refuses)
        && (&a.seen, &a.store, &a.unawaited) == (&b.seen, &b.store, &b.unawaited)
}

/// The recipients of this node's hello: all linked nodes outside the view, and the `unmet` members,
/// which must learn the name of a candidate that has not met them. In a view that waits for stores,
/// all members get it too.
pub(crate) fn audience(
    facts: &Facts,
    health: &FailureDetector,
    unmet: &BTreeSet<&NodeId>,
) -> Vec<NodeId> {
    let gets_hello = |id: &&NodeId| !health.watches(id) || unmet.contains(id) || facts.view.waits();
    facts.links.ids().filter(gets_hello).cloned().collect()
}

#[cfg(test)]
mod tests {
    //! Tests how hellos are received and retransmitted.

    use crate::membership::tests::*;

    #[test]
    fn a_number_that_no_cluster_reaches_is_not_continued() {
        let mut a = Alone::listed(2, Planted::NONE);
        let b = member(1, 1);
        let absurd = ViewId {
            epoch: Epoch((1 << 48) - 1),
            cluster: ClusterId(7),
        };
        a.step(Input::LinkUp(b.clone()));
        a.hear(
            &b,
            Msg::Hello(Box::new(Hello {
                latest: Some(absurd),
                ..empty_hello(Role::Looking)
            })),
        );
        (a.serials, a.latest) = (1, Some(absurd));
        a.follow(&b);
        assert!(a.has_bootstrapped());
        assert!(a.node.view().epoch < absurd.epoch);
    }

    #[test]
    fn a_large_audience_gets_only_urgent_changes_at_once() {
        let (first, later) = (empty_hello(Role::Looking), Some(view_id(7, 2)));
        for (peers, eager) in [(8, 8), (9, 0)] {
            let audience = Vec::from_iter((0..peers).map(|place| member(place, 1).id));
            let mut hellos = super::Hellos::default();
            let sent = |hellos: &mut super::Hellos, latest, invites| {
                let (hello, mut out) = (
                    Hello {
                        latest,
                        invites,
                        ..first.clone()
                    },
                    Vec::new(),
                );
                hellos.send(hello, &audience, &mut out);
                out.len()
            };
            assert_eq!(sent(&mut hellos, None, 0), peers);
            assert_eq!(sent(&mut hellos, later, 0), eager);
            hellos.repeat();
            assert_eq!(sent(&mut hellos, later, 0), peers);
            assert_eq!(sent(&mut hellos, later, 1), peers);
        }
    }

    #[test]
    fn a_hello_is_retransmitted() {
        let mut a = Alone::listed(3, Planted::NONE);
        let b = member(1, 1);
        a.meet(&b);
        let is_hello = |e: &Effect| {
            matches!(
                e,
                Effect::Send {
                    msg: Msg::Hello(_),
                    ..
                }
            )
        };
        let mut count = 0;
        for _ in 0..11 {
            a.now = a.now + Millis(200);
            count += a.step(Input::Tick).iter().filter(|e| is_hello(e)).count();
        }
        assert!((2..4).contains(&count), "{count}");
    }
}

//! Finds and dials the nodes that the membership asks for.

use std::sync::Arc;

use crate::log::debug;
use crate::log::unlinked::{Reason, Why};
use crate::net::DialError;
use crate::protocol::membership::Input;
use crate::protocol::types::{Member, Millis, NodeName};

use super::{MembersActor, MembersState, credible};
use crate::runtime::inbox::messages::ToMembers;

/// How many files of the registry a node reads per heartbeat, on average.
const RECORDS_PER_HEARTBEAT: u64 = 8;

/// The longest pause between two reads of the registry, in heartbeats.
const REGISTRY_PAUSE_MAX: u64 = 5;

impl MembersActor {
    /// Reads this machine's registry while the node needs it for discovery, at most once per
    /// heartbeat.
    pub(super) fn read_registry(&self, s: &mut MembersState) {
        let (now, heartbeat) = (
            self.shared.lease.now(),
            self.shared.config.timings.heartbeat,
        );
        if s.machine.looks_around() && now >= s.registry_due {
            let neighbours = s.address_book.neighbours();
            let heartbeats = 1 + neighbours.len() as u64 / RECORDS_PER_HEARTBEAT;
            s.registry_due = now + Millis(heartbeat.0 * heartbeats.min(REGISTRY_PAUSE_MAX));
            self.step(
                s,
                Input::Neighbours(neighbours.into_iter().map(credible).collect()),
            );
        }
    }

    /// Dials a node. If the node is listed, or a different node answers, reports who answered to
    /// the state machine.
    pub(super) fn dial(&self, s: &MembersState, name: NodeName, known: &str) {
        let (place, is_listed) = (
            s.address_book.find(&name, known),
            s.address_book.is_listed(&name),
        );
        if place.addr.is_empty() {
            return;
        }
        let member = s.machine.view().named(&name).map(|old| old.id.clone());
        let (shared, known) = (self.shared.clone(), known.to_owned());
        tokio::spawn(async move {
            let Some(net) = shared.net() else { return };
            // The list may be older than the address at which the node was seen last.
            net.add_alias(&place.addr, &known);
            let addr = place.addr.as_str().into();
            let answered = |peer| {
                let called = name.clone();
                shared.members.push(ToMembers::Answered { called, peer });
            };
            match net.seek(&name, &place).await {
                Ok(peers) => {
                    // The link to a later incarnation may lead to another process that only has the
                    // same name. So the link does not prove the member dead, but an answer at the
                    // listed address does.
                    let is_later = |peer: &Member| {
                        peer.id.name == name && member.as_ref().is_some_and(|old| *old < peer.id)
                    };
                    let (later, others): (Vec<_>, Vec<_>) = peers.into_iter().partition(is_later);
                    let should_report = |peer: &Member| is_listed || peer.id.name != name;
                    others.into_iter().filter(should_report).for_each(answered);
                    if is_listed
                        && !later.is_empty()
                        && let Ok(peer) = net.identify(&place.addr).await
                        && peer.id.name == name
                    {
                        answered(peer);
                    }
                }
                Err(DialError::Myself(me)) if me != name => {
                    answered(Member::new(shared.me(), addr));
                }
                Err(DialError::Unlinked(Reason {
                    why: Why::NobodyListens,
                    ..
                })) => shared.members.push(ToMembers::DialRefused { name, addr }),
                Err(_) => {}
            }
        });
    }

    pub(super) fn identify(&self, called: NodeName, addr: Arc<str>) {
        let shared = self.shared.clone();
        tokio::spawn(async move {
            let Some(net) = shared.net() else { return };
            match net.identify(&addr).await {
                Ok(peer) if peer.id.name == called => {
                    shared.members.push(ToMembers::Answered { called, peer });
                }
                answered => {
                    debug!(node = %shared.name, %called, %addr, ?answered, "it does not answer there");
                }
            }
        });
    }
}

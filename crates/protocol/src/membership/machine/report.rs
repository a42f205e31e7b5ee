//! The driver's read-only queries of the state machine.

use super::Members;
use crate::durability::{self, DiskStatus};
use crate::membership::interface::Status;
use crate::membership::joining::discovery::NEVER_MET;
use crate::membership::messages::Role;
use crate::outage::ReportedLoss;
use crate::types::{Member, Millis, NodeId, NodeName};
use crate::view::View;

impl Members {
    /// This node, in its current incarnation.
    pub fn me(&self) -> &Member {
        &self.facts.me
    }

    /// The installed view.
    pub fn view(&self) -> &View {
        &self.facts.view
    }

    /// Whether the view is so large that the driver must avoid work for each message.
    pub fn has_large_view(&self) -> bool {
        self.facts.has_large_view()
    }

    /// Until when this node may answer clients, by its own clock.
    pub fn leased_until(&self) -> Millis {
        self.serving.until()
    }

    /// The longest allowed interval until the next tick: a heartbeat when the node is idle,
    /// otherwise a quarter of one.
    pub fn pace(&self) -> Millis {
        let heartbeat = self.facts.timings().heartbeat.0;
        let pace = Millis(heartbeat / if self.is_idle() { 1 } else { 4 }).max(Millis(1));
        self.disks
            .store()
            .map_or(pace, |_| pace.min(durability::TICK))
    }

    /// What this node is doing.
    pub fn status(&self, now: Millis) -> Status {
        let alone = self.facts.view.members.len() == 1;
        let looks = self.facts.role != Role::Member;
        let leader_refuses = || match &self.facts.role {
            Role::Following(leader) => {
                let hello = self.hellos.of(leader);
                hello.is_some_and(|hello| hello.refuses.is_some())
            }
            Role::Looking | Role::Member => false,
        };
        if self.stopped || self.leave.is_some() {
            Status::Leaving
        } else if self.refuses_loss() || leader_refuses() || self.restore.refuses(self.stores()) {
            Status::Refusing
        } else if self.facts.view.waits()
            || self.step_out.is_out()
            || looks
                && (self.facts.role != Role::Looking
                    || self.bootstrap().to_ask().next().is_some()
                    || self.bootstrap().too_few() > 0
                    || !self.waits().is_empty())
        {
            Status::Joining
        } else if alone {
            Status::Alone
        } else if self.serving.until() <= now {
            Status::Suspended
        } else if self.facts.synced {
            Status::Serving
        } else {
            Status::Syncing
        }
    }

    /// Whether this node needs
    /// [`Input::Neighbours`](crate::membership::Input::Neighbours): it looks for a
    /// cluster, or has no lease in its own.
    pub fn looks_around(&self) -> bool {
        self.facts.role != Role::Member
            || self.serving.until() <= self.facts.now && self.facts.view.members.len() > 1
    }

    /// The number of nodes that bootstrap needs and the number present, while too few are present.
    pub fn begins_later(&self) -> Option<(usize, usize)> {
        let missing = Some(self.bootstrap().too_few()).filter(|missing| *missing > 0)?;
        let needed = self.bootstrap_state.begin_with();
        Some((needed, needed - missing))
    }

    /// The nodes that this node waits for, either to serve at all or to serve the keys of an
    /// outage.
    pub fn waiting_for(&self) -> Vec<NodeName> {
        let (mut names, waits) = (self.missing(), self.waits());
        // Each newcomer brings a new view, in which the members have not answered yet.
        names.retain(|name| !self.facts.view.waits() || !self.facts.links.has_name(name));
        for (name, _) in waits {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// The missing links that keep a newcomer out, each as the newcomer and the member. This node
    /// knows of them as the newcomer, as the member that it has asked, or as the unlinked member.
    /// `announcer` is a member that has recently sent a hello, which members do to announce a
    /// candidate.
    pub fn missing_links(&self, announcer: Option<&NodeId>) -> Vec<(&Member, &Member)> {
        let (facts, me) = (&self.facts, &self.facts.me);
        let is_unlinked =
            |it: &&Member| it.id.name != me.id.name && !facts.links.has_name(&it.id.name);
        if let Role::Following(leader) = &facts.role {
            let view = self.hellos.of(leader).and_then(|hello| hello.view.as_ref());
            let members = view.into_iter().flat_map(|view| &view.members);
            return members.filter(is_unlinked).map(|it| (me, it)).collect();
        }
        let is_new = |it: &&Member| {
            let over = self.contacts.last_over(&it.id.name);
            facts.view.named(&it.id.name).is_none()
                && it.id.incarnation > over.unwrap_or(NEVER_MET)
                && !self.contacts.is_excused(&it.id.name)
        };
        let announcer = announcer.filter(|id| facts.view.contains(id) && !facts.view.waits());
        let hello = announcer.and_then(|id| self.hellos.of(id));
        let known = hello.into_iter().flat_map(|hello| &hello.known);
        let announced = known.filter(is_unlinked).filter(is_new).map(|it| (it, me));
        let queued = self.admission.missing_links(facts, &self.health);
        queued.chain(announced).collect()
    }

    /// Whether this node is handing over because its disk has failed, or has done so and is not
    /// back yet.
    pub fn has_stepped_out(&self) -> bool {
        self.step_out.is_out()
    }

    /// The checkpoint progress of each member. Empty if no member has a store.
    pub fn disk_progress(&self, now: Millis) -> Vec<DiskStatus> {
        self.disks
            .disk_statuses(now, &self.facts.me.id, self.facts.view.epoch)
    }

    /// Whether this node has never been in a cluster, so that it knows of no node that was lost.
    pub fn is_new(&self) -> bool {
        self.contacts.latest().is_none()
    }

    /// The nodes that do not answer.
    fn missing(&self) -> Vec<NodeName> {
        // A cluster admits a newcomer whether or not the nodes that only it remembers answer.
        if let Role::Following(leader) = &self.facts.role
            && self
                .hellos
                .of(leader)
                .is_some_and(|hello| hello.view.is_some())
        {
            return self.bootstrap().unmet_members_of(leader);
        }
        if self.facts.role != Role::Member || self.bootstrap().is_led_by_me() {
            return self.bootstrap().missing();
        }
        let others = self.facts.view.ids().filter(|id| **id != self.facts.me.id);
        let silent = others.filter(|id| {
            !self.facts.dead.contains(id) && self.lease.held_until(id) <= self.facts.now
        });
        silent.map(|id| id.name.clone()).collect()
    }

    /// The losses reported so far, oldest first: the epoch in which each was detected, and the
    /// nodes that had vanished.
    pub fn possible_loss(&self) -> &[ReportedLoss] {
        self.losses.reports()
    }

    /// The former members and the listed nodes that have run, are not in the view, and have not
    /// left permanently.
    pub fn absent(&self) -> Vec<NodeName> {
        let contacts = &self.contacts;
        let is_met = |name: &&NodeName| {
            let last = contacts.last_incarnation(name);
            last.is_some_and(|id| id.incarnation != NEVER_MET)
        };
        let listed = contacts.listed(&self.facts.me.id.name).filter(is_met);
        let mut absent = Vec::from_iter(listed.chain(contacts.expected_back()).cloned());
        absent.retain(|name| self.facts.view.named(name).is_none() && !contacts.is_forgotten(name));
        absent.sort();
        absent.dedup();
        absent
    }

    /// The incarnations that are known dead.
    pub fn known_dead(&self) -> &[NodeId] {
        self.facts.dead.ids()
    }

    /// Whether this node is a member, hears all the others, and wants no view change.
    fn is_idle(&self) -> bool {
        self.facts.role == Role::Member
            && self.leave.is_none()
            && !self.vote.is_waiting()
            && !self.turn.wants_change()
            && self.health.is_all_healthy(&self.facts)
    }
}

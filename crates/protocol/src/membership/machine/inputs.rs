//! Dispatches each input to the rules that it concerns, and then runs the rules that wait for a
//! condition.

use super::Members;
use crate::codec::NotKnown;
use crate::defect::Defect;
use crate::membership::dead;
use crate::membership::interface::{CommandFailure, Effect, Input, Neighbour, answer, refused};
use crate::membership::joining::discovery::NAMES_MAX;
use crate::membership::joining::hello::HELLO_HEARTBEATS;
use crate::membership::joining::join::{self, JOIN_HEARTBEATS};
use crate::membership::joining::record;
use crate::membership::messages::{JoinRefusal, Msg, Role};
use crate::membership::operator::connect;
use crate::membership::operator::leave::PendingLeave;
use crate::membership::recovery::outages::{self, LossCommand};
use crate::membership::validate;
use crate::membership::views::gossip;
use crate::restore_mode::RestoreModeCommand;
use crate::types::{Epoch, Member, Millis, NodeId, NodeName};

/// The interval, in heartbeats, at which an [`Effect::Identify`] is retried.
const IDENTIFY_HEARTBEATS: u64 = 5;

impl Members {
    /// Handles one input at the time `now` of this node's clock, and appends the effects to `out`.
    pub fn handle(&mut self, now: Millis, input: Input, out: &mut Vec<Effect>) {
        if self.stopped {
            return;
        }
        if let Some(pause) = self.facts.advance(now) {
            self.health.on_pause(now, pause);
            self.hellos.on_pause(pause);
            self.disks.on_pause(pause);
        }
        // Heartbeats change nothing that join or bootstrap depends on.
        let is_heartbeat = matches!(
            &input,
            Input::Message {
                msg: Msg::Ping { .. } | Msg::Pong(_),
                ..
            }
        );
        self.on_input(input, out);
        if self.stopped {
            return;
        }
        self.drive_eviction(out);
        self.pinger().report_unheard(out);
        self.drive_leave(out);
        if self.stopped {
            return;
        }
        if !is_heartbeat {
            self.drive_entry(out);
        }
        if self.stopped {
            return;
        }
        // A large view has so many heartbeats that proposals wait for the next tick.
        if !is_heartbeat || !self.facts.has_large_view() {
            self.drive_proposal(out);
        }
        self.drive_disks(out);
        if self.stopped {
            return;
        }
        let refuses = self.refuses_loss() || self.disks.holds_answers();
        self.serving.update(&self.facts, &self.lease, refuses, out);
    }

    fn on_input(&mut self, input: Input, out: &mut Vec<Effect>) {
        let facts = &self.facts;
        match input {
            Input::Tick => self.on_tick(out),
            Input::LinkUp(peer) => self.on_link_up(&peer, out),
            Input::LinkDown { peer, refused } => self.on_link_down(&peer, refused, out),
            Input::Message { from, msg } => {
                if let Err(reason) = self.on_message(&from, msg, out) {
                    out.push(refused(&from, reason));
                }
            }
            Input::Connect { peer, token } => {
                let contacts = &mut self.contacts;
                if self.connects.begin(facts, contacts, peer, token, out) {
                    self.entry.on_connect(facts.now);
                }
            }
            Input::Forget { names, token } => self.on_forget(&names, token, out),
            Input::AcceptLoss { token } => self.on_accept_loss(token, out),
            Input::Restore(command) => self.on_restore(command, out),
            Input::Leave { for_good, token } => match self.leave {
                Some(_) => out.push(answer(token, Err(CommandFailure::NotMember))),
                None => self.leave = Some(PendingLeave::new(facts.now, for_good, token)),
            },
            Input::Synced { epoch, complete } => {
                if epoch == facts.view.epoch && complete {
                    self.losses.on_synced(&facts.view);
                    self.disks.on_synced();
                    self.facts.on_synced();
                }
            }
            Input::OutOfMemory(epoch) => self.facts.is_degraded |= epoch == facts.view.epoch,
            Input::Stop { for_good } => self.stop(false, for_good, out),
            Input::DialRefused { name, addr } => {
                self.contacts.on_refused_dial(&name);
                self.health.on_refused_dial(facts, &name, &addr);
            }
            Input::Died(id) => {
                if facts.view.contains(&id) {
                    self.mark_dead(id, out);
                }
            }
            Input::Stale { known } => self.on_stale(known, out),
            Input::Hung => self.facts.record_hang(),
            Input::Renew(epoch) => self.planner.renew(facts, epoch),
            Input::Answered { called, peer } => {
                if called != peer.id.name {
                    self.contacts.learn_alias(facts, &called, &peer);
                } else if let Some(old) = dead::replaced_by(&peer.id, &facts.view) {
                    self.mark_dead(old, out);
                }
            }
            Input::Neighbours(neighbours) => self.on_neighbours(&neighbours, out),
            Input::Disk(input) => self.disks.handle(facts.now, input),
            Input::Capacity {
                epoch,
                has_capacity,
                stepped_out,
            } => self.step_out.set_capacity(epoch, has_capacity, stepped_out),
            Input::DiskProbed(is_good) => {
                self.step_out.on_probed(facts.now, is_good);
                if is_good {
                    self.disks.on_good_probe();
                }
            }
        }
    }

    /// Handles a message. The error explains why the message is invalid.
    fn on_message(&mut self, from: &NodeId, msg: Msg, out: &mut Vec<Effect>) -> Result<(), String> {
        if !self.facts.links.contains(from) {
            return Ok(()); // from a connection that has ended already
        }
        self.hear(from);
        match msg {
            Msg::Ping {
                epoch,
                sent,
                unheard,
                pong,
                can_wait,
                disk,
                load: _,
            } => {
                if let Some(pong) = pong {
                    self.pinger().on_pong(from, pong);
                }
                if gossip::is_current_ping(&self.facts, from, epoch, out) {
                    self.health.on_report(&self.facts, from, &unheard);
                    if let Some(progress) = disk {
                        self.disks.hear(self.facts.now, from, *progress);
                    }
                    self.pinger().on_ping(from, sent, can_wait, out);
                }
            }
            Msg::Pong(pong) => self.pinger().on_pong(from, pong),
            Msg::Agree {
                epoch,
                dead,
                handed_over,
                step,
            } => {
                if gossip::is_current_step(&self.facts, from, epoch, out) {
                    self.on_agree(from, dead, handed_over, step, out)?;
                }
            }
            Msg::ViewIs { view, asked } => self.on_view_is(from, view, asked, out)?,
            Msg::ViewWanted { epoch } => gossip::on_view_wanted(&self.facts, from, epoch, out),
            Msg::Hello(hello) => self.on_hello(from, *hello, out)?,
            Msg::Join { member, met } => {
                validate::check_join(from, &member)?;
                self.admission
                    .on_join(&self.facts, &self.health, &self.contacts, member, met, out);
            }
            Msg::Refused(JoinRefusal::NameInUse) => self.on_name_in_use(from, out),
            Msg::Refused(JoinRefusal::Evicted { known }) => self.on_stale(known, out),
            Msg::LossAccepted { .. } if self.has_losses_in_view() => {}
            Msg::LossAccepted { epoch } => self.losses.on_accepted(epoch),
            Msg::Farewell {
                epoch,
                handed_over,
                for_good,
            } => self.on_farewell(from, handed_over.then_some(epoch), for_good, out),
            // A member has the command itself, so this message is late.
            Msg::Recover if self.facts.view.contains(from) => {}
            Msg::Recover if matches!(self.facts.role, Role::Following(_)) => {}
            Msg::Recover => self.on_restore(RestoreModeCommand::Recover, out),
            Msg::NotKnown(NotKnown { kind, .. }) => {
                return Err(format!(
                    "the peer does not know membership messages of kind {kind}; expected it to know all kinds of this release"
                ));
            }
        }
        Ok(())
    }

    fn on_tick(&mut self, out: &mut Vec<Effect>) {
        // The membership records of this machine go stale once this node stops reading them.
        if !self.looks_around() {
            self.contacts.forget_neighbours();
        }
        self.drive_step_out(out);
        self.with_voter(out, |voter| voter.retry_deferred());
        if self.heartbeat.beat(&self.facts) {
            self.pinger().ping_all(out);
            self.tend_links(out);
            self.tend_contacts(out);
            self.end_waits(out);
            self.retransmit_and_time_out(out);
        }
    }

    fn tend_links(&mut self, out: &mut Vec<Effect>) {
        let facts = &self.facts;
        self.health.hang_up_silent(facts, out);
        self.hellos.hang_up_silent(facts, &self.health, out);
        self.health.dial_missing(facts, out);
        if self.heartbeat.every(IDENTIFY_HEARTBEATS) {
            self.identify_later_incarnations(out);
        }
    }

    fn tend_contacts(&mut self, out: &mut Vec<Effect>) {
        let (facts, contacts) = (&self.facts, &mut self.contacts);
        contacts.dial(facts, out);
        contacts.dial_aliases(facts, out);
        if facts.role != Role::Member {
            contacts.forget_unlisted(&self.hellos);
        }
        if facts.synced && self.serving.until() > facts.now {
            contacts.forget_absent(facts, &self.hellos, self.bootstrap_state.is_by_number());
        }
    }

    /// Retransmits the messages that may have been lost, and handles timeouts.
    fn retransmit_and_time_out(&mut self, out: &mut Vec<Effect>) {
        let facts = &self.facts;
        while let Some(peer) = self.connects.first_late(facts.now) {
            let unmet = self.admission.unmet_by(facts, &self.health, &peer);
            let failure = connect::why_late(&peer, &self.bootstrap(), unmet);
            self.connects
                .fail_late(facts.now, &peer, failure, &mut self.contacts, out);
        }
        self.admission.drop_silent(facts);
        if let Role::Following(leader) = &facts.role
            && self.heartbeat.every(JOIN_HEARTBEATS)
        {
            out.push(join::join(facts, leader));
        }
        if self.heartbeat.every(HELLO_HEARTBEATS) {
            self.hellos.repeat();
        }
        let missing = self.waiting_for();
        self.outages.fail_late(facts.now, missing.clone(), out);
        self.forgets.fail_late(facts.now, missing, out);
        if let Some(outvoted) = &self.outvoted {
            outvoted.repeat(facts, out);
        }
    }

    fn on_link_up(&mut self, peer: &Member, out: &mut Vec<Effect>) {
        if !self.facts.links.add(&self.facts.me.id, peer, out) {
            return;
        }
        self.contacts.meet(peer);
        self.entry.on_link_up(&self.facts, &peer.id);
        self.health.on_link_up(&peer.id);
        self.hear(&peer.id);
        match self.health.watches(&peer.id) {
            true => self.pinger().ping(&peer.id, out),
            false => self.identify_later_incarnations(out),
        }
    }

    fn on_link_down(&mut self, peer: &NodeId, refused: bool, out: &mut Vec<Effect>) {
        self.facts.links.remove(peer);
        self.hellos.on_link_down(peer);
        self.foreign_peers.on_link_down(peer);
        self.contacts.on_link_down(self.facts.now, &peer.name);
        self.entry.on_link_down(&self.facts, peer, refused);
        self.admission.on_link_down(peer);
        if self.facts.planted.has(Defect::WrongDead) {
            self.mark_dead(peer.clone(), out);
        }
        self.health.on_link_down(&self.facts, peer, refused, out);
    }

    /// Records that `from` was heard.
    fn hear(&mut self, from: &NodeId) {
        match self.health.watches(from) {
            true => self.health.hear(self.facts.now, from),
            false => self.hellos.hear(self.facts.now, from),
        }
    }

    /// Checks who answers at the address of each member that has a later incarnation linked.
    fn identify_later_incarnations(&mut self, out: &mut Vec<Effect>) {
        let facts = &self.facts;
        for Member { id, addr, .. } in facts.dead.unproven(&facts.view, &facts.links) {
            if self.facts.planted.has(Defect::ClaimBelieved) {
                self.mark_dead(id, out);
                continue;
            }
            let name = id.name;
            out.push(Effect::Identify { name, addr });
        }
    }

    fn on_neighbours(&mut self, neighbours: &[Neighbour], out: &mut Vec<Effect>) {
        let own = self.contacts.latest().map(|latest| latest.cluster);
        self.contacts.forget_neighbours();
        for neighbour in neighbours.iter().take(NAMES_MAX) {
            let dead = record::read_neighbour(&self.facts, &mut self.contacts, own, neighbour);
            if let Some(id) = dead {
                self.mark_dead(id, out);
            }
        }
    }

    fn on_accept_loss(&mut self, token: u64, out: &mut Vec<Effect>) {
        let facts = &self.facts;
        if facts.view.waits() {
            self.restore.accept();
            out.push(answer(token, Ok(())));
        } else if self.has_losses_in_view() {
            let command = LossCommand::Accept(facts.view.epoch);
            self.outages.command(facts, command, token, out);
        } else {
            self.losses.accept(facts, &self.hellos, token, out);
        }
    }

    /// Whether the view carries this node's loss reports, so that only another view can clear them.
    fn has_losses_in_view(&self) -> bool {
        let view = &self.facts.view;
        view.tracks_losses() && !view.losses().is_empty()
    }

    fn on_forget(&mut self, names: &[NodeName], token: u64, out: &mut Vec<Effect>) {
        let (unawaited, dead) = self.split_forget(names);
        let (facts, contacts) = (&self.facts, &mut self.contacts);
        match self.forgets.forget(facts, &self.health, contacts, &dead) {
            Ok(members) => {
                self.restore.forget(unawaited);
                for id in &members {
                    self.mark_dead(id.clone(), out);
                }
                let absent = outages::awaited(&self.facts.view).map(|(incarnation, _)| incarnation);
                let absent =
                    Vec::from_iter(absent.filter(|incarnation| names.contains(&incarnation.name)));
                match absent.is_empty() || self.facts.view.waits() {
                    true => self.forgets.wait_for(&self.facts, members, token, out),
                    // Evictions take priority over the view that carries out this command.
                    false => {
                        self.outages
                            .command(&self.facts, LossCommand::Forget(absent), token, out)
                    }
                }
            }
            Err(failure) => out.push(answer(token, Err(failure))),
        }
    }

    fn on_farewell(
        &mut self,
        from: &NodeId,
        handed_over: Option<Epoch>,
        for_good: bool,
        out: &mut Vec<Effect>,
    ) {
        match for_good {
            true => self.contacts.remove_for_good(from),
            false => self.contacts.expect_back(from),
        }
        if !self.facts.view.contains(from) {
            return;
        }
        if let Some(epoch) = handed_over {
            self.losses.on_hand_over(&self.facts, from, epoch);
        }
        self.mark_dead(from.clone(), out);
    }
}

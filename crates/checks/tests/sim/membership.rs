//! The driver of a node's membership: feeds the state machine its inputs, and executes its effects.

use statekeeper_protocol::durability;
use statekeeper_protocol::engine::BarrierProgress;
use statekeeper_protocol::membership::{self, Status};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::NodeId;

use super::cluster::{Cluster, Event, FaultEnd, ToMembers};
use super::network::{Payload, Place};
use super::process::{Barrier, Leaving, Process};

/// After this long without a lease, a node refuses its pending requests.
const SUSPENDED_AFTER: u64 = 1_000;

fn place_of(addr: &str) -> Place {
    let place = addr.rsplit(':').next().and_then(|place| place.parse().ok());
    place.expect("an address is a place")
}

impl Cluster {
    /// Schedules the next tick of the membership, or brings it forward if the state machine asks
    /// for a shorter interval.
    pub(super) fn pace_members(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let at = process.next_beat(self.now);
        if at < process.tick_at {
            process.tick_at = at;
            self.after(at - self.now, Event::MembersTick(p));
        }
    }

    /// Ticks the membership, unless this tick was brought forward.
    pub(super) fn tick_members(&mut self, p: u64) {
        let Some(process) = self
            .processes
            .get_mut(&p)
            .filter(|it| it.tick_at <= self.now)
        else {
            return;
        };
        process.tick_at = u64::MAX;
        let now = process.clock(self.now);
        let suspended = process.members.status(now) == Status::Suspended;
        let since = suspended.then(|| *process.unleased_since.get_or_insert(self.now));
        process.unleased_since = since;
        let refuses = process.members.status(now) == Status::Refusing;
        let alone = process.members.status(now) == Status::Alone;
        if refuses && !std::mem::replace(&mut process.is_noticed, true) {
            let delay = self.rng.between(500, 10_000);
            self.after(delay, Event::FaultEnd(FaultEnd::AcceptLoss(p)));
        }
        let is_timed_out = since.is_some_and(|since| self.now - since >= SUSPENDED_AFTER);
        if is_timed_out {
            self.checker.outcomes.node_is_lost(self.now);
        }
        if alone || is_timed_out {
            self.tell_shards(p, &Input::Refuse);
        }
        self.report_capacity(p);
        self.members(p, membership::Input::Tick);
        self.check_sync(p);
    }

    /// Records the members that have handed over and left, according to a peer's message.
    pub(super) fn record_leavers(&mut self, p: u64, from: &NodeId, msg: &membership::Msg) {
        let left = match msg {
            membership::Msg::Farewell {
                handed_over: true, ..
            } => vec![from],
            membership::Msg::Agree {
                dead, handed_over, ..
            } => dead.iter().filter(|id| handed_over.contains(id)).collect(),
            _ => return,
        };
        if let Some(process) = self.processes.get_mut(&p) {
            let members = left
                .into_iter()
                .filter(|id| process.members.view().contains(id));
            process.leavers.extend(members.cloned());
        }
    }

    pub(super) fn members(&mut self, p: u64, input: membership::Input) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let mut out = Vec::new();
        let now = process.clock(self.now);
        process.members.handle(now, input, &mut out);
        for effect in out {
            if !self.dies_first(p) {
                self.interpret_members(p, effect);
            }
        }
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let leased = process.is_leased(self.now);
        if leased && !process.was_leased {
            self.tell_shards(p, &Input::Leased);
        }
        if let Some(process) = self.processes.get_mut(&p) {
            process.was_leased = leased;
            if leased {
                self.checker.is_leased(process.members.view(), process.id());
            }
        }
        self.pace_members(p);
    }

    pub(super) fn interpret_members(&mut self, p: u64, effect: membership::Effect) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        match effect {
            membership::Effect::Send { to, msg } => self.send(p, &to, Payload::Control(msg)),
            membership::Effect::Install(view) => {
                // In the simulation a link ends as soon as it is hung up, which may have made this
                // node install a later view.
                if *process.members.view() == view {
                    process.barrier = Barrier {
                        epoch: view.epoch,
                        ..Barrier::default()
                    };
                }
                let left = process.leavers.iter().filter(|id| !view.contains(id));
                let left: Vec<NodeId> = left.cloned().collect();
                process.leavers.retain(|id| view.contains(id));
                let id = process.id().clone();
                self.log(|| {
                    let names: Vec<String> = view.ids().map(NodeId::to_string).collect();
                    format!(
                        "{id} installs {} of {} {names:?} leaving {:?} {:?}",
                        view.epoch, view.cluster, view.leaving, view.recovery
                    )
                });
                self.count("views installed");
                self.count_levels(&view);
                let now = self.now;
                let leased = self.processes.values().filter(|p| p.is_leased(now));
                let leased = leased.map(|p| {
                    let view = p.members.view();
                    (view.cluster, view.epoch, p.id())
                });
                // A view that awaits recovery answers no client, and is not recorded on disk. So a
                // later view may have a lower epoch.
                if !view.waits() {
                    self.checker.installed(&id, &view, leased);
                }
                if !left.is_empty() {
                    self.count("views installed after a leave");
                }
                self.disturb();
                self.install_conditions(p, &view, &left);
                self.tell_shards(p, &Input::Install { view, left });
                self.wake_watcher(p);
            }
            membership::Effect::Lease { .. } => {}
            membership::Effect::ProbeDisk => self.probe_disk(p),
            membership::Effect::DiskMismatch(_) => self
                .checker
                .violate("a node refuses the disks of its cluster"),
            membership::Effect::Disk(effect) => self.interpret_disks(p, effect),
            membership::Effect::Remember(memory) => {
                self.files.insert(process.place, memory);
            }
            membership::Effect::Bootstrapped { former } => {
                let (id, line) = (process.id().clone(), process.members.view().cluster);
                self.log(|| format!("{id} bootstraps {line} after {former:?}"));
                self.count("clusters bootstrapped");
                if let Some(before) = self.checker.line.replace(line) {
                    // No store of the former cluster is left, so the new one has no open loss to
                    // report.
                    let on_disk = &mut self.checker.on_disk;
                    (on_disk.reported_at, on_disk.accepted_at) = (Some(self.now), Some(self.now));
                    // A node that the others voted out has no data that they lacked.
                    let latest = self.checker.latest(before);
                    let knows = |other: &&Process| {
                        let view = other.members.view();
                        let is_member = latest.is_some_and(|latest| latest.contains(other.id()));
                        let is_other = other.number != p && view.cluster == before;
                        is_other && is_member && view.members.len() > 1
                    };
                    if let Some(other) = self.processes.values().find(knows) {
                        let other = other.id();
                        let wrong = format!("{id} bootstraps a cluster, and {other} has the data");
                        self.checker.violate(wrong);
                    }
                    self.count("clusters lost");
                    self.checker.bootstrapped(line);
                    self.checker.losses.accept_loss();
                    // The node reports that it starts empty.
                    self.checker.losses.is_reported = true;
                }
            }
            membership::Effect::Dial { name, addr } => {
                self.dial(p, place_of(&addr), Some(name));
            }
            membership::Effect::Identify { name, addr } => {
                let here = process.place;
                let place = place_of(&addr);
                let peer = self.at(place).map(|other| other.members.me().clone());
                if let Some(peer) = peer.filter(|_| self.network.is_open(here, place)) {
                    let answered = membership::Input::Answered { called: name, peer };
                    self.members(p, answered);
                }
            }
            membership::Effect::Hangup(peer) => {
                if let Some(link) = process.links.get(&peer).copied() {
                    self.hang_up(link);
                    self.link_down(p, link, peer, false);
                }
            }
            membership::Effect::Rejoin(me) => {
                let view = process.members.view().clone();
                process.barrier = Barrier {
                    epoch: view.epoch,
                    ..Barrier::default()
                };
                let gone = process.shards[0]
                    .engine()
                    .view()
                    .ids()
                    .find(|id| id.name == me.id.name)
                    .cloned();
                let place = process.place;
                let was_member = process.shards[0].engine().view().members.len() > 1;
                self.log(|| {
                    format!(
                        "{} starts over as {}",
                        gone.clone().unwrap_or(me.id.clone()),
                        me.id
                    )
                });
                self.count("new incarnations");
                if was_member {
                    self.count("evictions of nodes that live");
                    self.checker.outcomes.node_is_lost(self.now);
                    self.checker.effects.memory_is_lost(self.now);
                }
                self.incarnations.insert(place, me.id.incarnation);
                gone.iter().for_each(|id| self.checker.losses.gone(id));
                let process = self.processes.entry(p);
                process.and_modify(|it| it.writer.end_incarnation());
                self.tell_shards(p, &Input::Reset { me: me.id, view });
                for link in self.network.of(p) {
                    self.hang_up(link);
                }
            }
            membership::Effect::Answer { token, result } => {
                let id = process.id().clone();
                self.log(|| format!("{id} answers its operator {token}: {result:?}"));
            }
            membership::Effect::Left => {
                let handed_over = process.is_whole();
                let id = process.id().clone();
                self.log(|| format!("{id} has left, everything handed over: {handed_over}"));
                self.count("nodes left");
                self.checker.losses.left(&id, handed_over);
                self.after(0, Event::Depart(p));
            }
            membership::Effect::Refused { from, reason } => {
                self.checker
                    .violate(format!("{from} is not believed: {reason}"));
            }
            membership::Effect::PossibleLoss { epoch, nodes } => {
                let id = process.id().clone();
                self.log(|| format!("{id}: possible loss in {epoch}: {nodes:?}"));
                self.count("possible losses reported");
                let view = self.processes[&p].members.view().clone();
                // See `Install`: what the node witnessed in later views says nothing about the view
                // of this report.
                self.checker.on_disk.reported_at = Some(self.now);
                if view.epoch == epoch && !self.plan.has_disks {
                    self.checker.reports_loss(&id, &view, &nodes);
                } else {
                    self.checker.losses.is_reported = true;
                }
            }
        }
    }

    pub(super) fn on_shard_message(&mut self, p: u64, item: ToMembers) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        match item {
            ToMembers::Renew(epoch) => self.members(p, membership::Input::Renew(epoch)),
            ToMembers::Expedite => {
                self.members(p, membership::Input::Disk(durability::Input::Expedite))
            }
            ToMembers::Progress {
                shard,
                epoch,
                progress,
            } => {
                let barrier = &mut process.barrier;
                if barrier.epoch != epoch {
                    return;
                }
                let reached = barrier.shards.record(shard, progress);
                let (id, view) = (process.id().clone(), process.members.view().clone());
                if reached.contains(&BarrierProgress::Resident) {
                    process.node.conditions.are_residents_repaired = true;
                    self.count("resident barriers");
                    self.tell_shard(p, 0, Input::Synced(epoch));
                }
                if reached.contains(&BarrierProgress::Sent) {
                    self.members(
                        p,
                        membership::Input::Synced {
                            epoch,
                            complete: false,
                        },
                    );
                }
                if reached.contains(&BarrierProgress::Complete) {
                    if view.epoch == epoch {
                        self.checker.losses.complete(&id, &view);
                    }
                    let process = self.processes.entry(p);
                    process.and_modify(|it| it.node.conditions.is_repairing = false);
                    self.tell_shard(p, 0, Input::Synced(epoch));
                    self.members(
                        p,
                        membership::Input::Synced {
                            epoch,
                            complete: true,
                        },
                    );
                }
            }
            ToMembers::Leave => {
                if process.leaving != Leaving::Asked {
                    process.leaving = Leaving::Asked;
                    self.members(
                        p,
                        membership::Input::Leave {
                            for_good: false,
                            token: 0,
                        },
                    );
                }
            }
        }
    }

    /// Reports to the checker if a sync has completed, which no node could know.
    pub(super) fn check_sync(&mut self, p: u64) {
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let view = process.members.view();
        if view.members.len() < 2 || self.checker.latest(view.cluster) != Some(view) {
            return;
        }
        let synced = view.ids().all(|id| {
            self.processes
                .values()
                .any(|process| process.id() == id && process.has_synced(view))
        });
        if synced {
            self.checker.losses.synced(view);
        }
    }
}

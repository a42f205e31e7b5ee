//! Starts and kills simulated processes, and opens and closes their connections.

use statekeeper_protocol::membership::{self, MembershipRecord};
use statekeeper_protocol::shard::{Input, TICK_MS};
use statekeeper_protocol::site::Site;
use statekeeper_protocol::types::{Hosts, Member, NodeId, NodeName, StoreId};

use super::cluster::{Cluster, Event};
use super::disks::Disk;
use super::network::{End, LinkId, Payload, Place, name_at};
use super::process::Process;

impl Cluster {
    /// Starts a new incarnation at a place.
    pub fn boot(&mut self, place: Place) -> u64 {
        let before = self.incarnations.get(&place).copied();
        let incarnation = NodeId::next_incarnation(1, before, self.plan.planted);
        self.incarnations.insert(place, incarnation);
        let mut me = member_at(place, incarnation);
        if self.plan.has_frontends && place % 2 == 1 {
            me.hosts = Hosts::of(&[]).expect("no names are not too many");
        }
        if let Some(upgrade) = &mut self.upgrade {
            me.level = upgrade.level_at_boot(place);
        }
        if self.plan.has_workflows {
            me.stopped_gracefully = before.filter(|_| self.stopped_gracefully.remove(&place));
        }
        me.site = Some(Site {
            machine: self.plan.machine(place) as u64,
            zone: 0,
        });
        let number = self.next_process;
        self.next_process += 1;
        let (seed, offset) = (self.rng.next_u64(), self.rng.between(0, 100_000));
        let clock = (offset, self.plan.rate(&mut self.rng));
        self.log(|| format!("boot {} at level {}", me.id, me.level));
        if self.silent.remove(&place) {
            self.reset_links(place);
        }
        let mut memory = MembershipRecord::default();
        if self.plan.keeps_files {
            memory = self.files.get(&place).cloned().unwrap_or_default();
        }
        let listed = (0..self.plan.listed).map(|place| member_at(place, 0));
        memory.known.extend(listed);
        let mut process = Process::new(number, me, place, &memory, &self.plan, seed, clock);
        if self.plan.has_disks {
            let disk = self.disks.entry(place);
            let store = disk.or_insert_with(|| Disk::new(StoreId(seed))).open();
            self.has_stalled |= store.summary.has_failed_checkpoint;
            let mut members = process.members.with_store(store);
            members = members.with_store_timeout(self.plan.store_timeout);
            if let Some(limit) = self.plan.abandon_after {
                members = members.with_abandon_after(limit);
            }
            process.members = members;
        }
        self.processes.insert(number, process);
        self.pace_members(number);
        let delay = self.rng.between(0, TICK_MS);
        self.after(delay, Event::ShardsTick(number));
        number
    }

    /// Kills a process. Its peers see their connections close, unless its whole machine is gone
    /// (`silent`).
    pub fn kill(&mut self, p: u64, silent: bool) {
        self.on_death(p);
        let Some(process) = self.processes.remove(&p) else {
            return;
        };
        self.checker.on_disk.may_miss_changes(self.now);
        // The process may have died just as it began a new incarnation, before that was recorded
        // here.
        self.incarnations
            .insert(process.place, process.id().incarnation);
        self.log_fault(|| {
            format!(
                "kill {}{}",
                process.id(),
                if silent { " (silently)" } else { "" }
            )
        });
        if silent {
            self.silent.insert(process.place);
        }
        for link in self.network.of(p) {
            for end in self
                .network
                .close(link)
                .into_iter()
                .flatten()
                .filter(|end| end.process != p)
            {
                // Behind a partition, or if the machine is gone, the peer notices nothing.
                if !silent && self.network.is_open(end.place, process.place) {
                    self.after(
                        2,
                        Event::LinkDown {
                            process: end.process,
                            link,
                            peer: process.id().clone(),
                            refused: true,
                        },
                    );
                }
            }
        }
    }

    /// A restarted machine resets the connections that it does not know.
    pub(super) fn reset_links(&mut self, place: Place) {
        let name = name_at(place);
        let mut stale = Vec::new();
        for process in self.processes.values() {
            let of_place = process.links.iter().filter(|(peer, _)| peer.name == name);
            stale.extend(of_place.map(|(peer, link)| (process.number, *link, peer.clone())));
        }
        for (process, link, peer) in stale {
            let delay = self.rng.between(1, 500);
            self.after(
                delay,
                Event::LinkDown {
                    process,
                    link,
                    peer,
                    refused: false,
                },
            );
        }
    }

    pub fn at(&self, place: Place) -> Option<&Process> {
        self.processes.values().find(|p| p.place == place)
    }

    pub(super) fn dial(&mut self, p: u64, place: Place, name: Option<NodeName>) {
        let delay = self.rng.between(1, 20);
        if let Some(process) = self.processes.get_mut(&p)
            && process.place != place
            && process.dialling.insert(place)
        {
            self.after(
                delay,
                Event::Dialled {
                    process: p,
                    place,
                    name,
                },
            );
        }
    }

    pub(super) fn dialled(&mut self, p: u64, place: Place, name: Option<&NodeName>) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        process.dialling.remove(&place);
        let (mine, here) = (process.members.me().clone(), process.place);
        let Some(other) = self.processes.values().find(|o| o.place == place) else {
            return;
        };
        let (number, theirs) = (other.number, other.members.me().clone());
        if !self.network.is_open(here, place) || name.is_some_and(|name| *name != theirs.id.name) {
            return;
        }
        if let Some(link) = self.network.joins(p, number) {
            let both = self
                .processes
                .get(&p)
                .is_some_and(|me| me.links.get(&theirs.id) == Some(&link))
                && other.links.get(&mine.id) == Some(&link);
            if both {
                return;
            }
            self.hang_up(link);
        }
        let end = |process, place, id: &NodeId| End {
            place,
            process,
            id: id.clone(),
        };
        let link = self
            .network
            .connect(end(p, here, &mine.id), end(number, place, &theirs.id));
        for (at, peer) in [(p, theirs), (number, mine)] {
            let delay = self.rng.between(1, 5);
            let Some(process) = self.processes.get_mut(&at) else {
                continue;
            };
            if let Some(old) = process.links.insert(peer.id.clone(), link) {
                // This is a half-open connection, which the other end has lost.
                self.disturb();
                self.tell_shards(at, &Input::LinkDown(peer.id.clone()));
                self.network.close(old);
                self.members(
                    at,
                    membership::Input::LinkDown {
                        peer: peer.id.clone(),
                        refused: false,
                    },
                );
            }
            self.after(
                delay,
                Event::LinkUp {
                    process: at,
                    link,
                    peer,
                },
            );
        }
    }

    /// Closes a connection. Both ends notice, but late if they are partitioned.
    pub fn hang_up(&mut self, link: LinkId) {
        let Some([a, b]) = self.network.close(link) else {
            return;
        };
        self.disturb();
        let open = self.network.is_open(a.place, b.place);
        for (end, other) in [(&a, &b), (&b, &a)] {
            let delay = self.rng.between(1, 10) + if open { 0 } else { 3_000 };
            self.after(
                delay,
                Event::LinkDown {
                    process: end.process,
                    link,
                    peer: other.id.clone(),
                    refused: false,
                },
            );
        }
    }

    pub(super) fn link_down(&mut self, p: u64, link: LinkId, peer: NodeId, refused: bool) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        if process.links.get(&peer) != Some(&link) {
            return;
        }
        process.links.remove(&peer);
        self.disturb();
        self.tell_shards(p, &Input::LinkDown(peer.clone()));
        // A new process may be listening there already.
        let refused = refused && !self.processes.values().any(|p| p.id().name == peer.name);
        self.members(p, membership::Input::LinkDown { peer, refused });
    }

    pub(super) fn send(&mut self, p: u64, to: &NodeId, payload: Payload) {
        let Some(link) = self
            .processes
            .get(&p)
            .and_then(|process| process.links.get(to))
            .copied()
        else {
            return;
        };
        let sent = self.network.send(self.now, link, p, payload, &mut self.rng);
        for (at, arrival) in sent.into_iter().flatten() {
            self.after(at - self.now, Event::Arrive(arrival));
        }
    }

    pub(super) fn receive(&mut self, to: &End, from: NodeId, payload: Payload) {
        let Some(process) = self.processes.get_mut(&to.process) else {
            return;
        };
        if process.id() != &to.id {
            return;
        }
        if process.paused_until > self.now {
            let until = process.paused_until - self.now;
            // Read when the process resumes, in the order of arrival.
            self.after(until, Event::Resume(to.process));
            self.faults
                .held
                .push((to.process, to.id.clone(), from, payload));
            return;
        }
        match payload {
            Payload::Control(msg) => {
                if !matches!(msg, membership::Msg::Ping { .. } | membership::Msg::Pong(_)) {
                    self.log(|| format!("{} <- {from}: {msg:?}", to.id));
                }
                self.record_leavers(to.process, &from, &msg);
                self.members(to.process, membership::Input::Message { from, msg });
            }
            Payload::Frame(frame) => self.receive_frame(to.process, &from, frame),
        }
    }

    /// A process that was paused reads what has arrived meanwhile.
    pub(super) fn read_held(&mut self, p: u64) {
        let (held, others) = std::mem::take(&mut self.faults.held)
            .into_iter()
            .partition(|(of, ..)| *of == p);
        self.faults.held = others;
        let held: Vec<(u64, NodeId, NodeId, Payload)> = held;
        for (process, id, from, payload) in held {
            let Some(place) = self.processes.get(&process).map(|p| p.place) else {
                return;
            };
            self.receive(&End { place, process, id }, from, payload);
        }
    }
}

fn member_at(place: Place, incarnation: u64) -> Member {
    let id = NodeId::new(name_at(place).as_str(), incarnation);
    Member::new(id, format!("h:{place}"))
}

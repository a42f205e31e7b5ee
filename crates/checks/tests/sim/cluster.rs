//! The event loop of the discrete-event simulation: everything happens sequentially, in virtual
//! time.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::SHARDS;
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::BarrierProgress;
use statekeeper_protocol::membership::{self, MembershipRecord, OnPossibleLoss};
use statekeeper_protocol::shard::{Input, TICK_MS};
use statekeeper_protocol::stub::Stub;
use statekeeper_protocol::types::{Epoch, Key, Member, NodeId, NodeName};

use super::clients::Clients;
use super::disks::Disk;
use super::faults::Faults;
use super::invariants::Invariants;
use super::network::{Arrival, LinkId, Network, Place};
use super::plan::Plan;
use super::process::Process;
use super::upgrade::Upgrade;
use super::workflows::messages::Message;
use super::workflows::{LaterCaller, NodeEvent, Reader};
use statekeeper_harness::rng::Rng;

/// The wall-clock time of all nodes when a run begins, as Unix time in milliseconds.
const BEGIN_MS: u64 = 1_700_000_000_000;

/// The chance per tick, in percent, that an idle actor is passivated. Each run picks one.
const PASSIVATION_PERCENTS: [u64; 4] = [0, 1, 5, 30];

/// An event of the simulation.
#[derive(Debug)]
pub enum Event {
    MembersTick(u64),
    ShardsTick(u64),
    /// A pause of the process ends.
    Resume(u64),
    /// The watcher of the process may ask again.
    Follow(u64),
    /// The disk writer thread of the process takes a step.
    Disk(u64),
    /// The read of a stub ends.
    Load {
        process: u64,
        shard: usize,
        load: Box<(Key, Stub)>,
    },
    /// A shard's records are written to a value file.
    Offload {
        process: u64,
        shard: usize,
        records: Vec<(Key, Blob)>,
    },
    /// The operator asks for some backups.
    Export,
    /// Checks whether the cluster is quiescent.
    CheckQuiescence,
    Arrive(Arrival),
    Dialled {
        process: u64,
        place: Place,
        name: Option<NodeName>,
    },
    LinkUp {
        process: u64,
        link: LinkId,
        peer: Member,
    },
    LinkDown {
        process: u64,
        link: LinkId,
        peer: NodeId,
        refused: bool,
    },
    ToShard {
        process: u64,
        shard: usize,
        input: Input,
    },
    ToMembers {
        process: u64,
        item: ToMembers,
    },
    /// The actor handles its oldest request.
    Run {
        process: u64,
        key: Key,
        instance: u64,
    },
    /// The connections have capacity.
    Flush {
        process: u64,
        shard: usize,
    },
    /// A death notice: a witness reports that an incarnation has ended.
    DeathNotice {
        process: u64,
        of: NodeId,
    },
    /// An event of the actors, the jobs or the shutdown of a node with workflows.
    Node {
        process: u64,
        event: NodeEvent,
    },
    Client(usize),
    TimeOut {
        client: usize,
        token: u64,
    },
    Fault,
    /// A fault ends.
    FaultEnd(FaultEnd),
    /// A process that has left ends.
    Depart(u64),
    /// One end of the connection has closed it.
    Close(LinkId),
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub enum FaultEnd {
    Partition(Vec<(Place, Place)>),
    Boot(Place),
    Forget(Place),
    /// The operator forgets a node that may be running, but has lost its store.
    ForgetStore(NodeName),
    AcceptLoss(u64),
    SlowNetwork,
    SlowNode(u64),
}

#[derive(Debug)]
pub enum ToMembers {
    Progress {
        shard: usize,
        epoch: Epoch,
        progress: BarrierProgress,
    },
    Renew(Epoch),
    Expedite,
    Leave,
}

/// A whole cluster, its clients and its adversary.
#[derive(Debug)]
pub struct Cluster {
    pub now: u64,
    /// How long the cluster was switched off. Only the wall clocks have run on in that time.
    pub downtime_ms: u64,
    pub(super) sequence: u64,
    /// Events are large, and the map would spend its time moving them.
    pub(super) events: BTreeMap<(u64, u64), Box<Event>>,
    pub rng: Rng,
    /// A second RNG, for passivations and other choices that must not disturb the first.
    pub(super) side_rng: Rng,
    pub plan: Plan,
    pub network: Network,
    pub processes: BTreeMap<u64, Process>,
    pub(super) next_process: u64,
    /// The last incarnation at each place.
    pub incarnations: BTreeMap<Place, u64>,
    /// The places whose last process has stopped gracefully.
    pub stopped_gracefully: BTreeSet<Place>,
    /// The membership record at each place.
    pub files: BTreeMap<Place, MembershipRecord>,
    /// The store at each place.
    pub disks: BTreeMap<Place, Disk>,
    /// Whether a store was lost, swapped or full, or an operator or an operator's option may have
    /// abandoned data.
    pub is_harmed: bool,
    /// Whether a node has started with a store that is marked as late. It has lost more than its
    /// last second, so a loss report is correct.
    pub has_stalled: bool,
    /// For how many records the node at a place has memory, if that is limited.
    pub budgets: BTreeMap<Place, usize>,
    /// Whether all nodes are present, and miss a store that its node has replaced before a base.
    /// The nodes may wait for an operator, and report a possible loss. But the previous store must
    /// ensure that nothing is lost.
    pub misses_replaced_store: bool,
    /// Places that do not respond at all, not even by refusing a connection.
    pub silent: BTreeSet<Place>,
    pub clients: Clients,
    pub readers: Vec<Reader>,
    pub later_callers: Vec<LaterCaller>,
    /// The messages whose handlers an operator has fixed.
    pub fixed: BTreeSet<Message>,
    pub faults: Faults,
    /// None if all nodes have this release from the start.
    pub upgrade: Option<Upgrade>,
    pub checker: Invariants,
    /// Since when the cluster is quiescent.
    pub quiescent_since: Option<u64>,
    pub trace: Option<Vec<String>>,
    pub counts: BTreeMap<&'static str, u64>,
}

impl Cluster {
    pub fn new(seed: u64, planted: Planted, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let mut plan = Plan::new(&mut rng, planted);
        // From a separate RNG, so that these choices do not change the remainder of the plan.
        let mut side_rng = Rng::new(seed ^ 0x7e570f);
        plan.passivations = side_rng.pick(&PASSIVATION_PERCENTS).unwrap_or_default();
        plan.casts = if side_rng.percent(30) { 30 } else { 0 };
        plan.timers = if side_rng.percent(30) { 50 } else { 0 };
        plan.has_watchers = side_rng.percent(25);
        plan.has_exports = seed % 16 == 3;
        if seed % 4 == 2 {
            plan.anonymous = 60;
        }
        if (seed % 4 == 2 || seed % 8 == 4) && plan.clients_retry() {
            plan.mortals = 3;
            plan.tombstone_ticks = if seed % 16 < 8 { 20 } else { 0 };
        }
        if seed % 8 == 7 {
            plan.on_possible_loss = OnPossibleLoss::Refuse;
            // Without the membership records, a cluster that bootstraps after the loss of all nodes
            // cannot know of its predecessor.
            plan.keeps_files = true;
        }
        if seed % 8 == 1 {
            plan.pauses = 60;
        }
        plan.has_frontends = seed % 8 == 6;
        if seed.is_multiple_of(2) {
            plan.large_from = 0;
        }
        plan.reads_have_ids = [2, 4].contains(&(seed % 8));
        Self {
            now: 0,
            downtime_ms: 0,
            sequence: 0,
            events: BTreeMap::new(),
            rng,
            side_rng,
            network: Network::new(),
            processes: BTreeMap::new(),
            next_process: 1,
            incarnations: BTreeMap::new(),
            stopped_gracefully: BTreeSet::new(),
            files: BTreeMap::new(),
            disks: BTreeMap::new(),
            is_harmed: false,
            has_stalled: false,
            budgets: BTreeMap::new(),
            misses_replaced_store: false,
            silent: BTreeSet::new(),
            clients: Clients::new(&plan),
            readers: Vec::new(),
            later_callers: Vec::new(),
            fixed: BTreeSet::new(),
            faults: Faults::default(),
            upgrade: Upgrade::draw(seed),
            checker: Invariants::new(plan.backups, plan.on_possible_loss),
            quiescent_since: None,
            plan,
            trace: traced.then(Vec::new),
            counts: BTreeMap::new(),
        }
    }

    /// The Unix time in milliseconds.
    pub fn wall_clock_ms(&self) -> u64 {
        BEGIN_MS + self.downtime_ms + self.now
    }

    pub fn log(&mut self, what: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>7} {}", self.now, what()));
        }
    }

    /// Traces a fault. It ends a quiescent period.
    pub fn log_fault(&mut self, what: impl FnOnce() -> String) {
        self.disturb();
        self.log(|| format!("!!!! {}", what()));
    }

    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events
            .insert((self.now + delay, self.sequence), Box::new(event));
    }

    /// Runs events until that time, or until an invariant is violated.
    pub fn run_until(&mut self, time: u64) {
        while self.checker.violations.is_empty()
            && let Some(entry) = self.events.first_entry()
            && entry.key().0 <= time
        {
            let ((now, sequence), event) = entry.remove_entry();
            self.now = now;
            if let Some(until) = process_of(&event)
                .and_then(|p| self.processes.get(&p))
                .map(|p| p.paused_until)
                && until > now
            {
                self.events.insert((until, sequence), event);
                continue;
            }
            self.happen(*event);
        }
        self.now = self.now.max(time);
    }

    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::MembersTick(p) => self.tick_members(p),
            Event::ShardsTick(p) if !self.processes.contains_key(&p) => {}
            Event::ShardsTick(p) => {
                let now_ms = self.wall_clock_ms();
                let failed = self.failed_disks(p);
                for shard in 0..SHARDS {
                    if self.plan.has_disks {
                        self.shard(p, shard, Input::FailedDisks(failed.clone()));
                    }
                    self.shard(p, shard, Input::Tick { now_ms });
                    self.offer_passivation(p, shard);
                    self.move_actors(p, shard);
                    self.begin_offload(p, shard);
                }
                self.sample_memory(p);
                self.follow(p);
                if self.plan.has_workflows {
                    self.tick_node(p);
                    self.check_hung_disk(p);
                }
                self.after(TICK_MS, Event::ShardsTick(p));
            }
            Event::Resume(p) => self.read_held(p),
            Event::Follow(p) => self.follow(p),
            Event::Disk(p) => self.write_disk(p),
            Event::Load {
                process,
                shard,
                load,
            } => self.end_load(process, shard, *load),
            Event::Offload {
                process,
                shard,
                records,
            } => self.end_offload(process, shard, records),
            Event::Export => self.export(),
            Event::CheckQuiescence => self.check_quiescence(),
            Event::Arrive(arrival) => {
                if let Some((to, from, payload)) = self.network.arrive(arrival) {
                    self.receive(&to, from, payload);
                }
            }
            Event::Dialled {
                process,
                place,
                name,
            } => self.dialled(process, place, name.as_ref()),
            Event::LinkUp {
                process,
                link,
                peer,
            } => {
                let current = self
                    .processes
                    .get(&process)
                    .and_then(|p| p.links.get(&peer.id));
                if current == Some(&link) {
                    self.tell_shards(process, &Input::LinkUp);
                    self.members(process, membership::Input::LinkUp(peer));
                }
            }
            Event::LinkDown {
                process,
                link,
                peer,
                refused,
            } => self.link_down(process, link, peer, refused),
            Event::ToShard {
                process,
                shard,
                input,
            } => self.shard(process, shard, input),
            Event::ToMembers { process, item } => self.on_shard_message(process, item),
            Event::Run {
                process,
                key,
                instance,
            } => self.run_actor(process, key, instance),
            Event::Flush { process, shard } => self.flush(process, shard),
            Event::DeathNotice { process, of } => {
                self.log_fault(|| format!("process {process} hears that {of} is dead"));
                self.members(process, membership::Input::Died(of));
            }
            Event::Node { process, event } => self.happen_on(process, event),
            Event::Client(client) => self.client(client),
            Event::TimeOut { client, token } => self.time_out(client, token),
            Event::Fault => self.fault(),
            Event::FaultEnd(fault) => self.end_fault(fault),
            Event::Depart(p) => {
                if self.plan.has_workflows {
                    self.on_departure(p);
                }
                self.close_disk(p);
                self.processes.remove(&p);
                // The last messages of the process arrive before its connections close.
                for link in self.network.of(p) {
                    self.after(500, Event::Close(link));
                }
            }
            Event::Close(link) => {
                let Some([a, b]) = self.network.close(link) else {
                    return;
                };
                for (end, other) in [(&a, &b), (&b, &a)] {
                    let (process, peer) = (end.process, other.id.clone());
                    self.after(
                        1,
                        Event::LinkDown {
                            process,
                            link,
                            peer,
                            refused: true,
                        },
                    );
                }
            }
        }
    }
}

/// The process that an event happens to.
fn process_of(event: &Event) -> Option<u64> {
    match event {
        Event::MembersTick(process)
        | Event::ShardsTick(process)
        | Event::Dialled { process, .. }
        | Event::LinkUp { process, .. }
        | Event::LinkDown { process, .. }
        | Event::ToShard { process, .. }
        | Event::ToMembers { process, .. }
        | Event::Run { process, .. }
        | Event::Load { process, .. }
        | Event::Offload { process, .. }
        | Event::Node { process, .. }
        | Event::Resume(process)
        | Event::Follow(process)
        | Event::Disk(process)
        | Event::Flush { process, .. }
        | Event::DeathNotice { process, .. } => Some(*process),
        Event::Arrive(_)
        | Event::Client(_)
        | Event::TimeOut { .. }
        | Event::Export
        | Event::CheckQuiescence
        | Event::Fault
        | Event::FaultEnd(_)
        | Event::Depart(_)
        | Event::Close(_) => None,
    }
}

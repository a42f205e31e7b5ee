//! Several state machines on a simulated network, in virtual time. At every step the harness checks
//! that no epoch has two views (V1) and that a serving node is in every decided view (L1).

use std::collections::VecDeque;

use super::*;
use crate::durability;

/// Two nodes, by their places in [`Net::sims`], the lower place first.
pub(crate) type Pair = (usize, usize);

/// The cluster config of a node with the default timings and one backup.
pub(crate) const CONFIG: ClusterConfig = ClusterConfig {
    lease: Millis(1_000),
    promise: Millis(1_250),
    backups: 1,
    on_possible_loss: OnPossibleLoss::Continue,
};

pub(crate) struct Sim {
    pub(crate) node: Members,
    pub(crate) running: bool,
    /// Whether the process is stopped, as by SIGSTOP.
    pub(crate) stopped: bool,
    pub(crate) installed: Vec<View>,
    /// The membership record that the node has persisted.
    pub(crate) memory: MembershipRecord,
    /// The node's pending disk effects. A test with disks carries them out.
    pub(crate) disk_orders: VecDeque<durability::Effect>,
    /// Whether a probe of its disk is under way.
    pub(crate) is_probing: bool,
    pub(crate) mismatch: Option<DiskMismatch>,
}

pub(crate) struct Net {
    pub(crate) now: u64,
    pub(crate) sims: Vec<Sim>,
    pub(crate) links: BTreeSet<Pair>,
    /// The partitioned pairs of nodes: every packet between them is lost.
    pub(crate) partitions: BTreeSet<Pair>,
    /// The pairs of places in which the first cannot dial the second.
    pub(crate) undialled: BTreeSet<(usize, usize)>,
    /// The percentage of messages that are lost.
    pub(crate) loss_percent: u64,
    pub(crate) rng: u64,
    pub(crate) sync: bool,
    pub(crate) flights: BTreeMap<(u64, u64), (NodeId, NodeId, Msg)>,
    pub(crate) sent: u64,
    pub(crate) decided: BTreeMap<(ClusterId, Epoch), View>,
    pub(crate) answers: BTreeMap<u64, Result<(), CommandFailure>>,
    pub(crate) losses: Vec<(usize, Epoch, Vec<NodeId>)>,
}

pub(crate) fn member(place: usize, incarnation: u64) -> Member {
    let name = format!("{}@h", char::from(b'a' + place as u8));
    Member::new(NodeId::new(name, incarnation), format!("h:{place}"))
}

pub(crate) fn name(place: usize) -> NodeName {
    member(place, 1).id.name
}

pub(crate) fn pair(a: usize, b: usize) -> Pair {
    (a.min(b), a.max(b))
}

impl Net {
    /// `n` nodes, each alone.
    pub(crate) fn new(n: usize) -> Self {
        let mut net = Self {
            now: 10_000,
            sims: Vec::new(),
            links: BTreeSet::new(),
            partitions: BTreeSet::new(),
            undialled: BTreeSet::new(),
            loss_percent: 0,
            rng: 7,
            sync: true,
            flights: BTreeMap::new(),
            sent: 0,
            decided: BTreeMap::new(),
            answers: BTreeMap::new(),
            losses: Vec::new(),
        };
        net.sims
            .extend((0..n).map(|place| Self::boot(member(place, 1))));
        net
    }

    /// `n` nodes in one cluster, all copies in place.
    pub(crate) fn cluster(n: usize) -> Self {
        let mut net = Self::new(n);
        for place in 1..n {
            net.connect(place, 0, 1_000 + place as u64);
            net.until(4_000, "one more node joins", |net| {
                net.answers.get(&(1_000 + place as u64)) == Some(&Ok(()))
                    && (0..=place).all(|p| net.status(p) == Status::Serving)
            });
        }
        net
    }

    pub(crate) fn boot(me: Member) -> Sim {
        let seed = me.id.incarnation * 31 + u64::from(me.id.name.as_str().as_bytes()[0]);
        let cluster = ClusterId(seed * 1_000_003);
        let mut node = Members::new(me, cluster, Timings::default(), 1, seed);
        // The node has listened long enough to bootstrap a cluster.
        node.handle(Millis(1), Input::Tick, &mut Vec::new());
        Sim {
            node,
            running: true,
            stopped: false,
            installed: Vec::new(),
            memory: MembershipRecord::default(),
            disk_orders: VecDeque::new(),
            is_probing: false,
            mismatch: None,
        }
    }

    pub(crate) fn status(&self, place: usize) -> Status {
        self.sims[place].node.status(Millis(self.now))
    }

    /// The places of the members in the view of the node at `place`.
    pub(crate) fn seen_by(&self, place: usize) -> Vec<usize> {
        let places = |id: &NodeId| (0..26).find(|p| name(*p) == id.name);
        self.sims[place]
            .node
            .view()
            .ids()
            .filter_map(places)
            .collect()
    }

    pub(crate) fn serving(&self, places: &[usize]) -> bool {
        places
            .iter()
            .all(|p| self.status(*p) == Status::Serving && self.seen_by(*p) == places)
    }

    pub(crate) fn place(&self, id: &NodeId) -> Option<usize> {
        self.sims
            .iter()
            .position(|s| s.running && s.node.me().id == *id)
    }

    pub(crate) fn input(&mut self, place: usize, input: Input) {
        if !self.sims[place].running || self.sims[place].stopped {
            return;
        }
        let mut effects = Vec::new();
        self.sims[place]
            .node
            .handle(Millis(self.now), input, &mut effects);
        for effect in effects {
            self.perform(place, effect);
        }
        self.check(place);
    }

    fn check(&mut self, place: usize) {
        let node = &self.sims[place].node;
        let view = node.view();
        if view.members.len() > 1 && node.leased_until() > Millis(self.now) {
            let later = self
                .decided
                .range((view.cluster, view.epoch)..)
                .take_while(|(k, _)| k.0 == view.cluster);
            for (_, decided) in later {
                assert!(
                    decided.contains(&node.me().id),
                    "L1: {} serves and is not in {decided:?}",
                    node.me().id
                );
            }
        }
    }

    pub(crate) fn perform(&mut self, place: usize, effect: Effect) {
        let me = self.sims[place].node.me().id.clone();
        match effect {
            Effect::Send { to, msg } => {
                self.rng = self
                    .rng
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                if (self.rng >> 33) % 100 >= self.loss_percent {
                    self.sent += 1;
                    let late = if self.loss_percent == 0 {
                        0
                    } else {
                        (self.rng >> 40) % 20
                    };
                    self.flights
                        .insert((self.now + 2 + late, self.sent), (me, to, msg));
                }
            }
            Effect::Install(view) => {
                let known = self
                    .decided
                    .entry((view.cluster, view.epoch))
                    .or_insert_with(|| view.clone());
                assert_eq!(*known, view, "V1: two views of one epoch");
                self.sims[place].installed.push(view);
            }
            Effect::Lease { until: _ } | Effect::Bootstrapped { .. } => {}
            Effect::ProbeDisk => self.sims[place].is_probing = true,
            Effect::DiskMismatch(mismatch) => self.sims[place].mismatch = Some(mismatch),
            Effect::Disk(order) => self.sims[place].disk_orders.push_back(order),
            Effect::Remember(memory) => self.sims[place].memory = memory,
            Effect::Dial { name: _, addr } => {
                let to = addr
                    .rsplit(':')
                    .next()
                    .and_then(|p| p.parse().ok())
                    .expect("an address of the harness");
                if !self.undialled.contains(&(place, to)) {
                    self.link(place, to);
                }
            }
            Effect::Identify { name: called, addr } => {
                let at = |sim: &&Sim| sim.running && sim.node.me().addr == addr;
                if let Some(peer) = self.sims.iter().find(at).map(|sim| sim.node.me().clone()) {
                    self.input(place, Input::Answered { called, peer });
                }
            }
            Effect::Hangup(peer) => {
                let to = self.place(&peer);
                to.into_iter().for_each(|to| self.unlink(place, to, false));
            }
            Effect::Rejoin(_) => {
                // The links of the old incarnation end.
                let peers: Vec<usize> = (0..self.sims.len()).filter(|p| *p != place).collect();
                for peer in peers {
                    if self.links.remove(&pair(place, peer)) {
                        self.input(
                            peer,
                            Input::LinkDown {
                                peer: self.last_id(place, peer),
                                refused: false,
                            },
                        );
                    }
                }
            }
            Effect::Answer { token, result } => {
                assert!(
                    self.answers.insert(token, result).is_none(),
                    "a command is answered once"
                );
            }
            Effect::Left => {
                // A connection delivers what was sent before it ended.
                let mine: Vec<_> = self
                    .flights
                    .iter()
                    .filter(|(_, (from, ..))| *from == me)
                    .map(|(k, _)| *k)
                    .collect();
                for key in mine {
                    self.deliver(key);
                }
                self.kill(place);
            }
            Effect::PossibleLoss { epoch, nodes } => self.losses.push((place, epoch, nodes)),
            Effect::Refused { .. } => {}
        }
    }

    /// The identity under which `peer` knew the node at `place`. That node may have a new
    /// incarnation by now.
    fn last_id(&self, place: usize, peer: usize) -> NodeId {
        let links = &self.sims[peer].node.facts().links;
        links
            .ids()
            .find(|id| id.name == name(place))
            .cloned()
            .unwrap_or_else(|| member(place, 1).id)
    }

    pub(crate) fn link(&mut self, a: usize, b: usize) {
        let up = |s: &Sim| s.running && !s.stopped;
        if a == b || self.partitions.contains(&pair(a, b)) || self.links.contains(&pair(a, b)) {
            return;
        }
        if !self.sims.get(b).is_some_and(up) || !up(&self.sims[a]) {
            return;
        }
        self.links.insert(pair(a, b));
        let (at_a, at_b) = (
            self.sims[b].node.me().clone(),
            self.sims[a].node.me().clone(),
        );
        self.input(a, Input::LinkUp(at_a));
        self.input(b, Input::LinkUp(at_b));
    }

    pub(crate) fn unlink(&mut self, a: usize, b: usize, refused: bool) {
        if self.links.remove(&pair(a, b)) {
            self.input(
                a,
                Input::LinkDown {
                    peer: self.last_id(b, a),
                    refused,
                },
            );
            if !self.partitions.contains(&pair(a, b)) {
                self.input(
                    b,
                    Input::LinkDown {
                        peer: self.last_id(a, b),
                        refused: false,
                    },
                );
            }
        }
    }

    /// Ends the process. Its host refuses new connections.
    pub(crate) fn kill(&mut self, place: usize) {
        self.sims[place].running = false;
        for peer in 0..self.sims.len() {
            self.unlink(peer, place, true);
        }
    }

    /// Simulates a power loss: the host falls silent.
    pub(crate) fn power_off(&mut self, place: usize) {
        self.sims[place].running = false;
        for peer in 0..self.sims.len() {
            self.partitions.insert(pair(place, peer));
        }
    }

    pub(crate) fn restart(&mut self, place: usize, incarnation: u64) {
        self.partitions.retain(|(a, b)| *a != place && *b != place);
        for peer in 0..self.sims.len() {
            self.unlink(peer, place, false);
        }
        self.sims[place] = Self::boot(member(place, incarnation));
    }

    pub(crate) fn isolate(&mut self, side: &[usize], other: &[usize]) {
        self.partitions
            .extend(side.iter().flat_map(|a| other.iter().map(|b| pair(*a, *b))));
    }

    pub(crate) fn connect(&mut self, from: usize, to: usize, token: u64) {
        self.link(from, to);
        let peer = self.sims[to].node.me().id.clone();
        self.input(from, Input::Connect { peer, token });
    }

    pub(crate) fn step(&mut self) {
        self.now += 1;
        let due: Vec<(u64, u64)> = self
            .flights
            .range(..(self.now + 1, 0))
            .map(|(k, _)| *k)
            .collect();
        for key in due {
            self.deliver(key);
        }
        for place in 0..self.sims.len() {
            if self.now % 50 == place as u64 {
                self.input(place, Input::Tick);
            }
            if self.now % 50 == 25 && self.sync {
                self.sync_data(place);
            }
        }
    }

    fn deliver(&mut self, key: (u64, u64)) {
        let Some((from, to, msg)) = self.flights.remove(&key) else {
            return;
        };
        let (Some(a), Some(b)) = (self.place(&from), self.place(&to)) else {
            return;
        };
        if self.links.contains(&pair(a, b)) && !self.partitions.contains(&pair(a, b)) {
            self.input(b, Input::Message { from, msg });
        }
    }

    /// Simulates the data plane with instant replication: the barrier is complete when every member
    /// has installed the view.
    fn sync_data(&mut self, place: usize) {
        let view = self.sims[place].node.view().clone();
        let installed = |id: &NodeId| {
            self.place(id)
                .is_some_and(|p| *self.sims[p].node.view() == view)
        };
        if view.members.len() > 1 && view.ids().all(installed) {
            self.input(
                place,
                Input::Synced {
                    epoch: view.epoch,
                    complete: true,
                },
            );
        }
    }

    pub(crate) fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.step();
        }
    }

    /// Runs until `done`, and returns how long that took.
    pub(crate) fn until(&mut self, ms_max: u64, what: &str, done: impl Fn(&Self) -> bool) -> u64 {
        let start = self.now;
        while !done(self) {
            let views = self.sims.iter().map(|s| (&s.node.me().id, s.node.view()));
            assert!(
                self.now - start < ms_max,
                "not in {ms_max} ms: {what}\n{:#?}",
                Vec::from_iter(views)
            );
            self.step();
        }
        self.now - start
    }

    pub(crate) fn answer(&self, token: u64) -> Option<Result<(), CommandFailure>> {
        self.answers.get(&token).cloned()
    }
}

impl Sim {
    /// Gives the node a list of the first `n` nodes.
    pub(crate) fn list(&mut self, n: usize) {
        let memory = MembershipRecord {
            latest: None,
            known: (0..n).map(|place| member(place, 0)).collect(),
        };
        self.node = self.node.clone().with_memory(&memory);
    }
}

impl Net {
    /// Restarts a node with its membership record and a list.
    pub(crate) fn start_again(&mut self, place: usize, list: &[usize], planted: Planted) {
        let mut memory = self.sims[place].memory.clone();
        memory
            .known
            .extend(list.iter().map(|place| member(*place, 0)));
        let incarnation = self.sims[place].node.me().id.incarnation + 1;
        self.restart(place, incarnation);
        let sim = &mut self.sims[place];
        sim.memory = memory.clone();
        sim.node = sim.node.clone().with_memory(&memory);
        sim.node.plant(planted);
    }

    pub(crate) fn draw(&mut self, below: usize) -> usize {
        self.rng = self
            .rng
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.rng >> 33) as usize % below
    }
}

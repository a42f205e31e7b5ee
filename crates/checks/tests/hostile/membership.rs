//! Three membership state machines in virtual time on a randomized network, and a non-member that
//! knows the cookie.

use statekeeper_protocol::agreement::{self, Ballot};
use statekeeper_protocol::durability::{self, DiskProgress, Manifest, StoreInfo, StoreSummary};
use statekeeper_protocol::membership::{
    Effect, Hello, Input, JoinRefusal, Members, Msg, Pong, Role, Timings,
};
use statekeeper_protocol::outage::{Absent, Outage};
use statekeeper_protocol::types::{ClusterId, Epoch, Member, Millis, NodeId, StoreId};
use statekeeper_protocol::view::{Restored, View};

use super::mutate::{broken, number};
use statekeeper_harness::rng::Rng;

/// No valid step has more effects than this, and a hostile one must not either.
const EFFECTS_MAX: usize = 5_000;
/// The limit on the size of a state machine's debug output, in bytes. Its collections are bounded.
const PRINTED_MAX: usize = 4 << 20;
/// How many messages are kept as material for attacks.
const HEARD_MAX: usize = 200;

pub(crate) struct World {
    rng: Rng,
    now: u64,
    nodes: Vec<Members>,
    net: Vec<(NodeId, NodeId, Msg)>,
    heard: Vec<(NodeId, Msg)>,
    /// The pending inputs from the disks to their nodes.
    from_disks: Vec<(usize, durability::Input)>,
    /// How many messages were refused as invalid.
    pub(crate) refused: u64,
}

/// What a hostile peer does to one node.
pub(crate) struct Attack {
    to: usize,
    from: NodeId,
    msg: Msg,
    times: u32,
}

fn member(n: usize, incarnation: u64) -> Member {
    Member::new(
        NodeId::new(format!("node{n}@h"), incarnation),
        format!("h:{n}"),
    )
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let node = |n: usize| {
            let cluster = ClusterId(n as u64 + 1);
            let node = Members::new(
                member(n, 1),
                cluster,
                Timings::default(),
                1,
                seed + n as u64,
            );
            match seed % 2 {
                0 => node,
                _ => node.with_store(StoreInfo::new(StoreId(n as u64), StoreSummary::default())),
            }
        };
        let mut world = Self {
            rng: Rng::new(seed),
            now: 10_000,
            nodes: (0..3).map(node).collect(),
            net: Vec::new(),
            heard: Vec::new(),
            from_disks: Vec::new(),
            refused: 0,
        };
        world.link(false);
        for n in 1..3 {
            let peer = world.nodes[0].me().id.clone();
            world.step(n, Input::Connect { peer, token: 1 });
            for _ in 0..150 {
                world.run_without_faults();
            }
        }
        world.link(true);
        world
    }

    /// Links all current incarnations with each other, and optionally with the non-member.
    fn link(&mut self, stranger: bool) {
        let mut all: Vec<Member> = self.nodes.iter().map(|node| node.me().clone()).collect();
        all.extend(stranger.then(|| member(7, 5)));
        for n in 0..3 {
            for peer in &all {
                if peer.id != self.nodes[n].me().id {
                    self.step(n, Input::LinkUp(peer.clone()));
                }
            }
        }
    }

    /// Advances time without faults.
    pub(crate) fn run_without_faults(&mut self) {
        self.now += 50;
        for n in 0..3 {
            self.step(n, Input::Tick);
        }
        for (n, input) in std::mem::take(&mut self.from_disks) {
            self.step(n, Input::Disk(input));
        }
        for (from, to, msg) in std::mem::take(&mut self.net) {
            self.deliver(from, &to, msg);
        }
        for n in 0..3 {
            let epoch = self.nodes[n].view().epoch;
            for complete in [false, true] {
                self.step(n, Input::Synced { epoch, complete });
            }
        }
    }

    /// Takes a random step: a fault, or time passing.
    pub(crate) fn random_step(&mut self) {
        match self.rng.between(0, 20) {
            0 => {
                let n = self.rng.between(0, 3) as usize;
                let peer = self.nodes[self.rng.between(0, 3) as usize].me().id.clone();
                let refused = self.rng.percent(50);
                self.step(n, Input::LinkDown { peer, refused });
            }
            1..3 => self.link(true),
            3 => self.now += self.rng.between(0, 3_000),
            4 => drop(self.net.pop()),
            _ => self.run_without_faults(),
        }
    }

    fn deliver(&mut self, from: NodeId, to: &NodeId, msg: Msg) {
        if let Some(n) = (0..3).find(|n| self.nodes[*n].me().id == *to) {
            self.step(n, Input::Message { from, msg });
        }
    }

    /// One step of one state machine. Whatever the input, it must not panic or exceed its limits.
    fn step(&mut self, n: usize, input: Input) {
        let mut out = Vec::new();
        self.nodes[n].handle(Millis(self.now), input, &mut out);
        assert!(out.len() <= EFFECTS_MAX, "{} effects", out.len());
        for effect in out {
            match effect {
                Effect::Send { to, msg } => {
                    let from = self.nodes[n].me().id.clone();
                    if self.heard.len() < HEARD_MAX {
                        self.heard.push((from.clone(), msg.clone()));
                    } else {
                        let at = self.rng.between(0, HEARD_MAX as u64) as usize;
                        self.heard[at] = (from.clone(), msg.clone());
                    }
                    // Messages beyond the network's capacity are lost.
                    if self.net.len() < 1_000 {
                        self.net.push((from, to, msg));
                    }
                }
                Effect::Identify { name: called, addr } => {
                    let mut nodes = self.nodes.iter().map(Members::me);
                    if let Some(peer) = nodes.find(|me| me.addr == addr).cloned() {
                        self.step(n, Input::Answered { called, peer });
                    }
                }
                Effect::Disk(durability::Effect::Checkpoint(checkpoint))
                    if self.rng.percent(99) =>
                {
                    let written = Box::new(checkpoint.written(false, false));
                    self.from_disks
                        .push((n, durability::Input::Written(written)));
                }
                Effect::Disk(durability::Effect::Checkpoint(_)) => {
                    self.from_disks.push((n, durability::Input::NotWritten))
                }
                Effect::Disk(durability::Effect::Read) => {
                    let found = self.rng.percent(90).then(StoreSummary::default);
                    self.from_disks
                        .push((n, durability::Input::Read(found.map(Box::new))));
                }
                Effect::Refused { .. } => self.refused += 1,
                Effect::Install(_)
                | Effect::Disk(_)
                | Effect::Remember(_)
                | Effect::Bootstrapped { .. }
                | Effect::Lease { .. }
                | Effect::Dial { .. }
                | Effect::Hangup(_)
                | Effect::Rejoin(_)
                | Effect::Answer { .. }
                | Effect::Left
                | Effect::ProbeDisk
                | Effect::DiskMismatch(_)
                | Effect::PossibleLoss { .. } => {}
            }
        }
    }

    /// Checks that the state machines have not grown without bound.
    pub(crate) fn check_sizes(&self) {
        for node in &self.nodes {
            let printed = format!("{node:?}").len();
            assert!(printed <= PRINTED_MAX, "{printed} bytes");
        }
    }

    /// Whether all three are in views of three.
    pub(crate) fn united(&self) -> bool {
        self.nodes.iter().all(|node| node.view().members.len() == 3)
    }

    /// A message that no correct node sends, at least not now.
    pub(crate) fn attack(&mut self) -> Option<Attack> {
        let rng = &mut self.rng;
        let mut ids: Vec<NodeId> = self.nodes.iter().map(|node| node.me().id.clone()).collect();
        ids.extend([member(7, 5).id, member(0, 9).id, member(1, u64::MAX).id]);
        let (sender, heard) = rng.pick(&self.heard)?;
        let msg = match rng.between(0, 3) {
            0 => broken(rng, &heard)?,
            1 => heard,
            _ => {
                let view = self.nodes[rng.between(0, 3) as usize].view().clone();
                made_up(rng, &view, &ids)
            }
        };
        let from = if rng.percent(60) {
            rng.pick(&ids)?
        } else {
            sender
        };
        Some(Attack {
            to: rng.between(0, 3) as usize,
            from,
            msg,
            times: if rng.percent(1) { 500 } else { 1 },
        })
    }

    /// Delivers the attack.
    pub(crate) fn deliver_attack(&mut self, attack: &Attack) {
        for _ in 0..attack.times {
            let (from, msg) = (attack.from.clone(), attack.msg.clone());
            self.step(attack.to, Input::Message { from, msg });
        }
    }
}

/// A view similar to `like`, which may or may not be valid.
fn some_view(rng: &mut Rng, like: &View, ids: &[NodeId]) -> View {
    let mut view = like.clone();
    view.epoch = Epoch(number(rng, like.epoch.0 + 1));
    if rng.percent(20) {
        view.cluster = ClusterId(rng.next_u64());
    }
    match rng.between(0, 7) {
        0 => view.members.clear(),
        1 => view.members.reverse(),
        2 => view.leaving = ids.to_vec(),
        3 => view.members = (0..3_000).map(|n| member(n, 1)).collect(),
        4 => {
            let incarnation = number(rng, 2);
            view.members = vec![member(0, incarnation)];
        }
        5 => drop(view.members.pop()),
        _ => {}
    }
    if let Some(member) = view.members.last_mut().filter(|_| rng.percent(10)) {
        member.level = number(rng, member.level.into()) as u8;
    }
    if rng.percent(50) {
        view.members.sort();
    }
    if rng.percent(30) {
        add_losses(rng, &mut view, like, ids);
    }
    match rng.between(0, 8) {
        0 => view.waiting(),
        1 => view.clone().with_restored(Restored {
            epoch: view.epoch,
            disks: ids.to_vec(),
            memories: ids.to_vec(),
            holders: Vec::new(),
            behind: ids.to_vec(),
            missing: ids.to_vec(),
            is_lossy: rng.percent(50),
            previous: ids.to_vec(),
            changes: vec![(StoreId(rng.between(0, 5)), number(rng, 1))],
            follows_small_view: ids.len().is_multiple_of(2),
        }),
        _ => view,
    }
}

/// Adds losses and outages to `view` that never happened in the view `like`, sometimes too many.
fn add_losses(rng: &mut Rng, view: &mut View, like: &View, ids: &[NodeId]) {
    let count = |rng: &mut Rng| rng.pick(&[0, 1, 1, 1, 2, 20]).expect("there are some");
    let epoch = |rng: &mut Rng| Epoch(number(rng, like.epoch.0));
    let recovery = view.recovery.get_or_insert_default();
    let vanished = rng.pick(&[0, 1, 3, 3_000]).expect("there are some");
    recovery.vanished = (0..vanished).map(|n| (member(n, 1).id, None)).collect();
    for _ in 0..count(rng) {
        let since = epoch(rng);
        let mut ranking = like.ranking();
        ranking.backups = number(rng, 1);
        ranking.members.truncate(rng.between(0, 5) as usize);
        let absent = |rng: &mut Rng| Absent {
            incarnation: rng.pick(ids).expect("there are some"),
            store: rng.percent(80).then(|| StoreId(rng.between(0, 5))),
            changes: number(rng, 1),
            until: epoch(rng),
            is_forgotten: rng.percent(20),
            back: rng.pick(ids).filter(|_| rng.percent(50)),
            has_all: rng.percent(50),
        };
        let outage = Outage {
            since,
            base: epoch(rng),
            rankings: vec![ranking; count(rng)],
            absent: (0..count(rng)).map(|_| absent(rng)).collect(),
        };
        let loss = (since, ids.to_vec());
        recovery.losses.extend(rng.percent(80).then_some(loss));
        recovery.outages.extend(rng.percent(80).then_some(outage));
    }
}

/// A store that may be a member's, with a manifest that no correct node writes.
fn some_store(rng: &mut Rng, view: &View, ids: &[NodeId]) -> StoreInfo {
    let recorded = some_view(rng, view, ids);
    let mut manifest = Manifest::default().emptied_in(&recorded);
    manifest.losses = recorded.losses().to_vec();
    let mut epoch = || Epoch(number(rng, view.epoch.0));
    (
        manifest.base,
        manifest.gc_epoch,
        manifest.purged,
        manifest.begun,
    ) = (epoch(), epoch(), epoch(), epoch());
    let generation = epoch();
    (manifest.changes, manifest.backups) = (number(rng, 1), number(rng, 1));
    let found = StoreSummary {
        manifest,
        generation,
        has_records: rng.percent(50),
        has_failed_checkpoint: rng.percent(20),
        is_damaged: rng.percent(20),
        previous: rng.percent(30).then(|| Epoch(number(rng, view.epoch.0))),
    };
    StoreInfo {
        has_memory: rng.percent(50),
        is_read: rng.percent(70).then(|| rng.percent(50)),
        ..StoreInfo::new(StoreId(rng.between(0, 5)), found)
    }
}

/// Arbitrary disk progress, except for a full shutdown: any member may order that, and it would end
/// the run.
fn some_progress(rng: &mut Rng, epoch: Epoch) -> DiskProgress {
    let mut near = |near: u64| number(rng, near);
    DiskProgress {
        serial: near(1_000),
        behind: Millis(near(400)),
        changes: near(1),
        manifest_epoch: Epoch(near(epoch.0)),
        base: Epoch(near(epoch.0)),
        purged: Epoch(near(epoch.0)),
        gc_epoch: Epoch(near(epoch.0)),
        asks: near(1),
        urgent: near(1),
        answers: near(1),
        drain_phase: near(1) as u8,
        is_failed: rng.percent(30),
        is_stopping: rng.percent(30),
        is_full_shutdown: false,
    }
}

/// The hello of a node that knows far too many nodes, or the wrong ones.
fn some_hello(rng: &mut Rng, view: &View, ids: &[NodeId]) -> Hello {
    let id = rng.pick(ids).expect("there are some");
    let role = rng.pick(&[Role::Looking, Role::Following(id.clone()), Role::Member]);
    let known = if rng.percent(10) { 3_000 } else { 8 };
    Hello {
        serial: number(rng, 1),
        role: role.expect("there are some"),
        view: rng.percent(50).then(|| some_view(rng, view, ids)),
        latest: Some(some_view(rng, view, ids).id()),
        leads: rng.percent(50),
        invites: number(rng, 1),
        seen: vec![(id, number(rng, 1))],
        known: (0..known).map(|n| member(n, number(rng, 1))).collect(),
        forgotten: ids.to_vec(),
        wants: ids.iter().map(|id| id.name.clone()).collect(),
        refuses: rng.percent(50).then_some(view.epoch),
        listed: Some(ids.iter().map(|id| id.name.clone()).collect()),
        store: rng
            .percent(50)
            .then(|| Box::new(some_store(rng, view, ids))),
        unawaited: ids.to_vec(),
    }
}

fn some_pong(rng: &mut Rng, epoch: Epoch) -> Pong {
    let sent = Millis(number(rng, 10_000));
    Pong { epoch, sent }
}

/// An unsolicited, generated message.
fn made_up(rng: &mut Rng, view: &View, ids: &[NodeId]) -> Msg {
    let epoch = Epoch(number(rng, view.epoch.0));
    let id = rng.pick(ids).expect("there are some");
    let many = |rng: &mut Rng| -> Vec<NodeId> {
        match rng.between(0, 3) {
            0 => ids.to_vec(),
            1 => Vec::new(),
            _ => (0..3_000).map(|n| member(n, 1).id).collect(),
        }
    };
    match rng.between(0, 12) {
        0 => Msg::Ping {
            load: None,
            epoch,
            sent: Millis(rng.next_u64()),
            unheard: many(rng),
            pong: rng.percent(50).then(|| some_pong(rng, epoch)),
            can_wait: rng.percent(50),
            disk: rng.percent(50).then(|| Box::new(some_progress(rng, epoch))),
        },
        1 => Msg::Pong(some_pong(rng, epoch)),
        2..6 => {
            let ballot = Ballot {
                round: number(rng, 1),
                node: id,
            };
            let view_of = some_view(rng, view, ids);
            let step = match rng.between(0, 4) {
                0 => agreement::Msg::Prepare {
                    ballot,
                    out: many(rng),
                },
                1 => agreement::Msg::Promise {
                    ballot: ballot.clone(),
                    accepted: Some((ballot, view_of)),
                },
                2 => agreement::Msg::Accept {
                    ballot,
                    view: view_of,
                },
                _ => agreement::Msg::Accepted { ballot },
            };
            Msg::Agree {
                epoch: if rng.percent(70) { view.epoch } else { epoch },
                dead: many(rng),
                handed_over: many(rng),
                step,
            }
        }
        6 => Msg::ViewIs {
            view: some_view(rng, view, ids),
            asked: if rng.percent(50) { view.epoch } else { epoch },
        },
        7 => Msg::Join {
            member: Member::new(id, "x".repeat(rng.between(0, 600) as usize)),
            met: Vec::new(),
        },
        8 => Msg::Refused(JoinRefusal::Evicted {
            known: number(rng, 1),
        }),
        9 => Msg::Hello(Box::new(some_hello(rng, view, ids))),
        10 => Msg::Farewell {
            epoch,
            handed_over: rng.percent(50),
            for_good: rng.percent(50),
        },
        _ => Msg::ViewWanted { epoch },
    }
}

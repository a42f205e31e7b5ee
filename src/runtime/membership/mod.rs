//! The ractor actor that drives the [`Members`] state machine. It passes views to the shards, and
//! publishes the node's status.
//!
//! | file | job |
//! | --- | --- |
//! | `handle.rs` | its inbox, and what it publishes for the other tasks |
//! | `lease.rs` | the node's lease, readable without a lock |
//! | `address_book.rs` | peer discovery |
//! | `dial.rs` | dials the nodes that the state machine asks for |
//! | `status.rs` | publishes the status, and logs what the node waits for |
//! | `missing.rs` | publishes, persists and forgets the missing members |
//! | `blocked_joins.rs` | reports the missing links that keep a newcomer out |
//! | `disks.rs` | the inputs for a step out, and the refusal to join nodes with other disks |
//! | `storage_driver.rs` | executes the effects of the durability rules |
//! | `solo.rs` | replaces this ractor actor on a solo node |

pub(crate) mod address_book;
mod blocked_joins;
mod dial;
mod disks;
pub(crate) mod handle;
pub(crate) mod lease;
mod missing;
pub(crate) mod solo;
mod status;
mod storage_driver;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::error::Failure;
use crate::host::names;
use crate::host::registry::NameClaim;
use crate::info::ViewInfo;
use crate::log::repeats::Repeats;
use crate::log::{error, info, unlinked, warn};
use crate::net::auth::incarnation::{self, is_credible};
use crate::protocol::durability;
use crate::protocol::engine::BarrierProgress;
use crate::protocol::load::{LostMembers, NodeLoad};
use crate::protocol::membership::{
    Effect, Input, JoinRefusal, Members, MembershipRecord, Msg, Neighbour, Status,
};
use crate::protocol::shard::NodeBarrier;
use crate::protocol::types::{Epoch, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;
use crate::storage::rescue_from_earlier_cluster;
use crate::util::blocking::spawn_blocking;
use crate::util::clock;
use crate::wire::{self, DecodeError};

use self::address_book::AddressBook;
use self::blocked_joins::BlockedJoins;
use self::storage_driver::StorageDriver;
use super::disk_writer::WriterCommand;
use super::inbox::Wake;
use super::inbox::messages::{CommandReplySender, ToMembers, ToShard};
use super::report::cluster_log::{self, ClusterState, Departure};
use super::report::missing::{MissingTracker, listed_names};
use super::shared::Shared;

/// The membership's ractor actor.
pub(crate) struct MembersActor {
    pub(crate) shared: Arc<Shared>,
    /// The claim on the node's name, with the node's registry file. It lasts at least as long as
    /// this ractor actor.
    pub(crate) claim: Arc<NameClaim>,
    /// How many nodes bootstrap the cluster; 0 if the list of nodes decides that.
    pub(crate) begin_with: usize,
}

/// The state of the membership's ractor actor.
pub(crate) struct MembersState {
    machine: Members,
    address_book: AddressBook,
    storage: StorageDriver,
    /// When this machine's registry may be read again.
    registry_due: Millis,
    effects: Vec<Effect>,
    reply_txs: HashMap<u64, CommandReplySender>,
    /// Counts the commands so far, so that each gets a unique token.
    tokens: u64,
    /// The epoch of the current barrier.
    epoch: Epoch,
    barrier: NodeBarrier,
    /// While the node has no lease: its status, and since when it has had this status.
    unleased: Option<(Status, Millis)>,
    /// What the log has reported so far.
    seen: ClusterState,
    /// How members that are still in the view seem to have departed.
    ends: BTreeMap<NodeId, Departure>,
    /// Suppresses repeated log lines about whom this node waits for.
    waits: Repeats,
    blocked_joins: BlockedJoins,
    missing: MissingTracker,
    /// The members whose last ping said that they could not take over another's copies.
    lack_capacity: BTreeSet<NodeId>,
    /// The latest membership record of this process.
    record: Option<MembershipRecord>,
    /// The lost members in the node's file.
    recorded_lost: LostMembers,
}

impl Drop for MembersActor {
    fn drop(&mut self) {
        // Drop the queued commands, so that their callers learn that the membership has ended.
        self.shared.members.inbox.close();
    }
}

impl Actor for MembersActor {
    type Msg = Wake;
    type State = MembersState;
    type Arguments = (Members, AddressBook);

    async fn pre_start(
        &self,
        _: ActorRef<Wake>,
        (machine, address_book): Self::Arguments,
    ) -> Result<MembersState, ActorProcessingErr> {
        let epoch = machine.view().epoch;
        let seen = ClusterState {
            view: machine.view().clone(),
            info: self.shared.members.info().clone(),
        };
        let former_cluster = self.claim.memory().latest.map(|view| view.cluster);
        let mut state = MembersState {
            machine,
            address_book,
            storage: StorageDriver::default(),
            registry_due: Millis(0),
            effects: Vec::new(),
            reply_txs: HashMap::new(),
            tokens: 0,
            epoch,
            barrier: NodeBarrier::default(),
            unleased: None,
            seen,
            ends: BTreeMap::new(),
            waits: Repeats::default(),
            blocked_joins: BlockedJoins::default(),
            missing: MissingTracker::new(former_cluster, self.claim.lost().clone())
                .with_full_size(self.begin_with),
            lack_capacity: BTreeSet::new(),
            record: None,
            recorded_lost: self.claim.lost().clone(),
        };
        // The first tick discovers the neighbours. It must come first, since a node that does not
        // know its neighbours might bootstrap a second cluster beside theirs.
        self.item(&mut state, ToMembers::Tick);
        self.publish(&mut state);
        self.set_tick_interval(&state);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Wake>,
        Wake: Wake,
        s: &mut MembersState,
    ) -> Result<(), ActorProcessingErr> {
        let mut items = Vec::new();
        if self.shared.members.inbox.take(&mut items) {
            let are_messages = items
                .iter()
                .all(|it| matches!(it, ToMembers::Control { .. }));
            for item in items {
                self.item(s, item);
            }
            if !s.barrier.is_complete() {
                s.storage.prefer_epoch(s.epoch);
            }
            while let Some(durable) = s.storage.next_durable_batch() {
                self.step(s, Input::Disk(durable));
            }
            // In a large view, the next tick publishes what the heartbeats have changed.
            if !(are_messages && s.machine.has_large_view() && s.seen.view.epoch == s.epoch) {
                self.publish(s);
            }
            self.set_tick_interval(s);
            let _ = myself.cast(Wake);
        }
        Ok(())
    }
}

impl MembersActor {
    /// Publishes the tick interval that the state machine needs.
    fn set_tick_interval(&self, s: &MembersState) {
        let interval = Some(Duration::from_millis(s.machine.pace().0));
        let replace = |old: &mut _| std::mem::replace(old, interval) != interval;
        self.shared.members.tick_interval.send_if_modified(replace);
    }

    fn item(&self, s: &mut MembersState, item: ToMembers) {
        match item {
            ToMembers::Tick => {
                self.read_registry(s);
                if self.shared.memory().is_refused_anywhere() {
                    self.step(s, Input::OutOfMemory(s.epoch));
                }
                if self.shared.this_node.attempts.is_any_blocked() {
                    self.step(s, Input::Hung);
                }
                self.report_capacity(s);
                self.step(s, Input::Tick);
                let status = self.status(s);
                if self.refuses(s, status) {
                    self.shared.for_all_shards(|| ToShard::Refuse);
                }
            }
            ToMembers::Absent(reply_tx) => {
                let _ = reply_tx.send(s.machine.absent());
            }
            ToMembers::Respond(reply_tx) => {
                let _ = reply_tx.send(());
            }
            ToMembers::LinkUp(peer) => {
                s.ends.remove(&peer.id);
                self.step(s, Input::LinkUp(peer));
            }
            ToMembers::LinkDown { peer, refused } => {
                ended(s, &peer, Departure::Unlinked);
                self.step(s, Input::LinkDown { peer, refused });
            }
            ToMembers::DialRefused { name, addr } => {
                self.step(s, Input::DialRefused { name, addr });
            }
            ToMembers::Died(who) => {
                if s.machine.view().contains(&who) && !s.machine.known_dead().contains(&who) {
                    info!(node = %self.shared.name, peer = %who, "its process has ended, says its guardian");
                }
                ended(s, &who, Departure::Died);
                self.step(s, Input::Died(who));
            }
            ToMembers::Stale { known } => self.step(s, Input::Stale { known }),
            ToMembers::Control { from, bytes } => match wire::read_control(&bytes) {
                Ok(Msg::Refused(JoinRefusal::Evicted { known })) if !is_credible(known) => {
                    let reason = format!(
                        "a refusal names incarnation {known} of this node, which lies in the future; expected at most {}",
                        incarnation::latest()
                    );
                    self.shared.network.refused(&from, &reason);
                }
                Ok(mut msg) => {
                    match &mut msg {
                        Msg::Ping { epoch, load, .. } => {
                            if let Some(load) = load.take() {
                                self.on_load(s, &from, *epoch, *load);
                            }
                        }
                        Msg::Hello(hello) => {
                            let now = self.shared.lease.now();
                            let size = hello.view.as_ref().map(|view| view.members.len());
                            s.blocked_joins.on_hello(&s.machine, &from, size, now);
                        }
                        Msg::Farewell {
                            handed_over,
                            for_good,
                            ..
                        } => {
                            let end = if *handed_over {
                                Departure::Left
                            } else {
                                Departure::Stopped
                            };
                            ended(s, &from, end);
                            if *for_good {
                                s.missing.forget(std::slice::from_ref(&from.name));
                            }
                        }
                        Msg::Agree {
                            dead, handed_over, ..
                        } => {
                            for who in &*dead {
                                if !handed_over.contains(who) {
                                    ended(s, who, Departure::Died);
                                } else if s.ends.get(who) != Some(&Departure::SteppedOut) {
                                    ended(s, who, Departure::Left);
                                }
                            }
                        }
                        _ => {}
                    }
                    self.step(s, Input::Message { from, msg });
                }
                Err(DecodeError::NotKnown(what)) => self
                    .shared
                    .network
                    .send_control(&from, &Msg::NotKnown(what)),
                Err(error) => self.shared.network.malformed(&from, &error),
            },
            ToMembers::Answered { called, peer } => {
                s.address_book.learn(&called, &peer.id.name);
                self.step(s, Input::Answered { called, peer });
            }
            ToMembers::Progress {
                shard,
                epoch,
                progress,
            } => self.progress(s, shard, epoch, progress),
            ToMembers::DiskProbed(is_good) => self.step(s, Input::DiskProbed(is_good)),
            ToMembers::Renew(epoch) => self.step(s, Input::Renew(epoch)),
            ToMembers::Disk(item) => {
                if let Some(input) = s.storage.take(&self.shared, item) {
                    self.step(s, Input::Disk(input));
                }
            }
            ToMembers::Connect { peer, reply_tx } => {
                self.command(s, reply_tx, None, |s, token| {
                    self.effects(s, Input::Connect { peer, token })
                });
            }
            ToMembers::Forget {
                names,
                accepts_loss,
                reply_tx,
            } => {
                if !accepts_loss && let Some(needed) = s.machine.stores_at_stake(&names) {
                    let needed = needed.into_iter().collect();
                    let _ = reply_tx.send(Err(crate::error::Failure::NeededStores(needed)));
                    return;
                }
                let whom = crate::error::names(&names);
                let message = format!("an operator says that {whom} will not come back");
                self.command(s, reply_tx, Some(message), |s, token| {
                    self.forget(s, &names, token)
                });
            }
            ToMembers::Farewell { for_good, reply_tx } => {
                self.step(s, Input::Stop { for_good });
                let _ = reply_tx.send(());
            }
            ToMembers::AcceptLoss { reply_tx } => {
                let message = "an operator accepts the loss".to_owned();
                self.command(s, reply_tx, Some(message), |s, token| {
                    self.effects(s, Input::AcceptLoss { token })
                });
            }
            ToMembers::Restore(command) => self.step(s, Input::Restore(command)),
            ToMembers::Leave { for_good, reply_tx } => {
                self.command(s, reply_tx, None, |s, token| {
                    self.effects(s, Input::Leave { for_good, token })
                });
            }
        }
    }

    /// Records the load in a ping of that epoch.
    fn on_load(&self, s: &mut MembersState, from: &NodeId, epoch: Epoch, mut load: NodeLoad) {
        if epoch == s.machine.view().epoch {
            // The names go into messages, and into the node's file.
            let is_valid = |name: &NodeName| names::valid(name.as_str());
            let lost = load.lost.take_if(|lost| listed_names(lost).all(is_valid));
            s.missing.on_ping(&from.name, lost);
        }
        if load.lacks_capacity {
            s.lack_capacity.retain(|id| s.machine.view().contains(id));
            s.lack_capacity.insert(from.clone());
        } else {
            s.lack_capacity.remove(from);
        }
        self.shared.record_peer_load(from, load);
    }

    /// Executes an operator's command. Logs `message`, unless the command is refused.
    fn command(
        &self,
        s: &mut MembersState,
        reply_tx: CommandReplySender,
        message: Option<String>,
        submit: impl FnOnce(&mut MembersState, u64) -> Vec<Effect>,
    ) {
        s.tokens += 1;
        let token = s.tokens;
        s.reply_txs.retain(|_, reply_tx| !reply_tx.is_closed());
        s.reply_txs.insert(token, reply_tx);
        let effects = submit(s, token);
        if let Some(message) = message.filter(|_| !is_refused(&effects, token)) {
            info!(target: cluster_log::TARGET, node = %self.shared.name, "{message}");
        }
        self.carry_out(s, effects);
    }

    fn progress(
        &self,
        s: &mut MembersState,
        shard: usize,
        epoch: Epoch,
        progress: BarrierProgress,
    ) {
        if epoch != s.epoch {
            return;
        }
        let synced = |complete| Input::Synced { epoch, complete };
        let reached = s.barrier.record(shard, progress);
        if reached.contains(&BarrierProgress::Sent) {
            self.step(s, synced(false));
        }
        if reached.contains(&BarrierProgress::Resident) && epoch == s.epoch {
            info!(node = %self.shared.name, epoch = epoch.0, "view.residents_synced");
            self.shared.members.set_residents_repaired();
            self.shared.shards[0].inbox.push(ToShard::Synced(epoch));
        }
        if reached.contains(&BarrierProgress::Complete) {
            info!(node = %self.shared.name, epoch = epoch.0, "view.synced");
            self.shared.shards[0].inbox.push(ToShard::Synced(epoch));
            self.shared.memory().on_synced();
            self.shared.members.set_repaired();
            if epoch == s.epoch {
                self.shared.stats.may_lack_copies.store(false, Relaxed);
            }
            unlinked::end_wait(self.shared.name.as_str(), self.shared.name.as_str());
            self.step(s, synced(true));
        }
    }

    fn step(&self, s: &mut MembersState, input: Input) {
        let effects = self.effects(s, input);
        self.carry_out(s, effects);
    }

    /// Gives the state machine an input, and returns the effects. [`Self::carry_out`] executes
    /// them.
    fn effects(&self, s: &mut MembersState, input: Input) -> Vec<Effect> {
        let mut effects = std::mem::take(&mut s.effects);
        let now = self.shared.lease.now();
        let before = s.machine.view().id();
        s.machine.handle(now, input, &mut effects);
        if s.machine.view().id() != before {
            self.record_step_outs(s);
            s.missing
                .on_view(s.machine.view(), &s.ends, clock::now_ms());
        }
        effects
    }

    fn carry_out(&self, s: &mut MembersState, mut effects: Vec<Effect>) {
        if ends_lease(&effects, self.shared.lease.now()) {
            self.shared.lease.set(s.machine.view(), Millis(0));
        }
        for effect in effects.drain(..) {
            match effect {
                Effect::Send { to, mut msg } => {
                    if let Msg::Ping { load, .. } = &mut msg {
                        *load = Some(Box::new(self.shared.load(s.missing.report())));
                    }
                    self.shared.network.send_control(&to, &msg);
                }
                Effect::Install(view) => self.install(s, view),
                Effect::ProbeDisk => {
                    if let Some(writer) = self.shared.disk.writer() {
                        writer.send(WriterCommand::Probe);
                    }
                }
                Effect::DiskMismatch(mismatch) => self.refuse_to_start(&mismatch),
                Effect::Disk(effect) => {
                    if effect == durability::Effect::End(durability::ShutdownMode::Together) {
                        self.pass_last_manifest(s);
                    }
                    s.storage.carry_out(&self.shared, s.machine.view(), effect);
                }
                Effect::Lease { until } => {
                    let view = s.machine.view();
                    let had = self.shared.lease.is_valid_in(view);
                    self.shared.lease.set(view, until);
                    if !had && self.shared.lease.is_valid_in(view) {
                        self.shared.for_all_shards(|| ToShard::Leased);
                    }
                }
                Effect::Dial { name, addr } => self.dial(s, name, &addr),
                Effect::Identify { name, addr } => self.identify(name, addr),
                Effect::Remember(record) => {
                    s.record = Some(record);
                    self.write_record(s);
                }
                Effect::Hangup(peer) => {
                    if let Some(net) = self.shared.net() {
                        net.hangup(&peer);
                    }
                }
                Effect::Rejoin(me) => {
                    if self.shared.members.info().members.len() > 1 && !s.machine.has_stepped_out()
                    {
                        warn!(node = %self.shared.name, incarnation = me.id.incarnation,
                            "view.evicted: the others went on without this node; it starts over and joins them again");
                    }
                    self.shared.members.set_me(me.id.clone());
                    s.storage.end_incarnation(&self.shared);
                    s.registry_due = Millis(0);
                    let view = s.machine.view();
                    self.shared.set_members(view);
                    self.shared.for_all_shards(|| ToShard::Reset {
                        me: me.id.clone(),
                        view: view.clone(),
                    });
                    s.epoch = view.epoch;
                    s.barrier = NodeBarrier::default();
                    if let Some(net) = self.shared.net() {
                        net.set_identity(Member::new(me.id, me.addr));
                    }
                    self.shared.network.update_guardian(&self.shared.me(), view);
                }
                Effect::Answer { token, result } => {
                    // Publish first, so that the receiver of the result can observe its effect.
                    self.publish(s);
                    if let Some(reply_tx) = s.reply_txs.remove(&token) {
                        let _ = reply_tx.send(result.map_err(Failure::of));
                    }
                }
                Effect::Refused { from, reason } => self.shared.network.refused(&from, &reason),
                Effect::Bootstrapped { former: None } => {
                    info!(target: cluster_log::TARGET, node = %self.shared.name,
                        "bootstraps a cluster, which begins empty");
                    self.warn_of_unused_stores();
                }
                Effect::Bootstrapped {
                    former: Some(epoch),
                } => {
                    warn!(target: cluster_log::TARGET, node = %self.shared.name, epoch = epoch.0,
                        "bootstraps a cluster, which begins empty: nobody is left of the one before, and what it knew is lost");
                    self.warn_of_unused_stores();
                }
                Effect::Left => {
                    self.pass_last_manifest(s);
                    let view = s.machine.view();
                    let is_last = view.members.len() == 1 && view.epoch > Epoch(1);
                    if is_last && self.shared.disk.writer().is_none() {
                        warn!(target: cluster_log::TARGET, node = %self.shared.name,
                            "this node is the last of its cluster: what it has ends with it");
                    }
                }
                // The state machine keeps the loss; `publish` shows and logs it.
                Effect::PossibleLoss { .. } => {}
            }
        }
        s.effects = effects;
    }

    /// Writes the node's file, with the membership record and the lost members.
    fn write_record(&self, s: &mut MembersState) {
        let (Some(net), Some(record)) = (self.shared.net(), &s.record) else {
            return;
        };
        let incarnation = self.shared.me().incarnation;
        let addr = net.local_addr();
        s.recorded_lost.clone_from(s.missing.report());
        if let Err(error) = self
            .claim
            .record(addr, incarnation, record, &s.recorded_lost)
        {
            error!(node = %self.shared.name, "{error}; after a restart this node may not find its cluster");
        }
    }

    /// Warns about stores with records that a newly bootstrapped cluster does not use. The search
    /// reads files, so it runs on a blocking thread.
    fn warn_of_unused_stores(&self) {
        let shared = self.shared.clone();
        spawn_blocking(move || {
            let unused = shared.disk.writer().map(|it| it.unused_stores());
            for store in unused.unwrap_or_default() {
                let store = store.display();
                warn!(target: cluster_log::TARGET, node = %shared.name,
                    "the new cluster does not use the records in {store}; to get them, {}", rescue_from_earlier_cluster());
            }
        });
    }

    /// Gives the disk writer the manifest for its last checkpoint.
    fn pass_last_manifest(&self, s: &MembersState) {
        if let (Some(writer), Some(manifest)) = (self.shared.disk.writer(), s.machine.manifest()) {
            writer.send(WriterCommand::FinalManifest {
                incarnation: self.shared.me().incarnation,
                manifest: Box::new(manifest.clone()),
            });
        }
    }

    fn install(&self, s: &mut MembersState, view: View) {
        let names: Vec<&str> = view.ids().map(|id| id.name.as_str()).collect();
        info!(node = %self.shared.name, epoch = view.epoch.0, members = ?names, "view.install");
        let before = &s.seen.view;
        if view.ranking() != before.ranking() || view.restored() != before.restored() {
            self.shared.stats.may_lack_copies.store(true, Relaxed);
        }
        s.epoch = view.epoch;
        s.barrier = NodeBarrier::default();
        let (me, network) = (self.shared.me(), &self.shared.network);
        network.update_guardian(&me, &view);
        self.shared.set_members(&view);
        let ends = s.ends.iter();
        let left = ends.filter(|(id, end)| end.has_handed_over() && !view.contains(id));
        let left = Vec::from_iter(left.map(|(id, _)| id.clone()));
        self.shared.members.install_conditions(&view, &left);
        self.shared.for_all_shards(|| ToShard::Install {
            view: view.clone(),
            left: left.clone(),
        });
    }
}

/// A neighbour's registry entry, with an implausible incarnation reset to 0. The neighbour rejects
/// such an incarnation too, and starts a lower one that would otherwise count as superseded.
fn credible(mut neighbour: Neighbour) -> Neighbour {
    let incarnation = &mut neighbour.member.id.incarnation;
    if !is_credible(*incarnation) {
        *incarnation = 0;
    }
    neighbour
}

/// Records for the log how a member seems to have departed, until the member is out of the view.
fn ended(s: &mut MembersState, who: &NodeId, end: Departure) {
    if s.machine.view().contains(who) {
        let known = s.ends.entry(who.clone()).or_insert(end);
        *known = end.max(*known);
    }
}

/// Whether these effects refuse the command with that token.
fn is_refused(effects: &[Effect], token: u64) -> bool {
    let refuses = |effect: &Effect| matches!(effect, Effect::Answer { token: of, result: Err(_) } if *of == token);
    effects.iter().any(refuses)
}

/// Whether these effects end the lease, by a vote or by the end of this incarnation. If so, the
/// caller revokes the lease before it executes the first effect.
fn ends_lease(effects: &[Effect], now: Millis) -> bool {
    effects.iter().any(|effect| match effect {
        Effect::Lease { until } => *until <= now,
        Effect::Rejoin(_) => true,
        _ => false,
    })
}

/// The state machine's view and status, as the node publishes them.
pub(crate) fn info_of(machine: &Members, status: Status) -> ViewInfo {
    let names =
        |ids: &[NodeId]| -> Vec<NodeName> { ids.iter().map(|id| id.name.clone()).collect() };
    ViewInfo {
        status,
        has_stepped_out: machine.has_stepped_out(),
        waiting_for: machine.waiting_for(),
        possible_loss: machine
            .possible_loss()
            .iter()
            .map(|(epoch, nodes)| (*epoch, names(nodes)))
            .collect(),
        ..ViewInfo::of(machine.view())
    }
}

#[cfg(test)]
mod tests {
    use ractor::Actor;

    use std::sync::Weak;

    use super::*;
    use crate::config::Config;
    use crate::host::registry::Registry;
    use crate::net::Arrival;
    use crate::net::auth::incarnation;
    use crate::net::until;
    use crate::protocol::defect::Planted;
    use crate::protocol::types::ClusterId;
    use crate::runtime::client::NodeTransport;

    #[tokio::test]
    async fn a_node_ignores_a_refusal_with_an_implausible_incarnation() {
        let member = |name: &str| Member::new(NodeId::new(name, 1), "127.0.0.1:1");
        let (me, peer, cluster) = (member("a@h"), member("b@h"), ClusterId(1));
        let config = Config::new("a@h");
        let machine = Members::new(me.clone(), cluster, config.timings, config.backups, 1);
        let transport = Arc::new(NodeTransport::Internal(Weak::new()));
        let types = HashMap::new();
        let shared = Shared::new(transport, me.id, cluster, config, types, Planted::NONE);
        let shared = Arc::new(shared);
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::open_at(dir.path().join("data")).unwrap();
        let actor = MembersActor {
            shared: Arc::clone(&shared),
            claim: Arc::new(registry.claim(&shared.name).unwrap()),
            begin_with: 0,
        };
        let address_book = AddressBook::new(shared.name.clone(), None, registry, Vec::new());
        let (actor, _) = Actor::spawn(None, actor, (machine, address_book))
            .await
            .unwrap();
        shared.members.push(ToMembers::LinkUp(peer.clone()));
        let now = incarnation::now();
        for known in [1 << 61, now] {
            let refusal = Msg::Refused(JoinRefusal::Evicted { known });
            shared.members.push(ToMembers::Control {
                from: peer.id.clone(),
                bytes: Arrival::of(wire::control(&refusal)),
            });
        }
        shared.members.inbox.bind(actor);
        let has_gone_on = || shared.me().incarnation > 1;
        until("it takes the next incarnation", has_gone_on).await;
        assert_eq!(shared.me().incarnation, now + 1);
    }

    #[test]
    fn a_file_with_an_implausible_incarnation_shows_only_that_there_is_a_node() {
        let read = |incarnation| {
            let neighbour = Neighbour {
                member: Member::new(NodeId::new("b@h", incarnation), "h:1"),
                runs: true,
                cluster: None,
                listed: false,
            };
            credible(neighbour).member.id.incarnation
        };
        assert_eq!(read(7), 7);
        assert_eq!(read(1 << 61), 0);
    }

    #[test]
    fn a_vote_and_the_end_of_an_incarnation_revoke_the_lease_before_anything_else() {
        let me = Member::new(NodeId::new("a@h", 2), "h:1");
        let lease = |until| Effect::Lease {
            until: Millis(until),
        };
        let ends = |last| ends_lease(&[Effect::Left, last], Millis(5));
        assert!(ends(Effect::Rejoin(me)) && ends(lease(5)));
        assert!(!ends(lease(6)));
    }
}

//! The membership machine of one node: finds failures, proposes views, votes, holds the lease, admits joiners.
//!
//! ```text
//!   Input: Tick, LinkUp, LinkDown, Message, Connect, Leave, Synced, …
//!        │
//!        ▼
//!   Members ── Agreement (one Paxos instance per epoch)
//!        │  └─ Lease     (who may answer, who may vote)
//!        ▼
//!   Effect: Send, Remember, Install, Lease, Dial, Hangup, Rejoin, Answer, …
//! ```
//!
//! Nine modules implement it: `beat` (heartbeats, suspicion, unheard members, dialling), `vote` (the next view, its
//! proposer, the agreement, the install), `everybody` (the known nodes, and whether all of them follow this one), `foreign`
//! (which nodes belong to another cluster), `entry` (joining and founding), `admission` (which joiners a member admits),
//! `terms` (the settings that all members share), `exit` (forget, leave) and `copies` (what may be lost).
//!
//! Every collection is bounded; the comment at each limit says what happens there. Bytes from peers never cause a panic:
//! messages are checked, and those that no correct node sends are refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::agreement::{self, Agreement};
use super::defect::Planted;
use super::growing::NotKnown;
use super::lease::Lease;
use super::types::{ClusterId, Epoch, Mark, Member, Millis, NodeId, NodeName};
pub use super::types::{OnPossibleLoss, Terms};
use super::view::View;

use contacts::Everybody;
pub use contacts::{Greeting, Memory, Neighbour, Role};
use copies::Copies;
use sound::VIEW_MAX;

mod admission;
mod beat;
mod contacts;
mod copies;
mod entry;
mod everybody;
mod exit;
mod foreign;
mod sound;
mod terms;
#[cfg(test)]
mod tests;
mod vote;

/// The timings of one node, in milliseconds. The members of a cluster keep to the lease and the promise that all of them were
/// started with last.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Timings {
    /// How often every member is pinged.
    pub heartbeat: Millis,
    /// How long a pong counts for the pinger, from when its ping was sent.
    pub lease: Millis,
    /// How long the ponger promises not to vote the pinger out; longer than `lease`, for clocks that drift.
    pub promise: Millis,
    /// How long a member may be silent until it is suspected.
    pub suspicion: Millis,
    /// How long a proposer waits for answers before it tries again, plus up to two thirds of this time at random.
    pub retry: Millis,
}

impl Default for Timings {
    fn default() -> Self {
        let Terms { lease, promise, .. } = Terms::default();
        Self {
            heartbeat: Millis(200),
            lease,
            promise,
            suspicion: Millis(2_000),
            retry: Millis(300),
        }
    }
}

/// A message about the membership, from node to node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Msg {
    /// A heartbeat: the sender's epoch, its clock (echoed by the pong), and the members it cannot hear.
    Ping {
        /// The sender's installed epoch.
        epoch: Epoch,
        /// The sender's clock when it sent this.
        sent: Millis,
        /// Members of that view that the sender does not hear.
        unheard: Vec<NodeId>,
        /// The answer to the receiver's last ping, if that could wait.
        pong: Option<Pong>,
        /// Whether the answer can wait for the receiver's own next ping.
        can_wait: bool,
    },
    /// The answer to a ping that cannot wait.
    Pong(Pong),
    /// A step of the agreement on the view after `epoch`.
    Agree {
        /// The epoch whose members decide.
        epoch: Epoch,
        /// Identities that the sender knows to be dead (they never come back, so this may be passed on).
        dead: Vec<NodeId>,
        /// The identities in `dead` that had handed over their data before they ended, so that nothing is lost with them.
        parted: Vec<NodeId>,
        /// The step.
        step: agreement::Msg,
    },
    /// A decided view, for its members, for the evicted, and for a node that shows an older view.
    ViewIs {
        /// The view.
        view: View,
        /// The epoch in the [`Msg::ViewWanted`] that this answers; 0 if nobody asked.
        asked: Epoch,
    },
    /// Asks for the receiver's view, because the sender saw a later epoch than its own.
    ViewWanted {
        /// The sender's epoch.
        epoch: Epoch,
    },
    /// The sender's account of itself, for a node that shares no view with it.
    Greeting(Box<Greeting>),
    /// The sender follows the receiver, and asks to be admitted.
    Join {
        /// The node that asks.
        member: Member,
        /// The nodes that it is linked to.
        met: Vec<NodeId>,
    },
    /// The sender does not admit the receiver.
    Refused(Refusal),
    /// An operator has accepted all losses up to that epoch.
    LossAccepted {
        /// The epoch in which the last of these losses was found.
        epoch: Epoch,
    },
    /// The sender stops for good.
    Farewell {
        /// The last epoch that the sender may have helped to begin without the receiver; else its installed epoch.
        epoch: Epoch,
        /// Whether its last barrier was complete, so that nothing is lost with it.
        handed_over: bool,
        /// Whether it will not come back, so that nobody waits for its name any more.
        for_good: bool,
    },
    /// The sender does not know a message of the receiver.
    NotKnown(NotKnown),
}

/// The answer to a ping.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Pong {
    /// The epoch of the ping.
    pub epoch: Epoch,
    /// The clock of the ping, unchanged.
    pub sent: Millis,
}

/// Why a node is not admitted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// A living member has that name.
    NameInUse,
    /// This identity was evicted, or its name had a later life: it must come back with a greater incarnation.
    Evicted {
        /// The last life of that name that the sender knows of.
        known: u64,
    },
}

/// An input of the machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// Time has passed. Due at least every [`Members::pace`].
    Tick,
    /// There is an authenticated connection to that very life of a node.
    LinkUp(Member),
    /// The connection to a peer ended.
    LinkDown {
        /// The peer.
        peer: NodeId,
        /// Whether a new connection to the same address was refused at once, which means that the process is gone.
        refused: bool,
    },
    /// A message of a linked peer.
    Message {
        /// The sender, as the connection's handshake proved.
        from: NodeId,
        /// The message.
        msg: Msg,
    },
    /// The operator wants this node to be in one cluster with that linked peer.
    Connect {
        /// The peer.
        peer: NodeId,
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The operator vouches that the processes of these names are gone for good.
    Forget {
        /// The names of the lost nodes.
        names: Vec<NodeName>,
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The operator accepts a possible loss.
    AcceptLoss {
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The operator wants this node to leave; the data plane is quiet.
    Leave {
        /// Whether it will not come back under its name.
        for_good: bool,
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The data plane has sent its *done* of `epoch` (`complete` is false), or has received the *done* of every member
    /// (true).
    Synced {
        /// The epoch.
        epoch: Epoch,
        /// Whether the *done* of every member has arrived.
        complete: bool,
    },
    /// This node stops, whether or not it has handed over. From now on it answers nobody and does not vote.
    Stop {
        /// Whether it will not come back under its name.
        for_good: bool,
    },
    /// A dialled address has refused the connection: nobody listens there.
    DialRefused {
        /// The name expected there.
        name: NodeName,
        /// The address.
        addr: Arc<str>,
    },
    /// The guardian of this life reports that its process has ended: see [`crate::guardian`].
    Died(NodeId),
    /// A peer refuses this life, because it knows a later one of the same name. The next life must be later still.
    Stale {
        /// The latest incarnation that the peer knows.
        known: u64,
    },
    /// A part of this node wants a view after that one, with the same members: see `engine/blanks.rs`.
    Renew(Epoch),
    /// A node has proven its identity at the address of an [`Effect::Identify`], or at one that an operator has listed.
    Answered {
        /// The name that it was listed under, or is known by.
        called: NodeName,
        /// The node, which may be this one itself.
        peer: Member,
    },
    /// The other nodes that this machine knows of. Needed while [`Members::looks_around`] is true.
    Neighbours(Vec<Neighbour>),
}

/// An action that the machine wants its driver to carry out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Send to a linked peer; dropped if the link is down.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        msg: Msg,
    },
    /// Write this down for the next process of this node, before the effects that follow are carried out.
    Remember(Memory),
    /// Install this view in the data plane.
    Install(View),
    /// This node may answer clients until that time, by its own clock. Sent whenever the time changes.
    Lease {
        /// The end of the lease.
        until: Millis,
    },
    /// Connect to a node that is not linked. The machine repeats this until the link is up, or not wanted any more.
    Dial {
        /// The name expected there.
        name: NodeName,
        /// The address; empty if only the files of this machine can tell it.
        addr: Arc<str>,
    },
    /// Find out which life of that name answers at that address. The link with a later life proves nothing, since a node can
    /// claim any address. The answer is [`Input::Answered`].
    Identify {
        /// The name of the member that listened there.
        name: NodeName,
        /// The address.
        addr: Arc<str>,
    },
    /// End the connection to that peer: it is stale, evicted or silent.
    Hangup(NodeId),
    /// This life was evicted, or cannot be admitted any more: drop all state and all links, and go on as this new identity,
    /// alone.
    Rejoin(Member),
    /// The result of an operator's command.
    Answer {
        /// The command's token.
        token: u64,
        /// The result.
        result: Result<(), Failure>,
    },
    /// The node has left the cluster, and may stop.
    Left,
    /// This node founds a cluster, which begins empty.
    Founded {
        /// The latest known epoch of an earlier cluster, if there was one. None of its members is left.
        former: Option<Epoch>,
    },
    /// A message was dropped, since no correct node sends it: its sender is broken or malicious.
    Refused {
        /// The sender.
        from: NodeId,
        /// The rule that the message breaks.
        rule: &'static str,
    },
    /// Data may be lost with members that vanished since the last complete barrier: there are too many of them, or less
    /// than a majority goes on. A server is lost if its owner and all its keepers are among them.
    PossibleLoss {
        /// The epoch in which the loss was found.
        epoch: Epoch,
        /// The nodes that vanished.
        nodes: Vec<NodeId>,
    },
}

/// Why an operator's command failed, or was not finished in time.
// `error.rs` has the texts, since they tell what the protocol cannot know: why nodes are not linked.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Failure {
    /// The nodes are members of different clusters.
    Established,
    /// A living node has this node's name.
    NameInUse,
    /// No node answers this any more: a cluster takes other settings over when all members have them.
    Different,
    /// The peer went away, or did not admit this node in time.
    NoAnswer,
    /// The command waits for nodes that are missing.
    Waits(Vec<NodeName>),
    /// This node knows nobody of that name.
    Unknown(NodeName),
    /// Nodes of several hosts have that short name.
    Ambiguous(NodeName),
    /// A node cannot forget itself.
    Myself,
    /// The named node is alive.
    Alive(NodeName),
    /// There is no possible loss to accept.
    NoLoss,
    /// This node is alone already, or is leaving.
    NotMember,
    /// The node stopped, but too few members answered to hand over first.
    NotHandedOver,
    /// The agreement was overtaken by another view.
    Overtaken,
}

/// What this node is doing, as its operator sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Status {
    /// It knows nobody else, or the others have left: it serves nobody.
    Alone,
    /// It looks for its cluster, waits for the nodes with which it would found one, or has asked to be admitted.
    Joining,
    /// It answers, and all copies are in place.
    Serving,
    /// It answers what it can; copies of the latest view are still being made.
    Syncing,
    /// Data may be lost, and no operator has accepted that yet. It answers nobody.
    Refusing,
    /// It has no lease: too few members answer it. It keeps its state and answers nobody.
    Suspended,
    /// It hands over and then stops.
    Leaving,
}

/// The most links. Further ones are hung up.
const LINKS_MAX: usize = 2 * VIEW_MAX;
/// The most joiners in the queue. Further ones are not queued, and ask again.
const QUEUE_MAX: usize = 64;
/// At this limit, the node forgets the death that it learnt first, but never that of a member of the view.
const DEAD_MAX: usize = 256;
/// The most commands that wait. Further ones fail at once, with `NoAnswer` or `Overtaken`.
const COMMANDS_MAX: usize = 64;
/// At this limit, the node forgets the oldest reported loss.
const LOSSES_MAX: usize = 16;
/// For how many heartbeats a command waits for its result, and a refused node waits before it asks again.
const PATIENCE_HEARTBEATS: u64 = 25;

/// For how long a member remembers a node that was here and cannot be reached any more. When the node is back after that, it finds the
/// cluster like a new one, since it dials the others itself.
const ABSENCE: Millis = Millis(10 * 60 * 1_000);

/// One node's membership machine. See the module's documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Members {
    me: Member,
    /// The timings that this node was started with.
    started: Timings,
    /// The timings in force: see `terms`.
    timings: Timings,
    /// How many backups everything has that is in place.
    backups: usize,
    /// How many nodes begin a cluster, this one included; 0 if the list of nodes decides that.
    begin_with: usize,
    /// For how long this node remembers one that was here and cannot be reached any more.
    absence: Millis,
    /// Different on each node.
    seed: u64,
    dice: u64,
    now: Millis,

    /// A node that is not a member has a view of itself alone.
    view: View,
    installed: Millis,
    /// When this node started, or became a member of this line.
    joined: Millis,
    /// The epoch that admitted this node; see [`Health::since`].
    since: Epoch,
    agreement: Agreement,
    lease: Lease,
    /// The end of the lease as last told to the driver.
    leased: Millis,

    links: BTreeMap<NodeId, Member>,
    /// One for each other member of the view.
    health: BTreeMap<NodeId, Health>,
    dead: Vec<NodeId>,
    next_beat: Millis,
    beats: u64,
    unheard_told: Vec<NodeId>,

    deferred: Option<Deferred>,
    wish_since: Option<Millis>,
    /// A decided view that leaves this node out. Perhaps no other node knows it, so this node repeats it until a member
    /// confirms it.
    outvoted: Option<View>,
    /// When another proposer's step was last seen.
    bustle: Option<Millis>,
    next_try: Millis,
    /// When this node last heard too few members for a quorum.
    cornered: Option<Millis>,

    role: Role,
    everybody: Everybody,
    /// The latest view that this node was in or, while it is no member, has heard of.
    latest: Option<Mark>,
    connects: Vec<Connect>,
    rejoin: Rejoining,
    /// When this life first heard of a member.
    found_member: Option<Millis>,
    /// Since when the node that this one follows is not linked.
    leader_lost: Option<Millis>,
    queue: Vec<Candidate>,

    forgets: Vec<Forgetting>,
    leave: Option<Leaving>,
    left: bool,

    /// Whether the barrier of the installed view is complete.
    synced: bool,
    /// Whether a part of this node wants the next view, whoever is a member.
    renews: bool,
    /// Members that said farewell after they had handed over: they do not count as lost.
    farewelled: BTreeSet<NodeId>,
    /// Those of them that handed over in the installed view, and helped no other node to go on without this one.
    parted: BTreeSet<NodeId>,
    copies: Copies,
    losses: Vec<(Epoch, Vec<NodeId>)>,
    /// What this node does after a possible loss, as the terms in force say.
    on_possible_loss: OnPossibleLoss,
    /// The epoch of the last loss that an operator has to accept.
    refusing: Option<Epoch>,
    /// The epoch of the last loss that an operator has accepted.
    accepted: Option<Epoch>,
    planted: Planted,
}

/// What is known of another member's health.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Health {
    addr: Arc<str>,
    /// The last message, link-up or first install.
    heard: Millis,
    /// Whether its address refuses connections.
    refused: bool,
    /// The members that it does not hear, as of its last ping.
    unheard: Vec<NodeId>,
    /// The epoch that admitted it. If a link is broken and nothing else decides which end to evict, the newer one goes.
    since: Epoch,
    unlinked_since: Option<Millis>,
    hung_up: Millis,
    /// Whether its first ping of this view was answered with a ping, too.
    greeted: bool,
}

/// A step that waits for the lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Deferred {
    at: Millis,
    from: NodeId,
    step: agreement::Msg,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Connect {
    peer: NodeId,
    token: u64,
    until: Millis,
}

/// How long an evicted node waits before it joins again. A link that stays broken must not move all data back and forth
/// every few seconds, so each eviction soon after the last doubles the wait.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Rejoining {
    /// Evictions in a row.
    streak: u32,
    /// When it may ask to be admitted although not all members are linked.
    at: Millis,
    /// When it may ask again after a refusal.
    refused_until: Millis,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Candidate {
    member: Member,
    /// The nodes that it is linked to.
    met: Vec<NodeId>,
    asked: Millis,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Forgetting {
    ids: Vec<NodeId>,
    token: u64,
    until: Millis,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Leaving {
    for_good: bool,
    token: u64,
    since: Millis,
    /// Since when this node could go without being marked as leaving.
    ready: Option<Millis>,
}

impl Members {
    /// A node that starts, alone. `cluster` names the cluster that it may found. `seed` must be different on each node: the
    /// backoff of proposals and all random numbers of this node depend on it.
    pub fn new(
        mut me: Member,
        cluster: ClusterId,
        timings: Timings,
        backups: usize,
        seed: u64,
    ) -> Self {
        me.terms = Terms {
            lease: timings.lease,
            promise: timings.promise,
            backups: backups as u64,
            ..me.terms
        };
        let view = View::alone(cluster, me.clone());
        let mut lease = Lease::new(me.id.clone());
        lease.install(Millis(0), &view);
        Self {
            agreement: Agreement::new(me.id.clone(), &view),
            since: view.epoch,
            lease,
            view,
            installed: Millis(0),
            joined: Millis(0),
            on_possible_loss: me.terms.on_possible_loss,
            me,
            started: timings,
            timings,
            backups,
            begin_with: 0,
            absence: ABSENCE,
            seed,
            dice: seed,
            now: Millis(0),
            leased: Millis(0),
            links: BTreeMap::new(),
            health: BTreeMap::new(),
            dead: Vec::new(),
            next_beat: Millis(0),
            beats: 0,
            unheard_told: Vec::new(),
            deferred: None,
            wish_since: None,
            outvoted: None,
            bustle: None,
            next_try: Millis(0),
            cornered: None,
            role: Role::Looks,
            everybody: Everybody::default(),
            latest: None,
            connects: Vec::new(),
            rejoin: Rejoining::default(),
            found_member: None,
            leader_lost: None,
            queue: Vec::new(),
            forgets: Vec::new(),
            leave: None,
            left: false,
            synced: false,
            renews: false,
            farewelled: BTreeSet::new(),
            parted: BTreeSet::new(),
            copies: Copies::default(),
            losses: Vec::new(),
            refusing: None,
            accepted: None,
            planted: Planted::NONE,
        }
    }

    /// Breaks a rule on purpose; only builds with debug assertions have something to plant.
    #[doc(hidden)]
    pub fn plant(&mut self, planted: impl Into<Planted>) {
        self.planted = planted.into();
        self.agreement.plant(self.planted);
        self.lease.plant(self.planted);
    }

    /// Handles one input at the time `now` of this node's clock, and appends the effects to `out`.
    pub fn handle(&mut self, now: Millis, input: Input, out: &mut Vec<Effect>) {
        if self.left {
            return;
        }
        self.advance(now);
        // Heartbeats change nothing that the entry into a cluster depends on.
        let is_heartbeat = matches!(
            &input,
            Input::Message {
                msg: Msg::Ping { .. } | Msg::Pong(_),
                ..
            }
        );
        match input {
            Input::Tick => self.on_tick(out),
            Input::LinkUp(peer) => self.on_link_up(peer, out),
            Input::LinkDown { peer, refused } => self.on_link_down(&peer, refused, out),
            Input::Message { from, msg } => self.on_message(&from, msg, out),
            Input::Connect { peer, token } => self.on_connect(peer, token, out),
            Input::Forget { names, token } => self.on_forget(&names, token, out),
            Input::AcceptLoss { token } => self.on_accept_loss(token, out),
            Input::Leave { for_good, token } => self.on_leave(for_good, token, out),
            Input::Synced { epoch, complete } => self.on_synced(epoch, complete),
            Input::Stop { for_good } => self.stop(false, for_good, out),
            Input::DialRefused { name, addr } => self.on_refused_dial(&name, &addr),
            Input::Died(id) => {
                if self.view.contains(&id) {
                    self.mark_dead(id, out);
                }
            }
            Input::Stale { known } => self.on_stale(known, out),
            Input::Renew(epoch) => self.renews |= epoch == self.view.epoch,
            Input::Answered { called, peer } => self.on_answered(&called, &peer, out),
            Input::Neighbours(neighbours) => self.on_neighbours(neighbours, out),
        }
        if self.left {
            return;
        }
        self.count_backups();
        self.tell_unheard(out);
        self.drive_leave(out);
        if self.left {
            return;
        }
        if !is_heartbeat {
            self.drive_entry(out);
        }
        self.drive_proposal(out);
        self.tell_lease(out);
    }

    /// Sets what this node does after a possible loss. The default is to go on.
    #[must_use]
    pub fn with_on_possible_loss(mut self, on_possible_loss: OnPossibleLoss) -> Self {
        self.on_possible_loss = on_possible_loss;
        self.me.terms.on_possible_loss = on_possible_loss;
        self.view = View::alone(self.view.cluster, self.me.clone());
        self
    }

    /// Sets how many nodes begin a cluster, this one included, whatever their names are. 0: all nodes of the list begin it.
    #[must_use]
    pub fn with_begin(mut self, begin_with: usize) -> Self {
        self.begin_with = begin_with;
        self
    }

    /// Sets for how long this node remembers others that cannot be reached.
    #[must_use]
    pub fn with_absence(mut self, absence: Millis) -> Self {
        self.absence = absence;
        self
    }

    /// How long this node can wait for its next tick: a heartbeat, or a quarter of it if something is going on.
    pub fn pace(&self) -> Millis {
        let heartbeat = self.timings.heartbeat.0;
        Millis(heartbeat / if self.is_calm() { 1 } else { 4 }).max(Millis(1))
    }

    /// Whether this node is a member, hears all others, and wishes for no other view.
    fn is_calm(&self) -> bool {
        let soon = self.timings.suspicion.0 / 2;
        let mut others = self.health.values();
        self.role == Role::Member
            && self.leave.is_none()
            && self.deferred.is_none()
            && self.wish_since.is_none()
            && others.all(|it| it.unlinked_since.is_none() && (self.now - it.heard).0 < soon)
    }

    /// This node, in its current life.
    pub fn me(&self) -> &Member {
        &self.me
    }

    /// The installed view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Until when this node may answer clients, by its own clock.
    pub fn leased_until(&self) -> Millis {
        self.leased
    }

    /// What this node is doing.
    pub fn status(&self, now: Millis) -> Status {
        let alone = self.view.members.len() == 1;
        let looks = self.role != Role::Member;
        let leader_refuses = || match &self.role {
            Role::Follows(leader) => {
                let greeting = self.everybody.greeting_of(leader);
                greeting.is_some_and(|greeting| greeting.refuses.is_some())
            }
            Role::Looks | Role::Member => false,
        };
        if self.left || self.leave.is_some() {
            Status::Leaving
        } else if self.refusing.is_some() || leader_refuses() {
            Status::Refusing
        } else if looks
            && (self.role != Role::Looks || self.to_ask().next().is_some() || self.too_few() > 0)
        {
            Status::Joining
        } else if alone {
            Status::Alone
        } else if self.leased <= now {
            Status::Suspended
        } else if self.synced {
            Status::Serving
        } else {
            Status::Syncing
        }
    }

    /// Whether this node needs [`Input::Neighbours`]: it looks for a cluster, or has no lease in its own.
    pub fn looks_around(&self) -> bool {
        self.role != Role::Member || self.leased <= self.now && self.view.members.len() > 1
    }

    /// How many nodes begin a cluster, and how many of them are there, while these are too few.
    pub fn begins_later(&self) -> Option<(usize, usize)> {
        let missing = Some(self.too_few()).filter(|missing| *missing > 0)?;
        Some((self.begin_with, self.begin_with - missing))
    }

    /// The nodes that this one waits for, while it answers nobody.
    pub fn waiting_for(&self) -> Vec<NodeName> {
        if self.role != Role::Member || self.leads() {
            return self.missing();
        }
        let others = self.view.ids().filter(|id| **id != self.me.id);
        let silent =
            others.filter(|id| !self.dead.contains(id) && self.lease.held_until(id) <= self.now);
        silent.map(|id| id.name.clone()).collect()
    }

    /// The losses reported so far, oldest first: the epoch in which each was found, and the nodes that had vanished.
    pub fn possible_loss(&self) -> &[(Epoch, Vec<NodeId>)] {
        &self.losses
    }

    /// Identities that are known to be dead.
    pub fn known_dead(&self) -> &[NodeId] {
        &self.dead
    }

    fn on_message(&mut self, from: &NodeId, msg: Msg, out: &mut Vec<Effect>) {
        if !self.links.contains_key(from) {
            return; // from a connection that has ended already
        }
        self.hear(from);
        match msg {
            Msg::Ping {
                epoch,
                sent,
                unheard,
                pong,
                can_wait,
            } => {
                if let Some(pong) = pong {
                    self.on_pong(from, pong);
                }
                self.on_ping(from, epoch, (sent, can_wait), unheard, out);
            }
            Msg::Pong(pong) => self.on_pong(from, pong),
            Msg::Agree {
                epoch,
                dead,
                parted,
                step,
            } => self.on_agree(from, epoch, (dead, parted), step, out),
            Msg::ViewIs { view, asked } => self.on_view_is(from, view, asked, out),
            Msg::ViewWanted { epoch } => self.on_view_wanted(from, epoch, out),
            Msg::Greeting(greeting) => self.on_greeting(from, *greeting, out),
            Msg::Join { member, met } => {
                let asked = self.now;
                let candidate = Candidate { member, met, asked };
                self.on_join(from, candidate, out);
            }
            Msg::Refused(refusal) => self.on_refused(from, &refusal, out),
            Msg::LossAccepted { epoch } => self.on_loss_accepted(epoch),
            Msg::Farewell {
                epoch,
                handed_over,
                for_good,
            } => self.on_farewell(from, handed_over.then_some(epoch), for_good, out),
            Msg::NotKnown(_) => {
                out.push(refused(from, "a node knows all messages of this release"));
            }
        }
    }

    /// Moves the clock. Time in which this node itself did not run does not count as silence of the others.
    fn advance(&mut self, now: Millis) {
        if self.now == Millis(0) {
            self.joined = now;
        }
        let gap = now - self.now;
        if gap.0 > 2 * self.timings.heartbeat.0 {
            for health in self.health.values_mut() {
                health.heard = (health.heard + gap).min(now);
            }
            self.everybody.excuse(gap);
        }
        self.now = self.now.max(now);
    }

    fn tell_lease(&mut self, out: &mut Vec<Effect>) {
        // A node that is alone answers nobody, whatever its lease: a part may not have heard yet that its life is over, and
        // must not answer under the lease of the next life.
        let until = match self.view.members.len() {
            1 => Millis(0),
            _ if self.refusing.is_some() => Millis(0),
            _ => self.lease.leased_until(self.now),
        };
        if until != self.leased {
            self.leased = until;
            out.push(Effect::Lease { until });
        }
    }

    /// A pseudo-random number below `below` (splitmix64).
    fn roll(&mut self, below: u64) -> u64 {
        self.next_dice() % below.max(1)
    }

    fn next_dice(&mut self) -> u64 {
        self.dice = self.dice.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = self.dice;
        let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    fn beats_long(&self, heartbeats: u64) -> Millis {
        Millis(self.timings.heartbeat.0.saturating_mul(heartbeats))
    }
}

fn send(to: &NodeId, msg: Msg) -> Effect {
    Effect::Send {
        to: to.clone(),
        msg,
    }
}

fn refused(from: &NodeId, rule: &'static str) -> Effect {
    Effect::Refused {
        from: from.clone(),
        rule,
    }
}

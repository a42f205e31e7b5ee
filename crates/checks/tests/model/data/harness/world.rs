//! The state space: the configurations, states and actions of a cluster of real shards.
//!
//! Each of these reductions omits only behaviour that another path of the model also has:
//! - the last missing `Done` is the one that matters, so one action delivers all of them
//!   ([`Action::Complete`]);
//! - without passivation, a `HoldAck` arrives at once: its delay could only delay the receiver's
//!   own `Done`, which may be late anyway;
//! - in large configurations, a report arrives at once: it stays true until the next view, or until
//!   the barrier gives the home authority (`slow_reports` disables this);
//! - a forwarded request and its answer arrive at once if the receiver is in the same epoch,
//!   otherwise when it reaches that epoch;
//! - with passivation, an `OwnerIs` arrives once for each time that it is sent: each may send a
//!   request one node further, so unlimited duplicates would cause an endless forwarding loop;
//! - messages that can never again have an effect are dropped, so that equal futures are one state.

use std::collections::VecDeque;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::Msg;
use statekeeper_protocol::shard::{Input, Settings, Shard};
use statekeeper_protocol::types::ClusterId;
use statekeeper_protocol::view::View;

use super::content::{Content, Packet};
use super::frames::Frame;
use super::net::*;
use super::node::{Given, Node};
use crate::hashing::Shared;
use crate::trail::Trail;

/// One epoch number more than a run can reach, and one for the liveness closure.
pub const EPOCHS: usize = 9;

/// The operation of the liveness probe.
pub const PROBE: u8 = 7;

/// The same for a probe that only reads.
pub const READ_PROBE: u8 = 5;

/// The operation that crashes its node, in configurations that have one.
pub const POISON: u8 = 0;

/// One configuration.
#[derive(Clone, Hash, Debug)]
pub struct Cfg {
    pub backups: u32,
    pub init: Set,
    pub joiners: Set,
    pub clients: u8,
    /// Operations of each client.
    pub ops: u8,
    pub retries: u8,
    pub crashes: u8,
    pub evicts: u8,
    pub joins: u8,
    pub leaves: u8,
    /// How often an idle actor is passivated.
    pub passivations: u8,
    /// How often an owner begins a move. Completing a move uses up one of the `passivations`.
    pub moves: u8,
    /// The members that refuse copies, that are short of memory, and that are full. At first all
    /// nodes know that.
    pub refusing: Set,
    pub short: Set,
    pub full: Set,
    /// How often a node's belief about whether any member lacks memory changes.
    pub headroom_changes: u8,
    /// The last operation of the only client deletes the actor.
    pub deletes: bool,
    /// The first operation of the first client crashes the node that handles it. Only dead nodes
    /// are evicted. It needs `slow_actor`, whose queue holds it during an attempt.
    pub poison: bool,
    /// No more losses between two complete syncs than there are backups.
    pub constrained: bool,
    /// The operations of client 1 are reads.
    pub reads: bool,
    /// A node stops answering clients before a view without it is decided.
    pub lease: bool,
    /// The actor is slow, so several requests and versions are in flight.
    pub slow_actor: bool,
    /// Clients call an actor on their own node directly, bypassing the shard.
    pub direct: bool,
    /// A Put is sent only when the connection has capacity, with the state at that time.
    pub slow_puts: bool,
    /// Copies and their acknowledgements travel in frames, as between real nodes. Otherwise each is
    /// a separate message.
    pub framed: bool,
    /// How often a node times out a frame whose acknowledgement is late.
    pub frame_timeouts: u8,
    /// The reports of a key recovery are delayed, too.
    pub slow_reports: bool,
    /// Requests may go to any other member first, as if it had been the owner a moment ago.
    pub hints: bool,
    /// Replies are so short that keepers pass them on. Each is a message of its own, which may
    /// overtake its copy.
    pub short_replies: bool,
    /// The state counts as so large that repair offers it first. Not with `framed`.
    pub offers: bool,
    /// The nodes that do not host the actor type of the key.
    pub frontends: Set,
    /// The nodes that share a machine, and may be lost together. Each other node has its own
    /// machine. 0: no node reports its site.
    pub together: Set,
    /// Check the liveness closure in one of this many states; 0: never.
    pub live_every: u64,
    /// A rule of the shards that is broken on purpose.
    pub planted: Planted,
}

impl Cfg {
    /// Three members, two clients with one operation each, one crash and one eviction.
    pub const BASE: Self = Self {
        backups: 1,
        init: 0b111,
        joiners: 0,
        clients: 2,
        ops: 1,
        retries: 0,
        crashes: 1,
        evicts: 1,
        joins: 0,
        leaves: 0,
        passivations: 0,
        moves: 0,
        refusing: 0,
        short: 0,
        full: 0,
        headroom_changes: 0,
        deletes: false,
        poison: false,
        constrained: true,
        reads: false,
        lease: false,
        slow_actor: false,
        direct: false,
        slow_puts: false,
        framed: false,
        frame_timeouts: 0,
        slow_reports: true,
        hints: false,
        short_replies: false,
        offers: false,
        frontends: 0,
        together: 0,
        live_every: 64,
        planted: Planted::NONE,
    };

    /// The operations that do not change the state.
    pub fn read_ops(&self) -> Set {
        let of_client = (0..self.ops).filter(|_| self.reads);
        of_client.map(|i| bit(self.ops + i)).sum::<Set>() | bit(READ_PROBE)
    }

    pub fn lacks_memory(&self) -> bool {
        self.refusing | self.short | self.full != 0
    }

    /// The writes that were acknowledged to a client, or that a client has read.
    pub fn promised(&self, w: &World) -> Set {
        let reads = iter(w.acked & self.read_ops());
        let read = reads.fold(0, |all, op| all | w.seen[usize::from(op)].operations());
        w.acked & !self.read_ops() | read
    }

    /// The view of that epoch, as the node `n` gets it.
    pub fn view(&self, w: &World, n: u8, epoch: u8) -> View {
        let membership = w.views[usize::from(epoch)];
        let mut view = self.view_of(membership, epoch);
        if self.lacks_memory() && w.node(n).is_some_and(|node| node.epoch() == 0) {
            let vanished = iter(w.lost & !membership.members);
            view.set_vanished(vanished.map(|n| (id(n), None)).collect());
        }
        view
    }

    fn view_of(&self, membership: Membership, epoch: u8) -> View {
        membership.view(epoch, self.frontends, self.together, self.backups)
    }

    /// Whether a state contains all of these operations that it must contain. Once nothing is left
    /// of a deleted actor, all operations from before the deletion are gone.
    pub fn has_all(&self, w: &World, val: Val, ops: Set) -> bool {
        if self.is_anew(w, val) {
            let before = w.must[usize::from(DELETE)] | bit(DELETE);
            return val.contains(ops & !before);
        }
        val.contains(ops)
    }

    /// Whether this may be the state of an actor that was created after the deletion.
    pub fn is_anew(&self, w: &World, val: Val) -> bool {
        let is_sent = has(w.acked, DELETE) || w.sent[0] && w.current[0] == self.ops - 1;
        self.deletes && is_sent && val.operations() & w.must[usize::from(DELETE)] == 0
    }
}

/// The violations that were observed. A state with a flag is a counterexample.
pub mod flags {
    /// I1: two nodes answered writes in one epoch, and neither had passivated the actor before.
    pub const TWO_ACKERS: u8 = 1;
    /// I1': two nodes own the key in one epoch at one time.
    pub const TWO_OWNERS: u8 = 2;
    /// I2: an answer misses something that was acknowledged before.
    pub const LOST: u8 = 4;
    /// The shard itself reports a violated invariant.
    pub const BROKEN: u8 = 8;
    /// A home with authority learns of a record that it should have known.
    pub const SURPRISE: u8 = 16;
    /// The key is owned by a node that does not host its actor type.
    pub const NOT_A_HOST: u8 = 32;
    /// A call crashed a fourth node, or any while copies were missing.
    pub const POISON: u8 = 64;
    /// A write was answered that a keeper lacks.
    pub const UNKEPT: u8 = 128;
}

/// A state of the whole world.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct World {
    /// By epoch; number 0 is not used.
    pub views: [Membership; EPOCHS],
    pub last: u8,
    pub nodes: [Option<Shared<Node>>; NODES],
    /// Sorted. Message loss is modelled only by never delivering a packet.
    pub net: Vec<Packet>,
    /// By epoch: the nodes that have sent `Done`.
    pub done: [Set; EPOCHS],
    /// By epoch: the nodes whose `Done` also reported that they hold nothing from earlier views.
    pub clean: [Set; EPOCHS],
    pub current: [u8; 2],
    pub sent: [bool; 2],
    pub retries: u8,
    pub crashes: u8,
    pub evicts: u8,
    pub joins: u8,
    pub leaves: u8,
    pub passivations: u8,
    pub moves: u8,
    pub headroom_changes: u8,
    /// The nodes that believe that members lack memory.
    pub sees_pressure: Set,
    pub frame_timeouts: u8,
    /// How many nodes the poison operation has crashed.
    pub deaths: u8,
    pub acked: Set,
    /// By epoch: the node that answers writes, until it passivates the actor.
    pub acker: [Option<u8>; EPOCHS],
    /// Lost since the last complete sync.
    pub lost: Set,
    /// How many losses the cluster tolerates after the last complete sync.
    pub limit: u8,
    /// Identities that ever were members.
    pub used: Set,
    /// Per operation: what was acknowledged before it was first sent.
    pub must: [Set; 8],
    /// Per acknowledged operation: the state that its first answer was computed from.
    pub seen: [Val; 8],
    pub flags: u8,
    pub trail: Trail,
}

/// The actions of the model.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Action {
    Send {
        client: u8,
        node: u8,
        hint: Option<u8>,
    },
    Retry {
        client: u8,
        node: u8,
        hint: Option<u8>,
    },
    Deliver(Packet),
    /// Every missing `Done` of its epoch arrives at the node.
    Complete(u8),
    /// The actor handles its oldest queued request.
    Run(u8),
    /// The connection has capacity for the state.
    PutNow {
        from: u8,
        to: u8,
    },
    /// A frame times out, since its acknowledgement is late.
    TimeOut {
        from: u8,
        to: u8,
    },
    Install {
        node: u8,
        epoch: u8,
    },
    Crash(u8),
    Evict(u8),
    Admit(u8),
    Replace(u8, u8),
    Leave(u8),
    Exit(u8),
    /// The actor is passivated.
    Passivate(u8),
    Move {
        node: u8,
        to: u8,
    },
    /// Ticks pass until the node's move times out.
    Expire(u8),
    /// The node's belief about the memory of the members changes.
    Headroom(u8),
    DropSurplus(u8),
}

/// Something that happens to a node within one action.
#[derive(Hash)]
pub(super) enum Event {
    Input(Input),
    Call {
        op: u8,
        again: bool,
        hint: Option<u8>,
    },
    Run(Given),
    Message {
        from: u8,
        epoch: u8,
        msg: Msg,
    },
    Frame {
        from: u8,
        epoch: u8,
        frame: Frame,
    },
}

impl Cfg {
    /// The first state: a complete barrier, no data.
    pub fn first(&self) -> World {
        let mut views = [Membership::default(); EPOCHS];
        views[1] = Membership {
            members: self.init,
            leaving: 0,
        };
        let node = |n: u8| {
            let member = MEMBERS[usize::from(n)].clone();
            let view = if has(self.init, n) {
                self.view_of(views[1], 1)
            } else {
                View::alone(ClusterId(100 + u64::from(n)), member.clone())
            };
            let settings = Settings {
                index: n.into(),
                backups: self.backups as usize,
                waiting_max: 100,
                offered_from: self.offers.then_some(0),
                planted: self.planted,
                ..Settings::default()
            };
            Node::new(Shard::new(member.id, view, settings))
        };
        let mut w = World {
            views,
            last: 1,
            nodes: std::array::from_fn(|n| {
                has(self.init | self.joiners, n as u8).then(|| node(n as u8))
            }),
            net: Vec::new(),
            done: [0; EPOCHS],
            clean: [0; EPOCHS],
            current: [0; 2],
            sent: [false; 2],
            retries: self.retries,
            crashes: self.crashes,
            evicts: self.evicts,
            joins: self.joins,
            leaves: self.leaves,
            passivations: self.passivations,
            moves: self.moves,
            headroom_changes: self.headroom_changes,
            sees_pressure: 0,
            frame_timeouts: self.frame_timeouts,
            deaths: 0,
            acked: 0,
            acker: [None; EPOCHS],
            lost: 0,
            limit: self.backups.min(self.init.count_ones() - 1) as u8,
            used: self.init,
            must: [0; 8],
            seen: [Val::default(); 8],
            flags: 0,
            trail: Trail::default(),
        };
        if self.lacks_memory() {
            (0..NODES as u8).for_each(|n| self.set_headroom(&mut w, n, true));
        }
        self.finish(&mut w);
        w
    }
}

impl Packet {
    pub(super) fn arrival(self) -> Event {
        let Self { epoch, from, .. } = self;
        match self.content {
            Content::Frame(frame) => Event::Frame { from, epoch, frame },
            content => Event::Message {
                from,
                epoch,
                msg: content.msg(),
            },
        }
    }
}

impl World {
    /// The node, if it is alive.
    pub fn node(&self, n: u8) -> Option<&Node> {
        self.nodes[usize::from(n)].as_deref()
    }

    pub fn living(&self) -> impl Iterator<Item = (u8, &Node)> {
        (0..NODES as u8).filter_map(|n| self.node(n).map(|node| (n, node)))
    }

    pub(super) fn decide(&mut self, next: Membership) {
        self.last += 1;
        self.views[usize::from(self.last)] = next;
    }

    pub(super) fn send(&mut self, packet: Packet) {
        if let Err(at) = self.net.binary_search(&packet) {
            self.net.insert(at, packet);
        }
    }

    /// Removes from the network the packets that arrive at once, and those that never will.
    pub(super) fn take_direct(&mut self, events: &mut VecDeque<(u8, Event)>) {
        let nodes = &self.nodes;
        self.net.retain(|p| {
            let direct = matches!(
                p.content,
                Content::Forward { .. }
                    | Content::Reply { .. }
                    | Content::CachedReply { .. }
                    | Content::KeeperReply { .. }
                    | Content::Elsewhere { .. }
            );
            if !direct {
                return true;
            }
            let Some(to) = &nodes[usize::from(p.to)] else {
                return false;
            };
            if to.epoch() == p.epoch {
                events.push_back((p.to, p.arrival()));
            }
            to.epoch() < p.epoch
        });
    }
}

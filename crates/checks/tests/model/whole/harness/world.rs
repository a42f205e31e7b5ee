//! The model's state: nodes, connections, messages in flight, and the ledger of acknowledged
//! operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{self, Engine};
use statekeeper_protocol::membership::{self, Members, MembershipRecord, Timings};
use statekeeper_protocol::shard::Shard;
use statekeeper_protocol::types::{
    ActorKind, ClusterId, Epoch, Key, Member, Millis, NodeId, NodeName,
};
use statekeeper_protocol::view::View;

use crate::hashing::Shared;
use crate::trail::Trail;

/// A node, by its place in the alphabet.
pub type Place = usize;

/// How many places there are.
pub const PLACES: usize = 3;

/// Time passes in these steps.
pub const TICK: Millis = Millis(100);

/// The shortest timings that the rules allow, so that few ticks have to be explored.
pub const TIMINGS: Timings = Timings {
    heartbeat: TICK,
    lease: Millis(200),
    promise: Millis(200),
    suspicion: Millis(300),
    retry: TICK,
};

/// The invariants that the model checks.
pub mod checks {
    pub const I1: &str = "I1: at most one node answers writes in an epoch";
    pub const I2: &str = "I2: an acknowledged operation survives";
    pub const I3: &str = "I3: no operation is applied twice";
    pub const I4: &str = "I4: after quiet time every node serves";
    pub const V1: &str = "V1: no epoch has two views";
    pub const V2: &str = "V2: an evicted identity is in no later view";
    pub const V3: &str = "V3: whoever is known dead is no longer a member of this cluster";
    pub const L1: &str = "L1: a serving node is in every decided view";
    pub const UNBROKEN: &str = "the machines never find an invariant broken";
    pub const C1: &str = "C1: no two clusters serve";
}

/// What must happen in some run, so that a configuration is not vacuous.
pub mod goals {
    pub const ANSWERED: &str = "every request is answered";
    pub const RECOVERED: &str = "all is well after the last disturbance";
    pub const REJOINED: &str = "an evicted node comes back";
    pub const WITNESSED: &str = "the dead are evicted before their lease is over";
    pub const LOSS_REPORTED: &str = "a node reports a possible loss";
    pub const LEFT: &str = "a node leaves";
    pub const SPENT: &str = "all deviations happen in one run";
    pub const FAILED_OVER: &str = "a second node answers as the owner";
    pub const CACHED: &str = "the reply cache answers a retransmission";
    pub const OFFERED: &str = "a member asks for a copy that was offered";
    pub const ON_PROBATION: &str = "a request on probation reaches its actor";
}

/// The only key.
pub fn key() -> Key {
    static KEY: LazyLock<Key> = LazyLock::new(|| Key::new(ActorKind(1), "key"));
    KEY.clone()
}

pub fn member(place: Place, incarnation: u64) -> Member {
    let name = ["a@h", "b@h", "c@h"][place];
    Member::new(NodeId::new(name, incarnation), name)
}

pub fn place(id: &NodeId) -> Place {
    place_of(&id.name)
}

pub fn place_of(name: &NodeName) -> Place {
    usize::from(name.as_str().as_bytes()[0] - b'a')
}

/// A process.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node {
    pub members: Members,
    pub shard: Shard,
    /// The operation of each pending client request on this node, by token.
    pub asked: BTreeMap<u64, u8>,
}

impl Node {
    pub fn engine(&self) -> &Engine {
        self.shard.engine()
    }
}

/// A FIFO channel from one incarnation to another. Membership and shards have separate lanes.
/// Within a node, both ends are the same.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Lane {
    pub from: NodeId,
    pub to: NodeId,
    pub of_shards: bool,
}

/// A message or event in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Item {
    Up(Member),
    Down { refused: bool },
    Control(membership::Msg),
    Shard(ClusterId, Epoch, engine::Msg),
    Install(View),
    Reset(View),
    Leased,
    Progress(Epoch, bool),
}

/// The remaining deviations. Commands and requests come between ticks, the others at any time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Budget {
    pub requests: u8,
    /// A connection stalls for a tick.
    pub holds: u8,
    pub crashes: u8,
    /// A guardian witnesses a crash.
    pub death_notices: u8,
    pub restarts: u8,
    /// A node is partitioned from all others, for [`Cfg::partition_ticks`].
    pub partitions: u8,
    pub forgets: u8,
    pub leaves: u8,
    /// An idle actor is passivated.
    pub passivations: u8,
    /// Who connects to whom.
    pub connects: &'static [(Place, Place)],
}

/// One configuration.
#[derive(Clone, Copy, Debug)]
pub struct Cfg {
    /// How many nodes run initially, and whether they form one cluster or are each alone.
    pub nodes: usize,
    pub formed: bool,
    /// Whether every node has a list of all.
    pub listed: bool,
    /// Whether membership records survive a restart.
    pub files: bool,
    /// Whether nodes may crash between two ticks however few remain. Any resulting loss must be
    /// reported.
    pub reckless: bool,
    /// Whether the cluster must have recovered by the end.
    pub recovers: bool,
    /// Whether the state counts as so large that repair offers it first.
    pub offers: bool,
    pub budget: Budget,
    /// The length of a run, and the time allowed for recovery after the last disturbance.
    pub ticks: u8,
    pub recovery_ticks: u8,
    pub partition_ticks: u64,
    pub planted: Planted,
}

/// The ledger of decided views and acknowledged operations.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Ledger {
    pub decided: BTreeMap<(ClusterId, Epoch), Shared<View>>,
    pub ackers: BTreeMap<(ClusterId, Epoch), NodeId>,
    /// The clients' pending operations: the node of each, and the operations acknowledged before it
    /// was first sent.
    pub open: BTreeMap<u8, (Option<Place>, BTreeSet<u8>)>,
    pub acked: BTreeSet<u8>,
    pub violated: BTreeSet<&'static str>,
    /// More nodes were lost at once than the backups cover.
    pub too_many: bool,
    /// A node has reported a possible loss.
    pub loss_reported: bool,
    /// The time of the last crash.
    pub crashed: Option<Millis>,
    pub died: bool,
    pub rejoined: bool,
    pub left: bool,
}

/// A state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct World {
    pub now: Millis,
    pub ticks: u8,
    /// Whether only commands have happened since the last tick.
    pub fresh: bool,
    pub nodes: [Option<Arc<Node>>; PLACES],
    pub incarnations: [u64; PLACES],
    /// The membership record of each node.
    pub files: [Option<Shared<MembershipRecord>>; PLACES],
    /// Both directions of every connection.
    pub links: BTreeSet<(NodeId, NodeId)>,
    /// The items in flight, in the order in which they were sent.
    pub wire: Vec<(Lane, Item)>,
    /// The lanes that are stalled until the next tick.
    pub held: BTreeSet<Lane>,
    pub partition: Option<(Place, Millis)>,
    /// The crashed incarnation whose death no guardian has reported yet.
    pub unwitnessed: Option<NodeId>,
    pub budget: Budget,
    pub disturbed: u8,
    /// A node was lost, and not every copy is repaired yet.
    pub lossy: bool,
    pub next_op: u8,
    /// The `connect` commands issued so far, and those of them that wait for a connection.
    pub ordered: BTreeSet<(Place, Place)>,
    pub dialled: BTreeSet<(Place, Place)>,
    pub ledger: Ledger,
    pub trail: Trail,
}

impl World {
    pub fn node(&self, place: Place) -> Option<&Node> {
        self.nodes[place].as_deref()
    }

    pub fn living(&self) -> impl Iterator<Item = (Place, &Node)> {
        (0..PLACES).filter_map(|p| self.node(p).map(|n| (p, n)))
    }

    /// The node with exactly this incarnation, if it runs.
    pub fn running(&self, id: &NodeId) -> Option<&Node> {
        self.node(place(id)).filter(|n| n.members.me().id == *id)
    }

    pub fn is_partitioned(&self, place: Place) -> bool {
        self.partition
            .is_some_and(|(partition, _)| partition == place)
    }

    /// Whether every live node has the same view, a lease, and a complete barrier.
    pub fn is_well(&self) -> bool {
        let mut views = self.living().map(|(_, n)| n.members.view());
        let Some(view) = views.next() else {
            return false;
        };
        view.members.len() >= 2
            && view.ids().all(|id| self.running(id).is_some())
            && views.all(|other| other == view)
            && self.living().all(|(_, n)| {
                n.members.leased_until() > self.now
                    && n.engine().view() == view
                    && n.engine().is_complete()
            })
    }

    /// A state in one line, for a trace.
    pub fn line(&self) -> String {
        let node = |(_, n): (Place, &Node)| {
            let (view, engine) = (n.members.view(), n.engine());
            format!(
                "{} {}/{} {:?} own {:?} rec {:?}",
                n.members.me().id,
                view.epoch,
                engine.epoch(),
                view.ids().collect::<Vec<_>>(),
                engine.owned_state(&key()),
                engine.record(&key())
            )
        };
        let nodes: Vec<String> = self.living().map(node).collect();
        let next = self.wire.iter().find(|(lane, _)| !self.held.contains(lane));
        format!("{:>5} {}; next: {next:?}", self.now.0, nodes.join(", "))
    }
}

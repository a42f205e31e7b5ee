//! The membership state machine: holds the state of all rules, and lends each rule what it may
//! touch.
//!
//! Only this file and its submodules see the whole of [`Members`]. They call the rules in order,
//! and carry out their decisions: `inputs` dispatches each input, `views` runs a view change from
//! proposal to install, `incarnation` runs the lifecycle of an incarnation, `stores` drives
//! durability, and `report` and `needed_stores` answer the driver's queries.

use super::cluster_config::{EffectiveConfig, Timings};
use super::facts::Facts;
use super::interface::MembershipRecord;
use super::joining::admission::Admission;
use super::joining::bootstrap::{Bootstrap, BootstrapState};
use super::joining::discovery::Contacts;
use super::joining::foreign::{Clusters, ForeignPeers};
use super::joining::hello::Hellos;
use super::joining::join::JoinState;
use super::liveness::failure_detector::FailureDetector;
use super::liveness::heartbeat::{Heartbeat, Pinger};
use super::liveness::serving::Serving;
use super::operator::connect::Connects;
use super::operator::forget::Forgets;
use super::operator::leave::PendingLeave;
use super::operator::restore::PendingRestore;
use super::recovery::cold_start::{ColdStart, VisibleStores};
use super::recovery::loss::Losses;
use super::recovery::outages::Outages;
use super::recovery::step_out::StepOut;
use super::rng::Rng;
use super::views::desired_view::ViewPlanner;
use super::views::gossip::Outvoted;
use super::views::turn::ProposerTurn;
use super::views::vote::Vote;
use crate::defect::Planted;
use crate::durability::{Durability, StoreInfo};
use crate::lease::Lease;
use crate::types::{ClusterConfig, ClusterId, Member, Millis, OnPossibleLoss};
use crate::view::View;

mod incarnation;
mod inputs;
mod needed_stores;
mod report;
mod stores;
#[cfg(test)]
mod tests;
mod views;

/// One node's membership state machine. See the [module's documentation](super).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Members {
    facts: Facts,
    rng: Rng,

    health: FailureDetector,
    heartbeat: Heartbeat,
    lease: Lease,
    serving: Serving,

    planner: ViewPlanner,
    turn: ProposerTurn,
    vote: Vote,
    outvoted: Option<Outvoted>,
    /// Set while this node writes its last checkpoint after its eviction.
    evicted: Option<Evicted>,
    losses: Losses,
    outages: Outages,

    contacts: Contacts,
    hellos: Hellos,
    foreign_peers: ForeignPeers,
    bootstrap_state: BootstrapState,
    entry: JoinState,
    admission: Admission,

    connects: Connects,
    forgets: Forgets,
    restore_mode: PendingRestore,
    leave: Option<PendingLeave>,
    disks: Durability,
    restore: ColdStart,
    step_out: StepOut,
    /// Whether an incarnation of this process has installed a view with other nodes.
    has_been_member: bool,
    /// Whether this node has sent its farewell. It handles no input after that.
    stopped: bool,
}

/// An evicted node that keeps its in-memory state until that is on disk. If the node was only
/// paused, it may have the only copy of its last changes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Evicted {
    /// The view without this node.
    view: View,
    checkpoint: u64,
    until: Millis,
}

impl Members {
    /// Creates a node in a view of its own. `cluster` is the id of the cluster that it may
    /// bootstrap. `seed` must differ between nodes: the backoff of proposals and all random numbers
    /// of this node depend on it.
    pub fn new(
        mut me: Member,
        cluster: ClusterId,
        timings: Timings,
        backups: usize,
        seed: u64,
    ) -> Self {
        me.cluster_config = ClusterConfig {
            lease: timings.lease,
            promise: timings.promise,
            backups: backups as u64,
            ..me.cluster_config
        };
        Self::alone(Facts::new(me, cluster, timings), seed)
    }

    /// Sets what this node knows at startup, from its configuration and the membership record of
    /// its previous process.
    #[must_use]
    pub fn with_memory(mut self, memory: &MembershipRecord) -> Self {
        self.contacts.recall(self.facts.now, memory);
        self
    }

    /// Gives this node a store. Call it after [`with_memory`](Self::with_memory): the store
    /// identifies the cluster if the membership record does not.
    #[must_use]
    pub fn with_store(mut self, store: StoreInfo) -> Self {
        let facts = &mut self.facts;
        (facts.me.store, facts.me.knows_outages) = (Some(store.id), true);
        facts.view = View::alone(facts.view.cluster, facts.me.clone());
        self.contacts.recall_manifest(facts.now, store.manifest());
        self.disks = Durability::new(Some(store), facts.planted);
        self.update_has_records();
        self
    }

    /// Sets the timeout for a missing store when the other stores have all the data.
    #[must_use]
    pub fn with_store_timeout(mut self, timeout: Millis) -> Self {
        self.restore.limits_mut().store_timeout = Some(timeout);
        self
    }

    /// Sets the timeout after which this node abandons missing stores although they are needed. By
    /// default only an operator abandons them.
    #[must_use]
    pub fn with_abandon_after(mut self, limit: Millis) -> Self {
        self.restore.limits_mut().abandon_after = Some(limit);
        self
    }

    /// Sets what this node does after a possible loss. The default is to continue.
    #[must_use]
    pub fn with_on_possible_loss(mut self, on_possible_loss: OnPossibleLoss) -> Self {
        let facts = &mut self.facts;
        facts.me.cluster_config.on_possible_loss = on_possible_loss;
        facts.config = EffectiveConfig::new(facts.config.started(), facts.me.cluster_config);
        facts.view = View::alone(facts.view.cluster, facts.me.clone());
        self
    }

    /// Sets how many nodes bootstrap a cluster, including this one, whatever their names. With 0,
    /// bootstrap needs all listed nodes.
    #[must_use]
    pub fn with_begin(mut self, begin_with: usize) -> Self {
        self.bootstrap_state.set_begin_with(begin_with);
        self
    }

    /// Sets how long this node remembers unreachable nodes.
    #[must_use]
    pub fn with_absence(mut self, absence: Millis) -> Self {
        self.contacts.set_absence(absence);
        self
    }

    /// Plants a defect. Only builds with debug assertions have defects.
    #[doc(hidden)]
    pub fn plant(&mut self, planted: impl Into<Planted>) {
        self.facts.planted = planted.into();
        self.vote.plant(self.facts.planted);
        self.lease.plant(self.facts.planted);
        self.disks.plant(self.facts.planted);
    }

    /// A new incarnation that knows no other node.
    fn alone(facts: Facts, seed: u64) -> Self {
        let mut lease = Lease::new(facts.me.id.clone());
        lease.install(Millis(0), &facts.view);
        lease.plant(facts.planted);
        Self {
            rng: Rng::new(seed),
            health: FailureDetector::new(&facts),
            heartbeat: Heartbeat::default(),
            lease,
            serving: Serving::default(),
            planner: ViewPlanner::default(),
            turn: ProposerTurn::default(),
            vote: Vote::new(&facts),
            outvoted: None,
            evicted: None,
            losses: Losses::default(),
            outages: Outages::default(),
            contacts: Contacts::default(),
            hellos: Hellos::default(),
            foreign_peers: ForeignPeers::default(),
            bootstrap_state: BootstrapState::new(0),
            entry: JoinState::default(),
            admission: Admission::default(),
            connects: Connects::default(),
            forgets: Forgets::default(),
            restore_mode: PendingRestore::default(),
            leave: None,
            disks: Durability::new(None, facts.planted),
            restore: ColdStart::default(),
            step_out: StepOut::default(),
            has_been_member: false,
            stopped: false,
            facts,
        }
    }

    fn pinger(&mut self) -> Pinger<'_> {
        Pinger {
            heartbeat: &mut self.heartbeat,
            lease: &mut self.lease,
            facts: &self.facts,
            health: &self.health,
            disks: &mut self.disks,
        }
    }

    fn stores(&self) -> VisibleStores<'_> {
        VisibleStores {
            facts: &self.facts,
            contacts: &self.contacts,
            hellos: &self.hellos,
            own: self.disks.store(),
        }
    }

    fn clusters(&self) -> Clusters<'_> {
        Clusters {
            facts: &self.facts,
            contacts: &self.contacts,
            hellos: &self.hellos,
            connects: self.connects.waiting(),
        }
    }

    fn bootstrap(&self) -> Bootstrap<'_> {
        Bootstrap {
            state: &self.bootstrap_state,
            facts: &self.facts,
            contacts: &self.contacts,
            hellos: &self.hellos,
            clusters: self.clusters(),
        }
    }

    fn refuses_loss(&self) -> bool {
        self.losses.refusing().is_some()
    }
}

//! The parameters of a run: everything that its seed decides before it begins.

use statekeeper_protocol::dedup::DEDUP_WINDOW_LEN;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::stub::OFFLOAD_BYTES_MIN;
use statekeeper_protocol::types::Millis;

use super::network::{Conditions, Place};
use statekeeper_harness::rng::Rng;

/// The range of clock rates (drift), in thousandths. The lease tolerates any two rates that differ
/// by less than a quarter of the slower one, since a promise is a quarter longer than a lease.
const RATE_MIN: u64 = 900;
const RATE_MAX: u64 = 1_110;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub planted: Planted,
    pub backups: usize,
    /// How many nodes there are at first.
    pub nodes: usize,
    /// How many of them are on the seed list that every node has.
    pub listed: usize,
    /// Whether the membership records outlive their processes.
    pub keeps_files: bool,
    pub clients: usize,
    pub keys: usize,
    /// Further keys, each with its own client, which repeatedly writes, reads, deletes and reads
    /// it.
    pub mortals: usize,
    /// The minimum retention of a tombstone, in ticks. If 0, only faults bring the views that drop
    /// it.
    pub tombstone_ticks: u64,
    /// The percentage of requests without a client id. The nodes that forward them give them an id.
    pub anonymous: u64,
    /// The mean time between two operations of a client.
    pub client_pace: u64,
    /// For how long faults are injected.
    pub safety_ms: u64,
    pub fault_pace: u64,
    /// Never more faults at once than the backups must survive.
    pub gentle: bool,
    pub conditions: Conditions,
    /// How often a witness reports the death of a process, in percent.
    pub witnessed: u64,
    /// The longest delay of an actor, in milliseconds, and how often an actor is killed, in
    /// percent.
    pub actor_delay_max: u64,
    pub actor_ends: u64,
    /// How many slots a shard sweeps at once after an install, and the longest delay until it
    /// continues.
    pub swept_at_once: usize,
    pub repair_delay_max: u64,
    /// The chance per tick that an eligible actor is passivated, in percent.
    pub passivations: u64,
    /// How often an actor begins to move at a tick, in percent.
    pub moves: u64,
    /// Whether members run out of memory.
    pub has_budgets: bool,
    /// Whether each clock has its own rate. Otherwise all clocks are exact.
    drifts: bool,
    /// The size of the dedup window.
    pub dedup_len: usize,
    /// What nodes do when more of them vanished than the backups cover.
    pub on_possible_loss: OnPossibleLoss,
    /// The percentage of faults that are pauses, before the usual random choice of a fault.
    pub pauses: u64,
    /// Whether clients give ids to reads as well, so that each read makes a version.
    pub reads_have_ids: bool,
    /// The percentage of operations whose handler casts to or calls another actor, and the
    /// percentage of the others whose handler sets a timer.
    pub casts: u64,
    pub timers: u64,
    /// Whether each node watches one key.
    pub has_watchers: bool,
    /// Whether an operator exports all the time.
    pub has_exports: bool,
    /// From this state size in bytes, a keeper gets only a patch.
    pub large_from: usize,
    /// Whether every second node hosts no actor types, and forwards all requests.
    pub has_frontends: bool,
    /// Whether the cluster bootstraps with a number of nodes, instead of waiting for names.
    pub by_number: bool,
    /// For how long nodes remember others that cannot be reached.
    pub absence: Millis,
    /// Whether several nodes share a machine, and may be lost with it.
    pub shares_machines: bool,
    /// Whether the nodes have stores.
    pub has_disks: bool,
    /// The chance per tick that a shard offloads records, in percent. If it is above 0, all states
    /// are large.
    pub offloads: u64,
    /// For how long the nodes wait for one missing store if they have all data.
    pub store_timeout: Millis,
    /// After how long the nodes abandon stores that are needed.
    pub abandon_after: Option<Millis>,
    /// Whether the actors and clients are those of [`workflows`](super::workflows), and the nodes
    /// have the shipped limits.
    pub has_workflows: bool,
    /// In those runs: the percentage of calls with a client id, and how many events an actor keeps.
    pub calls_with_ids: u64,
    pub events_kept: Option<u64>,
    /// In those runs: whether the clients fill the memory budgets.
    pub fills_memory: bool,
    /// In those runs: whether some callers wait for later replies.
    pub has_later_replies: bool,
}

/// How many machines there are where nodes share them.
const MACHINES: Place = 3;

impl Plan {
    /// Most runs are short and small; some are long, with many nodes.
    pub fn new(rng: &mut Rng, planted: Planted) -> Self {
        let large = rng.percent(30);
        let backups = if rng.percent(15) { 2 } else { 1 };
        let (nodes_max, safety_ms) = if large {
            (7, rng.between(8_000, 25_000))
        } else {
            (4, rng.between(3_000, 8_000))
        };
        let conditions = if rng.percent(30) {
            Conditions::lossy(rng)
        } else {
            Conditions::RELIABLE
        };
        let nodes = rng.between(3, nodes_max + 1) as usize;
        let listed = if rng.percent(70) { nodes } else { 1 };
        let mut plan = Self {
            planted,
            backups,
            nodes,
            listed,
            keeps_files: listed < nodes || rng.percent(50),
            clients: rng.between(2, 7) as usize,
            keys: rng.between(1, 13) as usize,
            mortals: 0,
            tombstone_ticks: 0,
            anonymous: 8,
            client_pace: rng.between(20, 400),
            safety_ms,
            fault_pace: rng
                .pick(&[200, 400, 1_000, 2_500, 5_000])
                .unwrap_or_default(),
            gentle: rng.percent(60),
            conditions,
            witnessed: rng.pick(&[0, 50, 90]).unwrap_or_default(),
            actor_delay_max: rng.pick(&[1, 3, 20, 200]).unwrap_or_default(),
            actor_ends: rng.pick(&[0, 0, 1, 5]).unwrap_or_default(),
            swept_at_once: rng.pick(&[1, 3, 1_000]).unwrap_or_default(),
            repair_delay_max: rng.pick(&[1, 5, 30]).unwrap_or_default(),
            passivations: 0,
            moves: 0,
            has_budgets: false,
            drifts: rng.percent(50),
            dedup_len: DEDUP_WINDOW_LEN,
            on_possible_loss: OnPossibleLoss::Continue,
            pauses: 0,
            reads_have_ids: false,
            casts: 0,
            timers: 0,
            has_watchers: false,
            has_exports: false,
            large_from: usize::MAX,
            has_frontends: false,
            by_number: false,
            absence: Millis(600_000),
            shares_machines: false,
            has_disks: false,
            offloads: 0,
            store_timeout: Millis(60_000),
            abandon_after: None,
            has_workflows: false,
            calls_with_ids: 0,
            events_kept: None,
            fills_memory: false,
            has_later_replies: false,
        };
        // No RNG here: another draw would change the runs of all seeds.
        plan.shares_machines = plan.clients == 3;
        plan.by_number = plan.clients == 4;
        if plan.clients == 5 {
            plan.absence = Millis(3_000);
        }
        if rng.percent(20) {
            plan.dedup_len = 2;
        }
        plan
    }

    /// Whether clients retry, with their own ids. Otherwise only nodes retry, as in some of the
    /// runs with a small dedup window.
    pub fn clients_retry(&self) -> bool {
        self.dedup_len == DEDUP_WINDOW_LEN || self.keys.is_multiple_of(2)
    }

    /// Whether an actor handles the requests of all clients long before one of them times out.
    pub fn has_quick_actors(&self) -> bool {
        self.actor_delay_max <= 20
    }

    /// How many bytes each state has beyond its content.
    pub fn padding(&self) -> usize {
        if self.offloads > 0 {
            OFFLOAD_BYTES_MIN
        } else {
            0
        }
    }

    /// The machine of the node at that place.
    pub fn machine(&self, place: Place) -> Place {
        match self.shares_machines {
            true => place % MACHINES,
            false => place,
        }
    }

    /// The rate of one node's clock.
    pub fn rate(&self, rng: &mut Rng) -> u64 {
        if !self.drifts {
            return 1_000;
        }
        let rates = [RATE_MIN, RATE_MAX, rng.between(RATE_MIN, RATE_MAX + 1)];
        rng.pick(&rates).unwrap_or_default()
    }
}

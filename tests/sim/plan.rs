//! What kind of run a seed is: everything that is decided before it begins.

use statekeeper::protocol::defect::Planted;
use statekeeper::protocol::members::OnPossibleLoss;
use statekeeper::protocol::ring::RING_LEN;
use statekeeper::protocol::types::Millis;

use super::network::{Place, Weather};
use crate::support::dice::Dice;

/// Clocks run at these rates, in thousandths. The lease stands any two whose rates differ by less than a quarter of the
/// slower one, since a promise is a quarter longer than a lease.
const RATE_MIN: u64 = 900;
const RATE_MAX: u64 = 1_110;

/// The kind of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub planted: Planted,
    pub backups: usize,
    /// How many nodes there are at first.
    pub nodes: usize,
    /// How many of them are on the list that every node has.
    pub listed: usize,
    /// Whether what nodes write down outlives their processes.
    pub keeps_files: bool,
    pub clients: usize,
    pub keys: usize,
    /// Further keys, each with a client of its own, which writes to it, reads it, deletes it and reads it, again and again.
    pub mortals: usize,
    /// For how many ticks the record of a deleted server stays at least; if 0, nothing but faults brings the views that end it.
    pub blanks_for: u64,
    /// How often a client gives a request no id, in percent: then nodes that forward it do.
    pub anonymous: u64,
    /// The mean time between two operations of a client.
    pub client_pace: u64,
    /// For how long faults happen.
    pub safety_ms: u64,
    pub fault_pace: u64,
    /// Never more faults at once than the backups must survive.
    pub gentle: bool,
    pub weather: Weather,
    /// How often a witness tells of the end of a process, in percent.
    pub witnessed: u64,
    /// How slow servers are at worst, in milliseconds, and how often one of them ends, in percent.
    pub server_delay_max: u64,
    pub server_ends: u64,
    /// How many places a part looks at at once after an install, and how much later, at worst, it goes on.
    pub swept_at_once: usize,
    pub heal_delay_max: u64,
    /// How often a server that may go to rest does so at a tick, in percent.
    pub rests: u64,
    /// How often an actor begins to move at a tick, in percent.
    pub moves: u64,
    /// Whether members run out of memory.
    pub has_budgets: bool,
    /// All clocks are right, or each has a rate of its own.
    drifts: bool,
    /// How many replies a server remembers.
    pub ring_len: usize,
    /// What nodes do when more of them vanished than the backups survive.
    pub on_possible_loss: OnPossibleLoss,
    /// In how many percent of the faults a process is paused, whatever else the dice say.
    pub naps: u64,
    /// Whether clients give ids to reads as well, so that each read makes a version.
    pub reads_have_ids: bool,
    /// In how many percent of the operations the handler casts to another server or calls it, and in how many of the others it sets a timer.
    pub casts: u64,
    pub timers: u64,
    /// Whether each node waits for the changes of one key.
    pub has_watchers: bool,
    /// Whether an operator exports all the time.
    pub has_exports: bool,
    /// Of a state with so many bytes, only what has changed goes to a keeper.
    pub large_from: usize,
    /// Whether every other node hosts no server types, and passes all requests on.
    pub has_frontends: bool,
    /// Whether a number of nodes begins a cluster, and nobody waits for names.
    pub by_number: bool,
    /// For how long nodes remember others that cannot be reached.
    pub absence: Millis,
    /// Whether several nodes share a machine, and may be lost with it.
    pub shares_machines: bool,
    /// Whether the nodes have folders.
    pub has_disks: bool,
    /// For how long the nodes wait for one store if they have everything.
    pub store_timeout: Millis,
    /// After how long they give up stores that are needed.
    pub give_up_after: Option<Millis>,
}

/// How many machines there are where nodes share them.
const MACHINES: Place = 3;

impl Plan {
    /// Most runs are short and small; some are long, with many nodes.
    pub fn new(dice: &mut Dice, planted: Planted) -> Self {
        let large = dice.percent(30);
        let backups = if dice.percent(15) { 2 } else { 1 };
        let (nodes_max, safety_ms) = if large {
            (7, dice.between(8_000, 25_000))
        } else {
            (4, dice.between(3_000, 8_000))
        };
        let weather = if dice.percent(30) {
            Weather::stormy(dice)
        } else {
            Weather::CALM
        };
        let nodes = dice.between(3, nodes_max + 1) as usize;
        let listed = if dice.percent(70) { nodes } else { 1 };
        let mut plan = Self {
            planted,
            backups,
            nodes,
            listed,
            keeps_files: listed < nodes || dice.percent(50),
            clients: dice.between(2, 7) as usize,
            keys: dice.between(1, 13) as usize,
            mortals: 0,
            blanks_for: 0,
            anonymous: 8,
            client_pace: dice.between(20, 400),
            safety_ms,
            fault_pace: dice
                .pick(&[200, 400, 1_000, 2_500, 5_000])
                .unwrap_or_default(),
            gentle: dice.percent(60),
            weather,
            witnessed: dice.pick(&[0, 50, 90]).unwrap_or_default(),
            server_delay_max: dice.pick(&[1, 3, 20, 200]).unwrap_or_default(),
            server_ends: dice.pick(&[0, 0, 1, 5]).unwrap_or_default(),
            swept_at_once: dice.pick(&[1, 3, 1_000]).unwrap_or_default(),
            heal_delay_max: dice.pick(&[1, 5, 30]).unwrap_or_default(),
            rests: 0,
            moves: 0,
            has_budgets: false,
            drifts: dice.percent(50),
            ring_len: RING_LEN,
            on_possible_loss: OnPossibleLoss::Continue,
            naps: 0,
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
            store_timeout: Millis(60_000),
            give_up_after: None,
        };
        // No dice: a further throw would deal other runs to all seeds.
        plan.shares_machines = plan.clients == 3;
        plan.by_number = plan.clients == 4;
        if plan.clients == 5 {
            plan.absence = Millis(3_000);
        }
        if dice.percent(20) {
            plan.ring_len = 2;
        }
        plan
    }

    /// Whether clients ask again, under ids of their own. Else only nodes do: in some of the runs where servers forget replies early.
    pub fn clients_retry(&self) -> bool {
        self.ring_len == RING_LEN || self.keys.is_multiple_of(2)
    }

    /// Whether a server handles the requests of all clients long before one of them gives up.
    pub fn has_quick_servers(&self) -> bool {
        self.server_delay_max <= 20
    }

    /// The machine of the node at that place.
    pub fn machine(&self, place: Place) -> Place {
        match self.shares_machines {
            true => place % MACHINES,
            false => place,
        }
    }

    /// The rate of one node's clock.
    pub fn rate(&self, dice: &mut Dice) -> u64 {
        if !self.drifts {
            return 1_000;
        }
        let rates = [RATE_MIN, RATE_MAX, dice.between(RATE_MIN, RATE_MAX + 1)];
        dice.pick(&rates).unwrap_or_default()
    }
}

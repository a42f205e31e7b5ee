//! Memory admission control: turns the memory use of each member into limits on what the cluster
//! may still store.
//!
//! ```text
//!   % of budget  70 %            80 %                   87 %                     95 %
//!   ──────────────┼───────────────┼──────────────────────┼────────────────────────┼──▶
//!            passivation  states do not grow  no new copies after a failover  nothing grows
//! ```
//!
//! A member counts as having reached a watermark slightly early, since credits never use up all
//! headroom.
//!
//! A member with a disk begins to offload records when it comes under pressure, and from then on
//! keeps its memory at 40 %. What it could offload does not make it full.
//!
//! Rule: **Admission control** (memory).
//!
//! The owner refuses a write before committing it, so a refused write reaches no keeper. For that
//! the owner must know how much headroom the keepers have. Each member reports its [`Usage`] in its
//! pings, and each report grants a credit for growth, as in credit-based flow control. The credits
//! of all members add up to half of the headroom, since reports arrive late. A member sets no limit
//! until its first report.
//!
//! A write that frees at least what it adds draws on the *reserve*: the headroom between 80 % and
//! 87 %, and beyond that a little of what is left. The freed bytes may be on other members, and
//! become free some steps later. So a full cluster still delivers its sends, ends its jobs, and
//! archives and drops its events.
//!
//! A keeper holds the whole record of an active actor, where it had only a stub. So the report of a
//! member with stubs also limits the active actors of its peers. If such a member cannot offload,
//! a changed record stays in its memory. The first write of an activation then counts as growth.
//!
//! Each report also grants a credit for activations, which the homes spend: see
//! `engine/queues/activations.rs`.
//!
//! [`MemoryLedger`] owns the credits. `engine/epoch/headroom.rs` describes what a shard does about
//! a full member.

use serde::{Deserialize, Serialize};

use super::SHARDS;
use super::codec::is_default;
use super::engine::{ActivationCredit, Headroom, WorkClass};
use super::placement::{Placement, mix};
use super::stub::OFFLOAD_BYTES_MIN;
use super::types::{Key, NodeId};
use super::view::View;

/// Watermark: a node that has come under pressure offloads records down to this percentage. At
/// the end of an outage it reads its store beside its memory, so twice as much must fit.
pub const OFFLOAD: u64 = 40;

/// Watermark: above this percentage, a node that has offloaded records has its peers pause their
/// repair. So the copies displace no active actor. Before its first stub, [`PASSIVATE`] applies.
const PAUSE_REPAIR: u64 = 55;

/// Repair and activations go on above their watermarks while the node is about to free less than
/// this percentage, since a wait would not help.
const BACKLOG_MIN: u64 = 5;

/// Watermark: above this percentage of its budget, a node passivates actors.
pub const PASSIVATE: u64 = 70;

/// Watermarks: activations may take a member to these percentages, without and with its active
/// actors. So they leave headroom for growth.
const ACTIVATE: (u64, u64) = (75, 85);

/// Background work leaves this last percentage of that headroom to clients, so that they do not
/// wait behind it for a slow disk. It still gets this fraction of their credit.
const CLIENTS_ONLY: u64 = 3;
const BACKGROUND_SHARE_MIN: u64 = 8;

/// The calls of handlers may take a member further by this percentage.
const NESTED_RESERVE: u64 = 5;

/// Watermark: above this percentage, not counting the active actors, no state may grow.
pub const GROW: u64 = 80;

/// Watermark: above this percentage, not counting the active actors, a node accepts no copy of a
/// key that is new to it.
const COPY: u64 = 87;

/// The hard limit: above this percentage, nothing may grow. The remainder covers what the allocator
/// and the kernel take between two samples.
const HARD: u64 = 95;

/// Active actors may always take this percentage, so that a full node still serves.
const ACTIVE_MIN: u64 = 3;

/// With less headroom than this percentage, a member counts as full.
const HEADROOM_MIN: u64 = 1;

/// The reserve is at least this fraction of the headroom below [`HARD`]. Fragmentation can take a
/// member beyond [`COPY`], and only the writes that free memory bring it back.
const LAST_RESERVE_SHARE: u64 = 8;

/// Hysteresis: a node that has refused copies accepts them again when this percentage is free. So
/// it does not flap with each buffer.
const RESUME: u64 = 3;

/// While memory is short, the repeated wake-ups of a shard activate this fraction of the budget in
/// a tick. For a node, that is a hundredth in a second.
const WAKE_UP_SHARE: u64 = 4_000;

/// The reads under way for clients take about this fraction of the budget, and the background
/// loads half as much.
const LOADS_SHARE: u64 = 32;

/// Repair has a credit of its own, of the same size as that of background activations. Writers can
/// keep that at zero, so a shard gets at least this fraction of the budget in a tick. For a node,
/// that is a hundredth in a second.
const REPAIR_SHARE_MIN: u64 = 4_000;

/// How many keys of a member are sampled to estimate who would take over from it.
const SAMPLES: u64 = 128;

/// The memory of one member at one moment, in bytes.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Usage {
    /// The sequence number of the sample. Each sample grants one credit.
    pub sample: u64,
    /// The memory limit of the process.
    pub budget: u64,
    /// The resident memory (RSS) of the process, including the free memory of its allocator.
    pub resident: u64,
    /// The resident memory without what the allocator will reuse: see [`Gauge`].
    pub used: u64,
    /// The memory that passivation would free.
    pub active: u64,
    /// The memory of the records, owned or copied.
    pub stored: u64,
    /// The margin for a view change, and for the dedup windows of later reads.
    pub margin: u64,
    /// The portion of the margin that only growth must leave free. Only the member itself needs
    /// it.
    #[serde(skip)]
    pub for_growth: u64,
    /// Whether the member refuses copies of keys that are new to it.
    pub refuses_copies: bool,
    /// Whether the member wants the cluster to keep headroom for a failover.
    pub reserves_for_failover: bool,
    /// The portion of `stored` that the member could offload. None if it cannot offload now.
    #[serde(default, skip_serializing_if = "is_default")]
    pub offloadable: Option<u64>,
    /// The bytes of the snapshots that it has offloaded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub offloaded: u64,
}

impl Usage {
    /// The memory that passivation cannot free.
    pub fn fixed(&self) -> u64 {
        let fixed = self.used.saturating_sub(self.active);
        fixed.saturating_add(self.margin)
    }

    /// The memory that neither passivation nor offloading can free.
    pub fn pinned(&self) -> u64 {
        self.fixed().saturating_sub(self.offloadable.unwrap_or(0))
    }

    /// How many bytes the member should offload now.
    pub fn to_offload(&self) -> u64 {
        let excess = self
            .fixed()
            .saturating_add(self.active)
            .saturating_sub(self.watermark(OFFLOAD));
        let is_short = self.offloaded > 0 || self.is_under_pressure();
        self.offloadable
            .filter(|_| is_short)
            .map_or(0, |it| it.min(excess))
    }

    /// That percentage of the budget, in bytes.
    pub fn watermark(&self, percent: u64) -> u64 {
        self.budget / 100 * percent
    }

    /// The memory limit of the active actors.
    pub fn active_max(&self) -> u64 {
        let headroom = self.watermark(PASSIVATE).saturating_sub(self.fixed());
        headroom.max(self.active_min())
    }

    /// The memory that active actors may always take. Near the hard limit, idle ones must not keep
    /// offloaded ones from being loaded.
    fn active_min(&self) -> u64 {
        let left = (self.offloaded > 0).then(|| {
            self.watermark(HARD)
                .saturating_sub(self.used.saturating_sub(self.active))
        });
        self.watermark(ACTIVE_MIN).min(left.unwrap_or(u64::MAX) / 4)
    }

    /// Whether the member is under memory pressure: it passivates actors to save memory, or is
    /// about to.
    pub fn is_under_pressure(&self) -> bool {
        self.fixed().saturating_add(self.active) >= self.watermark(PASSIVATE - ACTIVE_MIN)
    }

    /// Whether the member refuses the growth of states because of its own memory.
    pub fn is_full(&self) -> bool {
        let headroom = self.watermark(GROW).saturating_sub(self.pinned());
        let hard = self
            .hard_headroom()
            .saturating_add(self.offloadable.unwrap_or(0));
        headroom.min(hard) < self.watermark(HEADROOM_MIN)
    }

    /// How many more bytes the process may take for any purpose. An allocator may fail to reuse its
    /// free memory, so that memory counts as used here.
    pub fn hard_headroom(&self) -> u64 {
        self.watermark(HARD).saturating_sub(self.resident)
    }

    /// How many more bytes the copies of new keys may take.
    fn copy_headroom(&self) -> u64 {
        let margin = self.margin - self.for_growth;
        Self { margin, ..*self }.headroom(COPY)
    }

    /// How many more bytes repair may bring before it waits for offloading. None if the member
    /// cannot offload.
    fn repair_headroom(&self) -> Option<u64> {
        let percent = if self.offloaded > 0 {
            PAUSE_REPAIR
        } else {
            PASSIVATE
        };
        Some(
            self.headroom(percent).max(
                self.watermark(BACKLOG_MIN)
                    .saturating_sub(self.offloadable?),
            ),
        )
    }

    /// How many more bytes activations may take, if the watermarks are higher by `reserve` points.
    fn activation_headroom(&self, reserve: u64) -> u64 {
        let total = self.fixed().saturating_add(self.active);
        let with_active = self.watermark(ACTIVATE.1 + reserve).saturating_sub(total);
        let mut least = self
            .watermark(BACKLOG_MIN + reserve)
            .saturating_sub(self.offloadable.unwrap_or(0))
            .saturating_sub(self.active.saturating_sub(self.active_max()));
        if self.offloaded > 0 {
            // A loaded record may stay in memory.
            least = least.min(self.watermark(HARD).saturating_sub(self.used) / 4);
        }
        self.headroom(ACTIVATE.0 + reserve)
            .min(with_active)
            .max(least)
    }

    /// How many more bytes fit below that percentage.
    fn headroom(&self, percent: u64) -> u64 {
        let headroom = self.watermark(percent).saturating_sub(self.fixed());
        headroom.min(self.hard_headroom())
    }
}

/// Estimates how much of the resident memory of a process is in use.
///
/// An allocator may keep freed memory instead of returning it. The resident size then stays high
/// after deletes, and a node that relied on it alone would refuse writes for ever. So the bytes
/// that the node has freed count as reusable, until the resident size falls or the node allocates
/// them again. All other memory, such as the application's own, counts in full.
///
/// A buffer that comes and goes first counts as used, and its return to the kernel then counts as
/// that of reusable memory. These errors add up, until [`Gauge::correct`] removes them. The gauge
/// does not see the application take reusable memory, so the hard limit counts the resident size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gauge {
    resident: u64,
    counted: u64,
    reusable: u64,
}

impl Gauge {
    /// Takes the resident size and the bytes that the node accounts for itself. Returns the bytes
    /// in use.
    pub fn sample(&mut self, resident: u64, counted: u64) -> u64 {
        let freed = self.counted.saturating_sub(counted);
        let unexplained =
            (self.reusable + resident + self.counted).saturating_sub(self.resident + counted);
        let reusable = unexplained.min(self.reusable + freed);
        *self = Self {
            resident,
            counted,
            reusable: reusable.min(resident.saturating_sub(counted)),
        };
        resident - self.reusable
    }

    /// Takes a measurement: the allocator has at least so many free bytes that are resident.
    pub fn correct(&mut self, reusable: u64) {
        self.reusable = self.reusable.max(reusable);
    }
}

/// The effect of a write on the memory of the cluster, in bytes for each copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteCost {
    /// The bytes that it adds to the record of its actor.
    pub adds: u64,
    /// The bytes that it frees, or lets later steps free.
    pub frees: u64,
}

/// Why a write is not admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoHeadroom {
    /// A member that would store the write is full.
    Full,
    /// There is headroom, but the credit is spent until the next report.
    NoCredit,
}

/// The memory use and the credits of all members, as seen by one node.
#[derive(Clone, Debug, Default)]
pub struct MemoryLedger {
    placement: Placement,
    backups: usize,
    own: Account,
    peers: Vec<(NodeId, Account)>,
    /// During a failover in a cluster that reserves headroom for one: this node's share of the
    /// headroom that the failover leaves. The reports do not yet include the missing copies.
    spare: Option<u64>,
    /// Empty unless some members share a machine or a zone. For each member that may be lost: how
    /// many of [`SAMPLES`] of its records each member would take over. This node is indexed after
    /// the peers.
    heirs: Vec<Vec<u64>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    /// None until the first report.
    usage: Option<Usage>,
    /// By how many bytes the writes of this node may still grow the member's memory.
    credit: u64,
    /// The portion of the credit that large growth by background work leaves to clients.
    for_clients: u64,
    /// The credit of the writes that draw on the reserve. None if the reserve is used up.
    reserve_credit: Option<u64>,
    /// Whether the member is full, or the cluster must not grow.
    is_full: bool,
    /// The limit that the member's replicas set for the active actors of this node. None if the
    /// member has no stubs.
    active_max: Option<u64>,
}

impl MemoryLedger {
    /// Keeps the accounts of the active members of `view`.
    pub fn install(&mut self, me: &NodeId, view: &View) {
        let has_shrunk = self.peers.iter().any(|(id, _)| !view.is_active(id));
        if has_shrunk && self.reserves_for_failover() && self.spare.is_none() {
            let headrooms = self
                .reports()
                .map(|(at, it)| self.failover_headroom(at, &it));
            self.spare = headrooms
                .min()
                .map(|headroom| headroom / self.peers.len() as u64);
        }
        let before = std::mem::take(&mut self.peers);
        let account = |id: &NodeId| before.iter().find(|(it, _)| it == id).map(|(_, it)| *it);
        let peers = view.active().filter(|id| *id != me);
        self.peers = peers
            .map(|id| (id.clone(), account(id).unwrap_or_default()))
            .collect();
        (self.placement, self.backups) =
            (Placement::of(view), view.cluster_config.backups as usize);
        self.heirs = match self.placement.is_uneven() {
            true => self.sample_heirs(me, view),
            false => Vec::new(),
        };
    }

    /// Records that all copies are in place.
    pub fn on_synced(&mut self) {
        self.spare = None;
    }

    /// Records a sample of this node, and decides its [`Usage::refuses_copies`].
    pub fn sample(&mut self, mut usage: Usage) {
        let before = self.own();
        let needed = if before.refuses_copies {
            RESUME
        } else {
            HEADROOM_MIN
        };
        usage.refuses_copies = usage.copy_headroom() < usage.watermark(needed);
        usage.sample = before.sample + 1;
        self.own.usage = Some(usage);
        self.own = self.renewed(usage);
    }

    /// Records the report of a peer.
    pub fn on_report(&mut self, from: &NodeId, usage: Usage) {
        let is_new = |account: &Account| account.usage.is_none_or(|it| it.sample < usage.sample);
        let mut peers = self.peers.iter();
        // The first pings of a node may come before its first sample.
        if let Some(at) = peers.position(|(id, account)| id == from && is_new(account))
            && usage.sample > 0
        {
            self.peers[at].1.usage = Some(usage);
            self.peers[at].1 = self.renewed(usage);
            debug_assert!(
                self.peers[at].1.credit
                    <= usage.hard_headroom() / 2 / (self.peers.len() as u64 + 1),
                "the credits of all members take at most half of the headroom"
            );
        }
    }

    /// Spends credit for a write, on this node and on each member that will store its state. The
    /// last write may overdraw a credit, so that a large state is admitted too.
    ///
    /// # Errors
    /// The write must be refused. No credit was spent.
    pub fn admit_write(
        &mut self,
        key: &Key,
        cost: WriteCost,
        class: WorkClass,
    ) -> Result<(), NoHeadroom> {
        let grows = cost.adds > cost.frees;
        let holders = self.placement.first(key.hash(), self.backups + 1);
        let peers = self
            .peers
            .iter_mut()
            .filter(|(id, _)| holders.contains(&id));
        let accounts = peers.map(|(_, account)| account).chain([&mut self.own]);
        let accounts: smallvec::SmallVec<_, 4> = accounts.filter(|it| it.usage.is_some()).collect();
        // The refusal of a few bytes would waste an activation, or drop a cast.
        let yields = grows && class.is_background() && cost.adds >= OFFLOAD_BYTES_MIN as u64;
        let usable = |account: &Account| match yields {
            true => account.credit.saturating_sub(account.for_clients),
            false => account.credit,
        };
        let credit = |account: &Account| match grows {
            true => (!account.is_full).then(|| usable(account)),
            false => account.reserve_credit,
        };
        if grows && self.spare == Some(0) || accounts.iter().any(|it| credit(it).is_none()) {
            return Err(NoHeadroom::Full);
        }
        if accounts.iter().any(|it| credit(it) == Some(0)) {
            return Err(NoHeadroom::NoCredit);
        }
        let spend = |credit: u64| credit.saturating_sub(cost.adds);
        for account in accounts {
            debug_assert!(
                account.credit <= account.reserve_credit.unwrap_or(0),
                "a write that frees memory has at least the credit of one that grows"
            );
            account.credit -= cost.adds.min(usable(account));
            account.reserve_credit = account
                .reserve_credit
                .map(|credit| spend(credit).max(account.credit));
        }
        self.spare = self.spare.map(|it| if grows { spend(it) } else { it });
        Ok(())
    }

    /// The latest sample of this node.
    pub fn own(&self) -> Usage {
        self.own.usage.unwrap_or_default()
    }

    /// The peers that have reported, with their latest reports.
    pub fn peers(&self) -> impl Iterator<Item = (&NodeId, Usage)> {
        let peers = self.peers.iter();
        peers.filter_map(|(id, account)| Some((id, account.usage?)))
    }

    /// The memory that this node would need, without active actors, after the loss of the member
    /// from which it would take over most.
    pub fn after_failover(&self) -> u64 {
        self.needs_after_failover(self.peers.len(), &self.own())
    }

    /// How many more bytes this node would offload after the loss of the member from which it would
    /// take over most.
    pub fn offloaded_after_failover(&self) -> u64 {
        self.takeover(self.peers.len(), &self.own(), |lost| lost.offloaded)
    }

    /// Whether this node would be full after the loss of a member.
    pub fn lacks_failover_headroom(&self) -> bool {
        self.would_be_full(self.peers.len(), &self.own())
    }

    /// Whether any member wants the cluster to keep headroom for a failover.
    pub fn reserves_for_failover(&self) -> bool {
        self.usages().any(|it| it.reserves_for_failover)
    }

    /// Whether a member is near the hard limit, at which not even a dedup window may grow.
    pub fn is_exhausted(&self) -> bool {
        self.usages()
            .any(|it| it.hard_headroom() < it.watermark(HEADROOM_MIN))
    }

    /// Whether a member has stubs, but cannot offload their next versions.
    pub fn has_offloading_stopped(&self) -> bool {
        self.usages()
            .any(|it| it.offloaded > 0 && it.offloadable.is_none())
    }

    /// The memory limit of this node's active actors, so that they and their replicas fit.
    pub fn active_max(&self) -> u64 {
        let of_peers = self.peers.iter().filter_map(|(_, it)| it.active_max);
        of_peers.fold(self.own().active_max(), u64::min)
    }

    /// The limits for each shard of the node `me` until the next sample.
    pub fn headroom(&self, me: &NodeId) -> Headroom {
        let all = || {
            self.peers
                .iter()
                .map(|(id, it)| (id, it))
                .chain([(me, &self.own)])
        };
        let those = |is_it: fn(&Account, &Usage) -> bool| {
            let those = all().filter(|(_, it)| it.usage.is_some_and(|usage| is_it(it, &usage)));
            those.map(|(id, _)| id.clone()).collect()
        };
        // Half, since a copy also occupies a buffer.
        let share = |headroom: u64| usize::try_from(headroom / 2).unwrap_or(usize::MAX) / SHARDS;
        let pressed = self
            .own
            .usage
            .filter(|own| own.is_under_pressure() || own.offloaded > 0);
        let credit = |(member, account): (&NodeId, &Account)| {
            Some(self.activation_credit(member, &account.usage?, member == me))
        };
        let refetching = self
            .own
            .usage
            .filter(|own| own.fixed() < own.watermark(PASSIVATE));
        Headroom {
            short: those(|_, usage| usage.is_under_pressure()),
            full: those(|account, _| account.is_full),
            refusing: those(|_, usage| usage.refuses_copies),
            for_copies: self.own.usage.map(|own| share(own.copy_headroom())),
            for_updates: self.own.usage.map(|own| share(own.hard_headroom())),
            for_repair: self
                .own
                .usage
                .and_then(|own| own.repair_headroom())
                .map(share),
            for_wanted_copies: self.own.usage.map(|own| {
                let credit = self.activation_credit(me, &own, true).background_bytes as u64;
                credit.max(own.budget / REPAIR_SHARE_MIN) as usize
            }),
            // The two caches and the pending patches may each take half of that.
            for_caches: self.own.usage.map(|own| share(own.hard_headroom()) / 2),
            for_wake_ups: pressed.map(|own| (own.budget / WAKE_UP_SHARE) as usize),
            for_loads: self.own.usage.map(|own| share(own.budget / LOADS_SHARE)),
            for_refetches: refetching.map_or(0, |own| share(own.budget / LOADS_SHARE)),
            credits: all().filter_map(credit).collect(),
            ..Headroom::default()
        }
    }

    /// The credit that a member's report grants each local shard. Between two pings, the member's
    /// own homes get a third of its headroom, in two samples. Its peers share another third.
    fn activation_credit(&self, member: &NodeId, usage: &Usage, is_own: bool) -> ActivationCredit {
        let shares = 3 * SHARDS * if is_own { 2 } else { self.peers.len() };
        let share = |bytes: u64| (bytes / shares as u64) as i64;
        let headroom = usage.activation_headroom(0);
        let above_share = headroom.saturating_sub(usage.watermark(CLIENTS_ONLY));
        let for_background = above_share
            .saturating_mul(2)
            .clamp(headroom / BACKGROUND_SHARE_MIN, headroom);
        ActivationCredit {
            member: member.clone(),
            background_bytes: share(for_background / 2),
            sample: usage.sample,
            bytes: share(headroom / 2),
            reserve_bytes: share(usage.activation_headroom(NESTED_RESERVE) - headroom),
            has_stubs: usage.offloaded > 0,
        }
    }

    /// The account of a member that has just reported.
    fn renewed(&self, usage: Usage) -> Account {
        debug_assert!(usage.sample > 0, "only a sample grants a credit");
        let (mut headroom, mut is_full) = (usage.headroom(GROW), usage.is_full());
        if self.reserves_for_failover() {
            for (at, member) in self.reports() {
                headroom = headroom.min(self.failover_headroom(at, &member));
                is_full |= self.would_be_full(at, &member);
            }
        }
        let share = |headroom: u64| headroom / 2 / (self.peers.len() as u64 + 1);
        let reserve = usage
            .headroom(COPY)
            .max(usage.hard_headroom() / LAST_RESERVE_SHARE);
        // Background work also waits for the disk before clients have to.
        let backlog = usage.to_offload().min(usage.watermark(BACKLOG_MIN));
        Account {
            usage: Some(usage),
            credit: share(headroom),
            for_clients: share(backlog.max(headroom / 4)),
            reserve_credit: (reserve > 0).then(|| share(reserve)),
            is_full,
            active_max: (usage.offloaded > 0).then(|| self.active_max_for(&usage)),
        }
    }

    /// The memory of active actors with which the replicas on `keeper` move halfway to the start of
    /// memory pressure. If each owner activates one more actor, a keeper gets `backups` replicas.
    fn active_max_for(&self, keeper: &Usage) -> u64 {
        let share = |bytes: u64| bytes / 2 / self.backups.max(1) as u64;
        (self.own().active + share(keeper.watermark(PASSIVATE - ACTIVE_MIN)))
            .saturating_sub(share(keeper.pinned()))
            .max(keeper.active_min())
    }

    /// The memory that the member at position `at` needs after the worst-case loss of another
    /// member. An allocator rounds each size up by at most an eighth.
    fn needs_after_failover(&self, at: usize, member: &Usage) -> u64 {
        // The lost member's records stay in memory, unless this one can offload them.
        let share = self.takeover(at, member, |lost| match member.offloadable {
            Some(_) => lost.stored.saturating_sub(lost.offloadable.unwrap_or(0)),
            None => lost.stored.saturating_add(lost.offloaded),
        });
        member
            .pinned()
            .saturating_add(share)
            .saturating_add(share / 8)
    }

    /// The most of another member's `bytes` that the member at position `at` would take over. The
    /// survivors share the lost records evenly, unless they already have all, or zones decide.
    fn takeover(&self, at: usize, member: &Usage, bytes: impl Fn(Usage) -> u64) -> u64 {
        debug_assert!(
            self.heirs.is_empty() || self.heirs.len() == self.peers.len() + 1,
            "the heirs belong to the installed view"
        );
        let survivors = self.peers.len();
        let share = |(lost, usage): (usize, Usage)| match self.heirs.get(lost) {
            Some(heirs) => bytes(usage) / SAMPLES * heirs[at],
            None if survivors > self.backups => bytes(usage) / survivors as u64,
            None => 0,
        };
        let others = self.reports().filter(|(other, _)| *other != at);
        // Until another member has reported, assume that it stores as much as this one.
        let assumed = || share((usize::MAX, *member));
        others.map(share).max().unwrap_or_else(assumed)
    }

    fn failover_headroom(&self, at: usize, member: &Usage) -> u64 {
        member
            .watermark(GROW)
            .saturating_sub(self.needs_after_failover(at, member))
    }

    fn would_be_full(&self, at: usize, member: &Usage) -> bool {
        self.peers.len() > self.backups
            && self.failover_headroom(at, member) < member.watermark(HEADROOM_MIN)
    }

    /// For each member, places a sample of its keys without it, and counts who takes them over.
    fn sample_heirs(&self, me: &NodeId, view: &View) -> Vec<Vec<u64>> {
        let ids: Vec<&NodeId> = self.peers.iter().map(|(id, _)| id).chain([me]).collect();
        let (copies, tries) = (self.backups + 1, 8 * SAMPLES * ids.len() as u64);
        let of_lost = |lost: &&NodeId| {
            let mut ranking = view.ranking();
            ranking.members.retain(|(id, _)| id != *lost);
            let (after, mut heirs) = (Placement::of_ranking(&ranking), vec![0; ids.len()]);
            let keys = (0..tries).map(|it| (mix(it), self.placement.first(mix(it), copies)));
            for (hash, before) in keys
                .filter(|(_, it)| it.contains(lost))
                .take(SAMPLES as usize)
            {
                let after = after.first(hash, copies);
                for (count, id) in heirs.iter_mut().zip(&ids) {
                    *count += u64::from(after.contains(id) && !before.contains(id));
                }
            }
            heirs
        };
        ids.iter().map(of_lost).collect()
    }

    /// The reports, each with the position of its member.
    fn reports(&self) -> impl Iterator<Item = (usize, Usage)> {
        let accounts = self.peers.iter().map(|(_, it)| it).chain([&self.own]);
        accounts
            .enumerate()
            .filter_map(|(at, it)| Some((at, it.usage?)))
    }

    fn usages(&self) -> impl Iterator<Item = Usage> {
        self.reports().map(|(_, usage)| usage)
    }
}

#[cfg(test)]
mod tests {
    //! Tests the credits for growth, the failover estimate, and the gauge.

    use super::*;
    use crate::site::Site;
    use crate::types::{ActorKind, ClusterId, Member};

    const BUDGET: u64 = 1_000_000;

    impl MemoryLedger {
        /// Admits a write that only grows a state.
        fn admit(&mut self, key: &Key, adds: u64) -> Result<(), NoHeadroom> {
            self.admit_write(key, WriteCost { adds, frees: 0 }, WorkClass::Client)
        }
    }

    fn id(number: usize) -> NodeId {
        NodeId::new(format!("n{number}@h"), 1)
    }

    /// A member that stores this many bytes, and uses no other memory.
    fn usage(stored: u64) -> Usage {
        Usage {
            sample: 1,
            budget: BUDGET,
            resident: stored,
            used: stored,
            stored,
            ..Usage::default()
        }
    }

    fn view(members: usize) -> View {
        View {
            members: (0..members).map(|it| Member::new(id(it), "")).collect(),
            ..View::alone(ClusterId(1), Member::new(id(0), ""))
        }
    }

    /// The ledger of the first of these members.
    fn ledger(usages: &[Usage]) -> MemoryLedger {
        let mut ledger = MemoryLedger::default();
        ledger.install(&id(0), &view(usages.len()));
        for (number, usage) in usages.iter().enumerate().skip(1) {
            ledger.on_report(&id(number), *usage);
        }
        ledger.sample(usages[0]);
        ledger
    }

    /// A key that has a record on `member`, or has none, as `is_there` selects.
    fn key(ledger: &MemoryLedger, member: usize, is_there: bool) -> Key {
        let mut keys = (0..).map(|it: u32| Key::new(ActorKind(1), it.to_string()));
        let is_it = |key: &Key| ledger.placement.is_top(key, 1, &id(member)) == is_there;
        keys.find(is_it).expect("there are many keys")
    }

    #[test]
    fn a_full_member_refuses_only_the_keys_that_it_would_store() {
        let mut ledger = ledger(&[usage(0), usage(0), usage(800_000)]);
        assert_eq!(
            ledger.admit(&key(&ledger, 2, true), 1),
            Err(NoHeadroom::Full)
        );
        assert_eq!(ledger.admit(&key(&ledger, 2, false), 1), Ok(()));
        assert_eq!(ledger.headroom(&id(0)).full, [id(2)]);
    }

    #[test]
    fn a_write_that_frees_what_it_adds_draws_on_a_bounded_reserve() {
        let cost = |adds, frees| WriteCost { adds, frees };
        let mut full = ledger(&[usage(810_000); 3]);
        let key = key(&full, 1, true);
        assert_eq!(
            full.admit_write(&key, cost(2, 1), WorkClass::Client),
            Err(NoHeadroom::Full)
        );
        // Half of the reserve, shared by three members.
        assert_eq!(
            full.admit_write(&key, cost(9_999, 9_999), WorkClass::Client),
            Ok(())
        );
        assert_eq!(
            full.admit_write(&key, cost(1, 1), WorkClass::Client),
            Ok(())
        );
        assert_eq!(
            full.admit_write(&key, cost(1, 1), WorkClass::Client),
            Err(NoHeadroom::NoCredit)
        );
        let mut beyond = ledger(&[usage(902_000); 3]);
        assert_eq!(
            beyond.admit_write(&key, cost(1_000, 1_000), WorkClass::Client),
            Ok(())
        );
        assert_eq!(
            beyond.admit_write(&key, cost(1, 9), WorkClass::Client),
            Err(NoHeadroom::NoCredit)
        );
        let mut exhausted = ledger(&[usage(950_000); 3]);
        assert_eq!(
            exhausted.admit_write(&key, cost(1, 9), WorkClass::Client),
            Err(NoHeadroom::Full)
        );
    }

    #[test]
    fn a_report_gives_one_credit_however_often_it_is_heard() {
        let mut ledger = ledger(&[usage(0), usage(200_000), usage(0)]);
        let key = key(&ledger, 1, true);
        // Half of the headroom, shared by three members.
        assert_eq!(ledger.admit(&key, 99_999), Ok(()));
        assert_eq!(
            ledger.admit(&key, 5_000),
            Ok(()),
            "the last write overdraws"
        );
        ledger.on_report(&id(1), usage(200_000));
        assert_eq!(ledger.admit(&key, 1), Err(NoHeadroom::NoCredit));
        let sample = 2;
        ledger.on_report(
            &id(1),
            Usage {
                sample,
                ..usage(304_999)
            },
        );
        assert_eq!(ledger.admit(&key, 1), Ok(()));
    }

    #[test]
    fn a_member_that_reports_nothing_sets_no_limit() {
        let mut ledger = ledger(&[usage(0), Usage::default()]);
        assert_eq!(ledger.admit(&key(&ledger, 1, true), 10), Ok(()));
        assert_eq!(ledger.peers().count(), 0);
    }

    #[test]
    fn active_actors_make_way_for_states() {
        let crowded = Usage {
            active: 400_000,
            ..usage(850_000)
        };
        assert!(crowded.is_under_pressure() && !crowded.is_full());
        assert_eq!(crowded.active_max(), 250_000);
        assert_eq!(
            usage(900_000).active_max(),
            30_000,
            "a full node still serves"
        );
    }

    #[test]
    fn growth_in_the_background_leaves_credit_to_clients() {
        let mut ledger = ledger(&[usage(0), usage(0)]);
        let key = Key::new(ActorKind(1), "k");
        let cost = WriteCost {
            adds: 1_000_000,
            frees: 0,
        };
        let classes = [
            WorkClass::Background,
            WorkClass::Background,
            WorkClass::Client,
        ];
        let admitted = classes.map(|class| ledger.admit_write(&key, cost, class));
        assert_eq!(admitted, [Ok(()), Err(NoHeadroom::NoCredit), Ok(())]);
    }

    #[test]
    fn a_keeper_with_stubs_limits_the_active_actors_of_an_owner() {
        let active_max = |stored, offloaded, offloadable| {
            let owner = Usage {
                active: 100_000,
                ..usage(200_000)
            };
            let keeper = Usage {
                sample: 2,
                offloaded,
                offloadable,
                ..usage(stored)
            };
            let mut ledger = ledger(&[owner, usage(0)]);
            ledger.on_report(&id(1), keeper);
            ledger.active_max()
        };
        assert_eq!(active_max(750_000, 0, None), 600_000, "its own limit");
        assert_eq!(active_max(750_000, 1, Some(200_000)), 160_000);
        assert_eq!(active_max(750_000, 1, None), 60_000);
        assert_eq!(active_max(830_000, 1, None), 30_000, "it still serves");
        assert_eq!(active_max(910_000, 1, None), 10_000, "near the hard limit");
    }

    #[test]
    fn the_alarm_for_a_failover_comes_long_before_the_refusal_unless_a_member_reserves() {
        let (fits, crowded) = (usage(500_000), usage(520_000));
        assert_eq!(ledger(&[fits; 3]).after_failover(), 781_250);
        assert!(!ledger(&[fits; 3]).lacks_failover_headroom());
        let mut lenient = ledger(&[crowded; 3]);
        let key = key(&lenient, 0, true);
        assert!(lenient.lacks_failover_headroom());
        assert_eq!(lenient.admit(&key, 1), Ok(()));
        let reserving = Usage {
            reserves_for_failover: true,
            ..crowded
        };
        assert_eq!(
            ledger(&[crowded, crowded, reserving]).admit(&key, 1),
            Err(NoHeadroom::Full)
        );
    }

    #[test]
    fn growth_during_a_failover_does_not_take_the_headroom_that_was_reserved_for_it() {
        let reserving = Usage {
            reserves_for_failover: true,
            ..usage(500_000)
        };
        let mut ledger = ledger(&[reserving; 3]);
        ledger.install(&id(0), &view(2));
        ledger.on_report(
            &id(1),
            Usage {
                sample: 2,
                ..reserving
            },
        );
        ledger.sample(reserving);
        let key = key(&ledger, 0, true);
        assert_eq!(
            [ledger.admit(&key, 10_000), ledger.admit(&key, 1)],
            [Ok(()), Err(NoHeadroom::Full)]
        );
        ledger.on_synced();
        assert_eq!(ledger.admit(&key, 1), Ok(()));
    }

    #[test]
    fn more_members_share_a_loss_and_two_have_everything_already() {
        let each = usage(640_000);
        assert_eq!(ledger(&[each; 9]).after_failover(), 730_000);
        assert_eq!(ledger(&[each; 2]).after_failover(), 640_000);
    }

    #[test]
    fn with_two_zones_the_other_node_of_a_zone_takes_over_alone() {
        let (each, mut zoned) = (usage(384_000), view(4));
        for (number, member) in zoned.members.iter_mut().enumerate() {
            member.site = Some(Site::of(&number.to_string(), &(number / 2).to_string()));
        }
        let mut ledger = ledger(&[each; 4]);
        assert_eq!(ledger.after_failover(), 384_000 + 144_000);
        ledger.install(&id(0), &zoned);
        assert_eq!(ledger.after_failover(), 384_000 + 432_000);
        assert!(ledger.lacks_failover_headroom());
    }

    #[test]
    fn a_node_that_has_refused_copies_waits_for_real_headroom() {
        let mut ledger = ledger(&[usage(0)]);
        let refuses = [850_000, 865_000, 850_000, 835_000].map(|stored| {
            ledger.sample(usage(stored));
            ledger.own().refuses_copies
        });
        assert_eq!(refuses, [false, true, true, false]);
    }

    #[test]
    fn no_report_of_a_peer_overflows_a_sum() {
        let most = u64::MAX;
        let absurd = Usage {
            offloadable: Some(1),
            offloaded: most,
            sample: most,
            budget: most,
            resident: most,
            used: most,
            active: 1,
            stored: most,
            margin: most,
            for_growth: 0,
            refuses_copies: true,
            reserves_for_failover: true,
        };
        let ledger = ledger(&[usage(0), absurd, absurd]);
        assert!(ledger.headroom(&id(0)).full.contains(&id(1)) && ledger.is_exhausted());
    }

    #[test]
    fn freed_memory_counts_as_free_until_it_is_returned_or_taken_again() {
        let mut gauge = Gauge::default();
        assert_eq!(gauge.sample(900, 800), 900);
        assert_eq!(gauge.sample(900, 300), 400, "the allocator keeps it");
        assert_eq!(gauge.sample(900, 500), 600, "and reuses it");
        assert_eq!(
            gauge.sample(950, 500),
            650,
            "the application's own memory counts"
        );
        assert_eq!(gauge.sample(650, 500), 650, "the allocator returns it");
        assert_eq!(gauge.sample(750, 600), 750);
    }

    #[test]
    fn a_measurement_removes_the_error_that_buffers_leave_in_the_gauge() {
        let mut gauge = Gauge::default();
        gauge.sample(900, 800);
        assert_eq!(gauge.sample(900, 300), 400);
        for _ in 0..10 {
            gauge.sample(920, 300);
            gauge.sample(900, 300);
        }
        assert_eq!(gauge.sample(900, 300), 600);
        gauge.correct(500);
        assert_eq!(gauge.sample(900, 300), 400);
        gauge.correct(0);
        assert_eq!(gauge.sample(900, 300), 400, "it is only a lower bound");
        gauge.correct(800);
        assert_eq!(gauge.sample(900, 300), 300, "the records stay in use");
    }

    #[test]
    fn free_memory_that_the_allocator_fails_to_reuse_still_meets_the_hard_limit() {
        let fragmented = Usage {
            resident: 949_000,
            ..usage(100_000)
        };
        assert!(fragmented.is_full());
    }
}

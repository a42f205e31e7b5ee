//! Admits each activation by the memory that it will take on its owner and its keepers. Every
//! activation begins with a claim at the home of its key, and the home knows the size of the
//! record, also from a stub. So one rule covers calls, casts, timers, sends, jobs, streams,
//! imports, migrations and moves.
//!
//! ```text
//!   claim ──▶ credit on each member? ── yes ──▶ admitted ──▶ key recovery, load, grant
//!                │ no        ▲
//!                ▼           │ the next report of a member
//!              waits, in order
//! ```
//!
//! Rule: **Activation credit** (memory).
//!
//! - *To other nodes, the wait is a slow network.* The home only delays its answer to a claim, and
//!   a claim is retransmitted. So no invariant about ownership depends on this rule.
//! - *Each report of a member grants a credit once:* see `memory.rs`. The last activation may
//!   overdraw it, so that a large record is admitted too. Later credits pay that debt.
//! - *Clients and background work each have a credit,* so neither starves the other. Clients also
//!   use that of the background, while no such work waits.
//! - *Nothing holds memory while it waits for more.* The only wait comes before the load, and a
//!   keeper accepts what was admitted (`headroom.rs`). So each activation can end, be passivated
//!   and be offloaded, which brings new credit. The exception is a handler that calls another
//!   actor. That call may use a reserve, and is refused after a short wait.
//! - *Once clients time out, the newest claims go first* (adaptive LIFO). Otherwise all credit
//!   would go to calls that have just been cancelled.
//! - *Stored work waits where it is stored.* Only a few timers and wake-ups are queued here.
//!
//! [`Activations`] owns the balances, the queue and the admitted keys. It reads the context.

use std::collections::BTreeMap;

use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::headroom::ActivationCredit;
use crate::engine::request::WorkClass;
use crate::stub::OFFLOAD_BYTES_MIN;
use crate::types::{Key, NodeId};

/// The memory of an active actor without its state, at most.
const ACTOR_BYTES: usize = 11 * 1024;

/// The most keys that wait for background work. Clients may add as many. Further claims are
/// dropped, and their senders retransmit them.
const WAITING_MAX: usize = 4_096;

/// The most keys that wait for each kind of [`StoredWork`].
const STORED_MAX: usize = 32;

/// A key stops waiting if nobody has claimed it for so many ticks.
const UNCLAIMED_TICKS: u64 = 30;

/// Its clients count as gone after so many ticks, since they would have claimed it again.
/// Background work repeats its claims less often.
const ABANDONED_TICKS: u64 = 6;

/// For how many ticks the call of a handler waits.
const NESTED_TICKS: u64 = 10;

/// An admission expires after so many ticks, unless its record is being loaded.
const ADMITTED_TICKS: u64 = 20;

/// The indices of a member's balances.
const CLIENTS: usize = 0;
const BACKGROUND: usize = 1;
const RESERVE: usize = 2;

/// The activations of the keys whose home this shard is.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Activations {
    balances: Vec<Balance>,
    /// The keys of `waiting`, oldest first.
    queue: Vec<Key>,
    waiting: BTreeMap<Key, WaitingKey>,
    /// How many keys wait for each kind of [`StoredWork`].
    stored: [usize; 2],
    /// The last tick at which background work has waited.
    background_at: Option<u64>,
    /// The admitted keys that are not granted yet.
    admitted: BTreeMap<Key, AdmittedKey>,
    /// The costs that no passivation has given back.
    refundable: i64,
}

/// The plan for one activation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Activation {
    /// The bytes that it takes on each member.
    costs: Vec<(NodeId, i64)>,
    /// Whether the first host gets the key, whoever claims it.
    is_on_first_host: bool,
}

/// The source of a claim for an activation.
#[derive(Clone, Copy)]
pub(crate) enum Claimant<'a> {
    /// The requests that wait at the home.
    Home,
    /// A member, with the `passivations` of its claim.
    Peer(&'a NodeId, u64),
    /// The work that the home is about to begin.
    Stored(StoredWork),
}

/// Work that a home finds in its records.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum StoredWork {
    Timer,
    WakeUp,
}

/// How far the background work of a home is behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WorkLag {
    /// Whether such work has lately waited for memory.
    pub lacks_memory: bool,
    /// By how many milliseconds the next timer that waits is late.
    pub timers_ms: u64,
    /// For how many ticks the current walk of wake-ups has waited.
    pub wake_up_ticks: u64,
}

/// A key, and the members that have claimed it, each with the `passivations` of its claim.
pub(crate) type ClaimedKey = (Key, BTreeMap<NodeId, u64>);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Balance {
    credit: ActivationCredit,
    /// The remaining credit of clients, of background work, and of the reserve. A debt is negative.
    bytes: [i64; 3],
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct WaitingKey {
    activation: Activation,
    /// The most urgent class of its claims, and since which tick it has that class.
    class: (WorkClass, u64),
    claimed_at: u64,
    claims: BTreeMap<NodeId, u64>,
    stored: Option<StoredWork>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct AdmittedKey {
    activation: Activation,
    class: WorkClass,
    tick: u64,
}

impl Activation {
    /// The activation on `owner` of a record with so many `bytes`. `is_resident`: whether they are
    /// in the memory of the home. Any other holder with stubs may have only a stub.
    pub(crate) fn new(
        cx: &StepContext,
        key: &Key,
        (bytes, is_resident): (usize, bool),
        (owner, is_on_first_host): (&NodeId, bool),
    ) -> Self {
        let holders = Vec::from_iter(cx.layout.top(key));
        // A keeper that has just joined has neither the record nor any stub.
        let may_be_new = !cx.barrier.is_complete() && cx.headroom.has_stubs();
        let cost = |credit: &ActivationCredit| {
            let member = &credit.member;
            let may_lack = may_be_new || credit.has_stubs;
            let of_record = match holders.contains(&member) {
                true if member == cx.layout.me() => usize::from(!is_resident) * bytes,
                true => usize::from(may_lack && bytes >= OFFLOAD_BYTES_MIN) * bytes,
                // Such an owner keeps two copies after the passivation, until the disks have them.
                false => usize::from(member == owner) * 2 * bytes,
            };
            let total = of_record + usize::from(member == owner) * (ACTOR_BYTES + bytes);
            (total > 0).then(|| (member.clone(), total as i64))
        };
        Self {
            costs: cx.headroom.credits.iter().filter_map(cost).collect(),
            is_on_first_host,
        }
    }

    fn cost_on(&self, member: &NodeId) -> Option<i64> {
        let cost = self.costs.iter().find(|(id, _)| id == member);
        cost.map(|(_, bytes)| *bytes)
    }
}

impl Activations {
    pub(crate) fn is_admitted(&self, key: &Key) -> bool {
        self.admitted.contains_key(key)
    }

    /// Whether `key` was admitted for its first host.
    pub(crate) fn is_on_first_host(&self, key: &Key) -> bool {
        let admitted = self.admitted.get(key);
        admitted.is_some_and(|admitted| admitted.activation.is_on_first_host)
    }

    /// The last tick at which background work has waited for credit.
    pub(crate) fn background_waited_at(&self) -> Option<u64> {
        self.background_at
    }

    /// Admits an activation, if each of its members has credit for this class.
    pub(crate) fn try_admit(
        &mut self,
        tick: u64,
        key: &Key,
        activation: &Activation,
        class: WorkClass,
    ) -> bool {
        let is_background_idle = self.background_at.is_none_or(|at| at + 1 < tick);
        let usable: &[usize] = match class {
            WorkClass::Nested => &[CLIENTS, RESERVE, BACKGROUND],
            WorkClass::Client if is_background_idle => &[CLIENTS, BACKGROUND],
            WorkClass::Client => &[CLIENTS],
            WorkClass::Background | WorkClass::Watch => &[BACKGROUND],
        };
        let payer = |balance: &Balance| usable.iter().copied().find(|at| balance.bytes[*at] > 0);
        let cost = |balance: &Balance| activation.cost_on(&balance.credit.member);
        let lacks_credit = |balance: &Balance| payer(balance).is_none() && cost(balance).is_some();
        if self.balances.iter().any(lacks_credit) {
            return false;
        }
        for balance in &mut self.balances {
            if let Some((at, bytes)) = payer(balance).zip(cost(balance)) {
                balance.bytes[at] -= bytes;
                self.refundable = self.refundable.saturating_add(bytes);
            }
        }
        self.admitted.insert(
            key.clone(),
            AdmittedKey {
                activation: activation.clone(),
                class,
                tick,
            },
        );
        true
    }

    /// Queues an activation that has no credit. Returns false if the queue has no capacity for it.
    pub(crate) fn enqueue(
        &mut self,
        tick: u64,
        key: &Key,
        activation: Activation,
        (claimant, class): (Claimant<'_>, WorkClass),
    ) -> bool {
        let stored = match claimant {
            Claimant::Stored(work) => Some(work),
            Claimant::Home | Claimant::Peer(..) => None,
        };
        let len_max = WAITING_MAX * if class.is_background() { 1 } else { 2 };
        let is_full = match stored {
            Some(work) => self.stored[work as usize] >= STORED_MAX,
            None => self.queue.len() >= len_max,
        };
        if is_full {
            return false;
        }
        if let Some(work) = stored {
            self.stored[work as usize] += 1;
        }
        let waiting = WaitingKey {
            activation,
            class: (class, tick),
            claimed_at: tick,
            claims: BTreeMap::new(),
            stored,
        };
        self.queue.push(key.clone());
        self.waiting.insert(key.clone(), waiting);
        debug_assert!(self.queue.len() == self.waiting.len(), "a key waits once");
        self.join(tick, key, (claimant, class))
    }

    /// Adds a claim to a key that waits. Returns false if the key does not wait.
    pub(crate) fn join(
        &mut self,
        tick: u64,
        key: &Key,
        (claimant, class): (Claimant<'_>, WorkClass),
    ) -> bool {
        let Some(waiting) = self.waiting.get_mut(key) else {
            return false;
        };
        waiting.claimed_at = tick;
        if class.urgency() > waiting.class.0.urgency() {
            waiting.class = (class, tick);
        }
        if class.is_background() {
            self.background_at = Some(tick);
        }
        if let Claimant::Peer(member, passivations) = claimant {
            waiting.claims.insert(member.clone(), passivations);
        }
        true
    }

    /// Replaces the plan of a key that waits. Meanwhile a member may have sent its first report, or
    /// offloaded the record, and the old plan would cost nothing there.
    pub(crate) fn replan(&mut self, key: &Key, activation: Activation) {
        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.activation = activation;
        }
    }

    /// Ends the admission of a key that is granted.
    pub(crate) fn granted(&mut self, key: &Key) {
        self.admitted.remove(key);
    }

    /// Takes the credits of new reports. No report includes a record that `is_loading` or
    /// `is_recovering`, so its cost stays a debt.
    pub(crate) fn renew(
        &mut self,
        cx: &StepContext,
        is_loading: impl Fn(&Key) -> bool,
        is_recovering: impl Fn(&Key) -> bool,
    ) {
        self.admitted
            .retain(|key, admitted| cx.tick < admitted.tick + ADMITTED_TICKS || is_loading(key));
        let before = std::mem::take(&mut self.balances);
        for credit in &cx.headroom.credits {
            let old = before.iter().find(|old| old.credit.member == credit.member);
            let mut bytes = old.map_or([0; 3], |old| old.bytes);
            if old.is_none_or(|old| old.credit.sample != credit.sample) {
                let debt = |is_background| -> i64 {
                    let on_its_way = self.admitted.iter().filter(|(key, admitted)| {
                        admitted.class.is_background() == is_background
                            && (is_loading(key) || is_recovering(key))
                    });
                    on_its_way
                        .filter_map(|(_, admitted)| admitted.activation.cost_on(&credit.member))
                        .sum()
                };
                bytes[CLIENTS] = bytes[CLIENTS].min(-debt(false)) + credit.bytes;
                bytes[BACKGROUND] = bytes[BACKGROUND].min(-debt(true)) + credit.background_bytes;
                bytes[RESERVE] = bytes[RESERVE].min(0) + credit.reserve_bytes;
            }
            let credit = credit.clone();
            self.balances.push(Balance { credit, bytes });
        }
    }

    /// Gives back the memory of an actor with a record of these bytes, which `me` has passivated.
    /// So no report limits the rate of activations that leave nothing behind. Returns whether
    /// waiting keys may have credit now.
    pub(crate) fn refund(&mut self, me: &NodeId, bytes: usize) -> bool {
        let mut balances = self.balances.iter_mut();
        let Some(own) = balances.find(|balance| balance.credit.member == *me) else {
            return false;
        };
        let Some(lowest) = own.bytes[..RESERVE].iter_mut().min() else {
            return false;
        };
        let was_spent = *lowest <= 0;
        let refunded = self.refundable.min((ACTOR_BYTES + bytes) as i64);
        self.refundable -= refunded;
        *lowest = lowest.saturating_add(refunded).min(own.credit.bytes);
        was_spent && *lowest > 0
    }

    /// Admits the waiting keys that have credit now, and returns them.
    pub(crate) fn admit_waiting(&mut self, tick: u64) -> Vec<ClaimedKey> {
        let mut admitted = Vec::new();
        let mut queue = std::mem::take(&mut self.queue);
        let mut by_key = std::mem::take(&mut self.waiting);
        let is_abandoned = |waiting: &WaitingKey| {
            !waiting.class.0.is_background() && tick >= waiting.claimed_at + ABANDONED_TICKS
        };
        let is_newest_first = by_key.values().any(is_abandoned);
        if is_newest_first {
            queue.reverse();
        }
        queue.retain(|key| {
            let waiting = &by_key[key];
            let is_claimed = tick < waiting.claimed_at + UNCLAIMED_TICKS;
            if is_claimed
                && (is_abandoned(waiting)
                    || !self.try_admit(tick, key, &waiting.activation, waiting.class.0))
            {
                if waiting.class.0.is_background() {
                    self.background_at = Some(tick);
                }
                return true;
            }
            if let Some(work) = waiting.stored {
                self.stored[work as usize] -= 1;
            }
            let ended = by_key.remove_entry(key).filter(|_| is_claimed);
            admitted.extend(ended.map(|(key, waiting)| (key, waiting.claims)));
            false
        });
        if is_newest_first {
            queue.reverse();
        }
        self.queue = queue;
        self.waiting = by_key;
        admitted
    }

    /// Returns the keys for which handlers have waited too long. Other requests go on waiting.
    pub(crate) fn take_overdue(&mut self, tick: u64) -> Vec<ClaimedKey> {
        let mut overdue = Vec::new();
        for (key, waiting) in &mut self.waiting {
            if matches!(waiting.class, (WorkClass::Nested, since) if tick >= since + NESTED_TICKS) {
                waiting.class = (WorkClass::Background, tick);
                overdue.push((key.clone(), std::mem::take(&mut waiting.claims)));
            }
        }
        overdue
    }

    /// Forgets all keys, since a new view voids their claims.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            balances: std::mem::take(&mut self.balances),
            ..Self::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defect::{Defect, breaks};
    use crate::engine::tests::{Fixture, answers, id, request, sent_to, view};
    use crate::engine::{CallAnswer, Copied, Effect, Headroom, Input, Msg, Offloaded, Request};
    use crate::snapshot::{Snapshot, SnapshotContent};
    use crate::stub::Stub;
    use crate::timer::StoredTimer;
    use crate::types::{ActorKind, Epoch};

    /// A home with so many offloaded actors, each with a timer that is due.
    fn home(count: usize) -> (Fixture, Vec<Key>) {
        let mut shard = Fixture::of("a@h");
        let keys = (0..).map(|number: u32| Key::new(ActorKind(1), number.to_string()));
        let keys = Vec::from_iter(keys.filter(|key| shard.engine.is_home(key)).take(count));
        let content = SnapshotContent::Timed(StoredTimer::default(), vec![0; 10_000].into());
        let mut data = Vec::new();
        crate::codec::write(
            &Snapshot {
                content,
                ..Snapshot::default()
            },
            &mut data,
        )
        .expect("it serializes");
        for key in &keys {
            shard.hear(
                "b@h",
                Msg::Hold {
                    key: key.clone(),
                    gen_: Epoch(1),
                    ver: 1,
                    data: data[..].into(),
                },
            );
            shard.step(Input::Offloaded(vec![Offloaded {
                key: key.clone(),
                data: data[..].into(),
                stub: Stub::new(&data, 1, 0),
            }]));
        }
        (shard, keys)
    }

    fn report(shard: &mut Fixture, sample: u64, bytes: i64, reserve_bytes: i64) -> Vec<Effect> {
        let credit = ActivationCredit {
            member: id("a@h"),
            sample,
            bytes,
            background_bytes: bytes,
            reserve_bytes,
            has_stubs: true,
        };
        shard.step(Input::Headroom(Box::new(Headroom {
            credits: vec![credit],
            ..Headroom::default()
        })))
    }

    fn ask(shard: &mut Fixture, keys: &[Key], at: usize, class: WorkClass) -> Vec<Effect> {
        shard.key = keys[at].clone();
        shard.ask(
            at as u64,
            Request {
                class,
                ..request(at as u128)
            },
        )
    }

    fn loads(effects: &[Effect]) -> usize {
        effects
            .iter()
            .filter(|effect| matches!(effect, Effect::Load(..)))
            .count()
    }

    #[test]
    fn each_class_has_its_own_credit_and_a_report_grants_it_once() {
        let (mut shard, keys) = home(6);
        report(&mut shard, 1, 1, 1);
        for (at, class) in [
            (0, WorkClass::Background),
            (2, WorkClass::Client),
            (4, WorkClass::Nested),
        ] {
            assert_eq!(loads(&ask(&mut shard, &keys, at, class)), 1);
            assert_eq!(loads(&ask(&mut shard, &keys, at + 1, class)), 0);
        }
        assert_eq!(loads(&report(&mut shard, 1, 1 << 20, 0)), 0);
        assert_eq!(
            loads(&report(&mut shard, 2, 1, 1)),
            0,
            "the debt is paid first"
        );
        assert_eq!(loads(&report(&mut shard, 3, 1 << 20, 0)), 3);
    }

    #[test]
    fn without_credit_the_call_of_a_handler_is_refused_and_a_client_waits() {
        let (mut shard, keys) = home(3);
        report(&mut shard, 1, 0, 0);
        ask(&mut shard, &keys, 0, WorkClass::Client);
        ask(&mut shard, &keys, 1, WorkClass::Nested);
        let key = keys[2].clone();
        shard.hear(
            "c@h",
            Msg::Claim {
                key: key.clone(),
                passivations: 0,
                class: WorkClass::Nested,
            },
        );
        (0..NESTED_TICKS).for_each(|_| _ = shard.step(Input::Tick));
        let effects = report(&mut shard, 2, 0, 0);
        assert_eq!(answers(&effects), [(1, CallAnswer::Overloaded)]);
        assert_eq!(sent_to("c@h", &effects), [&Msg::Overloaded { key }]);
    }

    #[test]
    fn once_a_client_has_timed_out_the_newest_claim_goes_first() {
        let (mut shard, keys) = home(3);
        report(&mut shard, 1, 0, 0);
        ask(&mut shard, &keys, 0, WorkClass::Client);
        shard.cancel(0);
        (1..3).for_each(|at| _ = ask(&mut shard, &keys, at, WorkClass::Client));
        (0..ABANDONED_TICKS).for_each(|_| _ = shard.step(Input::Tick));
        let effects = report(&mut shard, 2, 1, 0);
        assert!(matches!(&effects[0], Effect::Load(load, _) if load.0 == keys[2]));
    }

    #[test]
    fn nothing_is_loaded_without_credit() {
        breaks(Defect::ActivationsUncounted, |planted| {
            let (mut shard, keys) = home(1);
            shard.engine.plant(planted);
            report(&mut shard, 1, 0, 0);
            loads(&ask(&mut shard, &keys, 0, WorkClass::Client)) == 0
        });
    }

    #[test]
    fn a_full_keeper_accepts_the_put_that_replaces_its_stub() {
        breaks(Defect::AdmittedCopyRefused, |planted| {
            let (mut shard, keys) = home(1);
            shard.engine.plant(planted);
            shard.step(Input::Headroom(Box::new(Headroom {
                for_updates: Some(0),
                ..Headroom::default()
            })));
            let put = Msg::Put {
                key: keys[0].clone(),
                gen_: Epoch(1),
                ver: 2,
                data: vec![1; 10_000].into(),
            };
            matches!(
                sent_to("b@h", &shard.hear("b@h", put))[..],
                [Msg::PutAck { .. }]
            )
        });
    }

    #[test]
    fn an_offloaded_actor_with_work_is_woken() {
        breaks(Defect::StubNotWoken, |planted| {
            let (mut shard, keys) = home(1);
            shard.engine.plant(planted);
            let (_, _, data, ..) = shard.engine.record(&keys[0]).expect("a record");
            let mut stub = Stub::read(data).expect("a stub");
            stub.needs_wake_ups = true;
            let moved = Offloaded {
                key: keys[0].clone(),
                data: data.into(),
                stub: Some(stub),
            };
            shard.step(Input::Offloaded(vec![moved]));
            (0..300).any(|_| shard.engine.due_wake_ups() == keys)
        });
    }

    #[test]
    fn timers_without_credit_wait_in_their_records_and_count_as_behind() {
        let (mut shard, _) = home(100);
        report(&mut shard, 1, 0, 0);
        assert_eq!(shard.engine.due_timers(5_000).len(), STORED_MAX);
        assert_eq!(shard.engine.due_timers(5_100), []);
        let lag = shard.engine.work_lag(5_100);
        assert_eq!((lag.lacks_memory, lag.timers_ms), (true, 5_100));
        report(&mut shard, 2, 1 << 30, 0);
        assert_eq!(shard.engine.due_timers(5_200).len(), 100 - STORED_MAX);
        assert_eq!(shard.engine.work_lag(5_200).timers_ms, 0);
    }

    #[test]
    fn a_timer_that_stays_due_loads_its_actor_with_a_backoff() {
        let (mut shard, _) = home(1);
        let fires = |second: &u64| !shard.engine.due_timers(second * 1_000).is_empty();
        assert_eq!(
            Vec::from_iter((0..90).filter(fires)),
            [0, 2, 6, 14, 30, 55, 80]
        );
        shard.step(Input::Synced(Epoch(1)));
        assert_eq!(
            shard.engine.due_timers(90_000).len(),
            1,
            "the end of a repair ends the backoff"
        );
    }

    /// A home whose barrier is open, and which has the large record of the test's key in memory.
    fn repairing_home() -> Fixture {
        let mut shard = Fixture::of("a@h");
        shard.hear(
            "b@h",
            Copied::hold(Epoch(1), 1, &[1; 10_000]).to_msg(shard.key.clone()),
        );
        shard.step(Input::Install(view(2, &["a@h", "c@h"])));
        report(&mut shard, 1, 1 << 20, 0);
        shard
    }

    #[test]
    fn during_a_repair_only_the_home_activates_since_only_it_can_passivate() {
        let mut shard = repairing_home();
        let effects = shard.claimed("c@h");
        assert_eq!(sent_to("c@h", &effects), [&shard.owner_is("a@h")]);
    }

    #[test]
    fn the_hold_of_a_passivation_does_not_wait_behind_the_repair() {
        let mut shard = repairing_home();
        shard.ask(1, request(1));
        // The copy of this key keeps the repair from ending.
        let mut keys = (0..).map(|number: u32| Key::new(ActorKind(1), number.to_string()));
        let other = keys
            .find(|key| shard.engine.has_authority(key))
            .expect("a key");
        let key = std::mem::replace(&mut shard.key, other);
        shard.ask(2, request(2));
        shard.key = key.clone();
        shard.ran("read", None);
        shard.acked("c@h", 1);
        let effects = shard.step(Input::Passivate {
            key: key.clone(),
            gen_: Epoch(2),
        });
        assert!(
            effects.contains(&Effect::Copy {
                to: id("c@h"),
                key,
                awaited: true
            }),
            "{effects:?}"
        );
    }
}

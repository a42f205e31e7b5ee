//! Rebalancing policy: decides which actors move, and where to. `engine/queues/moves.rs` performs
//! the move.
//!
//! Rule: **Rebalancing** (placement).
//!
//! - *Locality outranks balance.* An actor that is nearly always called through one node belongs
//!   there. Only an actor with mixed callers moves to even the load.
//! - *Only sustained traffic counts.* The callers of an actor must show the same pattern for
//!   [`SUSTAINED_TICKS`]. A moved actor starts without a history, so it stays at least that long,
//!   unless an operator asks for a rebalance.
//! - *The members agree without a coordinator.* Each computes the same [`transfers`] from the
//!   counts that all report, and performs its own. A band around the mean (hysteresis) keeps noise
//!   from moving anything.
//! - *Waiting jobs outrank locality.* An actor whose jobs wait for a permit loses nothing by a
//!   move, so it goes to a member with a much shorter queue at once: see [`shorter_queue`].
//! - *A request ends.* It concerns only the actors that were active when it began. Actors that are
//!   passivated and activated elsewhere would otherwise disturb the balance for ever.
//!
//! This file has no state beyond the values that it defines.

use super::shard::TICK_MS;
use super::types::RequestId;

/// Debouncing: how long the callers of an actor must show one pattern before the actor moves.
pub const SUSTAINED_TICKS: u32 = (10_000 / TICK_MS) as u32;

/// An actor counts as load for this long after a call.
pub const BUSY_TICKS: u32 = (30_000 / TICK_MS) as u32;

/// The points that the leading node loses for a call through another node. So its score grows while
/// it makes more than 3 of 4 calls.
const PENALTY: u8 = 3;

/// The same penalty for the strict score, which grows while the leading node makes more than 8 of 9
/// calls. The gap between the two shares (hysteresis) keeps an actor from moving to its caller and
/// away again.
const STRICT_PENALTY: u8 = 8;

/// At this score or above, an actor does not move for balance.
const STAY_SCORE: u8 = 4;

/// At this strict score or above, an actor moves to its caller. Two nodes with random calls reach
/// it about once in a million calls.
const FOLLOW_SCORE: u8 = 20;

/// The highest score. A new caller takes the lead after eleven calls.
const SCORE_MAX: u8 = 32;

/// Fewer calls do not show that the callers are mixed.
const MIXED_CALLS_MIN: u16 = 8;

/// A moved actor needs this many calls before it moves for balance. Its first calls may look mixed
/// although it has followed its caller.
const CALLS_AFTER_MOVE: u16 = 32;

/// Hysteresis: rebalancing starts when a member is further from its share than this percentage, and
/// ends when all members are within the second one.
const BEGINS_AT: u64 = 10;
const ENDS_AT: u64 = 2;

/// The node through which a call came.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Caller(u32);

impl Caller {
    /// The node that owns the actor.
    pub const LOCAL: Self = Self(0);

    /// The caller of a request with this id. Only a forwarded request has an id.
    pub fn of(id: Option<RequestId>) -> Self {
        // An issuer has 28 bits.
        id.map_or(Self::LOCAL, |id| Self(id.issuer() as u32 + 1))
    }
}

/// The recent callers of one actor, packed into one word. This is the Boyer-Moore majority vote,
/// with a higher penalty for dissent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Callers {
    leader: Caller,
    score: u8,
    strict_score: u8,
    has_dissent: bool,
    /// The number of calls. On overflow it wraps to [`MIXED_CALLS_MIN`].
    calls: u16,
}

/// The pattern of the callers of an actor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pattern {
    /// The actor had too few calls.
    Unknown,
    /// The calls come through several nodes, or from timers.
    Mixed,
    /// Most calls come through this node.
    Leans(Caller),
}

impl Callers {
    /// Counts a call. A timer's call has no caller.
    #[must_use]
    pub fn after(mut self, caller: Option<Caller>) -> Self {
        self.calls = self.calls.checked_add(1).unwrap_or(MIXED_CALLS_MIN);
        match caller {
            None => {}
            Some(caller) if caller == self.leader => {
                self.score = SCORE_MAX.min(self.score + 1);
                self.strict_score = SCORE_MAX.min(self.strict_score + 1);
            }
            Some(_) if self.score > PENALTY => {
                self.score -= PENALTY;
                self.strict_score = self.strict_score.saturating_sub(STRICT_PENALTY);
            }
            Some(caller) => {
                self.has_dissent |= self.score > 0;
                (self.leader, self.score, self.strict_score) = (caller, 1, 1);
            }
        }
        self
    }

    fn pattern(self, is_urgent: bool) -> Pattern {
        // A single call may only have set a timer.
        let has_no_leader = self.has_dissent || self.score <= 1;
        match self.score {
            STAY_SCORE.. => Pattern::Leans(self.leader),
            _ if self.has_dissent && is_urgent => Pattern::Mixed,
            _ if has_no_leader && self.calls >= MIXED_CALLS_MIN => Pattern::Mixed,
            _ => Pattern::Unknown,
        }
    }
}

impl From<Callers> for u64 {
    fn from(it: Callers) -> Self {
        let strict = it.strict_score << 1 | u8::from(it.has_dissent);
        let low_bits = u32::from(it.calls) << 16 | u32::from(strict) << 8 | u32::from(it.score);
        u64::from(it.leader.0) << 32 | u64::from(low_bits)
    }
}

impl From<u64> for Callers {
    fn from(bits: u64) -> Self {
        Self {
            leader: Caller((bits >> 32) as u32),
            calls: (bits >> 16) as u16,
            strict_score: (bits >> 8) as u8 >> 1,
            has_dissent: bits >> 8 & 1 == 1,
            score: bits as u8,
        }
    }
}

/// Where an actor should live.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Affinity {
    /// The actor stays where it is.
    Here,
    /// The actor may move for balance.
    Anywhere,
    /// The actor should move to this node.
    To(Caller),
}

/// The call history of one actor, which is sampled regularly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallHistory {
    callers: Callers,
    /// The tick of the activation.
    activated_at: u32,
    /// The tick of the last sample that found new calls.
    called_at: u32,
    /// The tick of the first sample that found the current pattern.
    since: u32,
    /// Whether the actor has moved here, which implies that it was busy before.
    has_moved: bool,
}

impl CallHistory {
    /// The history of an actor that is activated now.
    pub fn new(tick: u32) -> Self {
        Self {
            callers: Callers::default(),
            activated_at: tick,
            called_at: tick,
            since: tick,
            has_moved: false,
        }
    }

    /// Records that the actor has moved here.
    pub fn arrive(&mut self) {
        self.has_moved = true;
    }

    /// Whether an operator's request that began at this tick concerns the actor. A move is no new
    /// activation.
    pub fn was_active_at(&self, tick: u32) -> bool {
        self.has_moved || tick.wrapping_sub(self.activated_at) <= u32::MAX / 2
    }

    /// Samples the callers.
    pub fn sample(&mut self, callers: Callers, tick: u32) {
        if callers == self.callers {
            return;
        }
        if !self.has_recent_traffic(tick) || callers.pattern(false) != self.callers.pattern(false) {
            self.since = tick;
        }
        (self.callers, self.called_at) = (callers, tick);
    }

    /// Whether the actor was called repeatedly and recently, and so counts as busy for rebalancing.
    /// An import or a burst of single calls therefore moves no other actors.
    pub fn has_recent_traffic(&self, tick: u32) -> bool {
        (self.has_moved || self.callers.calls > 1)
            && tick.wrapping_sub(self.called_at) <= BUSY_TICKS
    }

    /// Whether most of the recent calls have come through one node.
    pub fn has_main_caller(&self, tick: u32) -> bool {
        self.has_recent_traffic(tick) && matches!(self.callers.pattern(true), Pattern::Leans(_))
    }

    /// Where the actor should live. An operator's request is urgent, and does not wait until the
    /// traffic is sustained.
    pub fn affinity(&self, tick: u32, is_urgent: bool) -> Affinity {
        let is_sustained = self.called_at.wrapping_sub(self.since) >= SUSTAINED_TICKS;
        if !self.has_recent_traffic(tick) || !(is_sustained || is_urgent) {
            return Affinity::Here;
        }
        match self.callers.pattern(is_urgent) {
            Pattern::Mixed if self.has_moved && self.callers.calls < CALLS_AFTER_MOVE => {
                Affinity::Here
            }
            Pattern::Mixed => Affinity::Anywhere,
            Pattern::Leans(caller)
                if caller != Caller::LOCAL && self.callers.strict_score >= FOLLOW_SCORE =>
            {
                Affinity::To(caller)
            }
            Pattern::Leans(_) | Pattern::Unknown => Affinity::Here,
        }
    }
}

/// Whether members with these counts of busy actors should rebalance. `is_under_way` is the
/// previous result.
pub fn is_uneven(counts: &[u64], is_under_way: bool) -> bool {
    let (total, members) = (sum(counts), counts.len() as u128);
    let band = u128::from(if is_under_way { ENDS_AT } else { BEGINS_AT });
    // A deviation of less than one actor from the mean is always tolerated.
    let is_off = |count: &u64| {
        let off = (u128::from(*count) * members).abs_diff(total);
        off >= members && off * 100 > total * band
    };
    counts.iter().any(is_off)
}

/// How many actors the member at position `from` should give to each member, so that all have their
/// share.
pub fn transfers(counts: &[u64], from: usize) -> Vec<u64> {
    let (total, members) = (sum(counts), counts.len().max(1) as u128);
    // The members with the highest counts keep the remainder.
    let share = |at: usize| {
        let is_ahead = |other: &usize| (counts[*other], *other) > (counts[at], at);
        let rank = (0..counts.len()).filter(is_ahead).count() as u128;
        (total / members + u128::from(rank < total % members)) as u64
    };
    let surplus = |at: usize| counts[at].saturating_sub(share(at));
    // The surpluses fill the deficits, both in member order.
    let mut others = (0..from).map(surplus).fold(0, u64::saturating_add);
    let mut own = surplus(from);
    let give = |to: usize| {
        let deficit = share(to).saturating_sub(counts[to]);
        let filled = deficit.min(others);
        let given = own.min(deficit - filled);
        (others, own) = (others - filled, own - given);
        given
    };
    (0..counts.len()).map(give).collect()
}

/// Rate limit: how much of a transfer may happen now, if all members together move at most about
/// `pace` actors.
pub fn paced(counts: &[u64], transfer: u64, pace: u64) -> u64 {
    let mean = sum(counts) / counts.len().max(1) as u128;
    let surplus = counts.iter().map(|it| u128::from(*it).saturating_sub(mean));
    let share = (u128::from(transfer) * u128::from(pace)).div_ceil(surplus.sum::<u128>().max(1));
    share.min(transfer.into()) as u64
}

/// The member that should take `count` waiting jobs from a queue of the length `own`, by its
/// position in `others`. A negative length counts free permits. Queues that differ by less than a
/// factor of two stay as they are, since both members are busy.
pub fn shorter_queue(own: i64, others: &[i64], count: i64) -> Option<usize> {
    let (at, least) = others.iter().enumerate().min_by_key(|it| *it.1)?;
    (own > 0 && 2 * least < own && least + count < own).then_some(at)
}

fn sum(counts: &[u64]) -> u128 {
    counts.iter().copied().map(u128::from).sum()
}

#[cfg(test)]
mod tests {
    //! Tests which traffic moves an actor, and that the members agree on the transfers.

    use proptest::prelude::*;

    use super::*;
    use crate::placement::mix;

    const A: Caller = Caller(1);
    const B: Caller = Caller(2);

    /// An actor that is sampled every five seconds.
    struct Actor {
        callers: Callers,
        history: CallHistory,
        tick: u32,
    }

    impl Actor {
        fn new() -> Self {
            Self {
                callers: Callers::default(),
                history: CallHistory::new(0),
                tick: 0,
            }
        }

        /// The affinity after five seconds with these calls.
        fn after(&mut self, calls: impl IntoIterator<Item = Option<Caller>>) -> Affinity {
            for caller in calls {
                self.callers = u64::from(self.callers.after(caller)).into();
            }
            self.tick += 50;
            self.history.sample(self.callers, self.tick);
            self.history.affinity(self.tick, false)
        }

        /// The affinity after each of four periods with the same calls.
        fn over_time(&mut self, calls: &[Caller]) -> [Affinity; 4] {
            [(); 4].map(|()| self.after(calls.iter().copied().map(Some)))
        }
    }

    #[test]
    fn an_actor_follows_its_caller_only_after_sustained_traffic() {
        let (here, there) = (Affinity::Here, Affinity::To(A));
        assert_eq!(Actor::new().over_time(&[A; 30]), [here, here, there, there]);
        let mut actor = Actor::new();
        assert_eq!(actor.after([Some(A); 1_000]), here);
        assert_eq!(actor.over_time(&[]), [here; 4], "a burst is not sustained");
    }

    #[test]
    fn a_few_calls_through_other_nodes_change_nothing() {
        let mostly = |caller| [&[caller; 10][..], &[B], &[caller; 10]].concat();
        assert_eq!(Actor::new().over_time(&mostly(A))[3], Affinity::To(A));
        assert_eq!(
            Actor::new().over_time(&mostly(Caller::LOCAL)),
            [Affinity::Here; 4]
        );
    }

    #[test]
    fn an_actor_that_is_rarely_called_through_its_own_node_stays_although_its_timer_fires() {
        let mut actor = Actor::new();
        actor.after([Some(Caller::LOCAL); 2]);
        assert_eq!(
            [(); 4].map(|()| actor.after([None; 9])),
            [Affinity::Here; 4]
        );
        let mut actor = Actor::new();
        actor.after([Some(Caller::LOCAL)]);
        assert!(
            !actor.history.has_recent_traffic(actor.tick),
            "one call is no load"
        );
        assert_eq!(
            [(); 4].map(|()| actor.after([None; 9]))[3],
            Affinity::Anywhere
        );
    }

    #[test]
    fn an_actor_with_mixed_callers_may_move_until_it_is_idle() {
        let mut actor = Actor::new();
        let mixed = [A, B, Caller::LOCAL].repeat(3);
        assert_eq!(
            actor.over_time(&mixed)[1..],
            [Affinity::Here, Affinity::Anywhere, Affinity::Anywhere]
        );
        actor.over_time(&[]);
        assert_eq!(actor.over_time(&[])[3], Affinity::Here);
        assert!(!actor.history.has_recent_traffic(actor.tick));
    }

    #[test]
    fn random_callers_do_not_pull_an_actor_back_and_forth() {
        let mut actor = Actor::new();
        let mut random = (0..).map(|n| Some([A, B][(mix(n) % 2) as usize]));
        let mut affinities = (0..50_000).map(|_| actor.after(random.by_ref().take(7)));
        assert!(!affinities.any(|it| matches!(it, Affinity::To(_))));
    }

    #[test]
    fn an_actor_with_nine_of_ten_calls_through_its_own_node_never_moves() {
        let mut actor = Actor::new();
        actor.after([Some(Caller::LOCAL); 32]);
        let callers = [&[Caller::LOCAL; 9][..], &[A]].concat();
        let mut random = (0..).map(|n| Some(callers[(mix(n) % 10) as usize]));
        for _ in 0..20_000 {
            actor.after(random.by_ref().take(7));
            assert_eq!(actor.history.affinity(actor.tick, true), Affinity::Here);
        }
    }

    #[test]
    fn an_actor_that_has_moved_stays_although_its_first_calls_are_mixed() {
        let mut actor = Actor::new();
        actor.history.arrive();
        let mixed = [Some(Caller::LOCAL), Some(A)];
        actor.after(mixed.repeat(15));
        assert_eq!(actor.history.affinity(actor.tick, true), Affinity::Here);
        actor.after(mixed);
        assert_eq!(actor.history.affinity(actor.tick, true), Affinity::Anywhere);
    }

    #[test]
    fn waiting_jobs_move_only_to_a_much_shorter_queue() {
        assert_eq!(shorter_queue(1, &[0, -1], 1), Some(1));
        assert_eq!(shorter_queue(100, &[49, 80], 1), Some(0));
        assert_eq!(shorter_queue(100, &[50], 1), None, "both are busy");
        assert_eq!(shorter_queue(1, &[0], 1), None, "it would wait there too");
        assert_eq!(shorter_queue(40, &[-10], 50), None, "more would wait there");
        assert_eq!(shorter_queue(0, &[-30], 1), None, "none waits");
    }

    #[test]
    fn noise_begins_no_rebalancing_and_one_that_has_begun_goes_further() {
        assert!(!is_uneven(&[1_090, 1_000, 910], false));
        assert!(is_uneven(&[1_090, 1_000, 910], true));
        assert!(is_uneven(&[1_120, 1_000, 880], false));
        assert!(!is_uneven(&[1, 1, 0], true) && is_uneven(&[2, 0], false));
    }

    #[test]
    fn the_members_share_the_pace_by_their_surplus() {
        let counts = [5_000, 3_000, 0, 0];
        assert_eq!(
            [paced(&counts, 3_000, 100), paced(&counts, 1_000, 100)],
            [75, 25]
        );
        assert_eq!(
            [paced(&counts, 1, 100), paced(&counts, 7, u64::MAX)],
            [1, 7]
        );
    }

    proptest! {
            #[test]
            fn the_transfers_of_all_members_even_the_load(counts in prop::collection::vec(0_u64..500, 1..8)) {
                let mut after = counts.clone();
                for from in 0..counts.len() {
                    for (to, count) in transfers(&counts, from).into_iter().enumerate() {
                        // No member both gives and takes.
                        prop_assert!(count == 0 || transfers(&counts, to).iter().all(|it| *it == 0));
                        after[from] -= count;
                        after[to] += count;
                    }
                }
                prop_assert!(!is_uneven(&after, true), "{after:?}");
                prop_assert!((0..after.len()).all(|from| transfers(&after, from).iter().all(|it| *it == 0)));
            }

            #[test]
            fn no_counts_of_peers_overflow(counts in prop::collection::vec(any::<u64>(), 1..8)) {
                is_uneven(&counts, false);
                prop_assert!(transfers(&counts, counts.len() - 1).iter().all(|it| *it <= counts[counts.len() - 1]));
            }
    }
}

//! Tests which traffic moves an actor, and that the members agree on the transfers.

use proptest::prelude::*;

use super::*;
use crate::protocol::placement::mix;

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

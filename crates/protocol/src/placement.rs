//! Replica placement: rendezvous (highest random weight) hashing over the names of the active
//! members (Thaler and Ravishankar, 1998) decides where the copies of a key live. A join or a loss
//! moves only the keys whose ranks it touches, about 1/n of them.
//!
//! Rule: **Ranking** (placement).
//!
//! # Copies do not share a machine
//!
//! Several members may run on one machine, or in one zone. Then placement applies anti-affinity:
//! each next member in the ranking of a key is the one [farthest](Distance) from those before it,
//! and hashing only breaks ties. So a record without an owner lives on `backups + 1` machines, if
//! there are that many.
//!
//! An owner can be anywhere, even next to one of its keepers. The home must be among the keepers,
//! since it has the directory entry. So such an owner gets one more keeper, the last of those
//! `backups + 1` members, if that member is farther from the other keepers than the owner is.
//!
//! Machines and zones count only if every member has a site.

use smallvec::SmallVec;

use super::defect::{Defect, Planted};
use super::outage::Ranking;
use super::site::{Distance, Site};
use super::types::{ActorKind, Hosts, Key, NodeId};
use super::view::View;

/// How many members [`Placement::first`] finds without an allocation.
const FIRST_INLINE: usize = 4;

/// The ranks of all keys under one view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Placement {
    /// The active members in the order of the view.
    active: Vec<RankedMember>,
    /// Whether all members report their site.
    has_sites: bool,
    /// Whether some members are closer to each other than others.
    is_uneven: bool,
}

/// An active member.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct RankedMember {
    /// The hash of the member's name.
    seed: u64,
    id: NodeId,
    hosts: Hosts,
    site: Site,
}

impl RankedMember {
    fn new(id: &NodeId, hosts: Hosts, site: Option<Site>) -> Self {
        Self {
            seed: xxhash_rust::xxh3::xxh3_64(id.name.as_str().as_bytes()),
            id: id.clone(),
            hosts,
            site: site.unwrap_or_default(),
        }
    }
}

impl Placement {
    /// The placement that `view` prescribes.
    pub fn of(view: &View) -> Self {
        let members = view.members.iter();
        let active = members.filter(|member| !view.leaving.contains(&member.id));
        let active = active.map(|it| RankedMember::new(&it.id, it.hosts.clone(), it.site));
        let has_sites = view.members.iter().all(|member| member.site.is_some());
        Self::new(active.collect(), has_sites)
    }

    /// The placement of an earlier view. It does not know which member hosted which actor type.
    pub fn of_ranking(ranking: &Ranking) -> Self {
        let members = ranking.members.iter();
        let active = members.map(|(id, site)| RankedMember::new(id, Hosts::ALL, *site));
        let has_sites = ranking.members.iter().all(|(_, site)| site.is_some());
        Self::new(active.collect(), has_sites)
    }

    fn new(active: Vec<RankedMember>, has_sites: bool) -> Self {
        Self {
            is_uneven: has_sites && is_uneven(&active),
            has_sites,
            active,
        }
    }

    /// Plants a defect on purpose. This has an effect only in builds with debug assertions.
    #[must_use]
    pub(super) fn plant(mut self, planted: Planted) -> Self {
        self.is_uneven &= !planted.has(Defect::MachinesIgnored);
        self
    }

    /// Whether both placements rank by the same rule, so that they differ only by members that
    /// joined or left.
    pub fn has_rule_of(&self, other: &Self) -> bool {
        self.has_sites == other.has_sites
    }

    /// Whether some members are closer to each other than others, so that they do not share the
    /// keys evenly.
    pub fn is_uneven(&self) -> bool {
        self.is_uneven
    }

    /// How many members hold copies.
    pub fn len(&self) -> usize {
        self.active.len()
    }

    /// Whether no member can hold a copy.
    pub fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    /// Whether `id` is an active member, which can own actors and hold copies.
    pub fn is_active(&self, id: &NodeId) -> bool {
        self.position(id).is_some()
    }

    /// The active members from the best rank for `key` to the worst.
    pub fn ranked(&self, key: &Key) -> impl Iterator<Item = &NodeId> {
        self.first(key.hash(), self.len()).into_iter()
    }

    /// The `count` members that rank first for the key with this hash. If all members are equally
    /// far apart, this takes one pass and no allocation: most callers want few members, and a new
    /// view asks for every key.
    pub fn first(&self, hash: u64, count: usize) -> TopRanked<'_> {
        if self.is_uneven {
            return self.farthest(hash, count);
        }
        let mut first = SmallVec::<Score, FIRST_INLINE>::new();
        for mut score in self.scores(hash) {
            for better in &mut first {
                // Branchless: the CPU would mispredict a branch half of the time.
                (*better, score) = (score.max(*better), score.min(*better));
            }
            if first.len() < count {
                first.push(score);
            }
        }
        let ids = first.into_iter().map(|score| &self.place_of(score).id);
        ids.collect()
    }

    /// Like [`first`](Self::first), for members that are not equally far apart.
    fn farthest(&self, hash: u64, count: usize) -> TopRanked<'_> {
        let left = self.scores(hash).map(|score| (Distance::Apart, score));
        let mut left: SmallVec<(Distance, Score), { 2 * FIRST_INLINE }> = left.collect();
        let mut first = TopRanked::new();
        while first.len() < count
            && let Some(next) = (0..left.len()).max_by_key(|at| left[*at])
        {
            let (_, next) = left.swap_remove(next);
            let site = self.place_of(next).site;
            for (distance, score) in &mut left {
                *distance = site.distance(self.place_of(*score).site).min(*distance);
            }
            first.push(&self.place_of(next).id);
        }
        first
    }

    /// The active members, in the order of the view.
    pub fn active(&self) -> impl Iterator<Item = &NodeId> {
        self.active.iter().map(|place| &place.id)
    }

    /// The position of `id` among the active members.
    pub fn position(&self, id: &NodeId) -> Option<usize> {
        self.active().position(|a| a == id)
    }

    /// The active member at `position`: the inverse of [`position`](Self::position).
    pub fn at(&self, position: u32) -> Option<&NodeId> {
        Some(&self.active.get(position as usize)?.id)
    }

    /// The rank of the member at `position`, for the key with this hash.
    pub fn rank(&self, hash: u64, position: usize) -> usize {
        if self.is_uneven {
            let id = &self.active[position].id;
            let ranked = self.first(hash, self.len());
            return ranked.iter().take_while(|other| **other != id).count();
        }
        let it = score(self.active[position].seed, hash, position);
        self.scores(hash).filter(|other| *other > it).count()
    }

    /// Whether the member at `position` is one of the first `count` for the key with this hash.
    pub fn is_among_first(&self, hash: u64, count: usize, position: usize) -> bool {
        match self.is_uneven {
            true => self.first(hash, count).contains(&&self.active[position].id),
            false => self.rank(hash, position) < count,
        }
    }

    /// The score of every member.
    fn scores(&self, hash: u64) -> impl Iterator<Item = Score> {
        let members = self.active.iter().enumerate();
        members.map(move |(position, place)| score(place.seed, hash, position))
    }

    /// The member that has this score.
    fn place_of(&self, score: Score) -> &RankedMember {
        &self.active[(score & POSITION) as usize]
    }

    /// Whether `id` is an active member that hosts this actor type.
    pub fn hosts(&self, id: &NodeId, kind: ActorKind) -> bool {
        let mut active = self.active.iter();
        active.any(|place| place.id == *id && place.hosts.has(kind))
    }

    /// The first member in the ranking of `key` that hosts its actor type.
    pub fn first_host(&self, key: &Key) -> Option<&NodeId> {
        self.ranked(key).find(|id| self.hosts(id, key.kind()))
    }

    /// The member of rank 0, which has the directory entry of `key`.
    pub fn home(&self, key: &Key) -> Option<&NodeId> {
        self.home_of_hash(key.hash())
    }

    /// The home of the keys with this hash.
    pub(crate) fn home_of_hash(&self, hash: u64) -> Option<&NodeId> {
        Some(&self.place_of(self.scores(hash).max()?).id)
    }

    /// The members other than `owner` that keep a copy: the first `backups` of them, and perhaps
    /// one more. The home is either the owner or its first keeper, so that its record doubles as
    /// the directory entry.
    pub fn keepers(
        &self,
        key: &Key,
        owner: &NodeId,
        backups: usize,
    ) -> impl Iterator<Item = &NodeId> {
        self.keepers_among(self.first(key.hash(), backups + 1), owner, backups)
            .into_iter()
    }

    /// The [`keepers`](Self::keepers) of a key whose first `backups + 1` members are `first`.
    pub fn keepers_among<'a>(
        &self,
        mut first: TopRanked<'a>,
        owner: &NodeId,
        backups: usize,
    ) -> TopRanked<'a> {
        first.retain(|id| *id != owner);
        if first.len() > backups && !self.needs_last(&first, owner) {
            first.truncate(backups);
        }
        first
    }

    /// Whether the last member of `first` must be a keeper too, since the owner is too close to
    /// another keeper.
    fn needs_last(&self, first: &[&NodeId], owner: &NodeId) -> bool {
        let [others @ .., last] = first else {
            return false;
        };
        self.is_uneven && self.distance(last, others) > self.distance(owner, others)
    }

    /// How far a member is from the closest of the others.
    fn distance(&self, id: &NodeId, others: &[&NodeId]) -> Option<Distance> {
        let site = |id: &NodeId| Some(self.active[self.position(id)?].site);
        let site_of_it = site(id)?;
        let others = others.iter().filter_map(|other| site(other));
        others.map(|other| other.distance(site_of_it)).min()
    }

    /// The first `backups + 1` members: where a record without an owner lives.
    pub fn top(&self, key: &Key, backups: usize) -> impl Iterator<Item = &NodeId> {
        self.first(key.hash(), backups + 1).into_iter()
    }

    /// Whether the member at `position` is one of the [`keepers`](Self::keepers) of the key with
    /// this hash. `owner` is the position of the key's owner.
    pub fn is_keeper(&self, hash: u64, owner: usize, backups: usize, position: usize) -> bool {
        if self.is_uneven {
            let (owner, id) = (&self.active[owner].id, &self.active[position].id);
            let first = self.first(hash, backups + 1);
            return self.keepers_among(first, owner, backups).contains(&id);
        }
        let rank = self.rank(hash, position);
        let after_owner = usize::from(self.rank(hash, owner) < rank);
        position != owner && rank - after_owner < backups
    }

    /// Whether `id` is one of the [`top`](Self::top) members.
    pub fn is_top(&self, key: &Key, backups: usize, id: &NodeId) -> bool {
        let position = self.position(id);
        position.is_some_and(|position| self.is_among_first(key.hash(), backups + 1, position))
    }
}

/// The first members in a ranking.
pub type TopRanked<'a> = SmallVec<&'a NodeId, FIRST_INLINE>;

/// Whether some members are closer to each other than others.
fn is_uneven(active: &[RankedMember]) -> bool {
    let after = |at: usize| active[at + 1..].iter();
    let pairs = active.iter().enumerate();
    let mut distances =
        pairs.flat_map(|(at, one)| after(at).map(|other| one.site.distance(other.site)));
    let first = distances.next();
    distances.any(|distance| Some(distance) != first)
}

/// The score of a member for a key; the greatest has rank 0. The [lowest bits](POSITION) are the
/// position of the member, so that no two scores are equal and no names need be compared.
type Score = u64;

/// The bits of a [`Score`] that hold the position. There are always fewer members than that.
const POSITION: Score = 0xffff;

fn score(seed: u64, hash: u64, position: usize) -> Score {
    mix(seed ^ hash) & !POSITION | position as u64 & POSITION
}

/// The finaliser of splitmix64 (Steele, Lea and Flood, 2014): every input bit reaches every output
/// bit.
pub(super) fn mix(x: u64) -> u64 {
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::types::{ClusterId, Epoch, Member};
    use super::*;

    const KEYS: usize = 2_000;

    fn placement(nodes: std::ops::Range<usize>, incarnation: u64) -> Placement {
        of_members(nodes.map(|n| node(n, incarnation)))
    }

    fn node(number: usize, incarnation: u64) -> Member {
        Member::new(NodeId::new(format!("n{number}@host"), incarnation), "")
    }

    fn of_members(members: impl Iterator<Item = Member>) -> Placement {
        let mut members: Vec<Member> = members.collect();
        members.sort();
        Placement::of(&View {
            recovery: None,
            cluster: ClusterId(1),
            epoch: Epoch(1),
            members,
            leaving: Vec::new(),
            cluster_config: Default::default(),
            later: Default::default(),
        })
    }

    /// One node on each of these machines. Each zone has three machines.
    fn on_machines(machines: &[u64]) -> Placement {
        let site = |machine: u64| Site {
            machine,
            zone: machine / 3,
        };
        let members = machines.iter().enumerate().map(|(n, machine)| Member {
            site: Some(site(*machine)),
            ..node(n, 1)
        });
        of_members(members)
    }

    fn sites(placement: &Placement, ids: &[&NodeId]) -> Vec<Site> {
        let of = |id: &&NodeId| placement.active[placement.position(id).expect("a member")].site;
        ids.iter().map(of).collect()
    }

    fn count(sites: &[Site], name: fn(&Site) -> u64) -> usize {
        let names: std::collections::BTreeSet<u64> = sites.iter().map(name).collect();
        names.len()
    }

    fn keys() -> impl Iterator<Item = Key> {
        (0..KEYS).map(|n| Key::new(ActorKind(7), format!("player{n}")))
    }

    /// How many keys have another home under `b` than under `a`.
    fn moved(a: &Placement, b: &Placement) -> usize {
        keys()
            .filter(|key| a.home(key).map(|id| &id.name) != b.home(key).map(|id| &id.name))
            .count()
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn owner_and_keeper_never_share_a_node(nodes in 1..9_usize, backups in 1..4_usize, name in "[a-z]{1,8}") {
            let (placement, key) = (placement(0..nodes, 1), Key::new(ActorKind(7), name));
            for owner in placement.ranked(&key) {
                let keepers: Vec<_> = placement.keepers(&key, owner, backups).collect();
                prop_assert!(!keepers.contains(&owner));
                prop_assert_eq!(keepers.len(), backups.min(nodes - 1));
            }
        }

        #[test]
        fn the_home_is_the_owner_or_its_first_keeper(
            machines in proptest::collection::vec(0..7_u64, 2..9),
            backups in 1..4_usize,
            name in "[a-z]{1,8}",
        ) {
            let (placement, key) = (on_machines(&machines), Key::new(ActorKind(7), name));
            let home = placement.home(&key);
            for owner in placement.ranked(&key) {
                let first = placement.keepers(&key, owner, backups).next();
                prop_assert!(home == Some(owner) || home == first);
            }
        }

        #[test]
        fn keepers_are_among_those_that_hold_what_nobody_owns(
            machines in proptest::collection::vec(0..7_u64, 1..9),
            backups in 1..4_usize,
            name in "[a-z]{1,8}",
        ) {
            let (placement, key) = (on_machines(&machines), Key::new(ActorKind(7), name));
            let nodes = machines.len();
            let top: Vec<_> = placement.top(&key, backups).collect();
            prop_assert_eq!(top.len(), (backups + 1).min(nodes));
            prop_assert_eq!(top.first().copied(), placement.home(&key));
            if !placement.is_uneven {
                let mut scores: Vec<_> = placement.scores(key.hash()).collect();
                scores.sort_unstable_by(|a, b| b.cmp(a));
                let ranked = scores.iter().map(|score| &placement.place_of(*score).id);
                prop_assert!(placement.ranked(&key).eq(ranked));
            }
            prop_assert_eq!(placement.first(key.hash(), backups + 1).to_vec(), top.clone());
            for (rank, id) in placement.ranked(&key).enumerate() {
                prop_assert_eq!(placement.position(id).map(|at| placement.rank(key.hash(), at)), Some(rank));
                prop_assert_eq!(placement.is_top(&key, backups, id), top.contains(&id));
            }
            for (at, owner) in placement.active().enumerate() {
                let keepers: Vec<_> = placement.keepers(&key, owner, backups).collect();
                prop_assert!(keepers.iter().all(|id| top.contains(id)));
                for (position, id) in placement.active().enumerate() {
                    let is_keeper = placement.is_keeper(key.hash(), at, backups, position);
                    prop_assert_eq!(is_keeper, keepers.contains(&id));
                }
            }
        }

        #[test]
        fn copies_are_on_as_many_machines_and_in_as_many_zones_as_there_can_be(
            machines in proptest::collection::vec(0..7_u64, 2..8),
            backups in 1..4_usize,
            name in "[a-z]{1,8}",
        ) {
            let (placement, key) = (on_machines(&machines), Key::new(ActorKind(7), name));
            let all: Vec<&NodeId> = placement.active().collect();
            let all_sites = sites(&placement, &all);
            let owners = all.iter().map(|owner| {
                let keepers = placement.keepers(&key, owner, backups);
                std::iter::once(*owner).chain(keepers).collect::<Vec<_>>()
            });
            let passivated: Vec<&NodeId> = placement.top(&key, backups).collect();
            for copies in owners.chain([passivated]) {
                prop_assert!(copies.len() > backups || copies.len() == all.len());
                prop_assert!(copies.len() <= backups + 2);
                let sites = sites(&placement, &copies);
                for name in [|site: &Site| site.machine, |site: &Site| site.zone] {
                    prop_assert!(count(&sites, name) >= count(&all_sites, name).min(backups + 1));
                }
                // The loss of all nodes with a copy never counts as one that the backups cover.
                prop_assert!(!super::super::site::survives(backups, &sites, &all_sites));
            }
        }

        #[test]
        fn keepers_stay_the_same_when_a_node_joins_that_does_not_become_one(
            machines in proptest::collection::vec(0..7_u64, 3..8),
            backups in 1..4_usize,
            name in "[a-z]{1,8}",
        ) {
            let key = Key::new(ActorKind(7), name);
            let (before, after) = (on_machines(&machines[..machines.len() - 1]), on_machines(&machines));
            let newcomer = NodeId::new(format!("n{}@host", machines.len() - 1), 1);
            for owner in before.active() {
                let new: Vec<_> = after.keepers(&key, owner, backups).collect();
                if !new.contains(&&newcomer) {
                    prop_assert!(before.keepers(&key, owner, backups).eq(new));
                }
            }
        }

        #[test]
        fn a_new_incarnation_of_a_node_has_the_rank_of_the_old_one(nodes in 1..9_usize, name in "[a-z]{1,8}") {
            let (old, new, key) = (placement(0..nodes, 1), placement(0..nodes, 2), Key::new(ActorKind(7), name));
            let names = |p: &Placement| p.ranked(&key).map(|id| id.name.clone()).collect::<Vec<_>>();
            prop_assert_eq!(names(&old), names(&new));
        }

        #[test]
        fn a_loss_does_not_reorder_the_others(nodes in 2..9_usize, lost in 0..8_usize, name in "[a-z]{1,8}") {
            let (whole, key) = (placement(0..nodes, 1), Key::new(ActorKind(7), name));
            let lost = NodeId::new(format!("n{}@host", lost % nodes), 1);
            let mut survivors = whole.clone();
            survivors.active.retain(|place| place.id != lost);
            let ranked: Vec<&NodeId> = whole.ranked(&key).filter(|id| **id != lost).collect();
            prop_assert_eq!(survivors.ranked(&key).collect::<Vec<_>>(), ranked);
        }
    }

    #[test]
    fn a_join_moves_about_its_share_of_the_keys() {
        for nodes in 2..8 {
            let moved = moved(&placement(0..nodes, 1), &placement(0..nodes + 1, 1));
            let share = KEYS / (nodes + 1);
            assert!(
                (share / 2..share * 2).contains(&moved),
                "{moved} of {KEYS} keys move to node {nodes}"
            );
        }
    }

    #[test]
    fn every_node_is_the_home_of_its_share_of_the_keys() {
        let placement = placement(0..5, 1);
        for id in placement.active() {
            let homes = keys().filter(|key| placement.home(key) == Some(id)).count();
            let share = KEYS / 5;
            assert!(
                (share / 2..share * 2).contains(&homes),
                "{id} is the home of {homes} of {KEYS} keys"
            );
        }
    }

    #[test]
    fn a_type_is_created_at_the_first_of_its_hosts() {
        let mut placement = placement(0..5, 1);
        for (at, place) in placement.active.iter_mut().enumerate() {
            let names = [&["shop"][..], &["shop", "chat"], &[]][at % 3];
            place.hosts = Hosts::of(names).expect("few names");
        }
        for name in (0..100).map(|n| n.to_string()) {
            for (kind, hosts) in [("shop", 4), ("chat", 2), ("todo", 0)] {
                let key = Key::new(ActorKind::of(kind), name.as_str());
                let ranked = placement.ranked(&key);
                let hosting: Vec<_> = ranked
                    .filter(|id| placement.hosts(id, key.kind()))
                    .collect();
                assert_eq!(hosting.len(), hosts);
                assert_eq!(placement.first_host(&key), hosting.first().copied());
            }
        }
    }

    #[test]
    fn nobody_keeps_anything_where_nobody_is() {
        let (placement, key) = (placement(0..0, 1), Key::new(ActorKind(7), "x"));
        assert!(placement.is_empty());
        assert_eq!(placement.home(&key), None);
        assert_eq!(placement.top(&key, 1).count(), 0);
    }
}

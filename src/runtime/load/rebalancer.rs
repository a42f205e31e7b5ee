//! Rebalancing: decides when a node moves actors, and how many may go to each member.
//! `protocol/src/balance.rs` has the rule, and each shard picks the actors: see
//! [`mover`](crate::runtime::shard::mover).
//!
//! Actors move only while all members agree: each reports in its pings whether it has seen a stable
//! membership for long enough. An operator's request is also carried in the pings, and ends when
//! all members have answered it. Jobs that wait for a permit need no stable membership. Nor does an
//! *evacuation*, in which a stopping node gives its actors away while it waits for its jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::protocol::balance::{self, Affinity, Caller};
use crate::protocol::dedup::Issuer;
use crate::protocol::load::{Activity, JobLoad};
use crate::protocol::types::{ActorKind, Member, NodeId};
use crate::protocol::view::View;
use crate::util::clock;

/// After a member has gone, the stabilization delay is multiplied by this, because the member may
/// be about to return.
const ABSENCE_FACTOR: u32 = 10;

/// How often the quotas are recomputed. The reports of the last moves have arrived by then.
const PLAN_EVERY: Duration = Duration::from_millis(600);

/// The rate limit of load-balancing moves: how many a plan allows per host of a type, in the whole
/// cluster. A smaller cluster counts as one of [`HOSTS_MIN`] hosts, which gives 1,100 moves a
/// second.
const PLANNED_PER_HOST: u64 = 165;
const HOSTS_MIN: u64 = 4;

/// The quiet period: a node answers a request when it has scanned all actors and has tried to move
/// none for this long. It covers two plans.
const QUIET: Duration = Duration::from_millis(1_500);

/// A node reports a request as stalled when its moves have only timed out for this long.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// The rebalancer of one node.
#[derive(Debug)]
pub(crate) struct Rebalancer {
    /// How long the membership must be stable. None means that actors move only on request.
    after: Option<Duration>,
    /// The active members.
    members: Vec<Member>,
    /// When all copies were first in place after the last membership change.
    settled_at: Option<Instant>,
    /// Whether that change added no member.
    has_shrunk: bool,
    own: Activity,
    peers: BTreeMap<NodeId, Activity>,
    /// The [`stalled_request`](Self::stalled_request) of each peer.
    stalled_peers: BTreeMap<NodeId, u64>,
    /// The peers that are told to stop. A full one may look the same during a repair.
    stopping_peers: BTreeSet<NodeId>,
    is_evacuating: bool,
    /// The members that take actors from this node in its evacuation.
    successors: Vec<NodeId>,
    /// How long an attempt of a job runs before an automatic move may restart it, unless its type
    /// allows that earlier.
    pub(crate) job_grace: Duration,
    /// How many local callers wait for a result.
    waiting_callers: usize,
    request: Option<RebalanceRequest>,
    plan: Option<Plan>,
    /// The actor types whose load is being balanced.
    uneven: BTreeSet<ActorKind>,
    /// When the moves of waiting jobs were last planned.
    jobs_planned_at: Option<Instant>,
    /// How many actors without running jobs the shards have picked to move.
    pub(crate) picked_without_jobs: u64,
}

/// The operator's request that this node is working on.
#[derive(Clone, Copy, Debug)]
struct RebalanceRequest {
    number: u64,
    /// The shards' progress, and the time, when the request arrived or a move last ended.
    quiet_since: (MoveProgress, Instant),
    /// When the first move was aborted since the last one that succeeded.
    aborting_since: Option<Instant>,
}

/// The moves that are allowed now.
#[derive(Debug)]
struct Plan {
    made: Instant,
    /// The other members that have memory for actors.
    targets: Vec<Member>,
    quotas: Vec<(ActorKind, NodeId, u64)>,
}

/// The moves and scans of the shards of a node so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MoveProgress {
    pub(crate) moves: u64,
    pub(crate) aborts: u64,
    /// The minimum and maximum number of complete scans among the shards.
    pub(crate) scans: (u64, u64),
}

/// The status of a rebalancing request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RebalanceStatus {
    /// A member is not serving with all copies in place, is leaving, or has not reported yet.
    Unavailable,
    UnderWay,
    /// Only actors whose moves time out are left to move.
    Stalled,
    Done,
}

impl Rebalancer {
    pub(crate) fn new(after: Option<Duration>, release: &str) -> Self {
        let release = format!("{release} {}", env!("CARGO_PKG_VERSION"));
        Self {
            after,
            members: Vec::new(),
            settled_at: None,
            has_shrunk: false,
            own: Activity {
                release: xxhash_rust::xxh3::xxh3_64(release.as_bytes()),
                ..Activity::default()
            },
            peers: BTreeMap::new(),
            stalled_peers: BTreeMap::new(),
            stopping_peers: BTreeSet::new(),
            is_evacuating: false,
            successors: Vec::new(),
            job_grace: Duration::ZERO,
            waiting_callers: 0,
            request: None,
            plan: None,
            uneven: BTreeSet::new(),
            jobs_planned_at: None,
            picked_without_jobs: 0,
        }
    }

    /// Installs a view. A view with the same active members changes nothing.
    pub(crate) fn install(&mut self, view: &View) {
        let active = view.members.iter().filter(|it| view.is_active(&it.id));
        let members: Vec<Member> = active.cloned().collect();
        if members != self.members {
            (self.settled_at, self.has_shrunk) =
                (None, members.iter().all(|it| self.members.contains(it)));
            (self.members, self.plan, self.own.is_stable) = (members, None, false);
            self.peers.retain(|id, _| view.is_active(id));
            self.stopping_peers.retain(|id| view.is_active(id));
            self.stalled_peers.clear();
        }
    }

    /// Records a peer's report.
    pub(crate) fn record_peer_activity(&mut self, from: &NodeId, activity: Activity, stalled: u64) {
        if self.members.iter().any(|it| it.id == *from) {
            self.peers.insert(from.clone(), activity);
            self.stalled_peers.insert(from.clone(), stalled);
        }
    }

    pub(crate) fn record_peer_stopping(&mut self, from: &NodeId, is_stopping: bool) {
        if is_stopping && self.peers.contains_key(from) {
            self.stopping_peers.insert(from.clone());
        } else {
            self.stopping_peers.remove(from);
        }
    }

    pub(crate) fn are_all_peers_stopping(&self) -> bool {
        self.stopping_peers.len() + 1 >= self.members.len()
    }

    pub(crate) fn set_evacuating(&mut self, is_evacuating: bool) {
        self.is_evacuating = is_evacuating;
    }

    /// The members to which this node's actors move now. There are none except in an evacuation.
    pub(crate) fn successors(&self) -> &[NodeId] {
        if self.is_evacuating {
            &self.successors
        } else {
            &[]
        }
    }

    /// The activity that this node reports.
    pub(crate) fn own(&self) -> &Activity {
        &self.own
    }

    /// Records the shards' counters, and plans the next moves. `short` lists the members that are
    /// short of memory.
    pub(crate) fn tick(
        &mut self,
        (me, now): (&NodeId, Instant),
        is_available: bool,
        (busy, progress): (Vec<(ActorKind, u64)>, MoveProgress),
        short: &[NodeId],
    ) {
        self.settled_at = self.settled_at.or(is_available.then_some(now));
        let factor = if self.has_shrunk { ABSENCE_FACTOR } else { 1 };
        let times = self.settled_at.zip(self.after);
        self.own.is_stable =
            times.is_some_and(|(at, wait)| now - at >= wait.saturating_mul(factor));
        (self.own.is_available, self.own.busy, self.own.moves) =
            (is_available, busy, progress.moves);
        self.follow_request(now, progress);
        let peers = self.peers.iter();
        let successors = peers.filter(|(id, peer)| peer.is_available && !short.contains(id));
        self.successors = successors.map(|(id, _)| id.clone()).collect();
        let all_are_stable = self
            .all()
            .all(|it| it.is_stable && it.release == self.own.release);
        if !self.is_available() || !(all_are_stable || self.request.is_some()) {
            self.plan = None;
        } else if self
            .plan
            .as_ref()
            .is_none_or(|it| now - it.made >= PLAN_EVERY)
        {
            self.plan = Some(self.make_plan(me, now, short));
        }
    }

    /// Records the jobs of this node. Returns the members that may take waiting jobs now. During an
    /// operator's request none may, since a steady flow of jobs would keep that from ending.
    pub(crate) fn tick_jobs(
        &mut self,
        now: Instant,
        jobs: JobLoad,
        short: &[NodeId],
    ) -> Vec<(Member, JobLoad)> {
        let max = self.after.map_or(0, |_| jobs.max);
        self.own.jobs = JobLoad { max, ..jobs };
        let agrees = |it: &Activity| it.jobs.max > 0 && it.release == self.own.release;
        let is_due =
            self.own.jobs.count > 0 && self.jobs_planned_at.is_none_or(|at| now - at >= PLAN_EVERY);
        if !is_due || self.request.is_some() || !self.is_available() || !self.all().all(agrees) {
            return Vec::new();
        }
        self.jobs_planned_at = Some(now);
        let members = self.members.iter().filter(|it| !short.contains(&it.id));
        let with_load = |it: &Member| Some((it.clone(), self.peers.get(&it.id)?.jobs.clone()));
        members.filter_map(with_load).collect()
    }

    /// The activities that the peers have reported.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Activity> {
        self.peers.values()
    }

    /// None if no actor may move now. Otherwise, whether an operator is waiting for the moves.
    pub(crate) fn urgency(&self) -> Option<bool> {
        self.plan.as_ref().map(|_| self.request.is_some())
    }

    /// The number of the operator's request that this node is working on.
    pub(crate) fn request_number(&self) -> Option<u64> {
        self.request.map(|it| it.number)
    }

    /// Whether this node must still give actors to others, for balance.
    pub(crate) fn has_quota(&self) -> bool {
        let mut quotas = self.plan.iter().flat_map(|it| &it.quotas);
        quotas.any(|(.., quota)| *quota > 0)
    }

    /// The member to which an actor of the shard `shard` should move. A load-balancing move
    /// consumes quota.
    pub(crate) fn target(
        &mut self,
        shard: u16,
        kind: ActorKind,
        affinity: Affinity,
    ) -> Option<NodeId> {
        let plan = self.plan.as_mut()?;
        if let Affinity::To(caller) = affinity {
            let is_caller =
                |it: &&Member| Caller::of(Some(Issuer::new(&it.id, shard).issue())) == caller;
            let host = plan
                .targets
                .iter()
                .find(is_caller)
                .filter(|it| it.hosts.has(kind));
            // If the caller's node cannot host the actor, no other member is nearer than this one.
            if let Some(host) = host {
                return Some(host.id.clone());
            }
        }
        let of_kind = plan
            .quotas
            .iter_mut()
            .filter(|(it, _, quota)| *it == kind && *quota > 0);
        let (_, to, quota) = of_kind.max_by_key(|(.., quota)| *quota)?;
        *quota -= 1;
        Some(to.clone())
    }

    /// Begins an operator's request, and returns its number. The caller must
    /// [end](Self::end_request) it.
    pub(crate) fn begin_request(&mut self) -> u64 {
        let latest = self.all().map(|it| it.asks.max(it.answers)).max();
        self.waiting_callers += 1;
        self.own.asks = clock::now_ms().max(latest.unwrap_or(0).saturating_add(1));
        self.own.asks
    }

    pub(crate) fn end_request(&mut self) {
        self.waiting_callers -= 1;
        if self.waiting_callers == 0 {
            self.own.asks = 0;
        }
    }

    /// The status of the request with that number.
    pub(crate) fn status(&self, number: u64) -> RebalanceStatus {
        if !self.is_available() {
            RebalanceStatus::Unavailable
        } else if self.all().all(|it| it.answers >= number) {
            RebalanceStatus::Done
        } else if self.are_all_done_or_stalled(number) {
            RebalanceStatus::Stalled
        } else {
            RebalanceStatus::UnderWay
        }
    }

    /// The number of the request for which the moves of this node keep timing out, or else 0.
    pub(crate) fn stalled_request(&self) -> u64 {
        let is_stalled = |request: &RebalanceRequest| {
            let (_, last_abort) = request.quiet_since;
            request
                .aborting_since
                .is_some_and(|first| last_abort - first >= STALLED_AFTER)
        };
        self.request
            .filter(is_stalled)
            .map_or(0, |request| request.number)
    }

    /// How many actors each member has moved so far. This node's entry has the key None.
    pub(crate) fn moves(&self) -> BTreeMap<Option<NodeId>, u64> {
        let peers = self
            .peers
            .iter()
            .map(|(id, it)| (Some(id.clone()), it.moves));
        peers.chain([(None, self.own.moves)]).collect()
    }

    fn all(&self) -> impl Iterator<Item = &Activity> {
        self.peers.values().chain([&self.own])
    }

    fn are_all_done_or_stalled(&self, number: u64) -> bool {
        let mut unfinished = self.peers.iter().filter(|(_, peer)| peer.answers < number);
        self.own.answers.max(self.stalled_request()) >= number
            && unfinished.all(|(id, _)| self.stalled_peers.get(id) >= Some(&number))
    }

    fn is_available(&self) -> bool {
        let have_reported = self.peers.len() + 1 >= self.members.len();
        have_reported && self.all().all(|it| it.is_available)
    }

    /// Answers the latest request of any member, as long as nothing is left to move here.
    fn follow_request(&mut self, now: Instant, progress: MoveProgress) {
        let number = self.all().map(|it| it.asks).max().filter(|it| *it > 0);
        let is_same = |it: &RebalanceRequest| {
            Some(it.number) == number && it.quiet_since.0.moves == progress.moves
        };
        let known = self.request.filter(is_same).filter(|_| self.plan.is_some());
        let mut quiet_since = known.map_or((progress, now), |it| it.quiet_since);
        let mut aborting_since = known.and_then(|request| request.aborting_since);
        if quiet_since.0.aborts != progress.aborts {
            quiet_since = (progress, now);
            aborting_since.get_or_insert(now);
        }
        self.request = number.map(|number| RebalanceRequest {
            number,
            quiet_since,
            aborting_since,
        });
        // Require two more scans, because the one in progress may already have passed some actors.
        let is_done = progress.scans.0 >= quiet_since.0.scans.1 + 2 && now - quiet_since.1 >= QUIET;
        self.own.answers = number.filter(|_| is_done).unwrap_or(0);
    }

    fn make_plan(&mut self, me: &NodeId, now: Instant, short: &[NodeId]) -> Plan {
        let (mut quotas, mut uneven) = (Vec::new(), BTreeSet::new());
        for &(kind, _) in &self.own.busy {
            let count = |id: &&NodeId| {
                let busy = &self.peers.get(id).unwrap_or(&self.own).busy;
                busy.iter().find(|(it, _)| *it == kind).map_or(0, |it| it.1)
            };
            let hosts = self.members.iter().filter(|it| it.hosts.has(kind));
            let mut hosts: Vec<&NodeId> = hosts.map(|it| &it.id).collect();
            let mean =
                hosts.iter().map(count).fold(0, u64::saturating_add) / hosts.len().max(1) as u64;
            // A member that is short of memory only gives actors away.
            hosts.retain(|id| !short.contains(id) || count(id) > mean);
            let counts: Vec<u64> = hosts.iter().map(count).collect();
            let is_under_way = self.uneven.contains(&kind) || self.request.is_some();
            if let Some(at) = hosts.iter().position(|id| *id == me)
                && balance::is_uneven(&counts, is_under_way)
            {
                uneven.insert(kind);
                let transfers = hosts.iter().zip(balance::transfers(&counts, at));
                let pace = match self.request {
                    Some(_) => u64::MAX,
                    None => PLANNED_PER_HOST * (hosts.len() as u64).max(HOSTS_MIN),
                };
                for (to, count) in transfers.filter(|(to, _)| !short.contains(to)) {
                    // Move at most half, since the other members' counts are slightly stale.
                    let quota = balance::paced(&counts, count, pace).min(count.div_ceil(2));
                    quotas.push((kind, (*to).clone(), quota));
                }
            }
        }
        let targets = self
            .members
            .iter()
            .filter(|it| it.id != *me && !short.contains(&it.id))
            .cloned()
            .collect();
        self.uneven = uneven;
        Plan {
            made: now,
            targets,
            quotas,
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests when a node moves actors, and to which members.

    use super::*;
    use crate::protocol::types::{ClusterId, Hosts};

    const AFTER: Duration = Duration::from_secs(30);

    fn kind() -> ActorKind {
        ActorKind::of("player")
    }

    fn id(name: &str) -> NodeId {
        NodeId::new(name, 1)
    }

    /// The node `a`, which owns all 90 busy actors. Its peers report that they are stable.
    struct Fixture {
        rebalancer: Rebalancer,
        peer: Activity,
        short: Vec<NodeId>,
        progress: MoveProgress,
        is_syncing: bool,
        now: Instant,
    }

    impl Fixture {
        fn new(after: Option<Duration>) -> Self {
            let rebalancer = Rebalancer::new(after, "1");
            let peer = Activity {
                is_available: true,
                is_stable: true,
                ..rebalancer.own.clone()
            };
            let mut fixture = Self {
                rebalancer,
                peer,
                short: Vec::new(),
                progress: MoveProgress::default(),
                is_syncing: false,
                now: Instant::now(),
            };
            fixture.install(&["a", "b", "c"]);
            fixture
        }

        /// A member named "frontend" hosts nothing.
        fn install(&mut self, names: &[&str]) {
            let member = |name: &&str| Member {
                hosts: Hosts::of(&["player"][..usize::from(*name != "frontend")])
                    .expect("it is short"),
                ..Member::new(id(name), "")
            };
            let view = View {
                members: names.iter().map(member).collect(),
                ..View::alone(ClusterId(1), member(&"a"))
            };
            self.rebalancer.install(&view);
            if !self.is_syncing {
                self.after(Duration::ZERO);
            }
        }

        /// Advances the clock. Returns how many actors may then go to each member.
        fn after(&mut self, time: Duration) -> Vec<(String, usize)> {
            self.now += time;
            for member in self.rebalancer.members.clone().iter().skip(1) {
                self.rebalancer
                    .record_peer_activity(&member.id, self.peer.clone(), 0);
            }
            let counted = (vec![(kind(), 90)], self.progress);
            self.rebalancer
                .tick((&id("a"), self.now), !self.is_syncing, counted, &self.short);
            let mut moves = BTreeMap::new();
            while let Some(to) = self.rebalancer.target(0, kind(), Affinity::Anywhere) {
                *moves.entry(to.name.to_string()).or_default() += 1;
            }
            moves.into_iter().collect()
        }

        fn follows(&mut self, name: &str) -> Option<NodeId> {
            let caller = Caller::of(Some(Issuer::new(&id(name), 2).issue()));
            self.rebalancer.target(2, kind(), Affinity::To(caller))
        }
    }

    fn moves(moves: &[(&str, usize)]) -> Vec<(String, usize)> {
        Vec::from_iter(moves.iter().map(|(to, count)| ((*to).to_owned(), *count)))
    }

    #[test]
    fn nothing_moves_in_the_middle_of_a_rolling_restart() {
        let mut fixture = Fixture::new(Some(AFTER));
        assert_eq!(fixture.after(AFTER / 2), []);
        fixture.install(&["a", "b"]);
        assert_eq!(
            fixture.after(AFTER * 9),
            [],
            "a member that has gone may return"
        );
        fixture.install(&["a", "b", "c"]);
        assert_eq!(fixture.after(AFTER / 2), []);
        assert_eq!(fixture.follows("b"), None);
        fixture.install(&["a", "b", "c"]);
        assert_eq!(fixture.after(AFTER / 2), moves(&[("b", 15), ("c", 15)]));
        assert_eq!(fixture.follows("b"), Some(id("b")));
    }

    #[test]
    fn the_wait_begins_when_all_copies_are_in_place() {
        let mut fixture = Fixture::new(Some(AFTER));
        fixture.is_syncing = true;
        fixture.install(&["a", "b", "d"]);
        fixture.after(AFTER * 2);
        fixture.is_syncing = false;
        assert_eq!(fixture.after(Duration::ZERO), []);
        assert_eq!(fixture.after(AFTER), moves(&[("b", 15), ("d", 15)]));
    }

    #[test]
    fn nothing_moves_while_any_member_objects() {
        let objections: [fn(&mut Activity); 3] = [
            |it| it.is_stable = false,
            |it| it.is_available = false,
            |it| it.release += 1,
        ];
        for object in objections {
            let mut fixture = Fixture::new(Some(AFTER));
            object(&mut fixture.peer);
            assert_eq!(fixture.after(AFTER), []);
        }
    }

    #[test]
    fn an_evacuation_goes_only_to_peers_that_stay_and_have_memory() {
        let mut fixture = Fixture::new(None);
        fixture.short = vec![id("c")];
        fixture.after(Duration::ZERO);
        assert_eq!(fixture.rebalancer.successors(), []);
        fixture.rebalancer.set_evacuating(true);
        assert_eq!(fixture.rebalancer.successors(), [id("b")]);
        fixture.peer.is_available = false;
        fixture.after(Duration::ZERO);
        assert_eq!(fixture.rebalancer.successors(), []);

        fixture.rebalancer.record_peer_stopping(&id("b"), true);
        assert!(!fixture.rebalancer.are_all_peers_stopping());
        fixture.install(&["a", "b"]);
        assert!(fixture.rebalancer.are_all_peers_stopping());
    }

    #[test]
    fn only_hosts_with_memory_get_actors() {
        let mut fixture = Fixture::new(Some(AFTER));
        fixture.install(&["a", "b", "c", "frontend"]);
        fixture.short = vec![id("a"), id("c")];
        assert_eq!(fixture.after(AFTER), moves(&[("b", 23)]));
        assert_eq!(
            [fixture.follows("c"), fixture.follows("frontend")],
            [None, None]
        );
    }

    #[test]
    fn a_request_moves_actors_at_once_and_ends_when_all_members_have_nothing_left() {
        let mut fixture = Fixture::new(None);
        assert_eq!(fixture.after(AFTER), []);
        let number = fixture.rebalancer.begin_request();
        assert_eq!(
            fixture.after(Duration::ZERO),
            moves(&[("b", 15), ("c", 15)])
        );
        let mut answer_after = |moves, scans, answers| {
            fixture.progress.moves = moves;
            fixture.progress.scans = scans;
            fixture.peer.answers = answers;
            fixture.after(QUIET);
            fixture.rebalancer.status(number)
        };
        assert_eq!(answer_after(30, (5, 5), number), RebalanceStatus::UnderWay);
        assert_eq!(
            answer_after(30, (6, 9), number),
            RebalanceStatus::UnderWay,
            "a shard still scans"
        );
        assert_eq!(
            answer_after(30, (7, 9), 0),
            RebalanceStatus::UnderWay,
            "a peer still moves"
        );
        assert_eq!(answer_after(30, (7, 9), number), RebalanceStatus::Done);
        fixture.rebalancer.end_request();
        assert_eq!(fixture.after(AFTER), []);
    }

    #[test]
    fn a_request_does_not_succeed_while_moves_time_out() {
        let mut fixture = Fixture::new(None);
        let number = fixture.rebalancer.begin_request();
        fixture.peer.answers = number;
        fixture.after(Duration::ZERO);
        let mut status_after = |time, moves, aborts| {
            let scans = fixture.progress.scans.0 + 5;
            fixture.progress = MoveProgress {
                moves,
                aborts,
                scans: (scans, scans),
            };
            fixture.after(time);
            fixture.rebalancer.status(number)
        };
        assert_eq!(status_after(QUIET, 0, 1), RebalanceStatus::UnderWay);
        assert_eq!(status_after(STALLED_AFTER, 0, 2), RebalanceStatus::Stalled);
        assert_eq!(status_after(QUIET, 1, 2), RebalanceStatus::UnderWay);
        assert_eq!(status_after(QUIET, 1, 2), RebalanceStatus::Done);
    }
}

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

    /// A member named "frontend" hosts nothing, and one named "old" runs an older release.
    fn install(&mut self, names: &[&str]) {
        let member = |name: &&str| Member {
            reports_load: *name != "old",
            hosts: Hosts::of(&["player"][..usize::from(*name != "frontend")]).expect("it is short"),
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
                .record_peer_activity(&member.id, self.peer.clone());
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
    let mut fixture = Fixture::new(Some(AFTER));
    fixture.install(&["a", "b", "old"]);
    assert_eq!(fixture.after(AFTER), []);
    assert_eq!(fixture.rebalancer.status(1), RebalanceStatus::OlderRelease);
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
        (fixture.progress, fixture.peer.answers) = (MoveProgress { moves, scans }, answers);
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

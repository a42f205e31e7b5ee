//! Tests when a node moves actors, and to which members.

use super::*;
use crate::protocol::types::{ClusterId, Hosts};

const AFTER: Duration = Duration::from_secs(30);

fn kind() -> Kind {
    Kind::of("player")
}

fn id(name: &str) -> NodeId {
    NodeId::new(name, 1)
}

/// The node `a`, which owns all 90 busy actors. Its peers report that they are stable.
struct Scene {
    rebalancer: Rebalancer,
    peer: Activity,
    short: Vec<NodeId>,
    progress: Progress,
    is_syncing: bool,
    now: Instant,
}

impl Scene {
    fn new(after: Option<Duration>) -> Self {
        let rebalancer = Rebalancer::new(after, "1");
        let peer = Activity {
            is_available: true,
            is_stable: true,
            ..rebalancer.own.clone()
        };
        let mut scene = Self {
            rebalancer,
            peer,
            short: Vec::new(),
            progress: Progress::default(),
            is_syncing: false,
            now: Instant::now(),
        };
        scene.install(&["a", "b", "c"]);
        scene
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
            self.rebalancer.hear(&member.id, self.peer.clone());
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
    let mut scene = Scene::new(Some(AFTER));
    assert_eq!(scene.after(AFTER / 2), []);
    scene.install(&["a", "b"]);
    assert_eq!(
        scene.after(AFTER * 9),
        [],
        "a member that has gone may return"
    );
    scene.install(&["a", "b", "c"]);
    assert_eq!(scene.after(AFTER / 2), []);
    assert_eq!(scene.follows("b"), None);
    scene.install(&["a", "b", "c"]);
    assert_eq!(scene.after(AFTER / 2), moves(&[("b", 15), ("c", 15)]));
    assert_eq!(scene.follows("b"), Some(id("b")));
}

#[test]
fn the_wait_begins_when_all_copies_are_in_place() {
    let mut scene = Scene::new(Some(AFTER));
    scene.is_syncing = true;
    scene.install(&["a", "b", "d"]);
    scene.after(AFTER * 2);
    scene.is_syncing = false;
    assert_eq!(scene.after(Duration::ZERO), []);
    assert_eq!(scene.after(AFTER), moves(&[("b", 15), ("d", 15)]));
}

#[test]
fn nothing_moves_while_any_member_objects() {
    let objections: [fn(&mut Activity); 3] = [
        |it| it.is_stable = false,
        |it| it.is_available = false,
        |it| it.release += 1,
    ];
    for object in objections {
        let mut scene = Scene::new(Some(AFTER));
        object(&mut scene.peer);
        assert_eq!(scene.after(AFTER), []);
    }
    let mut scene = Scene::new(Some(AFTER));
    scene.install(&["a", "b", "old"]);
    assert_eq!(scene.after(AFTER), []);
    assert_eq!(scene.rebalancer.answer(1), Answer::OlderRelease);
}

#[test]
fn only_hosts_with_memory_get_actors() {
    let mut scene = Scene::new(Some(AFTER));
    scene.install(&["a", "b", "c", "frontend"]);
    scene.short = vec![id("a"), id("c")];
    assert_eq!(scene.after(AFTER), moves(&[("b", 23)]));
    assert_eq!(
        [scene.follows("c"), scene.follows("frontend")],
        [None, None]
    );
}

#[test]
fn a_request_moves_actors_at_once_and_ends_when_all_members_have_nothing_left() {
    let mut scene = Scene::new(None);
    assert_eq!(scene.after(AFTER), []);
    let number = scene.rebalancer.begin_request();
    assert_eq!(scene.after(Duration::ZERO), moves(&[("b", 15), ("c", 15)]));
    let mut answer_after = |moves, scans, answers| {
        (scene.progress, scene.peer.answers) = (Progress { moves, scans }, answers);
        scene.after(QUIET);
        scene.rebalancer.answer(number)
    };
    assert_eq!(answer_after(30, (5, 5), number), Answer::UnderWay);
    assert_eq!(
        answer_after(30, (6, 9), number),
        Answer::UnderWay,
        "a shard still scans"
    );
    assert_eq!(
        answer_after(30, (7, 9), 0),
        Answer::UnderWay,
        "a peer still moves"
    );
    assert_eq!(answer_after(30, (7, 9), number), Answer::Done);
    scene.rebalancer.end_request();
    assert_eq!(scene.after(AFTER), []);
}

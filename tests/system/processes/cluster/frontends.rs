//! Frontends: nodes that host no players, and forward requests.

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::sandbox::Sandbox;

#[test]
#[ignore = "slow"]
fn a_node_without_players_passes_requests_on_and_keeps_backups() {
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| match spec.name.as_str() {
        "a" => spec.flag("--no-actors"),
        _ => spec,
    });
    let [a, b] = ["a", "b"].map(|name| cluster.node(name));
    for player in (0..12).map(|number| format!("player{number}")) {
        assert_eq!(a.reward(&player, 5), "5");
        assert_eq!(b.reward(&player, 5), "10");
        assert_ne!(cluster.whereis("a", &player).node, "a");
    }
    assert_eq!(a.ask("local_players"), "(none)");
    let view = a.lines("view").join("\n");
    assert!(view.contains("player: only on b@"), "{view}");

    // Next, only the frontend will hold the backups of some players, and no node can run them.
    cluster.kill9("b");
    cluster.wait_members(&["a", "c"]);
    let c = cluster.node("c");
    assert_eq!(c.ask_to_exit("leave --force"), "left");
    cluster.take("c");
    let refused = a.ask("reward_player player0 1");
    assert!(
        refused.starts_with("error: this node is alone"),
        "{refused}"
    );
    cluster.add_as(cluster.spec("d").flag("--no-actors"));
    cluster.connect("a", "d");
    let refused = a.ask("reward_player player0 1");
    assert!(
        refused.contains("no node of the cluster hosts"),
        "{refused}"
    );
    cluster.add("e");
    cluster.connect("a", "e");
    for player in (0..12).map(|number| format!("player{number}")) {
        assert_eq!(a.reward(&player, 1), "11", "{player}");
    }
}

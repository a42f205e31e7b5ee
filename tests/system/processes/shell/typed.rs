//! Typed and pasted input rewards the intended player, or none.

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::load;
use statekeeper_harness::sandbox::Sandbox;

#[test]
#[ignore = "slow"]
fn a_pasted_line_rewards_no_player_that_nobody_meant() {
    let cluster = Cluster::start(2);
    let node = cluster.node("a");
    assert_eq!(node.reward("player1", 100), "100");
    for line in [
        "interface:reward_player(<<“player1”>>, 5).",
        "interface:reward_player(player1”, 5).",
        "reward_player “player1” 5",
        "reward_player «player1» 5",
        "reward_player player1\u{200b} 5",
        "reward_player \u{feff}player1 5",
        "reward_player player1 5 —id 77",
        "reward_player <<\"player1\">>, 5",
        "reward_player player1 5.",
    ] {
        let answer = node.ask(line);
        assert!(answer.starts_with("error: "), "{line}: {answer}");
    }
    assert_eq!(node.lines("players"), ["player1"]);
    assert_eq!(node.ask("(a@host)7> reward_player player1 5"), "105");
    assert_eq!(
        node.ask("7> interface:reward_player(<<\"player1\">>, -5)."),
        "100"
    );
}

#[test]
#[ignore = "slow"]
fn a_name_with_typographic_or_invisible_characters_is_shown_as_it_has_to_be_typed() {
    let cluster = Cluster::start(2);
    let node = cluster.node("a");
    let names = [
        "\"\\x{200b}x\"",
        "\"“x”\"",
        "\"—x\"",
        "\"a\\x{200f}b\"",
        "❤\u{fe0f}",
        "می\u{200c}روم",
    ];
    for name in names {
        assert_eq!(node.reward(name, 5), "5");
    }
    let shown = node.lines("players");
    assert_eq!(shown.len(), names.len(), "{shown:?}");
    for name in &shown {
        assert!(names.contains(&name.as_str()), "{name}");
        assert_eq!(node.ask(&format!("points {name}")), "5", "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn all_players_are_listed_and_read_and_none_is_created() {
    let cluster = Cluster::start(3);
    let players = load::players("player", 12);
    for (player, name) in players.iter().zip(["a", "b", "c"].into_iter().cycle()) {
        assert_eq!(cluster.node(name).reward(player, 5), "5");
    }
    assert_eq!(cluster.node("b").reward("other", -7), "-7");
    let mut sorted = players.clone();
    sorted.sort();
    for node in cluster.nodes() {
        assert_eq!(node.lines("players pl"), sorted);
        assert_eq!(node.ask("players o"), "other");
        assert_eq!(node.lines("players").len(), 13);
        assert_eq!(node.ask("points other"), "-7");
        assert_eq!(
            node.ask("points nobody"),
            "error: there is no player 'nobody'"
        );
        assert_eq!(node.ask("players nobody"), "(none)");
    }
    assert_eq!(cluster.node("a").ask("delete_player other"), "deleted");
    assert_eq!(
        cluster.node("c").ask("points other"),
        "error: there is no player 'other'"
    );
    assert_eq!(cluster.node("c").ask("players o"), "(none)");
}

#[test]
#[ignore = "slow"]
fn a_guess_for_a_harmless_word_is_harmless() {
    let sandbox = Sandbox::new();
    let ended = sandbox.run(&["a"], "self().\nclear\nplayer\n");
    assert!(!ended.stderr.contains("delete"), "{ended:?}");
    assert!(!ended.stderr.contains("reward"), "{ended:?}");
    assert!(
        ended.stderr.contains("did you mean 'players'?"),
        "{ended:?}"
    );
}

#[test]
#[ignore = "slow"]
fn who_asks_for_a_node_as_if_it_were_a_player_is_told_so() {
    let cluster = Cluster::start(2);
    for line in ["kill b", "whereis b"] {
        let answer = cluster.node("a").ask(line);
        assert!(answer.starts_with("error: b is a node"), "{answer}");
    }
    assert_eq!(cluster.node("a").reward("b", 1), "1");
    assert!(cluster.node("b").ask("whereis b").starts_with("node a@"));
}

#[test]
#[ignore = "slow"]
fn a_delete_that_is_asked_again_under_its_id_takes_no_later_player() {
    let cluster = Cluster::start(2);
    let [a, b] = ["a", "b"].map(|name| cluster.node(name));
    assert_eq!(a.reward("p", 5), "5");
    assert_eq!(a.ask("delete_player p --id 7"), "deleted");
    assert_eq!(b.reward("p", 1), "1");
    assert_eq!(b.ask("delete_player p --id 7"), "deleted");
    assert_eq!(a.ask("points p"), "1");
}

//! Which nodes have a disk: `--no-disk`, `--cluster`, `--keep`.

use statekeeper_harness::sandbox::Sandbox;

use super::stage::{ABC, Stage, disk_line};

/// Gives a player 5 points in a cluster of three that then ends, and returns the total.
#[track_caller]
fn total_in_cluster(sandbox: &Sandbox, options: &[&str]) -> String {
    let arguments = [&["--cluster", "3"], options].concat();
    let ended = sandbox.run(&arguments, "reward_player ann 5\n");
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout.trim_end().to_owned()
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_one_command_begins_empty_unless_it_is_told_to_keep_its_players() {
    let sandbox = Sandbox::new();
    assert_eq!(total_in_cluster(&sandbox, &[]), "5");
    assert_eq!(total_in_cluster(&sandbox, &["--keep"]), "5");
    assert_eq!(total_in_cluster(&sandbox, &["--keep"]), "10");
    assert_eq!(total_in_cluster(&sandbox, &[]), "5");
    // The run in between has not touched the stores.
    assert_eq!(total_in_cluster(&sandbox, &["--keep"]), "15");
}

#[test]
#[ignore = "slow"]
fn a_kept_cluster_that_is_started_with_fewer_nodes_says_how_many_it_had() {
    let sandbox = Sandbox::new();
    assert_eq!(total_in_cluster(&sandbox, &["--keep"]), "5");
    let ended = sandbox.run(&["--cluster", "2", "--keep"], "");
    assert!(ended.stderr.contains("--cluster 3 --keep"), "{ended:?}");
    assert_eq!(total_in_cluster(&sandbox, &["--keep"]), "10");
}

#[test]
#[ignore = "slow"]
fn nodes_without_disks_have_no_stores_and_begin_empty() {
    let stage = Stage::with(&ABC, |spec| spec.flag("--no-disk"));
    assert_eq!(stage.cluster.node("a").counter("disk_bytes"), None);
    stage.without_client(|| {
        stage.kill(&ABC);
        stage.start_serving(&ABC);
        assert!(stage.export("a").is_empty());
    });
    assert!(ABC.iter().all(|name| !stage.store_dir(name).exists()));
}

#[test]
#[ignore = "slow"]
fn durable_replies_need_a_disk() {
    let ended = Sandbox::new().run(&["a", "--no-disk", "--durable"], "");
    ended.assert_stderr(65, "need a disk");
}

#[test]
#[ignore = "slow"]
fn stop_all_stops_nobody_while_a_member_has_no_disk() {
    let stage = Stage::with(&ABC, |spec| match spec.short() {
        "c" => spec.flag("--no-disk"),
        _ => spec,
    });
    assert!(disk_line(&stage.cluster.node("a"), "c").ends_with(": none"));
    for node in stage.cluster.nodes() {
        let refused = node.ask("stop_all");
        assert!(
            refused.starts_with("error: there is no disk on c"),
            "{refused}"
        );
        assert!(refused.contains("no node has stopped"), "{refused}");
    }
    stage.check_all();
}

//! Which nodes have a disk: `--no-disk`, `--cluster`, `--fresh`.

use statekeeper_harness::node::Spec;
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
fn a_cluster_of_one_command_keeps_its_players_unless_it_is_told_to_begin_empty() {
    let sandbox = Sandbox::new();
    assert_eq!(total_in_cluster(&sandbox, &[]), "5");
    assert_eq!(total_in_cluster(&sandbox, &[]), "10");
    assert_eq!(total_in_cluster(&sandbox, &["--no-disk"]), "5");
    // The run in between has not touched the stores.
    assert_eq!(total_in_cluster(&sandbox, &["--keep"]), "15");
    assert_eq!(total_in_cluster(&sandbox, &["--fresh"]), "5");
    assert_eq!(total_in_cluster(&sandbox, &[]), "10");
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_is_started_with_fewer_nodes_says_how_many_it_had() {
    let sandbox = Sandbox::new();
    assert_eq!(total_in_cluster(&sandbox, &[]), "5");
    let ended = sandbox.run(&["--cluster", "2"], "");
    assert!(
        ended.stderr.contains("--cluster 3, or add --fresh"),
        "{ended:?}"
    );
    assert_eq!(total_in_cluster(&sandbox, &[]), "10");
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
    ended.assert_stderr(65, "needs a disk");
}

#[test]
#[ignore = "slow"]
fn a_node_joins_a_cluster_with_another_choice_of_disks_only_with_write_behind() {
    for (ours, theirs) in [(None, Some("--no-disk")), (Some("--no-disk"), None)] {
        let with = |spec: Spec, flag: Option<&str>| flag.into_iter().fold(spec, Spec::flag);
        let stage = Stage::with(&["a", "b"], move |spec| match spec.short() {
            "c" => with(spec, theirs),
            _ => with(spec, ours),
        });
        let (a, joiner) = (stage.cluster.node("a"), stage.spec_among("c", &ABC));
        let epoch = a.view().epoch;
        // The refused node may end before its guardian is ready, so the test does not wait for it.
        stage.cluster.spawn(joiner.clone());
        assert!(!stage.cluster.take("c").wait_for_end().success());
        assert!(stage.cluster.sandbox.log("c").contains("--write-behind"));
        assert_eq!(a.view().epoch, epoch);

        stage.start_as(vec![joiner.flag("--write-behind")]);
        stage.check_all();
        assert!(!stage.log("c").contains("it did not leave"));
        let status = a.lines("cluster status").join("\n");
        assert!(
            status.contains("writes are not durable: there is no disk on"),
            "{status}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn stop_all_stops_nobody_while_a_member_has_no_disk() {
    let stage = Stage::with(&ABC, |spec| match spec.short() {
        "c" => spec.flag("--no-disk").flag("--write-behind"),
        _ => spec.flag("--write-behind"),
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

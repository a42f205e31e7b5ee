//! Wire compatibility: nodes of the previous release and of the current build form one cluster,
//! through a rolling upgrade under load.
//!
//! `releases.txt` lists the releases. The latest one is built from its commit.

use std::path::Path;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::load::{self, Load, Reward, failures};
use statekeeper_harness::programs::{binary, previous_release, releases};
use statekeeper_harness::sandbox::{Sandbox, run};

const NODES: [&str; 3] = ["a", "b", "c"];

/// A rolling upgrade of three nodes, and then a rollback, while clients call all of them.
#[test]
#[ignore = "builds the previous release"]
fn a_cluster_goes_from_one_release_to_the_next_and_back() {
    let previous = previous_release();
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| {
        spec.program(previous).option("--connect", "a,b,c")
    });
    let players = load::players("player", 30);
    let history = Load::run(&cluster, &NODES, &players, |load| {
        for program in [Path::new(binary()), previous] {
            for name in NODES {
                let node = cluster.leave(name);
                cluster.add_as(node.spec.clone().program(program));
                cluster.wait_serving();
                load.wait_for_each(&NODES, 20);
            }
        }
    });
    // Only the clients of a leaving node are refused, and they get the reason.
    let is_reported = |failure: &&Reward| {
        let outcome = format!("{:?}", failure.outcome);
        outcome.contains("this node is leaving") || outcome.contains("the node ended")
    };
    let failures = failures(&history);
    let strange: Vec<_> = failures.iter().filter(|it| !is_reported(it)).collect();
    assert!(strange.is_empty(), "{strange:?}");
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "builds the previous release"]
fn nodes_of_two_releases_keep_backups_for_each_other() {
    let cluster = Cluster::empty(Sandbox::new());
    for (name, program) in [("a", previous_release()), ("b", Path::new(binary()))] {
        cluster.add_as(cluster.spec(name).program(program));
    }
    cluster.connect("a", "b");
    for (lost, other) in [("a", "b"), ("b", "a")] {
        let player = cluster.player_on(lost, other);
        assert_eq!(cluster.node(other).reward(&player, 5), "6");
        cluster.restart(&cluster.kill9(lost));
        cluster.wait_serving();
        for name in [lost, other] {
            assert_eq!(cluster.node(name).points(&player), 6);
        }
        assert_eq!(
            cluster.node(lost).lines("players"),
            cluster.node(other).lines("players")
        );
    }
    let sandbox = &cluster.sandbox;
    for name in ["a", "b"] {
        let jobs = sandbox.eval(name, "job list");
        assert!(
            jobs.code == Some(0) && !jobs.stdout.contains("did not answer"),
            "{jobs:?}"
        );
    }
    let export = sandbox.eval("a", "cluster export -");
    assert!(
        export.code == Some(0) && export.stdout.contains("player"),
        "{export:?}"
    );
    sandbox.eval("a", "node leave").assert_stdout(0, "left\n");
}

/// An upgrade may replace the binary of a machine before its node, or after it.
#[test]
#[ignore = "builds the previous release"]
fn the_tools_of_each_release_work_with_the_nodes_of_both() {
    let programs = [previous_release(), Path::new(binary())];
    let cluster = Cluster::empty(Sandbox::new());
    let specs = NODES.map(|name| cluster.spec(name).option("--connect", &NODES.join(",")));
    cluster.add_all(
        specs
            .into_iter()
            .zip(programs.iter().cycle())
            .map(|(spec, program)| spec.program(program)),
    );
    cluster.wait_serving();
    cluster
        .node("a")
        .create_players(&load::players("player", 20), 5);
    for (number, program) in programs.into_iter().enumerate() {
        let output = |line: &str| {
            let mut command = cluster.sandbox.command(program);
            command
                .current_dir(cluster.sandbox.path(""))
                .args(line.split(' '));
            let ended = run(command, "");
            assert_eq!(
                ended.code,
                Some(0),
                "{}: {line}: {ended:?}",
                program.display()
            );
            ended.stdout
        };
        assert_eq!(output("status").matches(": serving\n").count(), 3);
        assert!(output("cluster status").starts_with("3 of 3 nodes serve; no problems"));
        for node in ["a", "b"] {
            let file = format!("{node}{number}");
            for (line, part) in [
                ("node ok-to-stop --wait 1m", "ok"),
                ("cluster status --json", r#""unanswered":[]"#),
                ("unreadable list", "(none)"),
                ("actor read player player1", "5"),
                (&format!("backup create {file}.repo"), "actors 20"),
                (&format!("cluster export {file}"), "exported 20 actors"),
                (&format!("cluster import {file} --replace"), "replaced 20"),
            ] {
                let output = output(&format!("{line} --node {node}"));
                assert!(output.contains(part), "{line} on {node}: {output}");
            }
            assert_eq!(output(&format!("--remsh {node} --eval wait_safe")), "ok\n");
        }
    }
    // The members of both releases answer the first request of an erasure.
    for node in ["a", "b"] {
        let begun = cluster.sandbox.eval(node, "cluster erase");
        assert!(begun.stdout.starts_with("running since"), "{begun:?}");
    }
}

#[test]
fn the_list_has_all_releases_of_the_changelog() {
    let changelog = include_str!("../../CHANGELOG.md").lines();
    let heads = changelog.filter_map(|line| line.strip_prefix("## "));
    let reported = heads.filter(|head| ![env!("CARGO_PKG_VERSION"), "Unreleased"].contains(head));
    let listed: Vec<&str> = releases().iter().map(|(version, _)| *version).collect();
    assert_eq!(
        reported.collect::<Vec<_>>(),
        listed,
        "add the line of a release to releases.txt"
    );
}

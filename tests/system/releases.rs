//! Wire compatibility: nodes of the previous release and of the current build form one cluster,
//! through a rolling upgrade under load.
//!
//! `releases.txt` lists the releases. From the depth `merge` on, the latest one is built from its
//! commit. At `quick`, or if its wire protocol differs, the current binary stands in for it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::support::cluster::Cluster;
use crate::support::depth::at_depth;
use crate::support::load::{self, Load, Reward, check_totals, failures};
use crate::support::sandbox::{PROGRAM, Sandbox};
use crate::support::skipped::say;

const NODES: [&str; 3] = ["a", "b", "c"];

/// The version and the commit of each release, the latest one first.
fn releases() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("../releases.txt").lines().rev();
    let lines = lines.filter(|line| !line.starts_with('#'));
    let read = |line: &'static str| line.split_once(' ').expect("a version and a commit");
    lines.map(read).collect()
}

/// The binary of the previous release.
pub(crate) static BEFORE: LazyLock<PathBuf> = LazyLock::new(|| {
    let today = PathBuf::from(PROGRAM);
    if at_depth(true, false, false) {
        return today;
    }
    let (version, commit) = releases()[0];
    let records = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wire");
    if !records.join(version).exists() {
        say(&format!(
            "\nNodes of release {version} do not understand today's: today's binary stands in for the previous release.\n\n"
        ));
        return today;
    }
    build(version, commit).unwrap_or_else(|reason| {
        say(&format!(
            "\nSKIPPED, nodes of release {version}: {reason}\n\n"
        ));
        today
    })
});

/// Builds the binary of a release. The build is cached for the next run.
///
/// # Errors
/// This clone does not have the commit.
///
/// # Panics
/// The binary cannot be built.
fn build(version: &str, commit: &str) -> Result<PathBuf, String> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("releases");
    let (sources, archive, target) = (
        dir.join(version),
        dir.join("sources.tar"),
        dir.join("target"),
    );
    fs::create_dir_all(&sources).expect("a directory for the sources");
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["archive", commit, "--output"])
        .arg(&archive);
    run(&mut git).map_err(|said| format!("{said}They are built from commit {commit}. 'git fetch --unshallow' gets it, if this clone was made with --depth."))?;
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(&archive).arg("-C").arg(&sources);
    run(&mut tar).expect("the sources");
    // Other tests run meanwhile, and have priority.
    let mut cargo = Command::new("nice");
    cargo
        .arg(env!("CARGO"))
        .current_dir(&sources)
        .args(["build", "--locked", "--bin", "statekeeper"])
        .args(["--no-default-features", "--features", "cli"])
        .arg("--target-dir")
        .arg(&target);
    run(&mut cargo).unwrap_or_else(|said| panic!("release {version} does not build: {said}"));
    Ok(target.join("debug/statekeeper"))
}

/// Runs a command to its end.
///
/// # Errors
/// The command fails, or does not start. The error holds its message.
fn run(command: &mut Command) -> Result<(), String> {
    let ended = command
        .output()
        .map_err(|error| format!("{command:?}: {error}. "))?;
    match ended.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&ended.stderr).into_owned()),
    }
}

/// A rolling upgrade of three nodes, and then a rollback, while clients call all of them.
#[test]
fn a_cluster_goes_from_one_release_to_the_next_and_back() {
    let cluster = Cluster::start_with(Sandbox::lenient(), 3, |spec| {
        spec.program(&BEFORE).option("--connect", "a,b,c")
    });
    let players = load::players("player", 30);
    let ways = [Path::new(PROGRAM), &BEFORE];
    let ledger = Load::run(&cluster, &NODES, &players, |load| {
        for program in ways.into_iter().take(at_depth(1, 2, 2)) {
            for name in NODES {
                let node = cluster.take(name);
                assert_eq!(node.ask_to_exit("leave"), "left");
                assert_eq!(node.wait_for_end().code(), Some(0));
                cluster.add_as(node.spec.clone().program(program));
                cluster.wait_serving();
                for name in NODES {
                    load.wait_acknowledged(20, |reward| reward.node == name);
                }
            }
        }
    });
    // Only the clients of a leaving node are refused, and they get the reason.
    let is_reported = |failure: &&Reward| {
        let outcome = format!("{:?}", failure.outcome);
        outcome.contains("this node is leaving") || outcome.contains("the node ended")
    };
    let failures = failures(&ledger);
    let strange: Vec<_> = failures.iter().filter(|it| !is_reported(it)).collect();
    assert!(strange.is_empty(), "{strange:?}");
    for node in cluster.nodes() {
        check_totals(&ledger, &node);
        assert!(!node.view().possible_loss);
    }
}

#[test]
fn nodes_of_two_releases_keep_backups_for_each_other() {
    let cluster = Cluster::empty(Sandbox::lenient());
    for (name, program) in [("a", BEFORE.as_path()), ("b", Path::new(PROGRAM))] {
        cluster.add_as(cluster.spec(name).program(program));
    }
    assert_eq!(cluster.node("a").ask("connect b"), "true");
    cluster.wait_serving();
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

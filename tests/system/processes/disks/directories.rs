//! A store has changed when the nodes start again: it is old, empty, or of another cluster or
//! release.

use std::fs;
use std::path::PathBuf;

use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use super::stage::{ABC, Stage, copy, files};

#[test]
#[ignore = "slow"]
fn an_old_copy_of_a_store_counts_as_missing() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.wait_on_disk();
    // A copy that commits overtake would count as damaged.
    stage.without_client(|| stage.back_up(&["a"]));
    // The disk of a advances, the others hear of that, and their manifests record it.
    for _ in 0..3 {
        stage.work();
        stage.wait_on_disk();
    }
    stage.stop_all();
    copy(&stage.backup("a").join("a.disk"), &stage.store_dir("a"));
    stage.start(&ABC);
    stage.wait_logged("b", "the store is an old copy");
    stage.forget("a");
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn a_restore_that_leaves_a_node_out_waits_though_no_player_has_changed() {
    let stage = Stage::new();
    stage.without_client(|| {
        // After this start all players are passivated, so the next start changes no record.
        stage.stop_all();
        stage.start_serving(&ABC);
        stage.wait_safe("a");
        stage.stop_all();
        stage.back_up(&["a", "b"]);
        stage.start_serving(&ABC);
        ABC.iter().for_each(|name| stage.wait_safe(name));
        stage.stop_all();
    });
    stage.restore(&["a", "b"]);
    stage.start(&ABC);
    let c = stage.cluster.node("c");
    wait_until("c waits for both old copies", || {
        assert_ne!(c.view().state, "serving");
        let lines = c.lines("view");
        let is_reported =
            |line: &String| line.contains(", b@") && line.contains("older than the others");
        lines.iter().any(is_reported)
    });
    stage.wait_logged("c", "run 'backup recover'; without a backup");
}

#[test]
#[ignore = "slow"]
fn the_data_directory_of_another_cluster_is_called_so() {
    let (other, stage) = (Stage::new(), Stage::new());
    for stage in [&other, &stage] {
        stage.wait_safe("a");
        stage.stop_all();
    }
    copy(&other.data("a"), &stage.data("a"));
    stage.start(&ABC);
    stage.wait_logged("b", "is of another cluster");
    stage.forget("a");
    stage.check("b");
}

#[test]
#[ignore = "slow"]
fn the_log_names_a_store_that_was_emptied_and_forget_goes_on_without_it() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.stop_all();
    fs::remove_dir_all(stage.data("a")).expect("its data");
    stage.start(&ABC);
    let line = stage.wait_logged("b", "the data directory is empty");
    assert!(line.contains("with the right data directory"), "{line}");
    stage.forget("a");
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn the_store_of_another_cluster_brings_nothing_though_its_epoch_is_greater() {
    let other = Stage::new();
    other.fill("stranger", 20);
    other.stop_all();
    other.come_back(&ABC);
    let theirs = other.cluster.node("a").view();
    other.stop_all();

    let stage = Stage::new();
    stage.wait_safe("a");
    let ours = stage.cluster.node("a").view();
    assert!(theirs.epoch > ours.epoch);
    stage.stop_all();
    copy(&other.store_dir("a"), &stage.store_dir("a"));
    stage.start(&ABC);
    stage.forget("a");
    assert_eq!(stage.cluster.node("b").view().cluster, ours.cluster);
    stage.check("b");
    let kept: Vec<Vec<u8>> = files(&stage.store_dir("a")).into_values().collect();
    let records = files(&other.store_dir("a").join("records"));
    assert!(!records.is_empty());
    for (path, bytes) in records {
        assert!(
            kept.contains(&bytes),
            "{path:?} of the other cluster is gone"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_later_format_is_refused_and_stays_untouched() {
    let stage = Stage::new();
    stage.stop_all();
    let store_dir = stage.store_dir("a");
    let ours = files(&store_dir);
    let last = ours
        .keys()
        .rfind(|path| path.extension().is_some_and(|it| it == "records"));
    for path in [&PathBuf::from("folder"), last.expect("a file of records")] {
        let mut later = ours[path].clone();
        let end = later
            .iter()
            .position(|byte| *byte == b'\n')
            .expect("a title");
        assert!(later[..end].ends_with(b", format 1"));
        later[end - 1] = b'9';
        // The checksum of a header covers its title. With the old checksum, this would count as a
        // flipped bit.
        later[56] ^= 1;
        fs::write(store_dir.join(path), later).expect("a file");
        let before = files(&store_dir);
        let why = stage.refusal(&stage.spec("a"));
        assert!(why.contains("a later release wrote"), "{why}");
        assert!(
            files(&store_dir) == before,
            "the node has changed the store"
        );
        fs::write(store_dir.join(path), &ours[path]).expect("a file");
    }
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn a_node_whose_store_cannot_be_used_does_not_start_and_says_what_to_do() {
    let sandbox = Sandbox::new();
    assert_eq!(sandbox.run(&["a"], "view\n").code, Some(0));
    let records = sandbox.path("run/a.disk/records");
    if records.exists() {
        fs::remove_dir_all(&records).expect("a directory");
    }
    // File permissions would not stop root.
    fs::write(&records, "in the way").expect("a file");
    let ended = sandbox.run(&["a"], "view\n");
    assert_eq!(ended.code, Some(1), "{ended:?}");
    for text in ["a.disk/records", "move away what is in the way"] {
        assert!(ended.stderr.contains(text), "{ended:?}");
    }
    assert_eq!(fs::read(&records).expect("a file"), b"in the way");
}

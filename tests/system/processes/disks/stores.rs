//! A node keeps its old store until the new one is complete, and detects the mistakes of a manual
//! restore.

use std::fs;

use statekeeper_harness::advice::follow;
use statekeeper_harness::wait_until;

use super::stage::{ABC, Stage, copy, files};

#[test]
#[ignore = "slow"]
fn a_joiner_with_a_full_disk_keeps_its_store_until_the_new_one_has_everything() {
    let stage = Stage::new();
    stage.wait_safe("a");
    assert!(stage.terminate(&["a"]));
    let (records, aside) = (
        stage.store_dir("a").join("records"),
        stage.store_dir("a").join("aside-1"),
    );
    copy(&records, &aside);
    let old = files(&records);
    assert!(!old.is_empty());
    stage.break_disk("a", "full");
    stage.start(&["a"]);
    let line = stage.wait_logged("a", "the disk of this node accepts no writes");
    assert!(line.contains("aside-1"), "{line}");
    let mut kept = files(&records);
    assert!(kept.remove(std::path::Path::new("refused")).is_some());
    assert!(kept == old, "{:?}", kept.keys());

    stage.fix_disk("a");
    stage.wait_logged("a", "has caught up");
    wait_until("the previous store is deleted", || {
        !stage.store_dir("a").join("previous-1").exists()
    });
    assert!(files(&aside) == old && !records.join("refused").exists());
    stage.wait_safe("a");
    stage.lose_power();
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn a_member_starts_with_a_damaged_store_in_place_and_names_the_damage() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.stop_all();
    let file = stage.store_dir("a").join("records/0000000001.records");
    let mut bytes = fs::read(&file).expect("a file");
    let at = bytes.len() / 3;
    bytes[at] ^= 1;
    fs::write(&file, &bytes).expect("a file");
    let before = files(&stage.store_dir("a"));

    stage.start(&["a"]);
    stage.wait_logged("a", "0000000001.records is damaged between bytes");
    assert!(files(&stage.store_dir("a")) == before);
    stage.start(&["b", "c"]);
    stage.go_on_without("a");
    stage.check_all();
    stage.wait_logged("a", "alarm store_damaged");
    assert_eq!(stage.log("a").matches("is damaged between").count(), 2);
    stage.wait_safe("a");
    wait_until("the damaged file is rewritten", || {
        fs::read(&file).ok().as_ref() != Some(&bytes)
    });
}

#[test]
#[ignore = "slow"]
fn a_backup_that_is_unpacked_over_a_later_store_is_refused_and_the_advice_keeps_both() {
    let stage = Stage::new();
    stage.without_client(|| {
        stage.stop_all();
        stage.back_up(&ABC);
        stage.start_serving(&ABC);
        stage.wait_safe("a");
        stage.stop_all();
    });
    let unpack = |name: &str| {
        for (path, bytes) in files(&stage.backup(name)) {
            let path = stage.data(name).join(path);
            fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
            fs::write(path, bytes).expect("a file");
        }
    };
    for name in ABC {
        unpack(name);
        let before = files(&stage.store_dir(name));
        let why = stage.refusal(&stage.spec(name));
        assert!(why.contains("do not belong together"), "{why}");
        assert!(files(&stage.store_dir(name)) == before);
        follow(&why, "mv ");
        unpack(name);
        assert!(files(&stage.store_dir(name).with_extension("disk.old")) == before);
    }
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn renamed_nodes_refuse_to_start_and_their_command_brings_all_players_back() {
    const NAMES: [&str; 3] = ["apple", "berry", "cherry"];
    let stage = Stage::new();
    stage.fill("imported", 30);
    stage.stop_all();
    for (old, new) in ABC.into_iter().zip(NAMES) {
        fs::rename(stage.data(old), stage.data(new)).expect("the same data directory");
        if old == "c" {
            // An earlier release has started under the new name.
            fs::create_dir_all(stage.store_dir(new).join("records")).expect("an empty store");
        }
        follow(&stage.refusal(&stage.spec_among(new, &NAMES)), "mv ");
    }
    stage.start_as(NAMES.map(|name| stage.spec_among(name, &NAMES)).into());
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn machines_from_the_image_of_a_node_that_has_run_alone_form_a_cluster() {
    let stage = Stage::new();
    stage.without_client(|| {
        stage.stop_all();
        for name in ABC {
            fs::remove_dir_all(stage.data(name)).expect("its data");
        }
        stage.start(&["a"]);
        stage.kill(&["a"]);
        for name in ["b", "c"] {
            copy(&stage.store_dir("a"), &stage.store_dir(name));
        }
        stage.start_serving(&ABC);
    });
}

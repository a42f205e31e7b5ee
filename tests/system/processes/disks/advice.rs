//! The advice in messages about data directories works as it is written, and keeps the data.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, symlink};

use statekeeper_harness::advice::{advised, follow, shell};
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::wait_for;

use super::stage::{ABC, Stage, copy, files};

/// Gives a player 5 points in a cluster with disks that then ends. Returns the total, or the error.
fn reward(sandbox: &Sandbox) -> Result<String, String> {
    let ended = sandbox.run(&["--cluster", "2"], "reward_player ann 5\n");
    match ended.code {
        Some(0) => Ok(ended.stdout.trim_end().to_owned()),
        _ => Err(ended.stderr),
    }
}

#[test]
#[ignore = "slow"]
fn the_records_that_a_new_cluster_does_not_use_come_back_with_the_binary_of_the_application() {
    let links = Sandbox::new();
    let program = links.path("my game");
    symlink(binary(), &program).expect("a link");
    let stage = Stage::with(&["a", "b"], move |spec| spec.program(&program));
    stage.fill("imported", 30);
    stage.wait_safe("a");
    stage.without_client(|| {
        let before = stage.export("a");
        stage.stop_all();
        // Only one store is left, and it has lost its label.
        let (saved, file) = (links.path("saved"), links.path("rescued.jsonl"));
        copy(&stage.store_dir("a").join("records"), &saved);
        for name in ["a", "b"] {
            fs::remove_dir_all(stage.data(name)).expect("its data");
            copy(&saved, &stage.store_dir(name).join("aside-1"));
        }
        stage.start_serving(&["a", "b"]);
        let advice = wait_for("a node names the old store", || {
            let log = stage.log("a") + &stage.log("b");
            let line = log
                .lines()
                .find(|it| it.contains("does not use the records"));
            line.map(str::to_owned)
        });
        let (saved, file) = (saved.to_string_lossy(), file.to_string_lossy());
        let export = advised(&advice, "--export-stores");
        assert!(export.contains(r"my\ game --export-stores"), "{advice}");
        shell(&export.replace("DIR... > FILE", &format!("{saved} > {file}")));
        let import = advised(&advice, "import ").replace("FILE", &file);
        let answer = stage.cluster.node("a").ask(&import);
        assert!(answer.starts_with("imported "), "{answer}");
        assert!(stage.export("b").keys().eq(before.keys()));
    });
}

#[test]
#[ignore = "slow"]
fn a_node_whose_directory_was_replaced_writes_its_store_again_and_the_other_one_stays() {
    let stage = Stage::new();
    stage.wait_safe("a");
    let (dir, lock) = (stage.store_dir("a"), stage.data("a").join("lock"));
    fs::write(&lock, "").expect("a file");
    fs::rename(lock, dir.join("lock")).expect("another lock file");
    follow(&stage.wait_logged("a", "alarm disk_full"), "mv ");
    stage.wait_logged("a", "has caught up");
    assert!(dir.with_extension("disk.old").join("records").is_dir());
    stage.wait_safe("a");
    stage.stop_all();
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn a_node_leaves_its_store_alone_once_a_node_of_another_machine_has_taken_it() {
    let stage = Stage::new();
    stage.wait_safe("a");
    // Where locks do not work, the other node writes its name into the label.
    let (dir, draft) = (stage.store_dir("a"), stage.data("a").join("draft"));
    let label = fs::read_to_string(dir.join("folder")).expect("a label");
    fs::write(&draft, label.replace("node a@", "node a@other.")).expect("a file");
    fs::rename(draft, dir.join("folder")).expect("another label");
    let alarm = stage.wait_logged("a", "alarm disk_full");
    assert!(alarm.contains("locks do not work"), "{alarm}");
    let before = files(&dir);
    stage.work();
    stage.terminate(&["a"]);
    assert!(files(&dir) == before);
    stage.come_back(&["a"]);
    stage.wait_safe("a");
}

#[test]
#[ignore = "slow"]
fn a_data_directory_that_others_can_write_to_is_not_abandoned_for_a_new_one() {
    let sandbox = Sandbox::new();
    let data = sandbox.path("run");
    let open = |mode| fs::set_permissions(&data, Permissions::from_mode(mode)).expect("its mode");
    assert_eq!(reward(&sandbox).as_deref(), Ok("5"));
    open(0o1777);
    follow(&reward(&sandbox).expect_err("it is refused"), "chmod ");
    assert_eq!(reward(&sandbox).as_deref(), Ok("10"));

    // A backup of the stores alone is unpacked with a lax umask.
    for name in ["app_node1", "app_node2"] {
        fs::remove_file(sandbox.record(name)).expect("a file");
    }
    open(0o775);
    assert_eq!(reward(&sandbox).as_deref(), Ok("15"));
}

#[test]
#[ignore = "slow"]
fn a_data_directory_of_another_user_is_not_abandoned_for_a_new_one() {
    let sandbox = Sandbox::new();
    assert_eq!(reward(&sandbox).as_deref(), Ok("5"));
    if let Err(error) = chown(sandbox.path("run"), Some(4_711), None) {
        return skipped("files of another user, which need root", &error.to_string());
    }
    follow(&reward(&sandbox).expect_err("it is refused"), "chown ");
    assert_eq!(reward(&sandbox).as_deref(), Ok("10"));
}

#[test]
#[ignore = "slow"]
fn a_file_in_the_place_of_the_data_directory_is_kept() {
    let sandbox = Sandbox::new();
    fs::remove_dir(sandbox.path("run")).expect("it is empty");
    fs::write(sandbox.path("run"), "a backup").expect("a file");
    follow(&reward(&sandbox).expect_err("it is refused"), "mv ");
    assert_eq!(reward(&sandbox).as_deref(), Ok("5"));
    let kept = fs::read(sandbox.path("run.old")).expect("the file");
    assert_eq!(kept, b"a backup");
}

//! `--export-stores` rescues the actors of stopped nodes, and changes no file.

use std::fs;
use std::path::{Path, PathBuf};

use statekeeper::BoxError;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Ended, Sandbox};

use super::{actors, eval, import, player};
use crate::api::disks::files_in;

type Res = Result<(), BoxError>;

/// Runs the option in a separate sandbox, in which it must create nothing, not even a cookie.
fn export_stores(dirs: &[&Path]) -> Ended {
    let sandbox = Sandbox::new();
    let dirs = dirs.iter().map(|dir| dir.to_str().expect("a text"));
    let arguments = Vec::from_iter(["--export-stores"].into_iter().chain(dirs));
    let ended = sandbox.run(&arguments, "");
    assert_eq!(files_in(&sandbox.path("")), [] as [PathBuf; 0]);
    ended
}

#[track_caller]
fn assert_refused(dirs: &[&Path], words: &str) {
    let ended = export_stores(dirs);
    ended.assert_stdout(1, "");
    let is_reported = ended.stderr.starts_with("error: nothing was exported: ");
    assert!(is_reported && ended.stderr.contains(words), "{ended:?}");
}

fn contents(dir: &Path) -> Vec<(Option<Vec<u8>>, PathBuf)> {
    let files = files_in(dir).into_iter();
    files.map(|file| (fs::read(&file).ok(), file)).collect()
}

fn recorded(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/stores/1")
        .join(path)
}

#[test]
#[ignore = "slow"]
fn the_stores_of_a_stopped_cluster_give_what_its_live_export_gave() -> Res {
    let old = Cluster::start(3);
    let lines: String = (0..200).map(|n| player(&format!("p{n}"), n)).collect();
    import(&old.sandbox, "a", &lines, "")?;
    old.node("b").reward("p1", 50);
    old.node("c").ask("delete_player p2");
    let live = actors(&eval(&old.sandbox, "a", "export -")?);
    let data = old.sandbox.path("run");
    assert_refused(&[&data], "a running node uses");
    eval(&old.sandbox, "a", "wait_safe")?;
    eval(&old.sandbox, "a", "stop_all")?;
    for node in old.nodes() {
        node.wait_for_end();
    }
    // A set-aside store counts like any other.
    fs::rename(data.join("b.disk/records"), data.join("b.disk/aside-1"))?;
    let before = contents(&data);

    let all = export_stores(&[&data]);
    assert_eq!(
        (all.code, &actors(&all.stdout)),
        (Some(0), &live),
        "{all:?}"
    );
    assert_eq!(
        all.stderr.matches("s ago, not damaged\n").count(),
        3,
        "{all:?}"
    );
    assert!(
        !all.stderr.contains("warning") && all.stderr.ends_with("exported 199 actors\n"),
        "{all:?}"
    );

    let two = export_stores(&[&data.join("a.disk"), &data.join("b.disk/aside-1")]);
    assert_eq!(actors(&two.stdout), live);
    assert!(two.stderr.contains("members was given: c@"), "{two:?}");

    let one = export_stores(&[&data.join("a.disk")]);
    let some = actors(&one.stdout);
    one.assert_stderr(0, "may lack actors");
    // A single store may have outdated records of the two players that have changed.
    let mut unchanged = some.iter().filter(|(key, _)| *key != "p1" && *key != "p2");
    assert!(some.len() > 2 && unchanged.all(|(key, it)| live[key] == *it));
    assert!(contents(&data) == before, "a file has changed");

    let new = Cluster::start(2);
    let error = import(&new.sandbox, "a", &one.stdout, "").expect_err("it is incomplete");
    assert!(error.contains("exported without b@"), "{error}");
    assert_eq!(
        import(&new.sandbox, "a", &two.stdout, "")?,
        "imported 199 actors"
    );
    assert_eq!(actors(&eval(&new.sandbox, "b", "export -")?), live);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_recorded_stores_are_exported_without_their_deleted_actor() {
    for set in ["cluster", "solo"] {
        let ended = export_stores(&[&recorded(set)]);
        assert!(
            ended.code == Some(0) && !ended.stderr.contains("warning"),
            "{ended:?}"
        );
        let actors = actors(&ended.stdout);
        assert_eq!((actors.len(), actors.get("player5")), (12, None), "{set}");
        assert_eq!(actors["player4"]["type"], "player");
        assert_eq!(actors["player4"]["state"]["points"], 104);
        assert_eq!(actors["sleeper"]["timers"][1]["name"], "far");
    }
}

#[test]
#[ignore = "slow"]
fn what_cannot_be_exported_is_refused_with_its_cause() -> Res {
    let (sandbox, solo) = (Sandbox::new(), recorded("solo"));
    assert_refused(&[&solo, &recorded("cluster")], "different clusters");
    assert_refused(&[&solo, &sandbox.path("home")], "home has no store");
    assert_refused(&[&sandbox.path("nowhere")], "check the path");

    let later = format!("statekeeper records, format 9\n{}", "?".repeat(100));
    fs::write(sandbox.path("run/0000000001.records"), later)?;
    assert_refused(&[&sandbox.path("run")], "export with that release");

    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let mut command = sandbox.command(binary());
    let ended = command
        .arg("--export-stores")
        .arg(solo)
        .stdout(writer)
        .output()?;
    let stderr = String::from_utf8(ended.stderr)?;
    assert!(
        ended.status.code() == Some(1)
            && stderr.contains("error: the export was interrupted: Broken pipe"),
        "{stderr}"
    );
    Ok(())
}

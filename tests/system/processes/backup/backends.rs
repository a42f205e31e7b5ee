//! The two kinds of repositories: their files, and their errors.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use serde_json::json;
use statekeeper_harness::accounts::Accounts;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::{Sandbox, is_running, run};
use statekeeper_harness::{has, programs, wait_for};

use super::recorded::recorded_backups;
use super::s3::{REPOSITORY, S3Store};

/// All files and directories below this one, sorted.
fn paths_below(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        paths.extend(paths_below(&path));
        paths.push(path);
    }
    paths.sort();
    paths
}

fn rclone(sandbox: &Sandbox, arguments: &[&str]) -> String {
    let mut command = sandbox.command("rclone");
    command.args(arguments);
    let ended = run(command, "");
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout
}

#[test]
#[ignore = "slow"]
fn both_backends_expire_whole_points_and_a_directory_is_private() {
    if !has("rclone") {
        return;
    }
    let bank = Accounts::start(3);
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    let paths = || paths_below(&bank.cluster.sandbox.path("repo"));
    for path in paths() {
        let mode = path.metadata().expect("a file").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{path:?}");
    }
    for repository in ["rclone::local:repo", "repo"] {
        bank.output("backup create repo");
        let keep = "--keep-minutes 0 --keep-hours 0 --keep-days 1";
        bank.output("backup create repo");
        let output = bank.output(&format!("backup create {repository} --full {keep}"));
        assert!(output.contains("expired "), "{output}");
        // The day's first point and the newest one stay, each as a directory with three files.
        let points = bank.points("repo");
        assert!(points.len() <= 2, "{points:?}");
        assert_eq!(paths().len(), 2 + 4 * points.len(), "{:?}", paths());
        bank.output("backup verify repo --all");
    }
}

#[test]
#[ignore = "slow"]
fn an_unusable_remote_is_an_error_without_credentials() {
    if !has("rclone") {
        return;
    }
    let sandbox = Sandbox::new();
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let dead = format!(
        "rclone::s3,provider=Other,env_auth=false,access_key_id=dummy,secret_access_key=hunter2,endpoint='http://{}':bucket",
        silent.local_addr().expect("an address")
    );
    let list = |repository| {
        let mut command = sandbox.command(programs::binary());
        command.args(["backup", "list", repository]);
        command.env("RCLONE_TIMEOUT", "200ms");
        command.env("RCLONE_LOW_LEVEL_RETRIES", "1");
        command
    };
    for (repository, text) in [
        ("s3://ann:hunter2@bucket/bank", "rclone:REMOTE:PATH"),
        ("safe:bank", "rclone:REMOTE:PATH"),
        ("rclone:bank", "rclone:REMOTE:PATH"),
        ("rclone:nowhere,pass=\"hunter2\":bank", "config file"),
        (&dead, "rclone cannot list :s3"),
    ] {
        let ended = run(list(repository), "");
        assert!(
            ended.code != Some(0) && ended.stderr.contains(text),
            "{ended:?}"
        );
        assert!(!ended.stderr.contains("hunter2"), "{ended:?}");
    }
    let mut without_rclone = list("rclone:safe:bank");
    without_rclone.env("PATH", sandbox.path("home"));
    run(without_rclone, "").assert_stderr(1, "rclone is not on the PATH");
}

#[test]
#[ignore = "slow"]
fn a_wrong_password_is_told_from_a_damaged_file() {
    if !has("rclone") {
        return;
    }
    let sandbox = Sandbox::new();
    let recorded = recorded_backups().join("1/repository");
    let [right, wrong] = ["right", "wrong"].map(|word| rclone(&sandbox, &["obscure", word]));
    let remote = |names: &str, password: &str| {
        format!(
            ":crypt,remote='{}',filename_encryption={names},password={}:bank",
            sandbox.path(names).display(),
            password.trim()
        )
    };
    let verify = |remote| {
        sandbox.run(
            &["backup", "verify", &format!("rclone:{remote}"), "--all"],
            "",
        )
    };
    for names in ["standard", "off"] {
        rclone(
            &sandbox,
            &["copy", &recorded.to_string_lossy(), &remote(names, &right)],
        );
        verify(remote(names, &wrong)).assert_stderr(1, "check the remote's password");
    }
    let last_manifest = paths_below(&sandbox.path("off")).pop().expect("a file");
    let mut bytes = fs::read(&last_manifest).expect("a file");
    bytes[100] ^= 1;
    fs::write(last_manifest, bytes).expect("a file");
    let ended = verify(remote("off", &right));
    ended.assert_stderr(1, "manifest.json cannot be decrypted");
    ended.assert_stderr(1, "2 of 3");
}

/// Puts a script in place of rclone, and returns the `PATH` that finds it.
fn fake_rclone(sandbox: &Sandbox, script: &str) -> String {
    let file = sandbox.path("fake/rclone");
    fs::create_dir_all(sandbox.path("fake")).expect("a directory");
    fs::write(&file, format!("#!/bin/sh\n{script}\n")).expect("a script");
    fs::set_permissions(file, fs::Permissions::from_mode(0o700)).expect("a script");
    let path = std::env::var("PATH").expect("a path");
    format!("{}:{path}", sandbox.path("fake").display())
}

#[test]
fn an_rclone_as_old_as_debians_is_refused_with_the_reason() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(programs::binary());
    command.args(["backup", "list", "rclone:safe:bank"]);
    command.env("PATH", fake_rclone(&sandbox, "echo rclone v1.60.1-DEV"));
    run(command, "").assert_stderr(1, "rclone 1.60 is too old");
}

#[test]
#[ignore = "slow"]
fn a_signal_leaves_no_rclone_and_none_of_its_files() {
    if !has("rclone") {
        return;
    }
    let bank = Accounts::start(2);
    let sandbox = &bank.cluster.sandbox;
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    // The real one runs, and the script then hangs if the transfer had an index.
    let script = r#"PATH=${PATH#*:}; rclone "$@" || exit
        find "$TMPDIR" -name 'index.*' | grep -q . || exit 0
        echo $$ >pid.new; mv pid.new pid; exec sleep 600"#;
    let path = fake_rclone(sandbox, script);
    fs::create_dir(sandbox.path("tmp")).expect("a directory");
    for action in ["create", "verify", "restore --dry-run", "restore"] {
        let mut command = bank.command(&format!("backup {action} rclone::local:repo"));
        command
            .env("PATH", &path)
            .env("TMPDIR", sandbox.path("tmp"));
        let mut command = KillOnDrop::spawn(command.stderr(sandbox.open_log("stopped")));
        let read_pid = || {
            fs::read_to_string(sandbox.path("pid"))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        let child: u32 = wait_for("rclone hangs", read_pid);
        fs::remove_file(sandbox.path("pid")).expect("a file");
        command.signal(Signal::SIGTERM);
        assert!(!command.wait_for_end().success());
        assert!(!is_running(child), "{action}");
        assert_eq!(
            paths_below(&sandbox.path("tmp")),
            [""; 0].map(PathBuf::from),
            "{action}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_recipe_for_s3_needs_only_the_rights_that_the_manual_names() {
    if !has("weed") || !has("rclone") {
        return;
    }
    let bank = Accounts::start(2);
    let store = S3Store::start(&bank.cluster.sandbox);
    bank.call("ann", json!({"Deposit": 1}));
    let create = format!("backup create {REPOSITORY} --keep-minutes 0 --keep-hours 0 --full");
    let outputs = [(); 3].map(|()| bank.output(&create));
    assert!(outputs[2].contains("expired "), "{outputs:?}");
    let mut creating_buckets = bank.command(&create);
    creating_buckets.env("RCLONE_S3_NO_CHECK_BUCKET", "false");
    run(creating_buckets, "").assert_stderr(1, "403");

    store.rclone("purge root:backups");
    bank.run(&create).assert_stderr(1, "are gone");
}

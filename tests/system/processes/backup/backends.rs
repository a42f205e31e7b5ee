//! The two kinds of repositories: their files, and their errors.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::json;
use statekeeper_harness::accounts::Accounts;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{has, programs};

use super::recorded::recorded_backups;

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
        bank.output(&format!("backup create {repository} --full {keep}"));
        // The day's first point and the newest one stay, each as a directory with three files.
        let points = bank.points("repo");
        assert!(points.len() <= 2, "{points:?}");
        assert_eq!(paths().len(), 1 + 4 * points.len(), "{:?}", paths());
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

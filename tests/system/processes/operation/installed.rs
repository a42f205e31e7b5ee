//! The binary as `cargo install` leaves it: one file, without `start.sh` and its variables.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Ended, Sandbox, run};

/// Runs a line as a user would who has installed the binary in a private directory.
fn typed(sandbox: &Sandbox, line: &str, input: &str) -> Ended {
    let bin = sandbox.path("bin");
    if !bin.exists() {
        fs::create_dir(&bin).expect("a directory");
        symlink(binary(), bin.join("statekeeper")).expect("a link");
    }
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", line])
        .env_clear()
        .env("PATH", format!("{}:{path}", bin.display()))
        .env("HOME", sandbox.path("home"))
        .current_dir(sandbox.path("home"));
    run(shell, input)
}

#[test]
#[ignore = "slow"]
fn an_installed_program_needs_no_variable_and_names_itself_as_it_is_typed() {
    let sandbox = Sandbox::new();
    let cluster = typed(
        &sandbox,
        "statekeeper --cluster 3",
        "reward_player player1 5\n",
    );
    cluster.assert_stdout(0, "5\n");
    let help = typed(&sandbox, "statekeeper --help", "").stdout;
    assert!(help.contains("Usage: statekeeper NODE_NAME"), "{help}");
    assert!(help.contains("\n  statekeeper --cluster 3 "), "{help}");
    let completions = typed(&sandbox, "statekeeper completions bash", "").stdout;
    assert!(completions.contains(" -F _statekeeper "), "{completions}");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_file_is_gone_starts_all_the_same_and_outlives_its_reader() {
    let sandbox = Sandbox::new();
    let copy = sandbox.path("copy");
    let line = format!(
        "cp {program} {0}; exec 3<{0}; rm {0}; exec /proc/self/fd/3 a",
        copy.display(),
        program = binary()
    );
    let mut node = sandbox.command("sh");
    node.args(["-c", &line])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut node = KillOnDrop::spawn(&mut node);
    drop(node.0.stdout.take());
    let mut input = node.0.stdin.take().expect("a pipe");
    input.write_all(b"view\n").expect("a command");
    drop(input);
    let status = node.wait_for_end();
    assert!(status.code().is_some(), "no signal ended it: {status}");
    // The shell also ends with a code if it cannot start the node.
    assert!(sandbox.record("a").is_file());
}

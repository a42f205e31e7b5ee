//! Commands from a pipe or a file: the exit code reports failures, and standard output carries only
//! results.

use std::fs::{File, OpenOptions};
use std::process::Stdio;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;

#[test]
#[ignore = "slow"]
fn a_command_that_fails_shows_on_stderr_and_in_the_exit_code() {
    let cluster = Cluster::start(2);
    let script = |input: &str| cluster.sandbox.run(&["c", "--connect", "a"], input);
    let good = script("reward_player player1 5\n# a comment\n\nlocal_players\n");
    good.assert_stdout(0, "5\nplayer1 5\n");
    for bad in [
        "xyzzy",
        "reward_player player1",
        "reward_player player1 a",
        "whereis nobody",
    ] {
        let ended = script(&format!("{bad}\nreward_player player1 0\n"));
        assert_eq!(ended.code, Some(1), "{bad}: {ended:?}");
        assert_eq!(
            ended.stdout, "5\n",
            "{bad}: the next line is carried out: {ended:?}"
        );
        assert!(ended.stderr.contains("(line 1)"), "{bad}: {ended:?}");
    }
}

#[test]
#[ignore = "slow"]
fn an_error_names_its_line_and_side_by_side_it_has_the_same_number() {
    let cluster = Cluster::start(2);
    let lines = "\u{feff}reward_player a 1\n\n# x\nwhereis nobody\nreward_player c\n";
    let script = |option: &[&str]| {
        let arguments = [&["--remsh", "a"], option].concat();
        cluster.sandbox.run(&arguments, lines)
    };
    let ended = script(&[]);
    let errors: Vec<&str> = ended.stderr.lines().collect();
    assert!(
        errors[0].starts_with("error: no player") && errors[0].ends_with(" (line 4)"),
        "{errors:?}"
    );
    assert!(
        errors[1].contains("Usage: reward_player") && errors[1].ends_with(" (line 5)"),
        "{errors:?}"
    );
    let ended = script(&["--concurrent"]);
    for begin in ["4: error: no player", "5: error: the following required"] {
        let mut answers = ended.stdout.lines();
        assert!(answers.any(|line| line.starts_with(begin)), "{ended:?}");
    }
}

#[test]
#[ignore = "slow"]
fn stop_all_is_answered_before_the_shell_ends() {
    // The answer and the end of the node are ready together, so one round could pass by chance.
    for _ in 0..6 {
        let ended = Sandbox::new().run(&["a"], "stop_all\n");
        ended.assert_stdout(0, "ok\n");
    }
}

#[test]
#[ignore = "slow"]
fn an_answer_that_does_not_fit_on_the_disk_is_a_failure() {
    let sandbox = Sandbox::new();
    let input = sandbox.path("input");
    std::fs::write(&input, "view\n").expect("an input");
    let full = OpenOptions::new()
        .write(true)
        .open("/dev/full")
        .expect("a full disk");
    let mut command = sandbox.command(binary());
    command
        .arg("a")
        .stdin(File::open(&input).expect("the input"))
        .stdout(full);
    let output = command.stderr(Stdio::piped()).output().expect("it runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("could not be written"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_node_that_could_not_hand_over_says_so_in_its_exit_code() {
    let cluster = Cluster::with_short_leases(3);
    for name in ["a", "b"] {
        cluster.stop(name);
    }
    cluster.wait_state("c", "suspended");
    let c = cluster.take("c");
    c.end_input();
    assert_eq!(c.wait_for_end().code(), Some(1));
    assert!(cluster.sandbox.log("c").contains("error: not handed over"));
}

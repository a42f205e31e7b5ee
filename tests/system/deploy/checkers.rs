//! Validates the files of `examples/deploy` with their platforms' own tools, and against our
//! binary.

use std::fs;
use std::process::Command;

use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Ended, Sandbox, run};
use statekeeper_harness::skipped::skipped;

use super::files::{self, BACKUP_UNIT, Container, UNIT};

/// Runs a validator on a file. The test is skipped if `probe` fails, because the validator is then
/// not installed.
fn check(what: &str, probe: &[&str], checker: &[&str]) {
    let run = |line: &[&str]| -> Ended {
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$@\"", "sh"]).args(line);
        command.current_dir(env!("CARGO_MANIFEST_DIR"));
        run(command, "")
    };
    let probed = run(probe);
    if probed.code != Some(0) {
        return skipped(what, probed.stderr.lines().last().unwrap_or_default());
    }
    let checked = run(checker);
    assert_eq!(checked.code, Some(0), "{checked:?}");
    assert!(
        !["statekeeper.service:", "statekeeper-backup.service:"]
            .iter()
            .any(|unit| checked.stderr.contains(unit)),
        "{checked:?}"
    );
}

#[test]
#[ignore = "slow"]
fn systemd_knows_every_setting_of_the_units() {
    // The validator checks that the binary exists.
    let sandbox = Sandbox::new();
    for (name, text) in [("statekeeper", UNIT), ("statekeeper-backup", BACKUP_UNIT)] {
        let unit = sandbox.path(&format!("{name}.service"));
        fs::write(&unit, text.replace("/usr/local/bin/statekeeper", binary())).expect("a file");
        let unit = unit.to_string_lossy();
        let checker = ["systemd-analyze", "verify", "--man=no", &unit];
        check(
            "the unit for systemd",
            &["systemd-analyze", "--version"],
            &checker,
        );
    }
}

#[test]
#[ignore = "slow"]
fn kubernetes_knows_every_field_of_its_file() {
    let validate = ["python3", "-m", "kubernetes_validate", "--strict"];
    let probe = [&validate[..], &["--version"]].concat();
    let checker = [&validate[..], &["examples/deploy/kubernetes.yaml"]].concat();
    check("the file for Kubernetes", &probe, &checker);
}

#[test]
#[ignore = "slow"]
fn the_image_builds_a_binary_or_an_example_by_its_name() {
    // As cargo does, the mock puts an example into a directory of its own.
    let cargo = r#"cargo() { to=target/release; [ "$4" = --bin ] || to=$to/examples; mkdir -p $to; echo "$4 $5" >"$to/$5"; }"#;
    for (program, kind) in [
        ("statekeeper", "bin"),
        ("bank", "example"),
        ("todo", "example"),
    ] {
        let sandbox = Sandbox::new();
        let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");
        std::os::unix::fs::symlink(examples, sandbox.path("examples")).expect("a link");
        let mut build = sandbox.command("sh");
        build.current_dir(sandbox.path(".")).env("PROGRAM", program);
        build.args(["-c", &format!("{cargo}; {}", files::build_script())]);
        assert_eq!(run(build, "").code, Some(0));
        let built = fs::read_to_string(sandbox.path("out/statekeeper")).expect("the binary");
        assert_eq!(built, format!("--{kind} {program}\n"));
    }
}

/// Kubernetes runs a hook at each stop, including a full shutdown. With `leave` in the hook, the
/// pods would empty their volumes.
#[test]
#[ignore = "slow"]
fn the_pods_stop_by_sigterm_alone() {
    assert!(!files::pods_have_hooks());
}

#[test]
fn each_platform_tells_a_node_how_long_it_may_stop() {
    for (platform, [allowed, told]) in files::stop_times() {
        assert_eq!(allowed, told, "{platform}");
    }
}

#[test]
fn the_binary_knows_every_option_and_variable_of_the_files() {
    let sandbox = Sandbox::new();
    let unit = UNIT
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart="));
    let unit = unit.expect("a command").split(' ').map(str::to_owned);
    let commands = [
        unit.collect(),
        Container::composed().command,
        Container::of_pod("app-0").command,
    ];
    let mut help = String::new();
    for command in &commands {
        let mut arguments: Vec<&str> = command[1..].iter().map(String::as_str).collect();
        // `--help` takes effect only if all arguments before it are valid.
        arguments.push("--help");
        let ended = sandbox.run(&arguments, "");
        assert_eq!(ended.code, Some(0), "{command:?}: {}", ended.stderr);
        help.push_str(&ended.stdout);
    }
    let variables = files::variables();
    assert!(!variables.is_empty(), "the files name variables");
    for variable in variables {
        assert!(help.contains(&format!("[env: {variable}]")), "{variable}");
    }
}

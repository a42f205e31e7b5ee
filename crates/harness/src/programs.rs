//! The programs that tests start: the binary, examples, test programs, and the previous release.
//!
//! Cargo builds only the binary for every test. So each other program is built on its first use,
//! unless it is fresh. A compiler would starve the nodes of other tests, so CI calls [`build_all`]
//! before them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use serde_json::Value;

/// If this variable is set, a program that is not fresh fails its test.
const PREBUILT: &str = "STATEKEEPER_TEST_PREBUILT";

/// The path of the built binary.
pub fn binary() -> &'static str {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    let found = FOUND.get_or_init(|| {
        let own = env::current_exe().expect("this program");
        let mut places = own.ancestors().map(|dir| dir.join("statekeeper"));
        let found = places.find(|path| path.is_file());
        found.expect("the binary, in a directory above this program")
    });
    found.to_str().expect("a path in UTF-8")
}

/// The example `bank`, a program on the entry point.
pub fn bank() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--example", "bank"]), "bank"))
}

/// The example `notes`.
pub fn notes() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--example", "notes"]), "notes"))
}

/// The application of the tests of the memory budget.
pub fn ballast() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--test", "ballast"]), "ballast"))
}

/// The same application, as the previous release has it.
pub fn previous_ballast() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build_previous("ballast"))
}

/// The application of the tests of work on offloaded actors.
pub fn dossiers() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--test", "dossiers"]), "dossiers"))
}

/// The same application, as the previous release has it.
pub fn previous_dossiers() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build_previous("dossiers"))
}

/// The application of the soak test.
pub fn market() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--test", "market"]), "market"))
}

/// The application of the table of rules against interfaces.
pub fn rules() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--test", "rules"]), "rules"))
}

/// The application whose actors are slow or fail, for the tests of an operator's tools.
pub fn troubles() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--test", "troubles"]), "troubles"))
}

/// The application of the tests of upgrades.
pub fn wallets() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(cargo(root()).args(["--test", "wallets"]), "wallets"))
}

/// The same application, as the previous release has it.
pub fn previous_wallets() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build_previous("wallets"))
}

/// The binary of the previous release.
///
/// # Panics
/// This clone does not have its commit, or it does not build.
pub fn previous_release() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        let (version, commit) = releases()[0];
        let program = build_previous("statekeeper");
        assert_eq!(version_of(&program), version, "commit {commit}");
        program
    })
}

/// Builds all of these programs, and returns their paths.
pub fn build_all() -> [&'static Path; 12] {
    [
        bank(),
        notes(),
        ballast(),
        dossiers(),
        market(),
        rules(),
        troubles(),
        wallets(),
        previous_ballast(),
        previous_dossiers(),
        previous_wallets(),
        previous_release(),
    ]
}

/// Builds a program for a benchmark. `target` is `--bench` or `--example`, and `options` are
/// further ones for cargo.
pub fn for_benchmark(target: &str, name: &str, options: &[&str]) -> PathBuf {
    build(cargo(root()).args([target, name]).args(options), name)
}

/// The version and the commit of each release, the latest one first.
pub fn releases() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("../../../tests/releases.txt").lines().rev();
    let lines = lines.filter(|line| !line.starts_with('#'));
    let read = |line: &'static str| line.split_once(' ').expect("a version and a commit");
    lines.map(read).collect()
}

/// The root of the workspace.
fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// Builds a program of the previous release from its commit. It shares the builds of the
/// dependencies that we have in common, and its own version keeps its crates apart from ours.
fn build_previous(name: &str) -> PathBuf {
    let (version, commit) = releases()[0];
    let own = Path::new(binary());
    assert_ne!(version_of(own), version, "raise the version in Cargo.toml");
    let target = own.ancestors().nth(2).expect("the target directory");
    let sources = target.join(format!("statekeeper-{version}"));
    if !sources.exists() {
        let unpacked = tempfile::tempdir_in(target).expect("a temporary directory");
        unpack(commit, unpacked.path());
        // This fails if another test was faster.
        let _ = fs::rename(unpacked.path(), &sources);
    }
    let mut cargo = cargo(&sources);
    cargo
        .env("CARGO_BUILD_BUILD_DIR", target)
        .env("CARGO_TARGET_DIR", sources.join("target"))
        .args([
            "--config",
            "profile.dev.package.statekeeper-protocol.opt-level=0",
        ])
        .args(["--bin", "statekeeper"])
        .args(["ballast", "dossiers", "wallets"].map(|test| format!("--test={test}")));
    build(&mut cargo, name)
}

fn unpack(commit: &str, dir: &Path) {
    let archive = dir.join("sources.tar");
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["archive", commit, "--output"]);
    let advice = "'git fetch --unshallow' gets the commit, if this clone was made with --depth";
    output(git.arg(&archive), advice);
    output(
        Command::new("tar").arg("-xf").arg(archive).current_dir(dir),
        "is the disk full?",
    );
}

/// The command that builds in this workspace, with the profile of the running test.
fn cargo(workspace: &Path) -> Command {
    let profile = if cfg!(debug_assertions) {
        "test"
    } else {
        "release"
    };
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(workspace);
    cargo.args(["build", "--locked", "--profile", profile]);
    cargo.arg("--message-format=json-render-diagnostics");
    // Build scripts depend on the variables that cargo has set for this test.
    let is_of_test =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars().filter(|(name, _)| is_of_test(name)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Runs a build, and returns the executable of that name.
fn build(cargo: &mut Command, name: &str) -> PathBuf {
    let messages = output(cargo, "the program does not build");
    let artifact = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .find(|message| message["target"]["name"] == name && message["executable"].is_string())
        .expect("cargo reports the executable");
    assert!(
        artifact["fresh"] == true || env::var_os(PREBUILT).is_none(),
        "{name} was compiled beside the tests; add it to `build_all`"
    );
    artifact["executable"].as_str().expect("a path").into()
}

/// The version that a binary reports.
fn version_of(program: &Path) -> String {
    let line = output(Command::new(program).arg("--version"), "it has no version");
    let version = line.split_whitespace().last();
    version.expect("a name and a version").to_owned()
}

/// Runs a command to its end, and returns its output. If it fails, this panics with `advice`.
fn output(command: &mut Command, advice: &str) -> String {
    let ended = command.output();
    let ended = ended.unwrap_or_else(|error| panic!("{command:?} does not start: {error}"));
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{command:?}: {advice}\n{stderr}");
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

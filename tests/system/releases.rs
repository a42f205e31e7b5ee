//! Wire compatibility: nodes of the previous release and of the current build form one cluster,
//! through a rolling upgrade under load.
//!
//! `releases.txt` lists the releases. The latest one is built from its commit.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::support::cluster::Cluster;
use crate::support::load::{self, Load, Reward, failures};
use crate::support::sandbox::{PROGRAM, Sandbox};

const NODES: [&str; 3] = ["a", "b", "c"];

/// The version and the commit of each release, the latest one first.
fn releases() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("../releases.txt").lines().rev();
    let lines = lines.filter(|line| !line.starts_with('#'));
    let read = |line: &'static str| line.split_once(' ').expect("a version and a commit");
    lines.map(read).collect()
}

/// The binary of the previous release.
///
/// # Panics
/// This clone does not have its commit, or it does not build.
pub(crate) fn previous_release() -> &'static Path {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let (version, commit) = releases()[0];
    let built = BUILT.get_or_init(|| build(version, commit)).as_ref();
    let program = built.unwrap_or_else(|reason| panic!("release {version}: {reason}"));
    assert_eq!(version_of(program), version, "commit {commit}");
    assert_ne!(
        version_of(Path::new(PROGRAM)),
        version,
        "raise the version in Cargo.toml"
    );
    program
}

/// The first release of the wallet application, built with the previous release of the library.
pub(crate) fn previous_wallets() -> PathBuf {
    previous_release().with_file_name("wallets")
}

/// The source of that program.
fn wallets_source() -> String {
    let wallet = include_str!("../actors/wallet.rs")
        .split("pub(crate) mod later")
        .next();
    let main = "fn main() -> std::process::ExitCode {
        use statekeeper::app::{self, App};
        app::main(async |options| Ok(App::new(options).register(first::Wallet).expose::<first::Wallet>()))
    }";
    wallet.unwrap_or_default().replace("StoredValue,", "") + main
}

/// The version that a binary reports.
fn version_of(program: &Path) -> String {
    let said = run(Command::new(program).arg("--version")).expect("it tells its version");
    let version = said.split_whitespace().last();
    version.expect("a name and a version").to_owned()
}

/// Builds the binary of a release, and the wallet application with it. The build is cached for the
/// next run.
fn build(version: &str, commit: &str) -> Result<PathBuf, String> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("releases");
    let (sources, archive, target) = (
        dir.join(version),
        dir.join("sources.tar"),
        dir.join("target"),
    );
    fs::create_dir_all(&sources).expect("a directory for the sources");
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["archive", commit, "--output"])
        .arg(&archive);
    let advice = "'git fetch --unshallow' gets it, if this clone was made with --depth";
    run(&mut git).map_err(|said| format!("commit {commit} is missing; {advice}\n{said}"))?;
    let mut tar = Command::new("tar");
    run(tar.arg("-xf").arg(&archive).arg("-C").arg(&sources))?;
    make_workspace_root(&sources.join("Cargo.toml")).expect("a manifest to extend");
    let (wallets, source) = (sources.join("src/bin/wallets.rs"), wallets_source());
    if !fs::read_to_string(&wallets).is_ok_and(|it| it == source) {
        fs::write(wallets, source).expect("a source file");
    }
    // Other tests run meanwhile, and have priority.
    let mut cargo = Command::new("nice");
    cargo
        .arg(env!("CARGO"))
        .current_dir(&sources)
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .args(["build", "--locked", "--bins"])
        .args(["--no-default-features", "--features", "cli,app"])
        .arg("--target-dir")
        .arg(&target);
    run(&mut cargo).map_err(|said| format!("it does not build\n{said}"))?;
    Ok(target.join("debug/statekeeper"))
}

/// Gives a manifest a `[workspace]` table if it has none. The sources lie below our own workspace,
/// where cargo refuses to build a package that is no member. The file keeps its mtime, so the build
/// stays cached.
fn make_workspace_root(manifest: &Path) -> io::Result<()> {
    let text = fs::read_to_string(manifest)?;
    if text.lines().any(|line| line.trim() == "[workspace]") {
        return Ok(());
    }
    let mut file = File::options().append(true).open(manifest)?;
    let modified = file.metadata()?.modified()?;
    file.write_all(b"\n[workspace]\n")?;
    file.set_modified(modified)
}

/// Runs a command to its end, and returns its output.
///
/// # Errors
/// The command fails, or does not start. The error holds its message.
fn run(command: &mut Command) -> Result<String, String> {
    let ended = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    match ended.status.success() {
        true => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&ended.stderr).into_owned()),
    }
}

/// A rolling upgrade of three nodes, and then a rollback, while clients call all of them.
#[test]
#[ignore = "builds the previous release"]
fn a_cluster_goes_from_one_release_to_the_next_and_back() {
    let previous = previous_release();
    let cluster = Cluster::start_with(Sandbox::lenient(), 3, |spec| {
        spec.program(previous).option("--connect", "a,b,c")
    });
    let players = load::players("player", 30);
    let history = Load::run(&cluster, &NODES, &players, |load| {
        for program in [Path::new(PROGRAM), previous] {
            for name in NODES {
                let node = cluster.leave(name);
                cluster.add_as(node.spec.clone().program(program));
                cluster.wait_serving();
                load.wait_for_each(&NODES, 20);
            }
        }
    });
    // Only the clients of a leaving node are refused, and they get the reason.
    let is_reported = |failure: &&Reward| {
        let outcome = format!("{:?}", failure.outcome);
        outcome.contains("this node is leaving") || outcome.contains("the node ended")
    };
    let failures = failures(&history);
    let strange: Vec<_> = failures.iter().filter(|it| !is_reported(it)).collect();
    assert!(strange.is_empty(), "{strange:?}");
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "builds the previous release"]
fn nodes_of_two_releases_keep_backups_for_each_other() {
    let cluster = Cluster::empty(Sandbox::lenient());
    for (name, program) in [("a", previous_release()), ("b", Path::new(PROGRAM))] {
        cluster.add_as(cluster.spec(name).program(program));
    }
    cluster.connect("a", "b");
    for (lost, other) in [("a", "b"), ("b", "a")] {
        let player = cluster.player_on(lost, other);
        assert_eq!(cluster.node(other).reward(&player, 5), "6");
        cluster.restart(&cluster.kill9(lost));
        cluster.wait_serving();
        for name in [lost, other] {
            assert_eq!(cluster.node(name).points(&player), 6);
        }
        assert_eq!(
            cluster.node(lost).lines("players"),
            cluster.node(other).lines("players")
        );
    }
}

#[test]
fn the_list_has_all_releases_of_the_changelog() {
    let changelog = include_str!("../../CHANGELOG.md").lines();
    let heads = changelog.filter_map(|line| line.strip_prefix("## "));
    let reported = heads.filter(|head| ![env!("CARGO_PKG_VERSION"), "Unreleased"].contains(head));
    let listed: Vec<&str> = releases().iter().map(|(version, _)| *version).collect();
    assert_eq!(
        reported.collect::<Vec<_>>(),
        listed,
        "add the line of a release to releases.txt"
    );
}

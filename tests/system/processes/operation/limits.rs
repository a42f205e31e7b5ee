//! Nodes under resource limits, as in a container.

use std::fs;
use std::process::Command;

use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::wait_until;

#[test]
#[ignore = "slow"]
fn the_defaults_fit_into_a_container_and_options_still_win() {
    let sandbox = Sandbox::new();
    let (system, groups) = (sandbox.path("system"), sandbox.path("groups"));
    // The container's cgroup has no limit, but its parent has one.
    fs::create_dir_all(system.join("pod/app")).expect("a directory");
    fs::write(system.join("pod/memory.max"), "1073741824\n").expect("a limit");
    fs::write(system.join("pod/app/memory.max"), "max\n").expect("no limit");
    fs::write(&groups, "0::/pod/app\n").expect("its group");
    let (system, groups) = (system.display(), groups.display());
    // The node replaces the shell with `exec`, and keeps its pid.
    let mount = format!(
        "mount --bind '{system}' /sys/fs/cgroup && mount --bind '{groups}' /proc/$$/cgroup"
    );
    if !sandbox.can_mount(&mount) {
        return;
    }
    let mut node = sandbox.with_mounts(&mount);
    node.args([binary(), "a", "--actors-max", "5000000"]);
    let ended = run(node, "");
    let first = ended.stderr.lines().next().unwrap_or_default();
    for option in [
        "--actors-max 5000000",
        "--active-max 21845",
        "--waiting-bytes 134217728",
    ] {
        assert!(first.contains(option), "no {option}: {ended:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_budget_follows_the_limit_of_the_container() {
    let sandbox = Sandbox::new();
    let (system, groups) = (sandbox.path("system"), sandbox.path("groups"));
    fs::create_dir(&system).expect("a directory");
    fs::write(&groups, "0::/\n").expect("its group");
    let set_limit = |mib: u64| {
        fs::write(system.join("draft"), (mib << 20).to_string()).expect("a limit");
        fs::rename(system.join("draft"), system.join("memory.max")).expect("a limit");
    };
    set_limit(512);
    let (system, groups) = (system.display(), groups.display());
    let mount = format!(
        "mount --bind '{system}' /sys/fs/cgroup && mount --bind '{groups}' /proc/$$/cgroup"
    );
    if !sandbox.can_mount(&mount) {
        return;
    }
    let _nodes = [("a", None), ("b", Some("--memory-max=2G"))].map(|(name, budget)| {
        let mut node = sandbox.with_mounts(&mount);
        node.args([binary(), name, "--no-shell"]).args(budget);
        KillOnDrop::spawn(node.stderr(sandbox.open_log(name)))
    });
    sandbox.wait_logged("b", "2048 MiB is above the 512 MiB of this container");
    for mib in [512, 256, 1_024] {
        set_limit(mib);
        let expected = format!("memory_max: {}\n", mib << 20);
        wait_until(&expected, || {
            sandbox.eval("a", "counters").stdout.contains(&expected)
        });
    }
    let stat = sandbox.path("system/memory.stat");
    fs::write(&stat, format!("shmem {}\n", 500 << 20)).expect("a large file in tmpfs");
    let counts_tmpfs = |name| {
        let counters = sandbox.eval(name, "counters").stdout;
        let (_, tail) = counters.split_once("memory_used: ")?;
        Some(tail.lines().next()?.parse::<u64>().ok()? >= 500 << 20)
    };
    wait_until("tmpfs counts", || counts_tmpfs("a") == Some(true));
    wait_until("a configured budget ignores it", || {
        counts_tmpfs("b") == Some(false)
    });
    fs::remove_file(stat).expect("it is removed");
    wait_until("tmpfs is empty", || counts_tmpfs("a") == Some(false));
    set_limit(1);
    for name in ["a", "b"] {
        sandbox.wait_logged(name, "more than the 1 MiB of its container");
    }
}

#[test]
#[ignore = "slow"]
fn a_node_that_may_open_too_few_files_says_so_and_does_not_start() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.isolate(Command::new("sh"));
    command.args(["-c", "ulimit -n 16 && exec \"$0\" \"$@\"", binary(), "a"]);
    let ended = run(command, "");
    ended.assert_stderr(1, "ulimit -n");
    let files = fs::read_dir(sandbox.path("run")).expect("its data").count();
    assert_eq!(files, 0, "nothing is left of it");
}

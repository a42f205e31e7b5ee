//! How a node configures its allocator, and what its children get of that.

use std::fs;
use std::path::Path;
use std::process::Command;

use statekeeper_harness::node::wait_guarded;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::{ballast, binary};
use statekeeper_harness::sandbox::Sandbox;

/// The options that let the allocators reuse the memory of other threads.
const MIMALLOC: &str = "MIMALLOC_PAGE_RECLAIM_ON_FREE";
const GLIBC: &str = "MALLOC_ARENA_MAX";

fn start(sandbox: &Sandbox, command: &mut Command) -> KillOnDrop {
    command.args(["a", "--no-shell"]);
    let node = KillOnDrop::spawn(command.stderr(sandbox.open_log("a")));
    sandbox.wait_started("a");
    node
}

fn proc_file(pid: u32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).expect("a running process")
}

#[test]
#[ignore = "slow"]
fn a_node_sets_the_options_of_its_allocator_and_its_children_inherit_only_those_of_the_user() {
    for (given, added) in [
        ((MIMALLOC, "0"), (GLIBC, "1")),
        ((GLIBC, "4"), (MIMALLOC, "-1")),
    ] {
        let sandbox = Sandbox::new();
        let node = start(&sandbox, sandbox.command(binary()).envs([given]));
        let pid = node.0.id();
        let entry = |(name, value): (&str, &str)| format!("{name}={value}\0");
        // This file has the variables with which the process began.
        let own = proc_file(pid, "environ");
        assert!(own.contains(&entry(given)), "{own}");
        assert!(own.contains(&entry(added)), "{own}");
        let words = format!("{}\0a\0--no-shell\0", binary());
        assert_eq!(proc_file(pid, "cmdline"), words);
        assert_eq!(proc_file(pid, "comm"), "statekeeper\n");

        let of_child = proc_file(wait_guarded(pid).as_raw().cast_unsigned(), "environ");
        assert!(of_child.contains(&entry(given)), "{of_child}");
        assert!(!of_child.contains(added.0), "{of_child}");
    }
}

#[test]
#[ignore = "slow"]
fn a_node_disables_huge_pages_only_if_it_would_get_them() {
    const SETTING: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
    let is_disabled = |pid| proc_file(pid, "status").contains("THP_enabled:\t0");
    let is_disabled_anyway = is_disabled(std::process::id())
        || fs::read_to_string(SETTING).is_ok_and(|modes| modes.contains("[always]"));
    // Unlike glibc's allocator, mimalloc would ask for them.
    for (program, mode, would_get_them) in [
        (Path::new(binary()), "[always]", true),
        (ballast(), "[always]", true),
        (ballast(), "always [madvise]", false),
        (Path::new(binary()), "always [madvise]", true),
    ] {
        let sandbox = Sandbox::new();
        let mock = sandbox.path("enabled");
        fs::write(&mock, mode).expect("a file");
        let mount = format!("mount --bind '{}' {SETTING}", mock.display());
        if !sandbox.can_mount(&mount) {
            return;
        }
        let node = start(&sandbox, sandbox.with_mounts(&mount).arg(program));
        match would_get_them {
            true => assert!(is_disabled(node.0.id()), "{program:?}"),
            false => assert!(!is_disabled(node.0.id()) || is_disabled_anyway),
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_node_with_glibc_and_more_than_four_threads_advises_mimalloc() {
    for (program, threads, advises) in [
        (ballast(), "5", true),
        (ballast(), "4", false),
        (Path::new(binary()), "5", false),
    ] {
        let sandbox = Sandbox::new();
        let mut command = sandbox.command(program);
        let _node = start(&sandbox, command.args(["--threads", threads]));
        let log = sandbox.log("a");
        assert_eq!(log.contains("feature mimalloc"), advises, "{log}");
    }
}

#[test]
#[ignore = "slow"]
fn a_node_starts_through_the_dynamic_loader() {
    let maps = proc_file(std::process::id(), "maps");
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-"));
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(loader.expect("the loader"));
    start(&sandbox, command.args([binary(), "--no-guardian"]));
}

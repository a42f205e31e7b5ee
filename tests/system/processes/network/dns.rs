//! Nodes whose DNS is slow, late or stale.

use std::fs;
use std::process::{Command, Stdio};

use statekeeper_harness::erlang::{Epmd, has, write_cookie};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{hosts, wait_until};

fn start(sandbox: &Sandbox, name: &str, epmd_port: u16, options: &[&str]) -> KillOnDrop {
    let mut command = hosts::command(sandbox);
    command.args([binary(), name, "--no-shell", "--log", "info"]);
    command.args(["--listen", &sandbox.addr(21_500).to_string()]);
    command.env("ERL_EPMD_PORT", epmd_port.to_string());
    command.args(options).stdin(Stdio::null());
    KillOnDrop::spawn(command.stderr(sandbox.open_log("a")))
}

#[test]
#[ignore = "slow"]
fn lookups_that_hang_take_one_thread_for_each_name() {
    let sandbox = Sandbox::new();
    // The resolver blocks when it opens a pipe that nobody writes to.
    let made = Command::new("mkfifo").arg(sandbox.path("hosts")).status();
    assert!(made.expect("mkfifo runs").success());
    if !hosts::is_permitted(&sandbox) {
        return;
    }
    let options = ["--threads", "2", "--connect", "b@slow:1,c@slow:2"];
    let node = start(&sandbox, "a", 0, &options);
    // By then, the node has dialled each peer more than ten times.
    sandbox.wait_logged("a", "no answer from slow:");
    let threads = fs::read_dir(format!("/proc/{}/task", node.0.id()));
    let threads = threads.expect("it runs").count();
    assert!(threads <= 2 + 8, "{threads} threads");
}

#[test]
#[ignore = "slow"]
fn the_erlang_listener_waits_until_its_host_resolves_to_this_machine() {
    let sandbox = Sandbox::new();
    hosts::write(&sandbox, "");
    let epmd = Epmd::start().filter(|_| has("erl_call") && hosts::is_permitted(&sandbox));
    let Some(epmd) = epmd else { return };
    write_cookie(&sandbox.path("home/.erlang.cookie"), "ACOOKIEOFERLANG");
    let ip = sandbox.addr(0).ip();
    // No machine has an address of this range, and the node only tries to bind it.
    let (stale, missing) = (
        (
            "192.0.2.1 pod\n",
            "where this node cannot listen (192.0.2.1",
        ),
        ("", "the host pod has no IPv4 address"),
    );
    for states in [[stale, missing], [missing, stale]] {
        hosts::write(&sandbox, states[0].0);
        let node = start(&sandbox, "a@pod", epmd.port, &["--erlang"]);
        sandbox.wait_logged("a", "epmd knows this node");
        for (text, warning) in states {
            hosts::write(&sandbox, text);
            sandbox.wait_logged("a", warning);
        }
        hosts::write(&sandbox, &format!("{ip} pod\n"));
        sandbox.wait_logged("a", &format!("listener has moved to {ip}:"));
        // The test's epmd does not listen at that address, so `erl_call` is given what epmd has.
        let port = epmd.port_of("a").expect("a registered port");
        let mut erl_call = epmd.command(&sandbox, "erl_call");
        erl_call.args(["-address", &format!("{ip}:{port}"), "-a", "erlang node"]);
        let ended = run(erl_call, "");
        assert!(ended.stdout.contains("a@pod"), "{ended:?}");
        drop(node);
        wait_until("epmd forgets the name", || !epmd.knows("a"));
        fs::remove_file(sandbox.log_file("a")).expect("its log");
    }
}

//! Nodes as services: without a terminal, supervised by systemd, and observed only through their
//! logs.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::str;

use nix::sys::signal::Signal;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, wait_for, wait_until};

/// Starts a node that logs like a service, and has no input.
fn start(sandbox: &Sandbox, name: &str, prepare: impl FnOnce(&mut Command)) -> KillOnDrop {
    let mut command = sandbox.command(binary());
    command
        .arg(name)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(sandbox.open_log(name));
    prepare(&mut command);
    KillOnDrop::spawn(&mut command)
}

fn listen_as_systemd(socket: &Path) -> UnixDatagram {
    let systemd = UnixDatagram::bind(socket).expect("a socket");
    let timeout = Some(WAIT_TIMEOUT);
    systemd.set_read_timeout(timeout).expect("a time");
    systemd
}

fn terminate(service: &mut KillOnDrop) -> Option<i32> {
    service.signal(Signal::SIGTERM);
    service.wait_for_end().code()
}

#[test]
#[ignore = "slow"]
fn a_node_without_any_input_is_a_service() {
    let cluster = Cluster::start(2);
    let mut service = start(&cluster.sandbox, "c", |command| {
        command.args(["--connect", "a"]);
    });
    let a = cluster.node("a");
    wait_until("c has joined", || a.view().members == ["a", "b", "c"]);
    cluster.sandbox.wait_started("c");
    assert_eq!(terminate(&mut service), Some(0));
    wait_until("c has left", || a.view().members == ["a", "b"]);
}

#[test]
#[ignore = "slow"]
fn systemd_is_told_when_a_node_is_ready_what_it_does_and_when_it_stops() {
    let cluster = Cluster::start(2);
    let socket = cluster.sandbox.path("notify");
    let systemd = listen_as_systemd(&socket);
    let reported = |word: &str| {
        let mut buffer = [0; 4096];
        loop {
            let length = systemd.recv(&mut buffer).expect("a message");
            let message = str::from_utf8(&buffer[..length]).expect("text");
            if message.contains(word) {
                return;
            }
        }
    };
    let mut service = start(&cluster.sandbox, "c", |command| {
        command.env("NOTIFY_SOCKET", &socket);
    });
    reported("READY=1\nSTATUS=members: c@");
    assert_eq!(cluster.node("a").ask("connect c"), "true");
    reported("state: serving");
    assert_eq!(terminate(&mut service), Some(0));
    reported("STOPPING=1");
}

#[test]
#[ignore = "slow"]
fn the_watchdog_of_systemd_hears_of_a_node_that_waits_for_others() {
    let sandbox = Sandbox::new();
    let socket = sandbox.path("notify");
    let systemd = listen_as_systemd(&socket);
    let nobody = format!("b@{}", sandbox.addr(9));
    let _service = start(&sandbox, "a", |command| {
        command.env("NOTIFY_SOCKET", &socket);
        command.env("WATCHDOG_USEC", "100000");
        command.args(["--connect", &nobody]);
    });
    let mut beats = 0;
    while beats < 10 {
        let mut buffer = [0; 4096];
        let length = systemd.recv(&mut buffer).expect("a message");
        beats += usize::from(buffer[..length].starts_with(b"WATCHDOG=1"));
    }
}

#[test]
#[ignore = "slow"]
fn one_outage_can_be_told_from_the_log_alone() {
    let cluster = Cluster::with_short_leases(2);
    let mut service = start(&cluster.sandbox, "s", |command| {
        command.args(["--connect", "a"]);
    });
    let a = cluster.node("a");
    wait_until("s has joined", || a.view().members == ["a", "b", "s"]);
    let log = || cluster.sandbox.log("s");
    let mut from = 0;
    let mut reported = |text: &str| {
        let at = wait_for(&format!("the log says '{text}'"), || {
            log()[from..].find(text)
        });
        from += at + text.len();
    };
    reported("this node is in a cluster now: a@");
    reported("this node answers requests");
    let dead = cluster.kill9("b");
    reported("b@");
    reported("was lost: its process ended");
    cluster.restart(&dead);
    reported("b@");
    reported(" joined");
    wait_until("all serve", || a.view().state == "serving");
    // Frozen nodes are indistinguishable from partitioned ones.
    cluster.stop("a");
    cluster.stop("b");
    reported("this node answers nobody: it has no majority, and waits for a@");
    cluster.cont("a");
    cluster.cont("b");
    reported("this node answers requests");
    assert_eq!(terminate(&mut service), Some(0));
    reported("this node leaves");
}

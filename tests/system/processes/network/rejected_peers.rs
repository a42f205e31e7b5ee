//! Conflicting names and ports, wrong cookies, and unauthenticated connections to a node's port.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use statekeeper_harness::cluster::{Cluster, without};
use statekeeper_harness::load::{self, Load, check_totals, failures};
use statekeeper_harness::node::Node;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::wait_until;

/// A connection attempt times out within 5 s. The remainder is a margin for a busy machine.
const REFUSED_WITHIN: Duration = Duration::from_secs(8);

fn cookie(sandbox: &Sandbox, name: &str, secret: &str, mode: u32) -> PathBuf {
    let path = sandbox.path(name);
    fs::write(&path, secret).expect("a cookie file");
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("its mode");
    path
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in ASCII")
}

/// Asserts that `connect` fails in time, and returns the error.
#[track_caller]
fn refused(node: &Node, peer: &str) -> String {
    let asked = Instant::now();
    let refused = node.ask(&format!("connect {peer}"));
    assert!(refused.starts_with("error: "), "{refused}");
    assert!(
        asked.elapsed() < REFUSED_WITHIN,
        "after {:?}: {refused}",
        asked.elapsed()
    );
    refused
}

#[test]
#[ignore = "slow"]
fn the_name_of_a_living_node_is_in_use() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add("a");
    assert_eq!(a.view().state, "alone");
    let ended = cluster.sandbox.run(&["a"], "");
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(
        ended.stderr.contains("error: a node called a@") && ended.stderr.contains("another name"),
        "{ended:?}"
    );
    assert_eq!(ended.stdout, "");
    a.kill9();
    let ended = cluster.sandbox.run(&["a"], "view");
    assert_eq!(
        (ended.code, ended.stdout.ends_with("state: alone\n")),
        (Some(0), true),
        "the name is free again: {ended:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_port_in_use_is_refused() {
    let sandbox = Sandbox::new();
    let taken = TcpListener::bind(sandbox.addr(21_500)).expect("a free port");
    let addr = taken.local_addr().expect("its address").to_string();
    for addr in [addr.as_str(), "192.0.2.1:21500"] {
        let ended = sandbox.run(&["a", "--listen", addr], "");
        ended.assert_stderr(1, &format!("error: cannot listen on {addr}"));
        assert!(ended.stderr.contains("--listen"), "{ended:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_cookie_file_that_others_can_read_is_refused() {
    let sandbox = Sandbox::new();
    for mode in [0o644, 0o604, 0o606] {
        let file = cookie(
            &sandbox,
            "cookie",
            "a secret of thirty-two characters",
            mode,
        );
        let ended = sandbox.run(&["a", "--cookie-file", text(&file)], "");
        ended.assert_stderr(1, "chmod 600");
    }
    let file = cookie(&sandbox, "cookie", "", 0o600);
    let ended = sandbox.run(&["a", "--cookie-file", text(&file)], "");
    ended.assert_stderr(1, "empty");
    let missing = sandbox.path("missing");
    let ended = sandbox.run(&["a", "--cookie-file", text(&missing)], "");
    ended.assert_stderr(1, text(&missing));
}

#[test]
#[ignore = "slow"]
fn the_cookie_is_made_at_the_first_start_for_its_user_alone() {
    let sandbox = Sandbox::new();
    let file = sandbox.path("home").join(".statekeeper.cookie");
    assert!(!file.exists());
    assert_eq!(sandbox.run(&["a"], "").code, Some(0));
    let made = fs::metadata(&file).expect("a cookie file");
    assert_eq!(made.permissions().mode() & 0o777, 0o600);
    let secret = fs::read(&file).expect("its content");
    assert_eq!(sandbox.run(&["a"], "").code, Some(0));
    assert_eq!(
        fs::read(&file).expect("its content"),
        secret,
        "the second start takes what the first made"
    );
}

#[test]
#[ignore = "slow"]
fn a_peer_with_another_cookie_is_refused_with_the_reason_on_both_sides() {
    let cluster = Cluster::empty(Sandbox::new());
    let other = cookie(
        &cluster.sandbox,
        "other",
        "another secret of the same length!",
        0o600,
    );
    let a = cluster.add("a");
    let spec = cluster.spec("b").option("--cookie-file", text(&other));
    let b = cluster.add_as(spec);
    assert_eq!(b.view().state, "alone", "it is up");
    assert!(refused(&a, "b").contains("cookie"));
    cluster.sandbox.wait_logged("b", "cookie");
    assert!(refused(&b, "a").contains("cookie"));
    for node in [a, b] {
        assert_eq!(node.view().state, "alone");
    }
}

/// Advice to forget that node would lose its data.
#[test]
#[ignore = "slow"]
fn nodes_that_wait_for_one_with_another_cookie_say_so() {
    let cluster = Cluster::empty(Sandbox::new());
    let secret = "another secret of the same length!";
    let other = cookie(&cluster.sandbox, "other", secret, 0o600);
    let spec = |name| cluster.spec(name).option("--connect", "a,b,c");
    // If c started later, the others would not wait for it, because it would not be running yet.
    let c = cluster.add_as(spec("c").option("--cookie-file", text(&other)));
    let mut nodes = cluster.add_all([spec("a"), spec("b")]);
    nodes.push(c);
    let view = nodes[0].lines("view");
    let host = view.iter().find_map(|it| it.strip_prefix("members: a@"));
    let host = host.and_then(|it| it.split(' ').next()).expect("a host");
    for (node, others) in nodes.iter().zip(["c@", "c@", "a@, b@"]) {
        let others = others.replace('@', &format!("@{host}"));
        let expected = format!(
            "error: suspended: another cookie is in use on {others}; start all nodes with the same cookie file"
        );
        wait_until("it names the cookie", || {
            node.reward("player1", 1) == expected
        });
        let view = node.lines("view").join("\n");
        assert!(view.contains("another cookie: "), "{view}");
    }
}

/// Cookie rotation in two rounds: all nodes add the new secret, then all remove the old one.
#[test]
#[ignore = "slow"]
fn a_cookie_is_replaced_node_by_node_and_no_request_fails() {
    let (old, new) = (
        "an old secret that somebody has seen",
        "a new secret that nobody has ever seen",
    );
    let sandbox = Sandbox::new();
    let file = |name: &str| cookie(&sandbox, &format!("cookie-{name}"), old, 0o600);
    let files = ["a", "b", "c"].map(file);
    let cluster = Cluster::start_with(sandbox, 3, |spec| {
        let file = &files[usize::from(spec.short().as_bytes()[0] - b'a')];
        spec.option("--cookie-file", text(file))
            .option("--connect", "a,b,c")
    });
    for (round, secrets) in [format!("{old}\n{new}\n"), format!("{new}\n")]
        .iter()
        .enumerate()
    {
        for (name, file) in ["a", "b", "c"].iter().zip(&files) {
            let others = without(&["a", "b", "c"], name);
            let players = load::players(&format!("player-{round}-{name}-"), 10);
            let history = Load::run(&cluster, &others, &players, |load| {
                fs::write(file, secrets).expect("a cookie file");
                let node = cluster.take(name);
                assert_eq!(node.terminate().code(), Some(0));
                cluster.restart(&node);
                cluster.wait_serving();
                load.wait_progress();
            });
            assert!(failures(&history).is_empty(), "{:?}", failures(&history));
            check_totals(&history, &cluster.node(name));
        }
    }
    let leaked = cookie(&cluster.sandbox, "leaked", old, 0o600);
    let spec = cluster.spec("d").option("--cookie-file", text(&leaked));
    assert!(refused(&cluster.add_as(spec), "a").contains("cookie"));
}

/// The connections send nothing, half a TLS handshake, or garbage.
#[test]
#[ignore = "slow"]
fn a_flood_of_unauthenticated_connections_keeps_nobody_out_and_takes_no_memory() {
    let cluster = Cluster::start(2);
    let a = cluster.node("a");
    let before = a.memory();
    let messages: [&[u8]; 4] = [b"", &[0x16, 3, 1, 2, 0, 1], &[0x16; 600], &[0xff; 600]];
    let mut open = std::collections::VecDeque::new();
    for n in 0..8_000 {
        let mut stream = TcpStream::connect(a.addr()).expect("a connection");
        // The node may have closed the connection already.
        let _ = stream.write_all(messages[n % messages.len()]);
        open.push_back(stream);
        if open.len() > 500 {
            open.pop_front();
        }
        if n == 4_000 {
            let c = cluster.add("c");
            assert_eq!(c.ask("connect a"), "true");
        }
    }
    cluster.wait_serving();
    assert_eq!(a.reward("player1", 1), "1");
    let grown = a.memory().saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes more");
}

#[test]
#[ignore = "slow"]
fn a_peer_that_cannot_be_reached_is_refused_within_five_seconds() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add("a");
    assert!(refused(&a, "nobody").contains("no node nobody has run on this machine"));
    // Nothing listens there.
    let free = cluster.sandbox.addr(21_600);
    assert!(refused(&a, &format!("b@{free}")).contains("cannot reach"));
    // A listener that never responds.
    let silent = TcpListener::bind(cluster.sandbox.addr(21_601)).expect("a free port");
    let addr = silent.local_addr().expect("its address");
    assert!(refused(&a, &format!("b@{addr}")).contains("cannot reach"));
    // A listener that responds, but is not a node.
    let server = TcpListener::bind(cluster.sandbox.addr(21_602)).expect("a free port");
    let addr = server.local_addr().expect("its address");
    let stranger = std::thread::spawn(move || {
        let (mut stream, _) = server.accept().expect("a connection");
        // The node may close the connection at the first byte.
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
        let _ = stream.read(&mut [0; 1024]);
    });
    assert!(refused(&a, &format!("b@{addr}")).contains("not a statekeeper node"));
    stranger.join().expect("the stranger ends");
    // A node with another name.
    let b = cluster.add("b");
    assert_eq!(b.view().state, "alone");
    assert!(refused(&a, &format!("c@{}", b.addr())).contains("is called b@"));
    assert_eq!(a.view().state, "alone");
}

#[test]
#[ignore = "slow"]
fn garbage_and_oversized_frames_do_not_disturb_a_node() {
    let cluster = Cluster::start(2);
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    assert_eq!(a.reward("player1", 5), "5");
    let garbage: Vec<u8> = (0..1 << 20_u32)
        .map(|i: u32| (i.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let messages: [&[u8]; 7] = [
        b"",
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        &[0; 4096],
        &[0xff; 4096],
        // Invalid frame lengths, as 32 and as 64 bits.
        &[0x7f, 0xff, 0xff, 0xff, 1, 2, 3],
        &[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 2, 3],
        &garbage,
    ];
    let mut open = Vec::new();
    for _ in 0..5 {
        for message in messages {
            let mut stream = TcpStream::connect(a.addr()).expect("a connection");
            stream
                .set_write_timeout(Some(Duration::from_secs(5)))
                .expect("a timeout");
            // The node closes the connection as soon as it detects the garbage.
            let _ = stream.write_all(message);
            open.push(stream);
        }
    }
    // While these connections are open, the node keeps serving and admits newcomers.
    assert_eq!(a.reward("player1", 1), "6");
    assert_eq!(b.reward("player1", 1), "7");
    let c = cluster.add("c");
    cluster.connect("c", "a");
    drop(open);
    assert_eq!(c.reward("player1", 1), "8");
}

#[test]
#[ignore = "slow"]
fn a_second_node_of_the_same_name_is_not_taken_in() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    // The registry prevents duplicate names on one machine, so this node gets another data
    // directory.
    let mut command = sandbox.command(binary());
    let addr = sandbox.addr(21_800);
    command.args([
        "b",
        "--listen",
        &addr.to_string(),
        "--connect",
        &format!("a@{}", cluster.node("a").addr()),
    ]);
    command.env("STATEKEEPER_DATA", sandbox.path("elsewhere"));
    let ended = run(command, "reward_player player1 5\n");
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let reason = "a living node has the same name";
    assert!(ended.stderr.contains(reason), "{ended:?}");
    cluster.wait_serving();
    assert_eq!(cluster.node("b").reward("player1", 1), "1");
}

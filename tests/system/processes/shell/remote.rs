//! `--remsh` to a node on another machine. The shell sees only the data directory of `a`, and
//! relays through that node.

use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};
use std::thread;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::sandbox::{Ended, Sandbox};
use statekeeper_harness::{wait_for, wait_until};

/// Two nodes in one cluster. Each has its own data directory, as on two machines.
fn machines() -> Cluster {
    let cluster = Cluster::empty(Sandbox::new());
    let nodes = cluster.add_all(["a", "b"].map(|name| cluster.with_own_data(cluster.spec(name))));
    cluster.connect("a", &format!("b@{}", nodes[1].addr()));
    cluster
}

/// Runs the binary on the machine of `a`.
fn run(cluster: &Cluster, arguments: &[&str], input: &str) -> Ended {
    let data = cluster.data("a");
    let data = data.to_string_lossy();
    let arguments = [&["--data", &*data], arguments].concat();
    cluster.sandbox.run(&arguments, input)
}

fn eval(cluster: &Cluster, node: &str, command: &str) -> Ended {
    run(cluster, &["--remsh", node, "--eval", command], "")
}

#[test]
fn a_shell_reaches_a_node_of_another_machine_and_its_answers_come_whole() {
    let cluster = machines();
    let b = cluster.node("b");
    // Only b lists the players on b. The full list of names needs several records.
    let player = |number: u32| format!("{}-{number:03}", "x".repeat(200));
    let names: Vec<String> = (0..400).map(player).collect();
    let rewards = names.iter().map(|name| format!("reward_player {name} 5\n"));
    let script = run(&cluster, &["--remsh", "b"], &rewards.collect::<String>());
    assert_eq!((script.code, script.stdout), (Some(0), "5\n".repeat(400)));
    assert_eq!(b.local_players().len(), 400);
    thread::scope(|scope| {
        let shells: Vec<_> = (0..8)
            .map(|_| scope.spawn(|| eval(&cluster, "b", "local_players")))
            .collect();
        for shell in shells {
            let listed = shell.join().expect("an answer");
            let players = listed.stdout.lines().map(|line| line.split(' ').next());
            assert!(players.eq(names.iter().map(|name| Some(name.as_str()))));
        }
    });
    let status = run(&cluster, &["status", "b"], "");
    assert!(
        status.code == Some(0) && status.stdout.ends_with(": serving\n"),
        "{status:?}"
    );
    // Without its options, each of these commands would begin an erasure.
    eval(&cluster, "b", "erase --status --delete-old").assert_stderr(1, "cannot be used with");
    eval(&cluster, "b", "erase --wait --status").assert_stderr(1, "no erasure has begun");
    let left = eval(&cluster, "b", "leave --force");
    left.assert_stdout(0, "left\n");
    cluster.take("b").wait_for_end();
}

#[test]
#[ignore = "slow"]
fn an_unknown_name_and_a_lost_node_are_told_with_what_is_known() {
    let cluster = machines();
    let nobody = eval(&cluster, "nobody", "view");
    let reported = [
        "no node called nobody runs here; there are: a@",
        "; none of these is linked to one",
    ];
    assert!(
        nobody.code == Some(1) && reported.iter().all(|it| nobody.stderr.contains(it)),
        "{nobody:?}"
    );
    cluster.kill9("b");
    wait_until("a knows why there is no link", || {
        let lost = eval(&cluster, "b", "view");
        lost.assert_stdout(1, "");
        lost.stderr.contains("has no link to b@")
    });
}

/// A command that takes five seconds, since the node that it names never responds.
fn slow_command(silent: &TcpListener) -> String {
    format!(
        "connect silent@{}",
        silent.local_addr().expect("its address")
    )
}

/// Waits until the command is in progress, which shows as an incoming connection.
fn wait_connected(silent: &TcpListener) -> TcpStream {
    silent.set_nonblocking(true).expect("a socket");
    wait_for("a connection", || match silent.accept() {
        Ok((connection, _)) => Some(connection),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::WouldBlock);
            None
        }
    })
}

#[test]
#[ignore = "slow"]
fn an_answer_may_take_longer_than_a_handshake() {
    let cluster = machines();
    let silent = TcpListener::bind(cluster.sandbox.addr(21_700)).expect("a free port");
    let slow = eval(&cluster, "b", &slow_command(&silent));
    slow.assert_stderr(1, "no answer from");
    assert!(slow.stderr.contains("5000 ms"), "{slow:?}");
}

#[test]
#[ignore = "slow"]
fn the_outcome_is_unknown_if_the_node_is_lost_while_it_answers() {
    let cluster = machines();
    let silent = TcpListener::bind(cluster.sandbox.addr(21_700)).expect("a free port");
    let command = slow_command(&silent);
    let lost = thread::scope(|scope| {
        let shell = scope.spawn(|| eval(&cluster, "b", &command));
        let _silent = wait_connected(&silent);
        cluster.kill9("b");
        shell.join().expect("an end")
    });
    lost.assert_stderr(1, "the outcome is unknown");
    assert!(
        lost.stderr.starts_with("error: no answer from b@"),
        "{lost:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_frozen_node_elsewhere_is_not_waited_for_and_does_nothing_later() {
    let cluster = machines();
    assert_eq!(cluster.node("a").reward("player1", 5), "5");
    cluster.stop("b");
    let silent = eval(&cluster, "b", "reward_player player1 1");
    silent.assert_stderr(1, "nothing was carried out");
    cluster.cont("b");
    let total = eval(&cluster, "b", "reward_player player1 0");
    assert_eq!(total.stdout, "5\n", "{total:?}");
}

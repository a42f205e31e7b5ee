//! Runs the files of `examples/deploy`, each on its platform: machines with systemd, and containers
//! behind one service name. The scenario is the same on both. The platforms differ in how they
//! start, stop and lose a node.
//!
//! ```text
//!   systemd  containers    names, addresses, directories, users and options from the files
//!      └────┬────┘
//!        machine           a root, a name, processes and a cable: namespaces (need root)
//! ```
//! `docker/` runs the image and the compose file in a real engine. `kubernetes/` follows the manual
//! on a real Kubernetes, as the stage `kubernetes` of `.ci/run`.

mod backup;
mod checkers;
mod clients;
mod containers;
mod dashboard;
mod docker;
mod files;
mod machine;
mod policies;
mod probes;
mod prometheus;
mod systemd;

use std::process::{Command, Stdio};
use std::thread;

use statekeeper_harness::programs::bank;
use statekeeper_harness::wait_until;

use self::clients::Clients;
use self::containers::Containers;
use self::machine::Machines;
use self::systemd::Systemd;

/// The check that the recipes run on a node before they stop it.
const OK_TO_STOP: &str = "node ok-to-stop --wait 60s";

/// A deployment platform that runs the nodes.
trait Platform: Sync {
    /// Starts a new node, or one that was stopped or lost: whichever comes next on this platform.
    fn start(&self);

    /// Stops a node gracefully, as this platform does.
    fn stop(&self, node: &str) {
        self.machines().terminate(node);
    }

    /// Makes the machine of a node vanish without warning.
    fn lose(&self, node: &str) {
        self.machines().lose(node);
    }

    /// The machines that the nodes run on.
    fn machines(&self) -> &Machines;

    /// The names of the running nodes.
    fn names(&self) -> Vec<String> {
        self.machines().names()
    }

    /// A command that runs the binary with these arguments beside that node. None if the node is
    /// not running.
    fn beside(&self, node: &str, arguments: &[&str]) -> Option<Command>;
}

/// Simulates a year of operations: a rolling restart, a lost machine, and scaling up and down. No
/// acknowledged reward is lost, and none counts twice.
fn simulate_a_year(platform: &dyn Platform) {
    (0..3).for_each(|_| platform.start());
    all_serve(platform);
    Clients::run(platform, |clients| {
        for node in platform.names() {
            succeeds(platform, &node, OK_TO_STOP);
            platform.stop(&node);
            platform.start();
            all_are_safe(platform);
            clients.await_progress();
        }

        platform.lose(&platform.names()[0]);
        clients.await_progress();
        platform.start();
        all_serve(platform);

        (0..2).for_each(|_| platform.start());
        all_serve(platform);
        clients.await_progress();

        for node in &platform.names()[3..] {
            platform.stop(node);
            all_serve(platform);
        }
    });
}

/// Stops all three nodes, first at once and then one by one, and restarts them each time. No
/// acknowledged reward is lost, and none counts twice.
fn stop_whole_and_start_again(platform: &dyn Platform) {
    let start = |clients: &Clients<'_>| {
        (0..3).for_each(|_| platform.start());
        all_are_safe(platform);
        clients.await_progress();
    };
    Clients::run(platform, |clients| {
        thread::scope(|scope| {
            for node in platform.names() {
                scope.spawn(move || platform.stop(&node));
            }
        });
        start(clients);

        // Operators may stop their machines in this way.
        for node in platform.names().iter().rev() {
            platform.stop(node);
        }
        start(clients);
    });
}

/// Simulates a power loss of all three nodes, and a cold start. A reward that was on their disks
/// survives.
fn lose_whole_and_start_again(platform: &dyn Platform) {
    let first = &platform.names()[0];
    assert_eq!(answer(platform, first, "reward_player saver 7"), "7\n");
    // A restart changes the view, and everything older than the view is on disk when the cluster is
    // safe.
    platform.stop(first);
    platform.start();
    all_are_safe(platform);
    platform.names().iter().for_each(|node| platform.lose(node));
    (0..3).for_each(|_| platform.start());
    all_serve(platform);
    for node in platform.names() {
        assert_eq!(answer(platform, &node, "points saver"), "7\n");
    }
}

/// Waits until all nodes serve.
fn all_serve(platform: &dyn Platform) {
    all_pass(platform, &["status", "app"]);
}

/// Waits until each node reports that the next one may be stopped.
fn all_are_safe(platform: &dyn Platform) {
    all_pass(platform, &["--remsh", "app", "--eval", "wait_safe"]);
}

fn all_pass(platform: &dyn Platform, arguments: &[&str]) {
    for node in platform.names() {
        wait_until(&format!("{node} passes {arguments:?}"), || {
            let mut check = platform.beside(&node, arguments).expect("it runs");
            check.stdout(Stdio::null()).stderr(Stdio::null());
            check.status().expect("it starts").success()
        });
    }
}

/// Runs the binary with these arguments beside that node, and returns its output.
#[track_caller]
fn succeeds(platform: &dyn Platform, node: &str, arguments: &str) -> String {
    let command = platform.beside(node, &Vec::from_iter(arguments.split(' ')));
    let ended = command.expect("it runs").output().expect("it starts");
    assert!(ended.status.success(), "{arguments}: {ended:?}");
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

/// Returns what a shell attached to that node prints for a command.
fn answer(platform: &dyn Platform, node: &str, line: &str) -> String {
    let command = platform.beside(node, &["--remsh", "app", "--eval", line]);
    let answer = command.expect("it runs").output().expect("it starts");
    String::from_utf8_lossy(&[answer.stdout, answer.stderr].concat()).into_owned()
}

/// Starts three nodes, and takes them through each kind of full shutdown and a power loss.
fn survive_each_full_shutdown(platform: &dyn Platform) {
    (0..3).for_each(|_| platform.start());
    all_serve(platform);
    stop_whole_and_start_again(platform);
    lose_whole_and_start_again(platform);
}

#[test]
#[ignore = "slow"]
fn machines_with_systemd_have_their_players_after_a_full_shutdown() {
    if let Some(machines) = Systemd::new("") {
        survive_each_full_shutdown(&machines);
    }
}

#[test]
#[ignore = "slow"]
fn containers_have_their_players_after_a_full_shutdown() {
    if let Some(containers) = Containers::new() {
        survive_each_full_shutdown(&containers);
    }
}

#[test]
#[ignore = "slow"]
fn machines_with_systemd_go_through_a_year_without_a_loss() {
    if let Some(machines) = Systemd::new("") {
        simulate_a_year(&machines);
    }
}

#[test]
#[ignore = "slow"]
fn systemd_starts_a_node_again_that_hangs_and_no_other() {
    let Some(machines) = Systemd::new("WatchdogSec=5") else {
        return;
    };
    // The first node keeps waiting for the others throughout.
    (0..2).for_each(|_| machines.start());
    let restarts = |name| machines.systemctl(name, &["show", "--value", "--property=NRestarts"]);
    let freeze = ["kill", "--kill-who=main", "--signal=STOP"];
    machines
        .systemctl("host2", &freeze)
        .expect("a node to freeze");
    wait_until("it was started again", || {
        restarts("host2").as_deref() == Some("1")
    });
    assert_eq!(restarts("host1").as_deref(), Some("0"));
}

#[test]
#[ignore = "slow"]
fn when_most_containers_vanish_at_once_their_successors_recover_from_their_stores() {
    let Some(containers) = Containers::new() else {
        return;
    };
    (0..3).for_each(|_| containers.start());
    all_are_safe(&containers);
    let names = containers.names();
    names[1..].iter().for_each(|node| containers.lose(node));
    (0..2).for_each(|_| containers.start());
    all_serve(&containers);
}

#[test]
#[ignore = "slow"]
fn the_same_containers_run_an_example_and_its_guardian_reports_a_crash() {
    let Some(containers) = Containers::new() else {
        return;
    };
    let containers = containers.of_program(bank());
    (0..3).for_each(|_| containers.start());
    all_are_safe(&containers);
    let names = containers.names();
    let deposit = r#"call account ann {"deposit": {"amount": 5}}"#;
    assert_eq!(answer(&containers, &names[0], deposit), "5\n");
    containers.machines().crash(&names[0]);
    assert_eq!(answer(&containers, &names[1], deposit), "10\n");
    // Without a death notice, the reason would be that the node was not heard any more.
    let log = || containers.machines().sandbox.log(&names[1]);
    wait_until("the crash is reported", || {
        log().contains("was lost: its process ended")
    });
}

/// Nobody can know that the containers are gone for good: their successors have different names and
/// different stores.
#[test]
#[ignore = "slow"]
fn when_most_containers_vanish_with_their_volumes_the_others_show_the_command_that_helps() {
    let Some(containers) = Containers::new() else {
        return;
    };
    let containers = containers.on_new_machines();
    (0..3).for_each(|_| containers.start());
    all_serve(&containers);
    let names = containers.names();
    names[1..].iter().for_each(|node| containers.lose(node));
    (0..2).for_each(|_| containers.start());
    let answer = |line: &str| answer(&containers, &names[0], line);
    wait_until("the way to recover is shown", || {
        answer("points player1").contains("run 'backup recover'")
    });
    let command = format!("node forget app@{} app@{}", names[1], names[2]);
    for node in containers.names() {
        wait_until(&format!("{node} refuses to forget them"), || {
            let refusal = self::answer(&containers, &node, &command);
            assert_ne!(refusal, "ok\n");
            refusal.contains("add --accept-loss")
        });
    }
    let command = command + " --accept-loss";
    wait_until(&command, || answer(&command) == "ok\n");
    all_serve(&containers);
}

//! DNS discovery, with one name that resolves to all replicas of a service: `tasks.NAME` in Docker
//! Swarm, headless services in Kubernetes.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{hosts, wait_for, wait_until};
use tempfile::{NamedTempFile, TempPath};

/// Each replica resolves the addresses of the service in a different order.
const ORDERS: [[usize; 4]; 4] = [[1, 0, 2, 3], [0, 1, 2, 3], [3, 2, 1, 0], [2, 3, 0, 1]];

/// A machine with a replica called `app`. It resolves the service `tasks` to the addresses that it
/// was last given.
struct Replica {
    machine: Sandbox,
    name: String,
    process: Option<KillOnDrop>,
}

impl Replica {
    fn new(name: &str) -> Self {
        Self {
            machine: Sandbox::with_short_leases(),
            name: format!("app@{name}"),
            process: None,
        }
    }

    fn address(&self) -> String {
        self.machine.addr(21_500).ip().to_string()
    }

    fn set_addresses(&self, addresses: &[String]) {
        let lines = addresses.iter().map(|ip| format!("{ip} tasks\n"));
        hosts::write(&self.machine, &String::from_iter(lines));
    }

    fn start(&mut self, cookie: &Path, options: &[&str]) {
        let log = self.machine.open_log("app");
        let mut command = hosts::command(&self.machine);
        command
            .args([binary(), &self.name, "--no-shell", "--log", "info"])
            .args(["--connect", "app@tasks"])
            .args(options)
            .args(["--listen", &self.machine.addr(21_500).to_string()])
            .arg("--cookie-file")
            .arg(cookie)
            // The replicas wait a second for missing stores, not a minute.
            .env("STATEKEEPER_POWER_CUTS", "1000")
            .stdin(Stdio::null())
            .stderr(log);
        self.process = Some(KillOnDrop::spawn(&mut command));
    }

    fn ask(&self, line: &str) -> String {
        let shell = ["--remsh", &self.name, "--eval", line];
        let answered = self.machine.run(&shell, "");
        format!("{}{}", answered.stdout, answered.stderr)
            .trim()
            .to_owned()
    }

    /// Rewards player1 with 5, as soon as the replica serves.
    fn reward(&self) -> usize {
        wait_for(&format!("{} answers", self.name), || {
            self.ask("reward_player player1 5").parse().ok()
        })
    }
}

/// The secret that all replicas share. None if they cannot have their own hosts files.
fn cookie(replica: &Replica) -> Option<TempPath> {
    replica.set_addresses(&[]);
    if !hosts::is_permitted(&replica.machine) {
        return None;
    }
    let cookie = NamedTempFile::new().expect("a file for the owner alone");
    fs::write(&cookie, "a secret of thirty-two characters").expect("a cookie");
    Some(cookie.into_temp_path())
}

#[test]
#[ignore = "slow"]
fn replicas_that_find_each_other_by_the_name_of_their_service_are_one_cluster() {
    let mut replicas = [0, 1, 2, 3].map(|number| Replica::new(&format!("c{number}")));
    let Some(cookie) = cookie(&replicas[0]) else {
        return;
    };
    let addresses = replicas.each_ref().map(Replica::address);
    for (replica, order) in replicas.iter_mut().zip(ORDERS) {
        replica.set_addresses(&order.map(|number| addresses[number].clone()));
        replica.start(&cookie, &[]);
    }
    for (number, replica) in replicas.iter().enumerate() {
        let total = replica.reward();
        assert_eq!(total, 5 * (number + 1), "{} has its own", replica.name);
    }
    for replica in &replicas {
        let log = replica.machine.log("app");
        assert!(!log.contains("no link to"), "{log}");
        assert!(!log.contains("refused a connection"), "{log}");
    }
}

#[test]
#[ignore = "slow"]
fn replicas_begin_by_number_however_slowly_their_names_appear_and_wait_for_none_that_is_gone() {
    let mut replicas = Vec::from([0, 1, 2].map(|number| Replica::new(&format!("c{number}"))));
    let Some(cookie) = cookie(&replicas[0]) else {
        return;
    };
    let by_number = ["--bootstrap-expect", "3", "--give-up-after", "1000"];
    let tell_all = |replicas: &[Replica]| {
        let addresses = Vec::from_iter(replicas.iter().map(Replica::address));
        replicas
            .iter()
            .for_each(|replica| replica.set_addresses(&addresses));
    };
    for replica in &mut replicas {
        // At first, the name resolves only to the replica itself.
        replica.set_addresses(&[replica.address()]);
        replica.start(&cookie, &by_number);
    }
    for replica in &replicas {
        wait_until("it knows for whom it waits", || {
            let answer = replica.ask("reward_player player1 5");
            answer.contains("waiting for app@tasks: 1 of the 3 nodes that begin the cluster")
        });
    }
    tell_all(&replicas);
    let mut total = 0;
    for replica in &replicas {
        total += 5;
        assert_eq!(replica.reward(), total, "{} has its own", replica.name);
    }

    // Each replica in turn is killed, and replaced by one with a new name and address.
    for number in 0..3 {
        drop(replicas.remove(0).process.take());
        replicas.push(Replica::new(&format!("d{number}")));
        tell_all(&replicas);
        replicas[2].start(&cookie, &by_number);
        for replica in &replicas {
            total += 5;
            assert_eq!(replica.reward(), total, "{} lost rewards", replica.name);
        }
    }

    // Replace two at once. The last replica continues with their successors, since
    // `--give-up-after` abandons their disks.
    replicas.truncate(1);
    for number in 0..2 {
        replicas.push(Replica::new(&format!("e{number}")));
    }
    tell_all(&replicas);
    for replica in &mut replicas[1..] {
        replica.start(&cookie, &by_number);
    }
    let first = replicas[0].reward();
    for (number, replica) in (1..).zip(&replicas[1..]) {
        assert_eq!(replica.reward(), first + 5 * number, "{}", replica.name);
    }
}

//! Three virtual machines lose their power under load, one at a time and all at once.
//!
//! ```text
//!   clients ──► qemu: Linux, a node, ext4 on a virtio drive ──► hub ──► the other two guests
//!      └──────► Ledger: what must be there, and what may
//! ```
//! A killed guest loses its page cache, and the next boot replays the journal of ext4. Its drive
//! also loses unflushed writes to blocks that were never written before (see `image.sh`). Other
//! unflushed writes survive in the host's page cache, and no sector is torn.
//!
//! The test asserts no time, since emulation is slow: an ordinary answer must survive if the disks
//! had passed it by their own counters.
//!
//! ```text
//!   cargo test --test all virtual_machines:: -- --ignored
//! ```

mod guests;
mod requests;

use std::sync::Mutex;
use std::time::{Duration, Instant};

use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::cluster::without;
use statekeeper_harness::ledger::{Fate, export_of};
use statekeeper_harness::load::{Outcome, outcome_of};
use statekeeper_harness::node::Node;
use statekeeper_harness::skipped::{say, skipped};
use statekeeper_harness::{lock, wait_for, wait_until};

use guests::{DURABLE, Guests, NAMES};
use requests::Requests;

/// Durable calls fsync all disks, which also saves ordinary calls. So some rounds use only these
/// nodes.
const ORDINARY: [&str; 2] = ["a", "b"];

/// The clients get so many answers before each step of a round.
const ANSWERS: usize = 100;

/// A client pauses so long between two requests. The test shares the node's shell with it, and the
/// lock of a shell is not fair.
const PAUSE: Duration = Duration::from_millis(20);

#[test]
#[ignore = "boots virtual machines, which needs QEMU and a kernel"]
fn killed_machines_lose_only_ordinary_answers_that_no_disk_had_synced() {
    let guests = match Guests::build() {
        Ok(guests) => guests,
        Err(reason) => return skipped("power losses of virtual machines", &reason),
    };
    let run = Run {
        guests,
        requests: Mutex::new(Requests::new()),
        began: Instant::now(),
    };
    run.guests.boot(&NAMES);
    run.report(&format!("Linux {} runs", run.guests.kernel.version));
    for name in [ORDINARY[0], DURABLE] {
        run.kill_all(&NAMES);
        run.kill_one(name);
        run.kill_all(&ORDINARY);
    }
    // The requests that were under way at the last kill are retried, too.
    run.under_load(&NAMES, || run.work());
    run.check(None);
    let requests = lock(&run.requests);
    let (counts, retries) = (requests.ledger.counts, requests.retries);
    run.report(&format!("{counts:?}, {retries} retries"));
}

struct Run {
    guests: Guests,
    requests: Mutex<Requests>,
    began: Instant,
}

impl Run {
    /// Kills one guest, and boots it when the others have gone on without it. Nothing may be lost.
    fn kill_one(&self, name: &str) {
        self.wait_safe();
        self.under_load(&NAMES, || {
            self.work();
            self.guests.cluster.kill_at_once(&[name]);
            self.guests.cluster.wait_members(&without(&NAMES, name));
            self.work();
            self.guests.boot(&[name]);
            self.work();
        });
        self.check(None);
        self.report(&format!("{name} was killed, and nothing is lost"));
    }

    /// Kills all guests while the nodes `asked` have clients, and boots them again.
    fn kill_all(&self, asked: &[&str]) {
        let began = Instant::now();
        self.wait_safe();
        let (unsynced, killed) = self.under_load(asked, || {
            self.work();
            // The counters must grow, or they would excuse any loss.
            let synced = || self.synced().filter(|moment| *moment > began);
            let unsynced = wait_for("the disks catch up", synced);
            let killed = Instant::now();
            self.guests.cluster.kill_at_once(&NAMES);
            (unsynced, killed)
        });
        self.guests.boot(&NAMES);
        let lost = self.check(Some(unsynced));
        let oldest = lost.iter().min().map(|at| killed.duration_since(*at));
        let age = oldest.map(|age| format!(", the oldest from {age:.2?} before the kill"));
        self.report(&format!(
            "all were killed with clients on {asked:?}, at most {:.2?} after a sync: {} ordinary answers are lost{}",
            killed - unsynced,
            lost.len(),
            age.unwrap_or_default(),
        ));
    }

    /// Runs `steps` while each of these nodes has a client.
    fn under_load<T>(&self, names: &[&str], steps: impl FnOnce() -> T) -> T {
        let clients = &ClientLoop::default();
        let client = |name: &str| {
            clients.repeat(|| {
                if let Some(node) = self.guests.cluster.find(name) {
                    self.request(&node);
                }
                PAUSE
            });
        };
        clients.run(names.iter().map(|name| move || client(name)), steps)
    }

    /// Sends one request. If it gets no answer, any client retries it.
    fn request(&self, node: &Node) {
        let request = lock(&self.requests).next();
        let acknowledged = || match node.name() {
            DURABLE => Fate::Durable,
            _ => Fate::Ordinary(Instant::now()),
        };
        let answer = node.try_ask(&request.line).ok().and_then(|lines| {
            let answer = lines.join("\n");
            match outcome_of(&answer) {
                Outcome::Total(total) => Some((acknowledged(), total)),
                Outcome::Refused(_) | Outcome::Unknown(_) => None,
                Outcome::Wrong(_) if answer == "deleted" => Some((acknowledged(), 0)),
                // An earlier try has deleted the player, or a power loss has taken its only
                // rewards.
                Outcome::Wrong(_) if answer.contains("there is no player") => Some((Fate::Open, 0)),
                Outcome::Wrong(_) => panic!("'{}' was answered with: {answer}", request.line),
            }
        });
        lock(&self.requests).record(request, answer);
    }

    /// Waits for further answers. Each has a timeout of its own, since a busy host slows the guests
    /// down very much.
    #[track_caller]
    fn work(&self) {
        let answers = || lock(&self.requests).ledger.acknowledged();
        let before = answers();
        for wanted in before + 1..=before + ANSWERS {
            wait_until("the clients get an answer", || answers() >= wanted);
        }
    }

    /// Waits until all copies are in place and on disk.
    #[track_caller]
    fn wait_safe(&self) {
        for node in self.guests.cluster.nodes() {
            wait_until("all is safe", || node.lines("wait_safe") == ["ok"]);
        }
    }

    /// Returns the moment before which all disks have all changes, by their own counters.
    fn synced(&self) -> Option<Instant> {
        let nodes = self.guests.cluster.nodes().into_iter();
        nodes.map(|node| node.synced()).min().flatten()
    }

    /// Checks all players, and that no node has ever reported a possible loss. Returns when the
    /// lost ordinary answers were given.
    #[track_caller]
    fn check(&self, unsynced: Option<Instant>) -> Vec<Instant> {
        let first = self.guests.cluster.node(NAMES[0]);
        let export = wait_for("a node exports", || {
            export_of(&first.lines("export -").join("\n"))
        });
        let lost = lock(&self.requests).ledger.check(export, unsynced);
        self.guests.cluster.assert_no_loss();
        for node in self.guests.cluster.nodes() {
            let log = self.guests.cluster.sandbox.log(node.name());
            let is_alarm = |line: &&str| line.to_lowercase().contains("possible loss");
            assert_eq!(log.lines().find(is_alarm), None);
        }
        lost
    }

    fn report(&self, text: &str) {
        say(&format!("{:4} s: {text}\n", self.began.elapsed().as_secs()));
    }
}

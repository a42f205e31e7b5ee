//! Clients that check exactly-once semantics. Each rewards its own player, one point at a time,
//! through whichever node answers. It retries with the same id until it has the reply. So every
//! reply must equal the number of its rewards.

use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::load::{Outcome, outcome_of};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::shell::Shell;
use statekeeper_harness::{WAIT_TIMEOUT, wait_until};

use super::Platform;

/// How many clients there are.
const CLIENTS: usize = 3;
/// The pause between two requests of one client, since all tests share the machine.
const PAUSE: Duration = Duration::from_millis(20);
/// The error of a node that executed an earlier attempt, and no longer has the reply.
const DONE: &str = "carried out, but the answer is lost";
/// The error of a shell whose node ended before it got the request.
const ENDED: &str = "does not run any more";

/// The running clients.
pub(super) struct Clients<'a> {
    platform: &'a dyn Platform,
    rewards: [AtomicU64; CLIENTS],
    calling: ClientLoop,
}

impl<'a> Clients<'a> {
    /// Runs the clients while `disturb` injects faults. Then checks each client's total on every
    /// node.
    pub(super) fn run(platform: &'a dyn Platform, disturb: impl FnOnce(&Self)) {
        let clients = &Self {
            platform,
            rewards: Default::default(),
            calling: ClientLoop::default(),
        };
        let counters = (0..CLIENTS).map(|number| move || clients.count(number));
        clients.calling.run(counters, || {
            clients.await_progress();
            disturb(clients);
            clients.await_progress();
        });
        for node in platform.names() {
            let shell = RemoteShell::open(platform, &node).expect("it runs");
            for (number, rewards) in clients.rewards.iter().enumerate() {
                let points = shell.ask(&format!("points client{number}"));
                let total = rewards.load(Ordering::Relaxed).to_string();
                assert_eq!(points, Some(total), "client{number}, as {node} tells");
            }
        }
    }

    /// Waits until each client has made progress.
    pub(super) fn await_progress(&self) {
        let rewards = || self.rewards.each_ref().map(|it| it.load(Ordering::Relaxed));
        let before = rewards();
        self.calling.wait_until("each client makes progress", || {
            let mut both = rewards().into_iter().zip(before);
            both.all(|(now, before)| now >= before + 5)
        });
    }

    fn count(&self, number: usize) {
        let mut shell = None;
        let mut nodes = number..;
        self.calling.repeat(|| {
            let total = self.rewards[number].load(Ordering::Relaxed) + 1;
            let id: u64 = rand::random();
            let reward = format!("reward_player client{number} 1 --id {id}");
            wait_until("a client is answered", || {
                let rewarded = self.is_rewarded(shell.as_ref(), &reward, total);
                if !rewarded {
                    // Retry on another node, or on one that has started since.
                    let names = self.platform.names();
                    let node = nodes
                        .next()
                        .and_then(|next| names.get(next % names.len().max(1)));
                    shell = node.and_then(|node| RemoteShell::open(self.platform, node));
                }
                rewarded
            });
            self.rewards[number].store(total, Ordering::Relaxed);
            PAUSE
        });
    }

    /// Requests one more point. Returns whether the player certainly got it.
    fn is_rewarded(&self, shell: Option<&RemoteShell>, reward: &str, total: u64) -> bool {
        let Some(answer) = shell.and_then(|shell| shell.ask(reward)) else {
            return false;
        };
        match outcome_of(&answer) {
            Outcome::Total(points) => {
                assert_eq!(
                    points.cast_unsigned(),
                    total,
                    "'{reward}': lost, or given twice"
                );
                true
            }
            Outcome::Unknown(why) => why.contains(DONE),
            Outcome::Refused(_) => false,
            Outcome::Wrong(answer) if answer.ends_with(ENDED) => false,
            Outcome::Wrong(answer) => panic!("'{reward}' was answered with: {answer}"),
        }
    }
}

/// A shell attached to a node, as an operator opens it.
struct RemoteShell {
    shell: Shell,
    _process: KillOnDrop,
}

impl RemoteShell {
    /// Opens a shell. None if the node is no longer running.
    fn open(platform: &dyn Platform, node: &str) -> Option<Self> {
        let mut command = platform.beside(node, &["--remsh", "app", "--concurrent"])?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = KillOnDrop::spawn(command.stderr(Stdio::null()));
        Some(Self {
            shell: Shell::of(&mut process.0),
            _process: process,
        })
    }

    /// Runs a command, and returns its one line of output. None if the node or its machine ends
    /// first.
    fn ask(&self, line: &str) -> Option<String> {
        Some(self.shell.ask_within(line, WAIT_TIMEOUT)?.join("\n"))
    }
}

//! Clients that check exactly-once semantics. Each rewards its own player, one point at a time,
//! through whichever node answers. It retries with the same id until it has the reply. So every
//! reply must equal the number of its rewards.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use super::Platform;
use crate::support::load::{Outcome, outcome_of};
use crate::support::process::KillOnDrop;
use crate::support::wait_until;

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
    stop: AtomicBool,
}

impl<'a> Clients<'a> {
    /// Runs the clients while `disturb` injects faults. Then checks each client's total on every
    /// node.
    pub(super) fn run(platform: &'a dyn Platform, disturb: impl FnOnce(&Self)) {
        let clients = Self {
            platform,
            rewards: Default::default(),
            stop: AtomicBool::new(false),
        };
        thread::scope(|scope| {
            // Stop the clients also if `disturb` panics, since the scope waits for them.
            let _stopped = Stopped(&clients.stop);
            for number in 0..CLIENTS {
                let clients = &clients;
                scope.spawn(move || clients.count(number));
            }
            clients.await_progress();
            disturb(&clients);
            clients.await_progress();
        });
        for node in platform.names() {
            let mut shell = Shell::open(platform, &node).expect("it runs");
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
        wait_until("each client makes progress", || {
            assert!(!self.stop.load(Ordering::Relaxed), "a client has failed");
            let mut both = rewards().into_iter().zip(before);
            both.all(|(now, before)| now >= before + 5)
        });
    }

    fn count(&self, number: usize) {
        let _stopped = Stopped(&self.stop);
        let mut shell = None;
        let mut nodes = number..;
        while !self.stop.load(Ordering::Relaxed) {
            let total = self.rewards[number].load(Ordering::Relaxed) + 1;
            let id: u64 = rand::random();
            let reward = format!("reward_player client{number} 1 --id {id}");
            wait_until("a client is answered", || {
                let rewarded = self.is_rewarded(&mut shell, &reward, total);
                if !rewarded {
                    // Retry on another node, or on one that has started since.
                    let names = self.platform.names();
                    let node = nodes
                        .next()
                        .and_then(|next| names.get(next % names.len().max(1)));
                    shell = node.and_then(|node| Shell::open(self.platform, node));
                }
                rewarded
            });
            self.rewards[number].store(total, Ordering::Relaxed);
            thread::sleep(PAUSE);
        }
    }

    /// Requests one more point. Returns whether the player certainly got it.
    fn is_rewarded(&self, shell: &mut Option<Shell>, reward: &str, total: u64) -> bool {
        let Some(answer) = shell.as_mut().and_then(|shell| shell.ask(reward)) else {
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

struct Stopped<'a>(&'a AtomicBool);

impl Drop for Stopped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A shell attached to a node, as an operator opens it.
struct Shell {
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    asked: u64,
    _process: KillOnDrop,
}

impl Shell {
    /// Opens a shell. None if the node is no longer running.
    fn open(platform: &dyn Platform, node: &str) -> Option<Self> {
        let mut command = platform.beside(node, &["--remsh", "app", "--concurrent"])?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = KillOnDrop::spawn(command.stderr(Stdio::null()));
        Some(Self {
            stdin: process.0.stdin.take()?,
            stdout: BufReader::new(process.0.stdout.take()?),
            asked: 0,
            _process: process,
        })
    }

    /// Runs a command, and returns its one line of output. None if the node or its machine ends
    /// first.
    fn ask(&mut self, line: &str) -> Option<String> {
        self.asked += 1;
        writeln!(self.stdin, "{line}").ok()?;
        let mut answer = String::new();
        self.stdout.read_line(&mut answer).ok()?;
        let answer = answer.strip_prefix(&format!("{}: ", self.asked))?;
        Some(answer.trim_end().to_owned())
    }
}

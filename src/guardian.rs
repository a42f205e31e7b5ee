//! The guardian: a small process beside each node that notifies the other members when the node's
//! process has ended. It makes failure detection and failover fast after a crash.
//!
//! A silent node may still be alive, so the other members must wait for its lease to expire before
//! they take over its actors. If the end of the process was *witnessed*, nobody has to wait. The
//! operating system is such a witness, but only on the same machine. A closed or refused connection
//! proves nothing, since a firewall can cause both. So each node starts a child process and gives
//! it a *last will*: a death notice, and the members to send it to. The death notice names one
//! incarnation of the node, and is authenticated with the cookie.
//!
//! ```text
//!   node ── will, with each view ──▶ guardian
//!                                       │  the node's process ends: kill -9, out of memory, abort
//!                                       │  end of input, then a new parent: the node is gone
//!                                       └── death notice ──▶ members: known dead, evicted at once
//! ```
//!
//! The guardian sends the notice only after two events: its input has ended, and the kernel has
//! reparented it. The kernel does that only when the last thread of the old parent is gone. If the
//! guardian is lost as well (with the whole machine, its network, or by `pkill`), no notice is
//! sent, and the members wait for the lease to expire.
//!
//! The term *last will* is MQTT's. The reasoning is that of Falcon's spies (Leners et al.,
//! *Detecting failures in distributed systems with the Falcon spy network*, SOSP 2011): the failure
//! detector is notified by the layer that knows for certain, and otherwise falls back to a timeout.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::process::{CommandExt, parent_id};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::log::warn;

/// The maximum size of a last will: enough for the addresses of the largest view.
const WILL_MAX: u32 = 1 << 20;
/// How long the guardian waits to be reparented after its input has ended.
const REPARENT_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval during that wait.
const REPARENT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The number of attempts to notify a member, and the timeout of each attempt.
const ATTEMPTS: usize = 3;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// How many addresses of one member are tried at most.
const ADDRESSES_MAX: usize = 8;
/// How many members are notified concurrently.
const CONCURRENCY_MAX: usize = 64;
/// The interval at which a node checks that its guardian still runs.
const GUARDIAN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The restart limit for the guardian. Whoever kills more guardians than this wants none.
const RESTARTS_MAX: u32 = 10;

/// A last will: what the guardian sends, and to whom, when its node's process has ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LastWill {
    /// The id of the node's process.
    parent: u32,
    /// The serialized death notice.
    death_notice: Vec<u8>,
    /// The addresses of the members to notify.
    recipients: Vec<String>,
}

/// A node's handle to its guardian.
#[derive(Debug)]
pub(crate) struct Guardian {
    orders: Sender<GuardianCommand>,
}

#[derive(Debug)]
enum GuardianCommand {
    /// Replace the last will.
    SetWill(LastWill),
    /// Withdraw the last will, and report when that is done.
    Dismiss(oneshot::Sender<()>),
}

impl Guardian {
    /// Starts the guardian's process.
    ///
    /// # Errors
    /// The command does not exist, or the system cannot start it.
    pub(crate) fn start(command: &[OsString]) -> io::Result<Self> {
        let child = spawn(command)?;
        let (orders, given) = channel();
        let command = command.to_vec();
        // Writing to a pipe may block, so a dedicated thread does it. The thread ends with this
        // `Guardian`.
        thread::Builder::new()
            .name("guardian".to_owned())
            .spawn(move || supervise(&command, child, &given))?;
        Ok(Self { orders })
    }

    /// Replaces the last will: the death notice, and the members to notify.
    pub(crate) fn set_will(&self, death_notice: Vec<u8>, recipients: Vec<String>) {
        let parent = std::process::id();
        // This fails if there is no guardian any more, which has been logged already.
        let _ = self.orders.send(GuardianCommand::SetWill(LastWill {
            parent,
            death_notice,
            recipients,
        }));
    }

    /// Withdraws the last will, and ends the guardian. Waits until the withdrawal is written or the
    /// guardian is gone, for at most [`ATTEMPT_TIMEOUT`]. After a timeout, the guardian may still
    /// send the death notice when this process has ended.
    pub(crate) async fn dismiss(&self) {
        let (reported, done) = oneshot::channel();
        let _ = self.orders.send(GuardianCommand::Dismiss(reported));
        let _ = timeout(ATTEMPT_TIMEOUT, done).await;
    }
}

fn spawn(command: &[OsString]) -> io::Result<Child> {
    let (program, arguments) = command
        .split_first()
        .ok_or_else(|| io::Error::other("its command is empty"))?;
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        // The guardian must not keep our output open, because a reader may be waiting for EOF.
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Signals of the terminal, such as Ctrl-C, are for the node only.
        .process_group(0)
        .spawn()
}

/// Supervises the guardian: forwards commands to it, and restarts it if it ends. Returns when the
/// node has dismissed or dropped its [`Guardian`], or when no new guardian can be started.
fn supervise(command: &[OsString], mut child: Child, orders: &Receiver<GuardianCommand>) {
    let mut last = None;
    let mut replaced = 0;
    loop {
        match orders.recv_timeout(GUARDIAN_POLL_INTERVAL) {
            Ok(GuardianCommand::SetWill(will)) => {
                last = Some(will);
                // If the guardian is gone, its successor gets the last will.
                let _ = write(&mut child, &last);
            }
            Ok(GuardianCommand::Dismiss(reported)) => {
                // If this fails, the guardian is gone and notifies nobody.
                let _ = write(&mut child, &None);
                let _ = reported.send(());
                break;
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        // This also reaps the guardian, so that it does not stay as a zombie.
        let Ok(Some(status)) = child.try_wait() else {
            continue;
        };
        replaced += 1;
        let successor = if replaced > RESTARTS_MAX {
            Err(io::Error::other("too many have ended"))
        } else {
            spawn(command)
        };
        match successor {
            Ok(successor) => {
                child = successor;
                let _ = write(&mut child, &last);
                warn!(%status, "the guardian has ended; another one has taken its place");
            }
            Err(error) => {
                warn!(%status, %error, "the guardian has ended, and there is no other: should this process crash, the others wait until its lease has run out");
                return;
            }
        }
    }
    drop(child.stdin.take());
    let _ = child.wait();
}

fn write(child: &mut Child, will: &Option<LastWill>) -> io::Result<()> {
    let pipe = child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
    pipe.write_all(&frame(will)?)
}

fn frame(will: &Option<LastWill>) -> io::Result<Vec<u8>> {
    let body = postcard::to_vec(will).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).ok().filter(|n| *n <= WILL_MAX);
    let length = length.ok_or_else(|| io::Error::other("the will is too long"))?;
    Ok([&length.to_be_bytes()[..], &body].concat())
}

/// Runs the guardian. Call this from the program that
/// [`Config::guardian`](crate::config::Config::guardian) names. The node itself must start that
/// program. This reads last wills from standard input, and executes the latest one if the node's
/// process ends without withdrawing it. It returns when nothing is left to do, at most some seconds
/// after the node has ended.
pub fn watch() {
    // Use a separate thread, since the caller may be inside a tokio runtime, where another runtime
    // cannot be dropped.
    let _ = thread::spawn(ignore_signals).join();
    let last = last_will(&mut io::stdin().lock(), parent_id());
    if let Some(will) = last
        && is_orphaned(&will)
    {
        will.execute();
    }
}

/// Makes this process ignore the signals that a service manager sends to all processes of a unit.
/// The guardian must outlive the node to send the death notice. It exits by itself soon after the
/// node.
fn ignore_signals() {
    // tokio has a safe API for signals, which needs a runtime only for registration. Once a signal
    // has had a listener, it never ends the process again.
    let Ok(runtime) = Builder::new_current_thread().enable_io().build() else {
        return;
    };
    let _inside = runtime.enter();
    for kind in [
        SignalKind::terminate(),
        SignalKind::hangup(),
        SignalKind::interrupt(),
    ] {
        // If this fails, the signal ends the guardian, and the members wait for the node's lease to
        // expire.
        let _ = signal(kind);
    }
}

/// Returns the last complete will before the end of the input. None if the node is not this
/// process's parent, for example because a shell is between them: then being reparented proves
/// nothing about the node.
fn last_will(input: &mut impl Read, parent: u32) -> Option<LastWill> {
    let mut last = None;
    loop {
        match next_will(input) {
            Ok(will) => last = will.filter(|will| will.parent == parent),
            Err(_) => return last,
        }
    }
}

fn next_will(input: &mut impl Read) -> io::Result<Option<LastWill>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > WILL_MAX {
        return Err(io::Error::other("the will is too long"));
    }
    let mut body = vec![0; length as usize];
    input.read_exact(&mut body)?;
    postcard::from_bytes(&body).map_err(io::Error::other)
}

/// Waits until the kernel has reparented this process, which proves that the node's process is
/// gone. Returns false on timeout.
fn is_orphaned(will: &LastWill) -> bool {
    let deadline = Instant::now() + REPARENT_TIMEOUT;
    while parent_id() == will.parent {
        if Instant::now() >= deadline {
            return false; // the node is alive, and has only closed our input
        }
        thread::sleep(REPARENT_POLL_INTERVAL);
    }
    true
}

impl LastWill {
    fn execute(&self) {
        for recipients in self.recipients.chunks(CONCURRENCY_MAX) {
            thread::scope(|scope| {
                for recipient in recipients {
                    scope.spawn(|| self.notify_at_all_addresses(recipient));
                }
            });
        }
    }

    /// Sends the death notice to all addresses of a member. It does so concurrently, since some of
    /// them may be unreachable.
    fn notify_at_all_addresses(&self, recipient: &str) {
        let addrs = recipient.to_socket_addrs().into_iter().flatten();
        let addrs = Vec::from_iter(addrs.take(ADDRESSES_MAX));
        thread::scope(|scope| {
            for addr in addrs {
                scope.spawn(move || (0..ATTEMPTS).any(|_| self.notify(addr).is_ok()));
            }
        });
    }

    /// Sends the death notice to one address, and waits for the acknowledgement.
    fn notify(&self, addr: SocketAddr) -> io::Result<()> {
        let mut stream = TcpStream::connect_timeout(&addr, ATTEMPT_TIMEOUT)?;
        stream.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
        stream.set_write_timeout(Some(ATTEMPT_TIMEOUT))?;
        stream.set_nodelay(true)?;
        stream.write_all(&self.death_notice)?;
        stream.read_exact(&mut [0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn will(recipients: &[&str]) -> LastWill {
        LastWill {
            parent: std::process::id(),
            death_notice: vec![1, 2, 3],
            recipients: recipients
                .iter()
                .map(|recipient| (*recipient).to_owned())
                .collect(),
        }
    }

    fn written(wills: &[Option<LastWill>]) -> Vec<u8> {
        wills.iter().flat_map(|will| frame(will).unwrap()).collect()
    }

    /// Parses the input as the guardian of this process would.
    fn heard(mut input: &[u8]) -> Option<LastWill> {
        last_will(&mut input, std::process::id())
    }

    #[test]
    fn the_last_whole_will_counts() {
        let mut input = written(&[Some(will(&["a:1"])), Some(will(&["b:2"]))]);
        assert_eq!(heard(&input), Some(will(&["b:2"])));
        input.pop();
        assert_eq!(heard(&input), Some(will(&["a:1"])));
        assert_eq!(heard(&input[..3]), None);
    }

    #[test]
    fn the_will_of_a_node_that_is_not_the_parent_is_none() {
        let input = written(&[Some(will(&["a:1"]))]);
        assert_eq!(last_will(&mut &input[..], 1), None);
    }

    #[test]
    fn a_withdrawn_will_is_none() {
        let input = written(&[Some(will(&["a:1"])), None]);
        assert_eq!(heard(&input), None);
    }

    #[test]
    fn what_is_no_will_ends_the_reading_without_allocating_for_it() {
        let mut input = written(&[Some(will(&["a:1"]))]);
        input.extend(u32::MAX.to_be_bytes());
        assert_eq!(heard(&input), Some(will(&["a:1"])));
    }

    #[test]
    fn each_member_gets_the_death_notice() {
        let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let addrs = listeners
            .each_ref()
            .map(|l| l.local_addr().unwrap().to_string());
        let will = will(&addrs.each_ref().map(String::as_str));
        thread::scope(|scope| {
            for listener in &listeners {
                scope.spawn(|| {
                    let (mut stream, _) = listener.accept().unwrap();
                    let mut got = [0; 3];
                    stream.read_exact(&mut got).unwrap();
                    assert_eq!(got, [1, 2, 3]);
                    stream.write_all(&[0]).unwrap();
                });
            }
            will.execute();
        });
    }
}

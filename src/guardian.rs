//! The guardian: a small process beside each node that tells the other members when the node's process has ended.
//!
//! A node that falls silent may still live, so the others have to wait until its lease has run out before they hand its
//! servers to somebody else. If somebody *witnessed* the end of the process, nobody has to wait. The operating system is
//! such a witness, but only on the same machine. A connection that ended, or a new one that is refused, proves nothing
//! (a firewall does that, too). So each node starts a child process, and gives it a last will: a message (an obituary that
//! names this one life of the node, proven with the cookie), and the members to send it to.
//!
//! ```text
//!   node ── will, anew with each view ──▶ guardian        node's process ends: kill -9, out of memory, abort
//!                                            │  end of input, then another parent: the kernel reaped the node
//!                                            └── obituary ──▶ members: known dead, a view without it at once
//! ```
//!
//! The guardian speaks only after two things have happened: its input has ended, and the kernel has given it another
//! parent, which the kernel does only when the last thread of the old one is gone. If the guardian is lost as well (with
//! the whole machine, its network, or by `pkill`), nobody speaks, and the others wait until the lease has run out.
//!
//! The name for such a message is MQTT's (last will); the reasoning is that of Falcon's spies (Leners et al., *Detecting
//! failures in distributed systems with the Falcon spy network*, SOSP 2011): a failure detector that is told by the layer
//! that knows, and otherwise waits.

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

/// The longest will: the addresses of the largest view.
const WILL_MAX: u32 = 1 << 20;
/// How long the guardian waits for the kernel to reap its parent after its input has ended.
const REAPED_MAX: Duration = Duration::from_secs(60);
/// How often the guardian checks this.
const REAPED_LOOK: Duration = Duration::from_millis(1);
/// How often the guardian tries to tell a member, and how long each try may take.
const TRIES: usize = 3;
const TRY_MAX: Duration = Duration::from_secs(1);
/// The most addresses of one member that are tried.
const ADDRESSES_MAX: usize = 8;
/// How many members are told at a time.
const AT_A_TIME: usize = 64;
/// How often a node looks whether its guardian still runs.
const GUARDIAN_LOOK: Duration = Duration::from_secs(1);
/// How often a node replaces a guardian that has ended. Somebody who ends even more guardians wants none.
const REPLACED_MAX: u32 = 10;

/// The orders that a guardian carries out when its node's process has ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Will {
    /// The node's process.
    parent: u32,
    /// The message to send.
    obituary: Vec<u8>,
    /// The addresses of the members to tell.
    heirs: Vec<String>,
}

/// A node's handle to its guardian.
#[derive(Debug)]
pub(crate) struct Guardian {
    orders: Sender<Order>,
}

#[derive(Debug)]
enum Order {
    /// Replace the will.
    Entrust(Will),
    /// Withdraw the will, and report when that is done.
    Dismiss(oneshot::Sender<()>),
}

impl Guardian {
    /// Starts the guardian's process.
    ///
    /// # Errors
    /// There is no such command, or the system does not start it.
    pub(crate) fn start(command: &[OsString]) -> io::Result<Self> {
        let child = spawn(command)?;
        let (orders, given) = channel();
        let command = command.to_vec();
        // Writing to a pipe may block, so a thread of its own does it. The thread ends with this `Guardian`.
        thread::Builder::new()
            .name("guardian".to_owned())
            .spawn(move || keep(&command, child, &given))?;
        Ok(Self { orders })
    }

    /// Replaces the will: the message, and the members to tell.
    pub(crate) fn entrust(&self, obituary: Vec<u8>, heirs: Vec<String>) {
        let parent = std::process::id();
        // This fails if there is no guardian any more, which the log has said.
        let _ = self.orders.send(Order::Entrust(Will {
            parent,
            obituary,
            heirs,
        }));
    }

    /// Withdraws the will, and ends the guardian. Waits until the guardian has been told, or is gone, but not longer
    /// than [`TRY_MAX`]. A guardian that was not told in time may still speak when this process has ended.
    pub(crate) async fn dismiss(&self) {
        let (told, done) = oneshot::channel();
        let _ = self.orders.send(Order::Dismiss(told));
        let _ = timeout(TRY_MAX, done).await;
    }
}

fn spawn(command: &[OsString]) -> io::Result<Child> {
    let (program, arguments) = command
        .split_first()
        .ok_or_else(|| io::Error::other("its command is empty"))?;
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        // The guardian must not keep our output open: somebody may wait for its end.
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Signals of the terminal, such as Ctrl-C, are for the node only.
        .process_group(0)
        .spawn()
}

/// Passes the orders on to the guardian, and replaces a guardian that has ended. Returns when the node has dismissed or
/// dropped its [`Guardian`], or no other guardian can be started.
fn keep(command: &[OsString], mut child: Child, orders: &Receiver<Order>) {
    let mut last = None;
    let mut replaced = 0;
    loop {
        match orders.recv_timeout(GUARDIAN_LOOK) {
            Ok(Order::Entrust(will)) => {
                last = Some(will);
                // If the guardian is gone, its successor gets the will.
                let _ = write(&mut child, &last);
            }
            Ok(Order::Dismiss(told)) => {
                // If this fails, the guardian is gone, and tells nobody.
                let _ = write(&mut child, &None);
                let _ = told.send(());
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
        let successor = if replaced > REPLACED_MAX {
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

fn write(child: &mut Child, will: &Option<Will>) -> io::Result<()> {
    let pipe = child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
    pipe.write_all(&frame(will)?)
}

fn frame(will: &Option<Will>) -> io::Result<Vec<u8>> {
    let body = postcard::to_stdvec(will).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).ok().filter(|n| *n <= WILL_MAX);
    let length = length.ok_or_else(|| io::Error::other("the will is too long"))?;
    Ok([&length.to_be_bytes()[..], &body].concat())
}

/// Runs the guardian. The program that [`Config::guardian`](crate::config::Config::guardian) names calls this, and the
/// node itself must start that program. Reads wills from standard input, and carries the last one out if the node's
/// process has ended without withdrawing it. Returns when nothing is left to do: at most some seconds after the node.
pub fn watch() {
    // On a thread of its own, since the caller may be inside a runtime, and no other one can end there.
    let _ = thread::spawn(outlive_signals).join();
    let last = last_will(&mut io::stdin().lock(), parent_id());
    if let Some(will) = last
        && is_orphaned(&will)
    {
        will.carry_out();
    }
}

/// Makes this process ignore the signals that a service manager sends to all processes of a unit. The guardian has to outlive the
/// node, to tell the others of its end. It ends by itself soon after the node.
fn outlive_signals() {
    // tokio has safe functions for signals. They need a runtime at first. A signal with a listener never ends the process again.
    let Ok(runtime) = Builder::new_current_thread().enable_io().build() else {
        return;
    };
    let _inside = runtime.enter();
    for kind in [
        SignalKind::terminate(),
        SignalKind::hangup(),
        SignalKind::interrupt(),
    ] {
        // If this fails, the signal ends the guardian, and the others wait until the node's lease has run out.
        let _ = signal(kind);
    }
}

/// Reads the last whole will before the end of the input. None if the node is not this process's parent, for example
/// because a shell is between them: then another parent says nothing about the node.
fn last_will(input: &mut impl Read, parent: u32) -> Option<Will> {
    let mut last = None;
    loop {
        match next_will(input) {
            Ok(will) => last = will.filter(|will| will.parent == parent),
            Err(_) => return last,
        }
    }
}

fn next_will(input: &mut impl Read) -> io::Result<Option<Will>> {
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

/// Whether the node's process is gone: then the kernel has given this process another parent.
fn is_orphaned(will: &Will) -> bool {
    let deadline = Instant::now() + REAPED_MAX;
    while parent_id() == will.parent {
        if Instant::now() >= deadline {
            return false; // the node lives, and has only closed our input
        }
        thread::sleep(REAPED_LOOK);
    }
    true
}

impl Will {
    fn carry_out(&self) {
        for heirs in self.heirs.chunks(AT_A_TIME) {
            thread::scope(|scope| {
                for heir in heirs {
                    scope.spawn(|| self.tell_at_all_addresses(heir));
                }
            });
        }
    }

    /// Tells whoever listens at the addresses of a member. All at once, since one of them may lead nowhere.
    fn tell_at_all_addresses(&self, heir: &str) {
        let addrs = heir.to_socket_addrs().into_iter().flatten();
        let addrs = Vec::from_iter(addrs.take(ADDRESSES_MAX));
        thread::scope(|scope| {
            for addr in addrs {
                scope.spawn(move || (0..TRIES).any(|_| self.tell(addr).is_ok()));
            }
        });
    }

    /// Tells one member, and waits until it has confirmed.
    fn tell(&self, addr: SocketAddr) -> io::Result<()> {
        let mut stream = TcpStream::connect_timeout(&addr, TRY_MAX)?;
        stream.set_read_timeout(Some(TRY_MAX))?;
        stream.set_write_timeout(Some(TRY_MAX))?;
        stream.set_nodelay(true)?;
        stream.write_all(&self.obituary)?;
        stream.read_exact(&mut [0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn will(heirs: &[&str]) -> Will {
        Will {
            parent: std::process::id(),
            obituary: vec![1, 2, 3],
            heirs: heirs.iter().map(|heir| (*heir).to_owned()).collect(),
        }
    }

    fn written(wills: &[Option<Will>]) -> Vec<u8> {
        wills.iter().flat_map(|will| frame(will).unwrap()).collect()
    }

    /// The last will of this process, as its guardian reads it.
    fn heard(mut input: &[u8]) -> Option<Will> {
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
    fn what_is_no_will_ends_the_reading_without_room_for_it() {
        let mut input = written(&[Some(will(&["a:1"]))]);
        input.extend(u32::MAX.to_be_bytes());
        assert_eq!(heard(&input), Some(will(&["a:1"])));
    }

    #[test]
    fn each_member_gets_the_obituary() {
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
            will.carry_out();
        });
    }
}

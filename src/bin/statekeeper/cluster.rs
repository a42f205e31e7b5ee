//! `--cluster N`: several nodes on this machine, each in a process of its own. All of them end with this process.
//!
//! A child is tied to its standard input. The input closes when this process ends, in whatever way, and then the child leaves
//! by itself. So no child is ever orphaned.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStderr, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use statekeeper::Node;
use statekeeper::NodeName;
use statekeeper::Status;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::args::Args;
use crate::itself;
use crate::log::Log;
use crate::render;
use crate::usage::program;

/// How long a child may take until it listens.
const LISTEN_MAX: Duration = Duration::from_secs(20);
/// How long the joined nodes may take until they serve.
const SERVE_MAX: Duration = Duration::from_secs(30);
/// How long a tied child may take to leave.
pub(crate) const LEAVE_MAX: Duration = Duration::from_secs(3);
/// How long this process waits for a child's end: a little longer than [`LEAVE_MAX`].
pub(crate) const CHILD_END_MAX: Duration = Duration::from_millis(3_500);
/// How often a condition is polled.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// The line that tells a tied child that all members end with it.
const TOGETHER: &[u8] = b"together\n";

/// The name of the `number`th node.
pub(crate) fn name(number: u8) -> String {
    format!("app_node{number}")
}

/// The line that a node without a shell writes to stderr once it listens.
pub(crate) fn listening(node: &Node) -> String {
    format!("{} listening on {}", node.name(), node.addr())
}

/// The processes of the other nodes. Dropping this kills them.
#[derive(Debug)]
pub(crate) struct Children {
    list: Vec<Tied>,
    /// Whether the children are being ended on purpose. If so, their lines are no longer logged.
    muted: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Tied {
    name: NodeName,
    process: Process,
    stdin: Option<ChildStdin>,
}

/// A child process, shared with the thread that waits for its end.
#[derive(Clone, Debug)]
struct Process(Arc<Mutex<Child>>);

impl Children {
    /// Starts app_node2 to app_nodeN, joins them with `node`, and waits until that cluster serves.
    ///
    /// # Errors
    /// If one of them cannot start or join. Then all of them are killed.
    pub(crate) async fn start(count: u8, node: &Node, args: &Args, log: &Log) -> Result<Self> {
        let mut children = Self {
            list: Vec::new(),
            muted: Arc::default(),
        };
        log.line(&listening(node));
        let own = itself::file();
        let mut starting = Vec::new();
        for number in 2..=count {
            let mut process = Command::new(&own)
                .args(args.for_child(&name(number)))
                // These settings are for this process only.
                .env_remove("STATEKEEPER_LISTEN")
                .env_remove("STATEKEEPER_CONNECT")
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                // Ctrl-C at the terminal is meant for the shell alone.
                .process_group(0)
                .spawn()
                .with_context(|| format!("cannot start {}", own.display()))?;
            let (stdin, stderr) = (process.stdin.take(), process.stderr.take());
            let (started, listens) = oneshot::channel();
            let process = Process(Arc::new(Mutex::new(process)));
            if let Some(stderr) = stderr {
                let relay = Relay {
                    name: name(number),
                    log: log.clone(),
                    muted: Arc::clone(&children.muted),
                };
                let process = process.clone();
                thread::spawn(move || {
                    relay.run(stderr, started);
                    // Reaps the child at once: until then, the child's name still seems to be taken.
                    process.wait();
                });
            }
            children.list.push(Tied {
                name: NodeName::new(name(number)),
                process,
                stdin,
            });
            starting.push(listens);
        }
        for (child, listens) in children.list.iter_mut().zip(starting) {
            child.name = match timeout(LISTEN_MAX, listens).await {
                Ok(Ok(Ok(name))) => NodeName::new(name),
                Ok(Ok(Err(why))) => bail!("{} could not start: {why}", child.name),
                Ok(Err(_)) => bail!(
                    "{0} could not start; '{1} {0}' alone may tell why",
                    child.name,
                    program()
                ),
                Err(_) => bail!(
                    "{} does not listen after {LISTEN_MAX:?}; is the machine overloaded?",
                    child.name
                ),
            };
        }
        for child in &children.list {
            node.connect(child.name.as_str())
                .await
                .with_context(|| format!("cannot join {}", child.name))?;
        }
        let deadline = Instant::now() + SERVE_MAX;
        loop {
            let view = node.view();
            if view.status == Status::Serving && view.members.len() == usize::from(count) {
                break;
            }
            if Instant::now() > deadline {
                bail!(
                    "the cluster does not serve after {SERVE_MAX:?}: {}",
                    render::lines(&view).join(", ")
                );
            }
            sleep(LOOK_EVERY).await;
        }
        let mut processes = format!("{} (process {})", node.name(), std::process::id());
        for child in &children.list {
            processes += &format!(", {} ({})", child.name, child.process.child().id());
        }
        log.line(&format!(
            "{count} nodes serve as one cluster: {processes}; 'help' lists the commands, 'quit' ends all of them"
        ));
        Ok(children)
    }

    /// Whether all of `members` are processes that end with this one.
    pub(crate) fn are_all_of(&self, members: &[NodeName], me: &NodeName) -> bool {
        let running: Vec<&NodeName> = self
            .list
            .iter()
            .filter(|child| child.process.is_running())
            .map(|child| &child.name)
            .collect();
        members
            .iter()
            .all(|member| member == me || running.contains(&member))
    }

    /// No longer logs what the children say: they are about to end, and their complaints about that are no news.
    pub(crate) fn mute(&self) {
        self.muted.store(true, Ordering::Relaxed);
    }

    /// Ends all children, one after the other, so that each can hand over its data to those that are left. They end all at once
    /// if no node is left that needs the data, or if the first ones have taken the time of the others. What still runs at the
    /// `deadline` is killed.
    pub(crate) async fn end(&mut self, together: bool, deadline: Instant) {
        self.mute();
        let now = Instant::now();
        let (all_at_once, deadline) = match together {
            true => (now, deadline.min(now + CHILD_END_MAX)),
            false => (deadline - CHILD_END_MAX, deadline),
        };
        for child in self.list.iter_mut().rev() {
            if let Some(mut stdin) = child.stdin.take().filter(|_| together) {
                // This fails only if the child has ended already.
                let _ = stdin.write_all(TOGETHER);
            }
            child.process.ended(all_at_once).await;
        }
        for child in &self.list {
            child.process.ended(deadline).await;
            child.process.kill();
        }
    }

    /// Kills all children at once.
    pub(crate) fn kill(&mut self) {
        self.mute();
        self.list.iter().for_each(|child| child.process.kill());
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Process {
    fn is_running(&self) -> bool {
        matches!(self.child().try_wait(), Ok(None))
    }

    /// Waits for the end of the process, until the `deadline`.
    async fn ended(&self, deadline: Instant) {
        while self.is_running() && Instant::now() < deadline {
            sleep(LOOK_EVERY).await;
        }
    }

    fn kill(&self) {
        // This fails only if the child has ended already.
        let _ = self.child().kill();
        self.wait();
    }

    /// Blocks until the process has ended. Only for a process that is about to end.
    fn wait(&self) {
        while self.is_running() {
            thread::sleep(LOOK_EVERY);
        }
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// For a tied child: completes when the child is to leave. The value says whether all members leave together.
pub(crate) fn untied() -> oneshot::Receiver<bool> {
    let (sender, receiver) = oneshot::channel();
    thread::spawn(move || {
        let mut order = Vec::new();
        // An error also means that the parent is gone.
        let _ = io::stdin().lock().read_until(b'\n', &mut order);
        let _ = sender.send(order == TOGETHER);
    });
    receiver
}

/// The options that a cluster was given, for a node of it that is started by hand.
fn options_of(mut arguments: impl Iterator<Item = String>) -> String {
    let mut options = String::new();
    let mut has_disk = false;
    while let Some(argument) = arguments.next() {
        match &*argument {
            "--cluster" => drop(arguments.next()),
            _ if argument.starts_with("--cluster=") => {}
            "--keep" => has_disk = true,
            "--no-disk" => {}
            _ => options.extend([" ", &argument]),
        }
    }
    if !has_disk {
        options.push_str(" --no-disk");
    }
    options
}

/// Logs what a child writes to stderr.
struct Relay {
    name: String,
    log: Log,
    muted: Arc<AtomicBool>,
}

impl Relay {
    /// Runs until the child closes its stderr. Tells `started` the child's whole name once the child listens, or its last line
    /// if it ends before that.
    fn run(self, stderr: ChildStderr, started: oneshot::Sender<Result<String, String>>) {
        let mut started = Some(started);
        let mut last = String::from("it said nothing");
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            if let Some((whole, _)) = line.split_once(" listening on ")
                && let Some(started) = started.take()
            {
                // This fails only if nobody waits any more: this process is about to end.
                let _ = started.send(Ok(whole.to_owned()));
                self.say(&line);
            } else if started.is_none() {
                self.say(&format!("{}: {line}", self.name));
            }
            last = line;
        }
        match started {
            // `Children::start` waits for this, and reports the error.
            Some(started) => {
                let why = last.strip_prefix("error: ").unwrap_or(&last);
                let _ = started.send(Err(why.to_owned()));
            }
            None => self.say(&format!(
                "{0} has ended; '{2} {0}{1}' starts it again",
                self.name,
                options_of(std::env::args().skip(1)),
                program()
            )),
        }
    }

    fn say(&self, line: &str) {
        if !self.muted.load(Ordering::Relaxed) {
            self.log.line(line);
        }
    }
}

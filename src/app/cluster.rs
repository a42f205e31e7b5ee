//! `--cluster N`: spawns and supervises a local cluster, one child process per further node. All
//! children exit with this process.
//!
//! A child is tied to its standard input. That pipe closes when this process exits for any reason,
//! and the child then leaves on its own. So no child is ever orphaned.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStderr, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use crate::node::admin::{Attached, Question};
use crate::{Node, NodeName, Status, ViewInfo};
use anyhow::{Context, Result, bail};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::app::log::Log;
use crate::app::options::usage::program;
use crate::app::process::executable;
use crate::http::Switches;
use crate::util::advice::for_sh;

/// The timeout for a child to start listening.
const LISTEN_MAX: Duration = Duration::from_secs(20);
/// The timeout for the joined nodes to start serving.
const SERVE_MAX: Duration = Duration::from_secs(30);
/// A start that takes longer is checked for nodes that the cluster is waiting for.
const USUAL_START: Duration = Duration::from_secs(2);
/// The timeout for a tied child to leave. A longer stop time adds to it.
pub(crate) const LEAVE_MAX: Duration = Duration::from_secs(3);
/// How long this process waits for a child to exit: a little longer than [`LEAVE_MAX`].
pub(crate) const CHILD_END_MAX: Duration = Duration::from_millis(3_500);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The line that notifies a tied child that all members shut down together.
const TOGETHER: &[u8] = b"together\n";

/// The name of the `number`th node.
pub(crate) fn name(number: u8) -> String {
    format!("app_node{number}")
}

/// Separates the name from the address in [`listening`].
const LISTENING_ON: &str = " listening on ";

/// The line that a node without a shell writes to stderr once it listens. For a child, it is the
/// handshake with its parent.
pub(crate) fn listening(node: &Node) -> String {
    format!("{}{LISTENING_ON}{}", node.name(), node.addr())
}

/// The child processes. Dropping this kills them.
#[derive(Debug)]
pub(crate) struct Children(Arc<ChildControl>);

/// Starts and kills the child processes, also on behalf of the dashboard and of a drill.
#[derive(Debug)]
pub struct ChildControl {
    node: Node,
    /// The arguments of this process, without the binary's name and without `--fresh`.
    arguments: Vec<OsString>,
    /// Builds the shell command that creates a player of the demo.
    create: Option<fn(&str) -> String>,
    log: Log,
    /// The latest process of app_node2, app_node3 and so on.
    list: Mutex<Vec<TiedChild>>,
    /// Whether the children are being stopped on purpose. If so, their output is no longer logged,
    /// and no child is restarted.
    muted: Arc<AtomicBool>,
}

static CHILD_CONTROL: OnceLock<Arc<ChildControl>> = OnceLock::new();

#[derive(Debug)]
struct TiedChild {
    name: NodeName,
    process: SharedChild,
    stdin: Option<ChildStdin>,
    /// Whether the child is being killed on purpose. If so, its exit logs no advice on how to
    /// restart it.
    is_exit_expected: Arc<AtomicBool>,
}

/// The full name of a child once it listens, or its last line of output if it exits first.
type Started = oneshot::Receiver<Result<String, String>>;

/// A child process, shared with the thread that reaps it.
#[derive(Clone, Debug)]
struct SharedChild(Arc<Mutex<Child>>);

/// The control of the child processes, if this process is the first node of a `--cluster` that has
/// started serving.
pub fn child_control() -> Option<Arc<ChildControl>> {
    CHILD_CONTROL.get().cloned()
}

impl Children {
    /// Starts app_node2 to app_nodeN, joins them with `node`, and waits until that cluster serves.
    ///
    /// # Errors
    /// If a child cannot start or join. All children are then killed.
    pub(crate) async fn start(
        count: u8,
        node: &Node,
        arguments: &[OsString],
        create: Option<fn(&str) -> String>,
        log: &Log,
    ) -> Result<Self> {
        let children = Self(Arc::new(ChildControl {
            node: node.clone(),
            arguments: without(arguments, &[], &["--fresh"])
                .into_iter()
                .cloned()
                .collect(),
            create,
            log: log.clone(),
            list: Mutex::default(),
            muted: Arc::default(),
        }));
        let control = &children.0;
        log.line(&listening(node));
        let mut starting = Vec::new();
        for number in 2..=count {
            let (child, started) = control.spawn(NodeName::new(name(number)), arguments)?;
            control.list().push(child);
            starting.push(started);
        }
        for (at, started) in starting.into_iter().enumerate() {
            let name = control.list()[at].name.clone();
            let full_name = wait_until_listening(&name, started).await?;
            control.list()[at].name = full_name;
        }
        for (name, _) in control.nodes() {
            let joined = node.connect(name.as_str()).await;
            joined.with_context(|| {
                format!("cannot join {name}; to start this cluster empty, add --fresh")
            })?;
        }
        let is_whole = |view: &ViewInfo| {
            view.status == Status::Serving && view.members.len() == usize::from(count)
        };
        let deadline = Instant::now() + SERVE_MAX;
        while timeout(USUAL_START, node.wait_for(is_whole)).await.is_err() {
            let view = node.view();
            let is_awaited = |number: &u8| {
                let mut awaited = view.waiting_for.iter();
                awaited.any(|it| it.short() == name(*number))
            };
            if let Some(last) = (count + 1..u8::MAX).rfind(is_awaited) {
                bail!(
                    "this cluster had {last} nodes, and needs their stores; start it with --cluster {last}, or add --fresh to start empty"
                );
            }
            if Instant::now() > deadline {
                let view = view.to_string().replace('\n', ", ");
                bail!("the cluster does not serve after {SERVE_MAX:?}: {view}");
            }
        }
        let mut processes = format!("{} (process {})", node.name(), std::process::id());
        for child in &*control.list() {
            processes += &format!(", {} ({})", child.name, child.process.child().id());
        }
        log.line(&format!(
            "{count} nodes serve as one cluster: {processes}; 'help' lists the commands, 'quit' ends all of them"
        ));
        CHILD_CONTROL.get_or_init(|| Arc::clone(control));
        Ok(children)
    }

    /// Whether all of `members` are this node or its running children.
    pub(crate) fn are_all_of(&self, members: &[NodeName], me: &NodeName) -> bool {
        let nodes = self.0.nodes();
        let is_running =
            |member: &NodeName| nodes.iter().any(|(name, runs)| name == member && *runs);
        members
            .iter()
            .all(|member| member == me || is_running(member))
    }

    /// Stops logging the children's output. They are about to exit, so their warnings are expected.
    pub(crate) fn mute(&self) {
        self.0.muted.store(true, Ordering::Relaxed);
    }

    /// Stops the children one at a time, so that each can hand its data over to the remaining
    /// nodes. They stop all at once if no node remains that needs the data, or if the first ones
    /// have used up the time. A child that still runs at the `deadline` is killed.
    pub(crate) async fn end(&self, together: bool, deadline: Instant) {
        self.mute();
        let now = Instant::now();
        let (all_at_once, deadline) = match together {
            true => (now, deadline.min(now + CHILD_END_MAX)),
            false => (deadline - CHILD_END_MAX, deadline),
        };
        let untie = |child: &mut TiedChild| (child.stdin.take(), child.process.clone());
        let mut children = Vec::from_iter(self.0.list().iter_mut().map(untie));
        for (stdin, process) in children.iter_mut().rev() {
            if let Some(mut stdin) = stdin.take().filter(|_| together) {
                // This fails only if the child has already exited.
                let _ = stdin.write_all(TOGETHER);
            }
            process.ended(all_at_once).await;
        }
        for (_, process) in &children {
            process.ended(deadline).await;
            process.kill();
        }
    }

    /// Kills all children at once.
    pub(crate) fn kill(&self) {
        self.mute();
        self.0.list().iter().for_each(|child| child.process.kill());
    }
}

impl Drop for Children {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Switches for ChildControl {
    fn nodes(&self) -> Vec<(NodeName, bool)> {
        let runs = |child: &TiedChild| (child.name.clone(), child.process.is_running());
        self.list().iter().map(runs).collect()
    }

    fn switch<'a>(&'a self, node: &'a NodeName, on: bool) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if on {
                return self.restart(node).await.map_err(|why| format!("{why:#}"));
            }
            self.expect_exit(node, true);
            let list = self.list();
            list.iter()
                .filter(|it| it.name == *node)
                .for_each(|it| it.process.kill());
            Ok(())
        })
    }

    fn create<'a>(
        &'a self,
        node: &'a NodeName,
        player: &'a str,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let attached =
                Attached::to(node.as_str(), self.node.data()).map_err(|why| why.to_string())?;
            let create = self.create.ok_or("this application has no demo players")?;
            let (line, person) = (create(player), false);
            let answer = attached.ask(&Question::Run { line, person }).await;
            answer.map_err(|why| why.to_string())?.map(drop)
        })
    }
}

impl ChildControl {
    /// Records whether this child is about to be killed on purpose.
    pub fn expect_exit(&self, node: &NodeName, is_expected: bool) {
        for child in self.list().iter().filter(|it| it.name == *node) {
            child.is_exit_expected.store(is_expected, Ordering::Relaxed);
        }
    }

    /// Restarts a child that has exited, and waits until it is a member.
    async fn restart(&self, name: &NodeName) -> Result<()> {
        let started = {
            let mut list = self.list();
            let ended = list
                .iter_mut()
                .find(|it| it.name == *name && !it.process.is_running());
            let Some(ended) = ended.filter(|_| !self.muted.load(Ordering::Relaxed)) else {
                bail!("{name} is already running, or the cluster is shutting down");
            };
            let (child, started) = self.spawn(name.clone(), &self.arguments)?;
            *ended = child;
            started
        };
        wait_until_listening(name, started).await?;
        let deadline = Instant::now() + SERVE_MAX;
        // The members may still have to evict its previous incarnation.
        while let Err(why) = self.node.connect(name.as_str()).await {
            if Instant::now() > deadline {
                bail!("{name} runs, and has not joined: {why}");
            }
            sleep(10 * POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn spawn(&self, name: NodeName, arguments: &[OsString]) -> Result<(TiedChild, Started)> {
        let own = executable::file();
        let mut process = Command::new(&own)
            .arg(name.short())
            // Only the first node has a shell and serves HTTP, regardless of the environment.
            .args(["--no-shell", "--tied", "--no-http"])
            .args(without(
                arguments,
                &["--cluster"],
                &["--no-shell", "--concurrent", "--no-http"],
            ))
            // These settings are for this process only.
            .env_remove("STATEKEEPER_LISTEN")
            .env_remove("STATEKEEPER_CONNECT")
            .env_remove("STATEKEEPER_CONCURRENT")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            // Ctrl-C at the terminal is meant for the shell alone.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", own.display()))?;
        let (stdin, stderr) = (process.stdin.take(), process.stderr.take());
        let child = TiedChild {
            name,
            process: SharedChild(Arc::new(Mutex::new(process))),
            stdin,
            is_exit_expected: Arc::default(),
        };
        let forwarder = LogForwarder {
            name: child.name.short().to_owned(),
            options: options_of(&self.arguments),
            log: self.log.clone(),
            muted: Arc::clone(&self.muted),
            is_exit_expected: Arc::clone(&child.is_exit_expected),
        };
        let (process, (started_tx, started)) = (child.process.clone(), oneshot::channel());
        thread::spawn(move || {
            forwarder.run(stderr.expect("it is piped"), started_tx);
            // Reap the child at once: until then, its name still appears to be in use.
            process.wait();
        });
        Ok((child, started))
    }

    fn list(&self) -> MutexGuard<'_, Vec<TiedChild>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until a child listens, and returns its full name.
async fn wait_until_listening(name: &NodeName, started: Started) -> Result<NodeName> {
    match timeout(LISTEN_MAX, started).await {
        Ok(Ok(Ok(full_name))) => Ok(NodeName::new(full_name)),
        Ok(Ok(Err(why))) => bail!("{name} could not start: {why}"),
        Ok(Err(_)) => bail!(
            "{name} could not start; '{} {name}' alone may show why",
            program()
        ),
        Err(_) => bail!("{name} does not listen after {LISTEN_MAX:?}; is the machine overloaded?"),
    }
}

impl SharedChild {
    fn is_running(&self) -> bool {
        matches!(self.child().try_wait(), Ok(None))
    }

    /// Waits until the process exits or the `deadline` passes.
    async fn ended(&self, deadline: Instant) {
        while self.is_running() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn kill(&self) {
        // This fails only if the child has already exited.
        let _ = self.child().kill();
        self.wait();
    }

    /// Blocks until the process has exited. Only for a process that is about to exit.
    fn wait(&self) {
        while self.is_running() {
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// In a tied child: completes when the child must leave. The value is true if all members leave
/// together.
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

/// The arguments without these options, each with its value, and without these flags. The flags of
/// the application stay, so that all nodes get them.
fn without<'a>(arguments: &'a [OsString], options: &[&str], flags: &[&str]) -> Vec<&'a OsString> {
    let (mut kept, mut arguments) = (Vec::new(), arguments.iter());
    while let Some(argument) = arguments.next() {
        let text = argument.to_str().unwrap_or_default();
        let has_value = text
            .split_once('=')
            .is_some_and(|(name, _)| options.contains(&name));
        if options.contains(&text) {
            arguments.next();
        } else if !has_value && !flags.contains(&text) {
            kept.push(argument);
        }
    }
    kept
}

/// Converts the cluster's arguments into those for starting one of its nodes manually.
fn options_of(arguments: &[OsString]) -> String {
    let kept = without(arguments, &["--cluster", "--http"], &["--keep"]);
    let words = kept.iter().map(|word| for_sh(&word.to_string_lossy()));
    words.map(|word| format!(" {word}")).collect()
}

/// Forwards a child's stderr to the log.
struct LogForwarder {
    name: String,
    /// The options with which a user can start the child again.
    options: String,
    log: Log,
    muted: Arc<AtomicBool>,
    is_exit_expected: Arc<AtomicBool>,
}

impl LogForwarder {
    /// Runs until the child closes its stderr. Sends `started` the child's full name once the child
    /// listens, or its last line if it exits first.
    fn run(self, stderr: ChildStderr, started: oneshot::Sender<Result<String, String>>) {
        let mut started = Some(started);
        let (mut own_name, mut last) = (String::new(), String::from("it said nothing"));
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            if let Some((full_name, _)) = line.split_once(LISTENING_ON)
                && let Some(started) = started.take()
            {
                full_name.clone_into(&mut own_name);
                // This fails only if the receiver is gone: this process is about to exit.
                let _ = started.send(Ok(full_name.to_owned()));
                self.log_unless_muted(&line);
            } else if started.is_none() && !self.muted.load(Ordering::Relaxed) {
                self.log.forward(&self.name, &line);
            }
            last = line;
        }
        match started {
            // `Children::start` waits for this, and reports the error.
            Some(started) => {
                let why = last.strip_prefix("error: ").unwrap_or(&last);
                let _ = started.send(Err(why.to_owned()));
            }
            None if self.is_exit_expected.load(Ordering::Relaxed) => {}
            None => self.log_unless_muted(&format!(
                "{own_name} has ended; '{} {}{}' starts it again",
                program(),
                self.name,
                self.options
            )),
        }
    }

    fn log_unless_muted(&self, line: &str) {
        if !self.muted.load(Ordering::Relaxed) {
            self.log.line(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_the_cluster_gets_all_other_options() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(OsString::from));
        let line = words("--bank x --cluster 3 --http=127.0.0.1:1 --lease 2000 --keep");
        assert_eq!(options_of(&line), " --bank x --lease 2000");
        assert_eq!(
            options_of(&words("--cluster=3 --motd hi! --no-disk")),
            " --motd 'hi!' --no-disk"
        );
    }
}

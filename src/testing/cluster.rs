//! An in-process test cluster of real nodes, with fault injection: kills, network partitions, power
//! loss and restarts.
//!
//! A thread simulates the process of each node. It owns the tokio runtime in which the whole node
//! runs, and both end together.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fmt, io};

use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::config::{Config, Millis, PORTS, Timings};
use crate::error::Stopped;
use crate::gen_server::BoxError;
use crate::info::ViewInfo;
use crate::net::Partitions;
use crate::node::Node;
use crate::node::builder::NodeBuilder;
use crate::protocol::membership::Status;
use crate::protocol::types::NodeName;
use crate::util::sync::lock;
use crate::util::temp_dir::TempDir;

/// The timeout for the nodes to form one cluster. They need less than a second on a machine that is
/// not overloaded.
const READY_MAX: Duration = Duration::from_secs(60);
/// The interval for polling the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The timeout for a killed node to stop. Only a handler that blocks its thread needs longer, and
/// it then outlives its node.
const END_MAX: Duration = Duration::from_secs(5);

/// Builds a node of one release.
type Build = Arc<dyn Fn(Config) -> NodeBuilder + Send + Sync>;

/// A cluster of real nodes in this process. A test calls them, and can [kill](Self::kill) nodes,
/// [partition](Self::cut) the network, and [restart](Self::restart) or [upgrade](Self::upgrade)
/// nodes.
///
/// ```
/// use statekeeper::testing::Cluster;
/// use statekeeper::{BoxError, Node};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u64);
/// # #[statekeeper::actor(name = "counter")]
/// # impl Counter {
/// #     fn add(&mut self, amount: u64) -> u64 { self.0 += amount; self.0 }
/// # }
///
/// #[tokio::main] // in a test: #[tokio::test]
/// async fn main() -> Result<(), BoxError> {
///     let node = |config| Node::builder(config).register(Counter::actor());
///     let cluster = Cluster::start(3, node).await?;
///     let visits = |node| cluster.node(node).actor::<Counter>("visits");
///     assert_eq!(visits(0).add(1).await?, 1);
///     cluster.kill(0).await;
///     cluster.ready().await?;
///     assert_eq!(visits(1).add(1).await?, 2);
///     Ok(())
/// }
/// ```
///
/// The nodes are numbered from 0. They connect only to each other on this machine, and leave
/// nothing behind when the cluster is dropped. They run in threads of their own, so a test that
/// pauses tokio's clock cannot use them.
///
/// Remote ractor actors need a process for each node: ractor has one registry in a process, and
/// only the first node shares it.
pub struct Cluster {
    partitions: Arc<Partitions>,
    /// The release of each node.
    builders: Mutex<Vec<Build>>,
    incarnations: Mutex<Vec<TestNode>>,
    /// The files of the nodes. The last field, so that they are removed last.
    files: NodeFiles,
}

impl Cluster {
    /// Starts that many nodes, and waits until they are [ready](Self::ready).
    ///
    /// `builder` builds each node, as your application does. It may change the [`Config`] that it
    /// gets, for example [`backups`](Config::backups). That config has short
    /// [timings](Config::timings). The name, addresses and files cannot be changed, and there is no
    /// guardian.
    ///
    /// # Errors
    /// There are fewer than two nodes, or one cannot start, or they do not form one cluster within
    /// a minute.
    pub async fn start(
        nodes: usize,
        builder: impl Fn(Config) -> NodeBuilder + Send + Sync + 'static,
    ) -> Result<Self, BoxError> {
        if nodes < 2 {
            return Err("a cluster has two nodes or more; 'NodeBuilder::solo' makes one that needs no other".into());
        }
        let files = NodeFiles::create(nodes).map_err(|e| {
            format!("no directory for the files of the test's nodes: {e}; see TMPDIR")
        })?;
        let builder: Build = Arc::new(builder);
        let cluster = Self {
            partitions: Arc::default(),
            builders: Mutex::new(vec![builder; nodes]),
            incarnations: Mutex::default(),
            files,
        };
        let begun: Vec<_> = (0..nodes).map(|node| cluster.begin(node)).collect();
        for begun in begun {
            let incarnation = begun.started().await?;
            lock(&cluster.incarnations).push(incarnation);
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// Waits until all running nodes form one cluster and have all backups in place. The cluster
    /// can then tolerate the next failure. After a [partition](Self::cut), the nodes need a moment
    /// to notice it.
    ///
    /// # Errors
    /// That takes more than a minute, and the error then shows each node's view. Or only some nodes
    /// have a disk, without write-behind.
    pub async fn ready(&self) -> Result<(), BoxError> {
        let ready = async {
            while !self.is_ready() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(READY_MAX, ready).await.is_ok() {
            return self.check_disks();
        }
        let mut text = format!(
            "the nodes are not one cluster after {READY_MAX:?}; 'heal' ends the partitions of a test. What they see:"
        );
        for node in self.running() {
            text.push_str(&format!("\n\n{}\n{}", node.name(), node.view()));
        }
        Err(text.into())
    }

    /// The latest incarnation of the node with that number. If it was killed, its calls fail with
    /// [`CallError::Leaving`](crate::CallError::Leaving).
    ///
    /// # Panics
    /// There is no such node.
    #[track_caller]
    pub fn node(&self, node: usize) -> Node {
        self.check(node);
        lock(&self.incarnations)[node].node.clone()
    }

    /// Kills a node, as if its process had died: its connections close, and the other nodes get no
    /// notice. Its actors and their tasks are gone when this returns. Does nothing if the node is
    /// not running.
    ///
    /// The other nodes take over in less than a second, and calls wait meanwhile. Before you kill
    /// the next node, wait until the cluster is [ready](Self::ready): an actor has one backup,
    /// unless you configure more.
    ///
    /// # Panics
    /// There is no such node.
    pub async fn kill(&self, node: usize) {
        self.check(node);
        let process = lock(&self.incarnations)[node].process.take();
        // This fails only if the test's runtime is shutting down.
        let _ = tokio::task::spawn_blocking(|| drop(process)).await;
    }

    /// Restarts a node under its name, with nothing but its files, and waits until it serves. A
    /// running node is killed first.
    ///
    /// # Errors
    /// The node cannot start, or finds no cluster within a minute.
    ///
    /// # Panics
    /// There is no such node.
    pub async fn restart(&self, node: usize) -> Result<(), BoxError> {
        self.kill(node).await;
        let incarnation = self.begin(node).started().await?;
        let serves = incarnation
            .node
            .wait_for(|view| view.status == Status::Serving);
        let serves = timeout(READY_MAX, serves).await.is_ok();
        let view = incarnation.node.view();
        lock(&self.incarnations)[node] = incarnation;
        match serves {
            true => Ok(()),
            false => Err(format!("node {node} runs, but does not answer after {READY_MAX:?}; 'heal' ends the partitions of a test. What it sees:\n{view}").into()),
        }
    }

    /// Replaces a node by another release of the application, as one step of a
    /// [rolling upgrade](crate::guide::upgrades) or a rollback does. The node leaves gracefully,
    /// and `builder` builds it from now on. Returns when the cluster is [ready](Self::ready).
    ///
    /// # Errors
    /// The node cannot hand its actors over, or cannot [restart](Self::restart).
    ///
    /// # Panics
    /// There is no such node.
    #[doc(alias = "deploy", alias = "rollback")]
    pub async fn upgrade(
        &self,
        node: usize,
        builder: impl Fn(Config) -> NodeBuilder + Send + Sync + 'static,
    ) -> Result<(), BoxError> {
        let old = self.node(node);
        if old.view().status != Status::Leaving {
            old.leave().await?;
        }
        lock(&self.builders)[node] = Arc::new(builder);
        self.restart(node).await?;
        self.ready().await
    }

    /// Simulates a power loss of all nodes at the same moment. They stop as with
    /// [`kill`](Self::kill), and their [disks](NodeBuilder::disk) keep only what was fsynced.
    /// [`power_on`](Self::power_on) restarts them.
    #[doc(alias = "power loss")]
    pub async fn power_off(&self) {
        let processes: Vec<NodeThread> = {
            let mut incarnations = lock(&self.incarnations);
            incarnations
                .iter()
                .for_each(|incarnation| incarnation.node.lose_power());
            let processes = incarnations
                .iter_mut()
                .filter_map(|incarnation| incarnation.process.take());
            processes.collect()
        };
        let end = |mut processes: Vec<NodeThread>| {
            processes.iter_mut().for_each(|it| it.keep_alive = None)
        };
        // This fails only if the test's runtime is shutting down.
        let _ = tokio::task::spawn_blocking(move || end(processes)).await;
    }

    /// Starts all stopped nodes, with nothing but their files, and waits until the cluster is
    /// [ready](Self::ready). Nodes with [disks](NodeBuilder::disk) restore their records. Without
    /// disks, the cluster starts empty.
    ///
    /// # Errors
    /// A node cannot start, or the nodes do not form one cluster within a minute.
    #[doc(alias = "cold start")]
    pub async fn power_on(&self) -> Result<(), BoxError> {
        let has_stopped = |node: &usize| self.node(*node).view().status == Status::Leaving;
        let stopped: Vec<usize> = (0..self.files.nodes).filter(has_stopped).collect();
        for node in &stopped {
            self.kill(*node).await;
        }
        let begun: Vec<_> = stopped.iter().map(|node| self.begin(*node)).collect();
        for (node, begun) in stopped.into_iter().zip(begun) {
            let incarnation = begun.started().await?;
            lock(&self.incarnations)[node] = incarnation;
        }
        self.ready().await
    }

    /// Partitions two nodes from each other: their messages do not arrive, and neither gets an
    /// error. After a moment, a third node that reaches both relays the messages. So to isolate a
    /// node, partition it from all others: it stops serving within a second, and the others take
    /// over after two.
    ///
    /// # Panics
    /// There is no such node.
    #[doc(alias = "partition")]
    #[track_caller]
    pub fn cut(&self, one: usize, other: usize) {
        self.check(one);
        self.check(other);
        let addr = |node| self.files.addr(node).into();
        self.partitions.set(addr(one), addr(other), true);
    }

    /// Ends all partitions. Messages that were sent meanwhile arrive now.
    pub fn heal(&self) {
        self.partitions.heal();
    }

    #[track_caller]
    fn check(&self, node: usize) {
        let nodes = self.files.nodes;
        assert!(
            node < nodes,
            "no node {node}: the {nodes} nodes of this cluster are numbered from 0"
        );
    }

    fn begin(&self, node: usize) -> StartingNode {
        let config = self.files.config(node);
        let build = Arc::clone(&lock(&self.builders)[node]);
        let builder = build(config.clone()).in_test(&config, &self.partitions);
        NodeThread::begin(builder)
    }

    fn running(&self) -> Vec<Node> {
        let incarnations = lock(&self.incarnations);
        let nodes = incarnations.iter().map(|incarnation| &incarnation.node);
        let running = nodes.filter(|node| node.view().status != Status::Leaving);
        running.cloned().collect()
    }

    /// Fails if a node has refused to join, since the others have another choice of a disk.
    fn check_disks(&self) -> Result<(), BoxError> {
        for TestNode { node, .. } in lock(&self.incarnations).iter() {
            if let Some(why @ Stopped::DiskMismatch(_)) = node.departed().now_or_never() {
                return Err(format!("{}: {why}", node.name()).into());
            }
        }
        Ok(())
    }

    fn is_ready(&self) -> bool {
        let running = self.running();
        let names: BTreeSet<&NodeName> = running.iter().map(Node::name).collect();
        let views: Vec<ViewInfo> = running.iter().map(Node::view).collect();
        views.iter().all(|view| {
            let is_whole = view.members.iter().eq(names.iter().copied());
            // Compare the epochs too: a new incarnation has the same name as the previous one.
            is_whole && view.status == Status::Serving && view.epoch == views[0].epoch
        })
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.running();
        f.debug_struct("Cluster")
            .field("running", &nodes)
            .finish_non_exhaustive()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut incarnations = lock(&self.incarnations);
        // Signal all processes first, and then join each.
        for process in incarnations
            .iter_mut()
            .flat_map(|incarnation| &mut incarnation.process)
        {
            process.keep_alive = None;
        }
        incarnations.clear();
    }
}

/// The latest incarnation of a node.
struct TestNode {
    node: Node,
    /// None when the node was killed.
    process: Option<NodeThread>,
}

/// A thread that simulates the process of a node. Dropping this kills the node, and waits until it
/// has stopped.
struct NodeThread {
    /// The process runs until this is dropped.
    keep_alive: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// A process whose node has not started yet.
struct StartingNode {
    process: NodeThread,
    node: oneshot::Receiver<Result<Node, BoxError>>,
}

impl StartingNode {
    async fn started(self) -> Result<TestNode, BoxError> {
        let node = self.node.await;
        let node =
            node.map_err(|_| "the thread of a node panicked before the node had started")??;
        let process = Some(self.process);
        Ok(TestNode { node, process })
    }
}

impl NodeThread {
    fn begin(builder: NodeBuilder) -> StartingNode {
        let (started, node) = oneshot::channel();
        let (keep_alive, ends) = oneshot::channel();
        let thread = thread::spawn(move || run(builder, started, ends));
        let (keep_alive, thread) = (Some(keep_alive), Some(thread));
        StartingNode {
            process: Self { keep_alive, thread },
            node,
        }
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        self.keep_alive = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the node has already been printed.
            let _ = thread.join();
        }
    }
}

/// The main function of a node's process.
fn run(
    builder: NodeBuilder,
    started: oneshot::Sender<Result<Node, BoxError>>,
    ends: oneshot::Receiver<()>,
) {
    // With two threads, a handler that blocks one of them does not stop the node.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return drop(started.send(Err(error.into()))),
    };
    runtime.block_on(async {
        match builder.start().await {
            Ok(node) => {
                // If the receiver is gone, the node stops at once.
                let _ = started.send(Ok(node.clone()));
                let _ = ends.await;
                let _ = timeout(END_MAX, node.crash()).await;
            }
            Err(error) => drop(started.send(Err(error.into()))),
        }
    });
    runtime.shutdown_timeout(END_MAX);
}

/// The temporary directory of a cluster, and its IP address. All of 127.0.0.0/8 is loopback, so a
/// random address keeps other programs off the cluster's ports.
struct NodeFiles {
    dir: TempDir,
    ip: Ipv4Addr,
    nodes: usize,
}

impl NodeFiles {
    fn create(nodes: usize) -> io::Result<Self> {
        let [a, b, c, ..] = rand::random::<u64>().to_be_bytes();
        let ip = Ipv4Addr::new(127, a.max(1), b, c.clamp(1, 254));
        let dir = TempDir::new();
        DirBuilder::new().mode(0o700).create(dir.path())?;
        let files = Self { dir, ip, nodes };
        let mut cookie = OpenOptions::new();
        let cookie = cookie.write(true).create_new(true).mode(0o600);
        let secret = format!("{:032x}\n", rand::random::<u128>());
        cookie.open(files.cookie())?.write_all(secret.as_bytes())?;
        Ok(files)
    }

    fn cookie(&self) -> PathBuf {
        self.dir.path().join("cookie")
    }

    fn addr(&self, node: usize) -> (Ipv4Addr, u16) {
        (self.ip, PORTS.start() + node as u16)
    }

    /// The configuration of a node that finds the other nodes of this cluster, and no others.
    fn config(&self, node: usize) -> Config {
        let name = |node| format!("node{node}@{}", self.ip);
        let peer = |node| format!("{}:{}", name(node), self.addr(node).1);
        Config {
            listen: Some(self.addr(node).into()),
            connect: (0..self.nodes).map(peer).collect(),
            data: Some(self.dir.path().join("data")),
            cookie_file: Some(self.cookie()),
            crash_files: false,
            log_keys: true,
            timings: Timings {
                heartbeat: Millis(150),
                lease: Millis(600),
                promise: Millis(750),
                suspicion: Millis(2_000),
                retry: Millis(100),
            },
            ..Config::new(name(node))
        }
    }
}

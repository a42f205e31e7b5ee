//! The nodes under test, each on its own machine, and the operations on them. Every wait has a
//! timeout. A cluster that is too slow yields a finding, not a panic.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::TcpListener;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};
use nix::sys::signal::Signal;
use statekeeper_harness::cluster::{Cluster, PORT, spec_on};
use statekeeper_harness::delay::{DelayProxy, LinkDelay};
use statekeeper_harness::namespaces::Namespaces;
use statekeeper_harness::node::View;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, lock};

/// The timeout of a quick query to a node's shell.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How long a request waits at a node for a failover.
const CALL_TIMEOUT_MS: &str = "4000";

/// The port of a node behind a proxy, which takes the default port.
const PROXIED_PORT: u16 = PORT + 1;

/// How the nodes are started.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The initial number of nodes.
    pub(crate) nodes: usize,
    /// Nodes that can join later.
    pub(crate) spares: usize,
    /// Backups of each player.
    pub(crate) backups: usize,
    /// How long the cluster may take to recover, on a busy machine.
    pub(crate) recovery_timeout: Duration,
    /// The delay of every link, if there is one.
    pub(crate) delay: Option<LinkDelay>,
    /// A deliberate defect.
    pub(crate) defect: Option<String>,
}

/// A cluster of separate hosts.
pub(crate) struct Fleet {
    /// The running nodes, including frozen ones.
    pub(crate) cluster: Cluster,
    plan: Plan,
    /// With a delay, each machine has a proxy in front of its node.
    _proxies: Vec<DelayProxy>,
    machines: Namespaces,
    frozen: Mutex<BTreeSet<String>>,
    /// The unplugged machines. `broken` holds the blocked directions.
    unplugged: Mutex<BTreeSet<String>>,
    broken: Mutex<BTreeSet<(String, String)>>,
    starts: AtomicUsize,
    start: Instant,
    events: Mutex<Vec<(Duration, String)>>,
}

impl Fleet {
    /// Creates the machines, without nodes.
    ///
    /// # Errors
    /// This user or this system does not permit network namespaces.
    pub(crate) fn new(plan: &Plan) -> Result<Self, String> {
        let names = names(plan.nodes + plan.spares);
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let machines = Namespaces::new(&names)?;
        let proxy = |name: &&str| Some(proxy_on(&machines, name, plan.delay?));
        Ok(Self {
            _proxies: names.iter().filter_map(proxy).collect(),
            machines,
            cluster: Cluster::empty(Sandbox::with_short_leases()),
            plan: plan.clone(),
            frozen: Mutex::default(),
            unplugged: Mutex::default(),
            broken: Mutex::default(),
            starts: AtomicUsize::new(0),
            start: Instant::now(),
            events: Mutex::default(),
        })
    }

    /// Starts the initial nodes, and joins them.
    pub(crate) fn boot(&self) -> Result<(), String> {
        let names = names(self.plan.nodes);
        names.iter().for_each(|name| self.start(name));
        // If the first node were not listening yet, the others would form a cluster without it.
        let first = self.cluster.node(&names[0]);
        self.within("the first node runs", || {
            first.view_within(QUERY_TIMEOUT).is_some()
        })?;
        for name in &names[1..] {
            self.connect(name)?;
        }
        self.wait_serving()
    }

    /// The time since the start of the run.
    pub(crate) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Records an event.
    pub(crate) fn record_event(&self, what: impl Into<String>) {
        let what = what.into();
        if std::env::var_os("CHAOS_TALK").is_some() {
            eprintln!("{:>8.3} s  {what}", self.now().as_secs_f64());
        }
        lock(&self.events).push((self.now(), what));
    }

    /// The recorded events, with their times.
    pub(crate) fn events(&self) -> Vec<(Duration, String)> {
        lock(&self.events).clone()
    }

    /// The names of the nodes that are not running.
    pub(crate) fn idle(&self) -> Vec<String> {
        let running = self.cluster.names();
        let mut idle = names(self.plan.nodes + self.plan.spares);
        idle.retain(|name| !running.contains(name));
        idle
    }

    pub(crate) fn is_frozen(&self, name: &str) -> bool {
        lock(&self.frozen).contains(name)
    }

    pub(crate) fn start(&self, name: &str) {
        let mut spec = spec_on(&self.machines, name)
            .option("--call-timeout", CALL_TIMEOUT_MS)
            .option("--backups", &self.plan.backups.to_string());
        if self.plan.delay.is_some() {
            let address = self.machines.address(name);
            spec = spec.listen((address, PROXIED_PORT).into());
            spec = spec.option("--advertise", &format!("{address}:{PORT}"));
        }
        // Alternate between starts with and without a guardian.
        if self.starts.fetch_add(1, Ordering::Relaxed) % 2 == 1 {
            spec = spec.flag("--no-guardian");
        }
        if let Some(defect) = &self.plan.defect {
            // A disk would restore what the defect has lost.
            spec = spec.env("STATEKEEPER_DEFECT", defect).flag("--no-disk");
        }
        self.cluster.spawn(spec);
    }

    /// Joins a node to the other running nodes.
    pub(crate) fn connect(&self, name: &str) -> Result<(), String> {
        let (node, mut others) = (self.cluster.node(name), self.cluster.names());
        others.retain(|other| other != name);
        let mut said = String::new();
        self.within(&format!("{name} joins"), || {
            let joined = others.iter().any(|other| {
                let peer = format!("connect {other}@{}", self.machines.address(other));
                said = node
                    .ask_within(&peer, WAIT_TIMEOUT)
                    .unwrap_or_default()
                    .join(" ");
                said == "true"
            });
            // The others may have discovered the node meanwhile.
            joined
                || node
                    .view_within(QUERY_TIMEOUT)
                    .is_some_and(|v| v.members.len() > 1)
        })
        .map_err(|failure| format!("{failure}: {said}"))
    }

    /// Kills a node without warning.
    pub(crate) fn kill(&self, name: &str) {
        self.cluster.kill9(name);
        lock(&self.frozen).remove(name);
    }

    /// Makes a node leave gracefully.
    pub(crate) fn leave(&self, name: &str) -> Result<(), String> {
        let node = self.cluster.take(name);
        node.signal_without_waiting(Signal::SIGTERM);
        let mut status = None;
        self.within(&format!("{name} leaves"), || {
            status = node.exit_status().map(|status| status.success());
            status.is_some()
        })?;
        if status == Some(true) {
            Ok(())
        } else {
            Err(format!("{name} did not shut down gracefully"))
        }
    }

    pub(crate) fn freeze(&self, name: &str) {
        lock(&self.frozen).insert(name.to_owned());
        let node = self.cluster.node(name);
        node.signal_without_waiting(Signal::SIGSTOP);
    }

    /// Unplugs a machine from the network.
    pub(crate) fn unplug(&self, name: &str) {
        if lock(&self.unplugged).insert(name.to_owned()) {
            self.machines.unplug(name);
        }
    }

    /// Blocks one direction between two machines.
    pub(crate) fn silence(&self, from: &str, to: &str) {
        if lock(&self.broken).insert((from.to_owned(), to.to_owned())) {
            self.machines.partition_from(from, to);
        }
    }

    /// Partitions the network: blocks both directions between all machines of different groups.
    pub(crate) fn split(&self, groups: &[Vec<String>]) {
        for (i, group) in groups.iter().enumerate() {
            for (one, other) in group
                .iter()
                .flat_map(|one| groups[i + 1..].iter().flatten().map(move |o| (one, o)))
            {
                self.silence(one, other);
                self.silence(other, one);
            }
        }
    }

    /// Heals all partitions, and resumes all frozen nodes.
    pub(crate) fn heal(&self) {
        let unplugged = std::mem::take(&mut *lock(&self.unplugged));
        unplugged
            .iter()
            .for_each(|name| self.machines.plug_in(name));
        let broken = std::mem::take(&mut *lock(&self.broken));
        for (from, to) in &broken {
            self.machines.heal_from(from, to);
        }
        let frozen = std::mem::take(&mut *lock(&self.frozen));
        frozen.iter().for_each(|name| self.cluster.cont(name));
    }

    /// Kills the actors of some players on that node.
    pub(crate) fn kill_actors(&self, name: &str) {
        let node = self.cluster.node(name);
        let players = node
            .ask_within("local_players", QUERY_TIMEOUT)
            .unwrap_or_default();
        for line in players.iter().take(6) {
            if let Some((player, _)) = line.split_once(' ') {
                node.ask_within(&format!("kill {player}"), QUERY_TIMEOUT);
            }
        }
    }

    /// Waits until all running nodes serve as one cluster, with their copies in place.
    pub(crate) fn wait_serving(&self) -> Result<(), String> {
        self.wait_members(&self.cluster.names())
    }

    /// Waits until these nodes serve, and are the only members of their cluster.
    pub(crate) fn wait_members(&self, names: &[String]) -> Result<(), String> {
        let mut last = String::new();
        self.within(
            &format!("{} serve as one cluster", names.join(", ")),
            || {
                let views: Vec<(String, Option<View>)> = names
                    .iter()
                    .filter_map(|name| self.cluster.find(name))
                    .map(|node| (node.name().to_owned(), node.view_within(QUERY_TIMEOUT)))
                    .collect();
                last = format!("{views:?}");
                let serves = |view: &View| view.members == names && view.state == "serving";
                views.len() == names.len()
                    && views
                        .iter()
                        .all(|(_, view)| view.as_ref().is_some_and(serves))
            },
        )
        .map_err(|failure| format!("{failure}; at last: {last}"))
    }

    /// Waits until `condition` holds. On a timeout, the error names `what`.
    fn within(&self, what: &str, mut condition: impl FnMut() -> bool) -> Result<(), String> {
        let recovery_timeout = self.plan.recovery_timeout;
        let deadline = Instant::now() + recovery_timeout;
        while !condition() {
            if Instant::now() > deadline {
                return Err(format!("not within {recovery_timeout:?}: {what}"));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

fn names(count: usize) -> Vec<String> {
    let names = ('a'..).take(count);
    names.map(String::from).collect()
}

/// Starts a proxy in the network namespace of a machine, so that partitions cut its links too.
fn proxy_on(machines: &Namespaces, name: &str, delay: LinkDelay) -> DelayProxy {
    let (file, address) = (machines.file(name), machines.address(name));
    // The proxy's threads inherit the namespace of this one.
    let start = move || {
        setns(File::open(file)?, CloneFlags::CLONE_NEWNET)?;
        let listener = TcpListener::bind((address, PORT))?;
        DelayProxy::start(listener, (address, PROXIED_PORT).into(), delay)
    };
    let proxy = thread::spawn(start).join().expect("a thread");
    proxy.expect("a proxy")
}

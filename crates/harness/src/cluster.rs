//! The fixture of all process tests: starts, kills, freezes and restarts nodes, and waits for their
//! views.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use nix::sys::signal::Signal;

use super::lock;
use super::namespaces::Namespaces;
use super::node::{Node, Spec, Whereis, guardian_of};
use super::sandbox::Sandbox;
use super::{wait_for, wait_until};

/// The library's default port. On loopback it is the first node's, at the sandbox's own address.
pub const PORT: u16 = 21_500;

/// The running nodes of one sandbox, by their short names: `a`, `b`, `c` and so on.
#[derive(Debug)]
pub struct Cluster {
    pub sandbox: Arc<Sandbox>,
    nodes: Mutex<BTreeMap<String, Arc<Node>>>,
}

impl Cluster {
    /// A cluster without nodes.
    pub fn empty(sandbox: Sandbox) -> Self {
        Self {
            sandbox: Arc::new(sandbox),
            nodes: Mutex::default(),
        }
    }

    /// Starts `count` nodes, and waits until they serve as one cluster.
    pub fn start(count: u8) -> Self {
        Self::start_with(Sandbox::new(), count, |spec| spec)
    }

    /// Like `start`, for a test of failure detection: see [`Sandbox::with_short_leases`].
    pub fn with_short_leases(count: u8) -> Self {
        Self::start_with(Sandbox::with_short_leases(), count, |spec| spec)
    }

    /// The same without guardians: a killed node is indistinguishable from a lost machine.
    pub fn unguarded(count: u8) -> Self {
        Self::start_with(Sandbox::with_short_leases(), count, |spec| {
            spec.flag("--no-guardian")
        })
    }

    /// Like `start`, with further options for each node.
    pub fn start_with(sandbox: Sandbox, count: u8, options: impl Fn(Spec) -> Spec) -> Self {
        Self::start_in(sandbox, count, |_, spec| options(spec))
    }

    /// Like `start_with`, for options that name files or addresses of the sandbox.
    pub fn start_in(sandbox: Sandbox, count: u8, options: impl Fn(&Sandbox, Spec) -> Spec) -> Self {
        let cluster = Self::empty(sandbox);
        let names: Vec<String> = (b'a'..)
            .take(count.into())
            .map(|name| char::from(name).to_string())
            .collect();
        let spec = |name: &String| options(&cluster.sandbox, cluster.spec(name));
        cluster.add_all(names.iter().map(spec));
        for other in &names[1..] {
            assert_eq!(
                cluster.node(&names[0]).ask(&format!("connect {other}")),
                "true"
            );
        }
        cluster.wait_serving();
        cluster
    }

    /// Like `start`, with each node in its own network namespace, so that nodes can be partitioned.
    /// Their leases are short.
    ///
    /// # Errors
    /// This user or this system does not permit network namespaces.
    pub fn on_machines(
        names: &[&str],
        options: impl Fn(Spec) -> Spec,
    ) -> Result<(Namespaces, Self), String> {
        let machines = Namespaces::new(names)?;
        let cluster = Self::empty(Sandbox::with_short_leases());
        let spec = |name: &&str| cluster.with_own_data(options(spec_on(&machines, name)));
        cluster.add_all(names.iter().map(spec));
        for name in &names[1..] {
            let peer = format!("connect {name}@{}", machines.address(name));
            assert_eq!(
                cluster.node(names[0]).ask(&peer),
                "true",
                "{PORT} is the default port"
            );
        }
        cluster.wait_serving();
        Ok((machines, cluster))
    }

    /// The spec for the node of that name, with its own port.
    pub fn spec(&self, name: &str) -> Spec {
        let port = PORT + u16::from(name.as_bytes()[0] - b'a');
        Spec::new(name).listen(self.sandbox.addr(port))
    }

    /// A node as if it were on its own machine: its seed list has the addresses of `seeds`, and it
    /// sees no files of the others.
    pub fn spec_among(&self, name: &str, seeds: &[&str]) -> Spec {
        let place = |name: &&str| format!("{name}@{}", self.spec(name).listen.expect("an address"));
        let list: Vec<String> = seeds.iter().map(place).collect();
        self.with_own_data(self.spec(name).option("--connect", &list.join(",")))
    }

    /// Gives a node a data directory that no other node sees.
    pub fn with_own_data(&self, spec: Spec) -> Spec {
        let data = self.data(spec.short());
        spec.option("--data", &data.to_string_lossy())
    }

    /// The data directory of a node that has its own.
    pub fn data(&self, name: &str) -> PathBuf {
        self.sandbox.path(&format!("data-{name}"))
    }

    /// Starts one more node, without connecting it.
    pub fn add(&self, name: &str) -> Arc<Node> {
        self.add_as(self.spec(name))
    }

    /// Starts a node. It replaces any earlier node of that name.
    pub fn add_as(&self, spec: Spec) -> Arc<Node> {
        let mut added = self.add_all([spec]);
        added.pop().expect("one node")
    }

    /// Starts nodes in parallel, and waits until all of them listen.
    #[track_caller]
    pub fn add_all(&self, specs: impl IntoIterator<Item = Spec>) -> Vec<Arc<Node>> {
        let nodes: Vec<Arc<Node>> = specs.into_iter().map(|spec| self.spawn(spec)).collect();
        for node in nodes.iter().filter(|node| node.has_shell()) {
            node.lines("help view");
            // Until its guardian is ready, the kill of a node would cost a whole lease.
            if guardian_of(node.pid()).is_some() {
                node.guardian();
            }
        }
        nodes
    }

    /// Starts a node, and does not wait until it listens.
    pub fn spawn(&self, spec: Spec) -> Arc<Node> {
        let node = Arc::new(Node::start(&self.sandbox, spec));
        lock(&self.nodes).insert(node.name().to_owned(), Arc::clone(&node));
        node
    }

    /// Types `connect` on a node, and waits until all running nodes serve as one cluster.
    #[track_caller]
    pub fn connect(&self, name: &str, peer: &str) {
        assert_eq!(self.node(name).ask(&format!("connect {peer}")), "true");
        self.wait_serving();
    }

    /// None if no node of that name runs.
    pub fn find(&self, name: &str) -> Option<Arc<Node>> {
        lock(&self.nodes).get(name).cloned()
    }

    #[track_caller]
    pub fn node(&self, name: &str) -> Arc<Node> {
        let node = self.find(name);
        node.unwrap_or_else(|| panic!("no node is called {name}"))
    }

    /// The running nodes, sorted by name.
    pub fn nodes(&self) -> Vec<Arc<Node>> {
        lock(&self.nodes).values().cloned().collect()
    }

    /// The sorted names of the running nodes.
    pub fn names(&self) -> Vec<String> {
        lock(&self.nodes).keys().cloned().collect()
    }

    /// Kills a node's process with SIGKILL.
    pub fn kill9(&self, name: &str) -> Arc<Node> {
        let node = self.take(name);
        node.kill9();
        node
    }

    /// Kills nodes at the same moment. They freeze first, so that none sees the end of another.
    pub fn kill_at_once(&self, names: &[&str]) {
        names.iter().for_each(|name| self.stop(name));
        for name in names {
            self.kill9(name);
        }
    }

    /// Sends SIGTERM to a node, and waits until it has ended, with any exit code.
    #[track_caller]
    pub fn terminate(&self, name: &str) -> Arc<Node> {
        let node = self.take(name);
        node.terminate();
        node
    }

    /// Types `leave` on a node, and waits until it has ended with success.
    #[track_caller]
    pub fn leave(&self, name: &str) -> Arc<Node> {
        let node = self.take(name);
        assert_eq!(node.ask_to_exit("leave"), "left");
        assert_eq!(node.wait_for_end().code(), Some(0));
        node
    }

    /// Removes a node that has exited, or will, from the running nodes.
    pub fn take(&self, name: &str) -> Arc<Node> {
        let node = lock(&self.nodes).remove(name);
        node.unwrap_or_else(|| panic!("no node is called {name}"))
    }

    /// Restarts a dead node as a new incarnation, with the same name and address.
    pub fn restart(&self, dead: &Node) -> Arc<Node> {
        self.add_as(dead.spec.clone())
    }

    /// Freezes a node's process with SIGSTOP. The node is silent, but its connections stay open.
    pub fn stop(&self, name: &str) {
        self.node(name).signal(Signal::SIGSTOP);
    }

    /// Resumes a frozen node.
    pub fn cont(&self, name: &str) {
        self.node(name).signal(Signal::SIGCONT);
    }

    /// Waits until all running nodes serve as one cluster.
    #[track_caller]
    pub fn wait_serving(&self) {
        let names = self.names();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.wait_members(&names);
    }

    /// Waits until these nodes serve, and are the only members of their cluster.
    #[track_caller]
    pub fn wait_members(&self, names: &[&str]) {
        let nodes: Vec<Arc<Node>> = names.iter().map(|name| self.node(name)).collect();
        wait_until(
            &format!("{} serve as one cluster", names.join(", ")),
            || {
                nodes.iter().all(|node| {
                    let view = node.view();
                    view.members == names && view.state == "serving"
                })
            },
        );
    }

    /// Waits until the shell of `name` shows that state.
    #[track_caller]
    pub fn wait_state(&self, name: &str, state: &str) {
        let node = self.node(name);
        wait_until(&format!("{name} is {state}"), || node.view().state == state);
    }

    /// Checks that no running node reports a possible loss.
    #[track_caller]
    pub fn assert_no_loss(&self) {
        for node in self.nodes() {
            assert!(!node.view().possible_loss, "{:?}", node.lines("view"));
        }
    }

    /// Creates players on the node `owner` until one has its keeper on `keeper`, and returns its
    /// name.
    #[track_caller]
    pub fn player_on(&self, owner: &str, keeper: &str) -> String {
        let node = self.node(owner);
        for number in 0..1_000 {
            let player = format!("on-{owner}-{keeper}-{number}");
            assert_eq!(node.reward(&player, 1), "1");
            let at = self.whereis(owner, &player);
            assert_eq!(
                at.node, owner,
                "a player is created on the node that is asked first"
            );
            if at.keeper == keeper {
                return player;
            }
        }
        panic!("none of 1000 players has its keeper on {keeper}");
    }

    /// Locates a player through the node `name`.
    #[track_caller]
    pub fn whereis(&self, name: &str, player: &str) -> Whereis {
        let node = self.node(name);
        wait_for(&format!("{name} tells where {player} is"), || {
            node.whereis(player)
        })
    }
}

/// The spec for a node on the machine of that name, with the default port.
pub fn spec_on(machines: &Namespaces, name: &str) -> Spec {
    let address = machines.address(name);
    Spec {
        namespace: Some(machines.file(name)),
        ..Spec::new(&format!("{name}@{address}")).listen((address, PORT).into())
    }
}

/// All of these names but one.
pub fn without<'a>(names: &[&'a str], name: &str) -> Vec<&'a str> {
    names.iter().copied().filter(|it| *it != name).collect()
}

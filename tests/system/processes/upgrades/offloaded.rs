//! A rolling upgrade of the library under load, in a cluster that holds more than its memory.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, sample, with_http};
use statekeeper_harness::node::Spec;
use statekeeper_harness::programs::{ballast, previous_ballast};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

use super::NODES;

const BUDGET: u64 = 96 << 20;
const ACTORS: usize = 1_500;
const STATE_BYTES: u64 = 120_000;
const CLIENTS: usize = 4;
/// How a node logs a handover that has reached its time limit.
const HANDOVER_TIMEOUTS: [&str; 2] = [
    "without handing over all its records in time",
    "without handing over: no answer in time",
];

struct Items {
    cluster: Cluster,
    clients: ClientLoop,
    /// What each actor must reply: the length of its text, plus its events.
    replies: Vec<AtomicU64>,
    sends: AtomicU64,
    requests: AtomicU64,
}

impl Items {
    fn spec(&self, name: &str, program: &Path) -> Spec {
        let spec = self.cluster.spec_among(name, &NODES).program(program);
        with_http(&self.cluster.sandbox, spec).option("--memory-max", "96MiB")
    }

    /// Makes a call with an id. After a temporary error, repeats it on the next node.
    fn call(&self, key: &str, call: Value) -> u64 {
        let id = self.requests.fetch_add(1, Relaxed);
        let request = Request::new(&format!("POST /servers/item/{key}")).json(&call.to_string());
        let request = request.header("idempotency-key", &id.to_string());
        let mut nodes = NODES.iter().cycle().skip(id as usize % NODES.len());
        wait_for(&format!("{key} answers {call}"), || {
            let addr = http_addr(&self.cluster.sandbox, nodes.next()?);
            let mut response = request.send(addr).ok()?;
            match (response.status, response.json().ok()?) {
                (200, reply) => Some(reply.as_u64().expect("a number")),
                (503 | 504, _) => None,
                (status, problem) => panic!("{key} fails {call}: {status} {problem}"),
            }
        })
    }

    /// Changes each of its actors in turn, and lets it send.
    fn client(&self, number: usize) {
        let mut actors = (number..ACTORS).step_by(CLIENTS).cycle();
        self.clients.repeat(|| {
            let actor = actors.next().expect("an actor");
            let expected = self.replies[actor].fetch_add(1, Relaxed) + 1;
            for call in [json!({"Emit": [1, 100]}), json!({"Send": [1, 100]})] {
                let reply = self.call(&actor.to_string(), call);
                assert_eq!(
                    reply, expected,
                    "actor {actor} has lost a call, or has one twice"
                );
            }
            self.sends.fetch_add(1, Relaxed);
            Duration::from_millis(100)
        });
    }

    fn offloaded_bytes(&self, name: &str) -> u64 {
        let response = Request::new("GET /metrics").send(http_addr(&self.cluster.sandbox, name));
        let metrics = response.and_then(|mut it| it.text()).expect("metrics");
        sample(&metrics, "statekeeper_offloaded_bytes").expect("the metric") as u64
    }

    /// Stops a node gracefully. On a busy machine, the handover of so much data reaches its time
    /// limit. The other nodes then copy the rest from their replicas.
    fn stop(&self, name: &str) {
        let logged = self.cluster.sandbox.log(name).len();
        let ended = self.cluster.take(name).terminate();
        let last_lines = self.cluster.sandbox.log(name).split_off(logged);
        let has_timed_out = HANDOVER_TIMEOUTS.iter().any(|it| last_lines.contains(it));
        assert!(
            ended.success() || (ended.code() == Some(1) && has_timed_out),
            "{ended}: {last_lines}"
        );
    }

    /// Replaces these nodes one by one. Each starts on a store with offloaded actors.
    fn deploy(&self, names: &[&str], program: &Path) {
        for name in names {
            wait_until("the node has offloaded its actors", || {
                self.offloaded_bytes(name) > BUDGET / 2
            });
            self.stop(name);
            let node = self.cluster.add_as(self.spec(name, program));
            wait_until("all replicas are back", || node.ask("wait_safe") == "ok");
            let before = self.sends.load(Relaxed);
            self.clients.wait_until("the clients make progress", || {
                self.sends.load(Relaxed) > before + 50
            });
        }
    }

    fn assert_exact(&self) {
        let read = |key: &str| self.call(key, json!({"Read": []}));
        let sends = self.sends.load(Relaxed);
        let arrived = wait_for("all sends arrive", || {
            Some(read("receiver")).filter(|arrived| *arrived >= sends)
        });
        for (actor, expected) in self.replies.iter().enumerate() {
            assert_eq!(read(&actor.to_string()), expected.load(Relaxed), "{actor}");
        }
        assert_eq!([arrived, read("receiver")], [sends; 2]);
    }
}

#[test]
#[ignore = "builds the previous release"]
fn offloaded_actors_survive_a_rollback_before_the_last_node_and_then_the_whole_upgrade() {
    let items = Items {
        cluster: Cluster::empty(Sandbox::new()),
        clients: ClientLoop::default(),
        replies: (0..ACTORS).map(|_| STATE_BYTES.into()).collect(),
        sends: AtomicU64::new(0),
        requests: AtomicU64::new(0),
    };
    let start = |program| {
        items
            .cluster
            .add_all(NODES.map(|name| items.spec(name, program)));
        items.cluster.wait_serving();
    };
    start(previous_ballast());
    for actor in 0..ACTORS {
        items.call(&actor.to_string(), json!({"Put": [STATE_BYTES]}));
    }
    let clients = (0..CLIENTS).map(|number| {
        let items = &items;
        move || items.client(number)
    });
    items.clients.run(clients, || {
        items.deploy(&["a", "b"], ballast());
        items.deploy(&["b", "a"], previous_ballast());
        items.deploy(&NODES, ballast());
    });
    items.assert_exact();

    assert_eq!(items.cluster.node("a").ask("wait_safe"), "ok");
    items.cluster.kill_at_once(&NODES);
    start(ballast());
    items.assert_exact();
}

//! Upgrades and rollbacks of the wallet application on real processes, under load, through HAProxy.

mod offloaded;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, sample, with_http};
use statekeeper_harness::node::Spec;
use statekeeper_harness::programs::{previous_wallets, wallets};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{lock, wait_for, wait_until};

use super::endpoints::balancers::{Balancer, Kind};

const NODES: [&str; 3] = ["a", "b", "c"];

/// How many clients generate the load. Each has its own wallet.
const CLIENTS: usize = 6;

/// Three nodes behind a load balancer, and what their clients were told.
struct Deployment {
    balancer: Balancer,
    cluster: Cluster,
    clients: ClientLoop,
    /// Whether the clients also make the call that release 2 adds.
    has_bonus: AtomicBool,
    /// Whether the calls that every release knows may get status 503.
    may_wait: AtomicBool,
    requests: AtomicU64,
    /// How many rounds each client has completed.
    rounds: Mutex<[u64; CLIENTS]>,
}

/// Stands for release 1 of the application, built with the previous release of the library.
const OLD_LIBRARY: u8 = u8::MAX;

fn spec(cluster: &Cluster, name: &str, release: u8) -> Spec {
    let (program, release) = match release {
        OLD_LIBRARY => (previous_wallets(), 1),
        _ => (wallets(), release),
    };
    let spec = cluster.spec_among(name, &NODES).program(program);
    let spec = with_http(&cluster.sandbox, spec).flag("--http-proxy");
    spec.env("RELEASE", &release.to_string())
}

impl Deployment {
    /// None if the test is skipped.
    fn start(release: u8) -> Option<Self> {
        Kind::Haproxy.is_installed().then_some(())?;
        let cluster = Cluster::empty(Sandbox::new());
        cluster.add_all(NODES.map(|name| spec(&cluster, name, release)));
        cluster.wait_serving();
        let upstreams = NODES.map(|name| http_addr(&cluster.sandbox, name));
        Some(Self {
            balancer: Balancer::start(Kind::Haproxy, &cluster.sandbox, upstreams),
            cluster,
            clients: ClientLoop::default(),
            has_bonus: AtomicBool::new(false),
            may_wait: AtomicBool::new(false),
            requests: AtomicU64::new(0),
            rounds: Mutex::default(),
        })
    }

    /// Runs the steps under load. Then checks that each acknowledged call has counted once: in this
    /// field of the state, with so much for a euro.
    fn under_load(&self, (field, euro): (&str, u64), steps: impl FnOnce()) {
        let client = |number| move || self.client(number);
        self.clients.run((0..CLIENTS).map(client), steps);
        let rounds = *lock(&self.rounds);
        for (number, rounds) in rounds.into_iter().enumerate() {
            self.wait_for_state(&format!("client{number}"), "/counts/mailed", rounds);
        }
        self.wait_for_state("sink", field, euro * rounds.iter().sum::<u64>());
        wait_until("no alarm is left", || self.listed("alarm list").is_empty());
    }

    fn client(&self, number: usize) {
        let (key, mut euros) = (format!("client{number}"), 0);
        self.clients.repeat(|| {
            euros += 1;
            assert_eq!(self.call(&key, json!({"Deposit": {"euros": 1}})), euros);
            self.call(&key, json!({"Pay": {"payee": "sink"}}));
            self.call(&key, json!({"Mail": {"is_slow": false}}));
            if self.has_bonus.load(Relaxed) {
                let bonus = Request::new(&format!("POST /servers/wallet/bonus{number}"));
                let status = self.balancer.send(&bonus.json(r#"{"Bonus": {}}"#)).status;
                assert!(matches!(status, 200 | 503), "the new call gets {status}");
            }
            self.request(&Request::new(&format!("GET /servers/wallet/{key}")), true);
            lock(&self.rounds)[number] += 1;
            Duration::from_millis(50)
        });
    }

    fn call(&self, key: &str, call: Value) -> Value {
        let id = self.requests.fetch_add(1, Relaxed).to_string();
        let request = Request::new(&format!("POST /servers/wallet/{key}")).json(&call.to_string());
        self.request(&request.header("idempotency-key", &id), false)
    }

    /// Repeats a request while it gets status 503, if it may.
    fn request(&self, request: &Request, may_wait: bool) -> Value {
        wait_for("a request succeeds", || {
            let may_wait = may_wait || self.may_wait.load(Relaxed);
            let mut response = self.balancer.send(request);
            match response.status {
                200 => Some(response.json().expect("JSON")),
                503 if may_wait || self.may_wait.load(Relaxed) => None,
                status => panic!("{}: {status} {:?}", request.head(), response.text()),
            }
        })
    }

    fn wait_for_state(&self, key: &str, field: &str, wanted: u64) {
        let read = Request::new(&format!("GET /servers/wallet/{key}"));
        wait_until(&format!("{key} has {field} {wanted}"), || {
            let state = self.request(&read, true);
            let found = state.pointer(field).and_then(Value::as_u64).unwrap_or(0);
            assert!(found <= wanted, "work is repeated: {state}");
            found == wanted
        });
    }

    /// Replaces these nodes one by one, as the manual says.
    fn deploy(&self, names: &[&str], release: u8) {
        for name in names {
            assert!(self.cluster.take(name).terminate().success());
            let node = self.cluster.add_as(spec(&self.cluster, name, release));
            assert_eq!(node.ask("wait_safe"), "ok");
            if !self.may_wait.load(Relaxed) {
                self.all_make_progress();
            }
        }
    }

    fn all_make_progress(&self) {
        let before = *lock(&self.rounds);
        self.clients.wait_until("all clients make progress", || {
            let now = *lock(&self.rounds);
            (0..CLIENTS).all(|it| now[it] >= before[it] + 3)
        });
    }

    /// The rows that all nodes have in a list.
    fn listed(&self, list: &str) -> Vec<Value> {
        let nodes = self.cluster.nodes();
        nodes.iter().flat_map(|node| node.own_rows(list)).collect()
    }

    fn wait_until_reported(&self, key: &str, kind: &str) {
        self.clients
            .wait_until(&format!("the {kind} of {key} is reported"), || {
                let is_item = |row: &Value| row["key"] == key && row["kind"] == kind;
                self.listed("unreadable list").iter().any(is_item)
                    && self
                        .listed("alarm list")
                        .iter()
                        .any(|row| row["kind"] == "unreadable")
            });
    }
}

#[test]
#[ignore = "slow"]
fn an_upgrade_with_a_migration_a_new_call_and_a_renamed_job_fails_no_call() {
    let Some(it) = Deployment::start(1) else {
        return;
    };
    it.call("ann", json!({"Mail": {"is_slow": true}}));
    it.under_load(("/cents", 100), || {
        it.all_make_progress();
        it.deploy(&["a"], 2);
        it.has_bonus.store(true, Relaxed);
        it.deploy(&["b", "c"], 2);
        it.wait_until_reported("ann", "job");
        let metric = |name| {
            let response = Request::new("GET /metrics").send(http_addr(&it.cluster.sandbox, name));
            let metrics = response.and_then(|mut it| it.text()).expect("metrics");
            sample(&metrics, "statekeeper_unreadable").expect("the metric")
        };
        assert!(NODES.map(metric).iter().sum::<f64>() >= 1.0);
        it.deploy(&NODES, 3);
    });
    it.wait_for_state("ann", "/counts/mailed", 1);
    it.call("ann", json!({"Bonus": {}}));
}

#[test]
#[ignore = "slow"]
fn after_a_rollback_halfway_the_migrated_actors_wait_for_a_further_upgrade() {
    let Some(it) = Deployment::start(1) else {
        return;
    };
    it.call("old", json!({"Deposit": {"euros": 1}}));
    it.under_load(("/cents", 100), || {
        it.deploy(&["a", "b"], 2);
        let (a, c) = (it.cluster.node("a"), it.cluster.node("c"));
        assert_eq!(a.ask(r#"call wallet new {"Deposit": {"euros": 2}}"#), "2");
        assert!(c.ask("call wallet new Bonus").contains("another release"));
        let bonus = |node, id| {
            let request = Request::new("POST /servers/wallet/gift").json(r#"{"Bonus": {}}"#);
            let request = request.header("idempotency-key", id);
            let response = request.send(http_addr(&it.cluster.sandbox, node));
            response.and_then(|mut it| it.text()).expect("an answer")
        };
        assert_eq!(bonus("a", "first").trim(), "1");
        assert!(bonus("c", "first").contains("unknown_outcome"));
        assert!(bonus("c", "second").contains("not_hosted"));
        assert_eq!(bonus("b", "second").trim(), "2");
        it.may_wait.store(true, Relaxed);
        it.deploy(&["b", "a"], 1);

        it.wait_until_reported("new", "state");
        assert_eq!(it.call("old", json!({"Deposit": {"euros": 1}})), 2);
        let waiting = it.balancer.send(&Request::new("GET /servers/wallet/new"));
        assert_eq!(waiting.status, 503);
        let log = NODES.map(|name| it.cluster.sandbox.log(name)).concat();
        assert!(
            log.matches("cannot read").count() <= 5 * NODES.len(),
            "{log}"
        );
        assert!(!log.contains("a call that nobody waits for"), "{log}");

        it.deploy(&NODES, 3);
        it.all_make_progress();
    });
    it.wait_for_state("new", "/cents", 200);
}

/// The filter `releases::` selects this with the other tests of rolling upgrades.
mod releases {
    use super::*;
    use crate::api::disks::records_in;

    /// Makes small changes to the wallet `large`, and returns whether any log then has format 4.
    fn writes_patches(deployment: &Deployment) -> bool {
        for _ in 0..3 {
            deployment.call("large", json!({"Deposit": {"euros": 1}}));
            assert_eq!(deployment.cluster.node("a").ask("wait_safe"), "ok");
        }
        let files = NODES.map(|name| records_in(&deployment.cluster.data(name)));
        let mut logs = files.iter().flatten().flat_map(std::fs::read);
        logs.any(|log| log.starts_with(b"statekeeper records, format 4"))
    }

    #[test]
    #[ignore = "builds the previous release"]
    fn sends_jobs_and_events_take_effect_once_through_an_upgrade_of_the_library_and_a_rollback() {
        let Some(it) = Deployment::start(OLD_LIBRARY) else {
            return;
        };
        // The previous release may refuse a call while a node restarts.
        it.may_wait.store(true, Relaxed);
        // The dedup window makes this record large enough for patches.
        for _ in 0..100 {
            it.call("large", json!({"Deposit": {"euros": 1}}));
        }
        let deploy = |names: &[&str], release| {
            for name in names {
                it.deploy(&[name], release);
                it.all_make_progress();
            }
        };
        it.under_load(("/euros", 1), || {
            deploy(&["a", "b"], 1);
            wait_until("patches are written", || writes_patches(&it));
            deploy(&["c"], 1);
            // The previous release reads the stores of this one.
            deploy(&NODES, OLD_LIBRARY);
            deploy(&NODES, 1);
        });
        for (number, rounds) in lock(&it.rounds).iter().enumerate() {
            let path = format!("GET /servers/wallet/client{number}/history?limit=1000");
            let page = it.request(&Request::new(&path), true);
            let events = page["events"].as_array().map(Vec::len);
            assert_eq!(events, Some(1_000.min(*rounds as usize)), "{page}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_stream_goes_past_an_unreadable_event_and_the_shell_handles_a_removed_type() {
    let cluster = Cluster::empty(Sandbox::new());
    let start = |release| {
        cluster.add_all(NODES.map(|name| spec(&cluster, name, release)));
        cluster.wait_serving();
        cluster.node("a")
    };
    let stop = || {
        // The node may end before it answers.
        let _ = cluster.node("a").try_ask("stop_all");
        for name in NODES {
            cluster.take(name).wait_for_end();
        }
    };
    let node = start(1);
    for euros in 1..=3 {
        node.ask(&format!(
            r#"call wallet ann {{"Deposit": {{"euros": {euros}}}}}"#
        ));
    }
    let file = cluster.sandbox.path("export");
    let remote = |command, input: &str| {
        let data = cluster.data("a").to_string_lossy().into_owned();
        let arguments = ["--data", &data, "--remsh", "a", "--eval", command];
        cluster.sandbox.run(&arguments, input)
    };
    let export = remote("export -", "");
    let edited = export.stdout.replace(r#""event":2"#, r#""event":"two""#);
    std::fs::write(&file, edited).expect("a file");
    node.ask(&format!("import {} --replace", file.display()));
    for path in ["/live/ann", "/live/ann?last=20"] {
        let request = Request::new(&format!("GET {path}"));
        let mut stream = request
            .send(http_addr(&cluster.sandbox, "a"))
            .expect("a stream");
        let frames = [(); 4].map(|()| stream.piece().expect("a frame"));
        let wanted = [
            "event: start",
            r#""event":1"#,
            "event: unreadable",
            r#""event":3"#,
        ];
        assert!(
            frames
                .iter()
                .zip(wanted)
                .all(|(frame, it)| frame.contains(it)),
            "{frames:?}"
        );
    }
    assert_eq!(node.own_rows("unreadable list")[0]["kind"], "event");

    stop();
    let node = start(0);
    assert_eq!(node.ask("keys wallet"), "ann");
    assert!(node.ask("keys walet").contains("no actor type 'walet'"));
    assert_eq!(node.ask("delete wallet ann"), "deleted");
    let imported = remote("import -", &export.stdout);
    imported.assert_stderr(
        0,
        "unreadable in this release: line 1: no member hosts its type",
    );
    assert_eq!(node.ask("versions"), "wallet version 0: 1");
}

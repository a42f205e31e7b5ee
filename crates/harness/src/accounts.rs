//! A cluster of `tests/programs/accounts.rs`, for the tests and the benchmark of backups.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::clients::ClientLoop;
use crate::cluster::Cluster;
use crate::http::{Request, http_addr, with_http};
use crate::node::Spec;
use crate::process::KillOnDrop;
use crate::rng::Rng;
use crate::sandbox::{Ended, Sandbox, run};
use crate::{WAIT_TIMEOUT, lock, programs, wait_for, wait_until};

/// How many clients make the load, and how long each waits between its rounds.
const CLIENTS: u64 = 3;
const CLIENT_PAUSE: Duration = Duration::from_millis(30);

/// The lines of an export by type and key, without their versions, the header and the trailer.
pub type ActorLines = BTreeMap<(String, String), Value>;

/// Nodes with disks. They share the data directory `run`, so a command finds each of them.
pub struct Accounts {
    pub cluster: Cluster,
    /// The accounts that the load has deleted, each with the time of the acknowledgement.
    pub closed: Mutex<Vec<(String, SystemTime)>>,
}

impl Accounts {
    /// Starts the nodes `a`, `b` and so on, and waits until they serve.
    pub fn start(count: usize) -> Self {
        Self::start_with(Sandbox::new(), count, |spec| spec)
    }

    pub fn start_with(sandbox: Sandbox, count: usize, options: impl Fn(Spec) -> Spec) -> Self {
        let cluster = Cluster::empty(sandbox);
        let names = &["a", "b", "c", "d", "e"][..count];
        let seed = |name| format!("{name}@{}", cluster.spec(name).listen.expect("an address"));
        let seeds = Vec::from_iter(names.iter().copied().map(seed)).join(",");
        let spec = |name: &&str| {
            with_http(&cluster.sandbox, cluster.spec(name))
                .program(programs::dossiers())
                .option("--connect", &seeds)
                .option("--http-drain", "0")
                .env("ACCOUNTS", "1")
        };
        cluster.add_all(names.iter().map(spec).map(options));
        cluster.wait_serving();
        let closed = Mutex::default();
        Self { cluster, closed }
    }

    /// The program with these words as arguments. Its working directory is the sandbox.
    pub fn command(&self, line: &str) -> Command {
        let sandbox = &self.cluster.sandbox;
        let mut command = sandbox.command(programs::dossiers());
        command.args(line.split_whitespace());
        command.current_dir(sandbox.path(""));
        command
    }

    pub fn run(&self, line: &str) -> Ended {
        run(self.command(line), "")
    }

    /// The standard output of a command that must succeed.
    #[track_caller]
    pub fn output(&self, line: &str) -> String {
        let ended = self.run(line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.stdout
    }

    /// Starts a command, whose output is appended to the sandbox's log of that name.
    pub fn spawn(&self, log: &str, line: &str) -> KillOnDrop {
        let log = || self.cluster.sandbox.open_log(log);
        let mut command = self.command(line);
        KillOnDrop::spawn(command.stdin(Stdio::null()).stdout(log()).stderr(log()))
    }

    /// Gives an account an order through that node. Returns the balance, or the error.
    pub fn try_call(&self, node: &str, key: &str, order: &Value) -> Result<i64, String> {
        let call = json!({"Do": {"order": order}});
        let node = self.cluster.find(node).ok_or("the node does not run")?;
        let answer = node.ask_within(&format!("actor call account {key} {call}"), WAIT_TIMEOUT);
        let answer = answer.ok_or("the node does not answer")?.concat();
        answer.parse().map_err(|_| answer)
    }

    /// Gives an account an order that must succeed, and returns the balance.
    #[track_caller]
    pub fn call(&self, key: &str, order: Value) -> i64 {
        let reply = self.try_call(&self.cluster.names()[0], key, &order);
        reply.expect("the call succeeds")
    }

    /// Gives an order to each account with this prefix and one of these numbers.
    #[track_caller]
    pub fn call_each(&self, prefix: &str, numbers: Range<u64>, order: Value) {
        let each = json!([prefix, numbers, order]);
        assert_eq!(self.http(&self.cluster.names()[0], "POST /each", &each), "");
    }

    /// The body of a running node's response to a request such as `GET /metrics`.
    pub fn http(&self, node: &str, request: &str, body: &Value) -> String {
        let addr = http_addr(&self.cluster.sandbox, self.cluster.node(node).name());
        let response = Request::new(request).json(&body.to_string()).send(addr);
        let text = response.and_then(|mut response| response.text());
        text.expect("a response")
    }

    /// The actors of the cluster.
    #[track_caller]
    pub fn export(&self) -> ActorLines {
        actor_lines(&self.output("cluster export -"))
    }

    /// The actors of the cluster, once all sends have arrived and their receivers have forgotten
    /// them. Only the sends of `PayNobody` remain.
    #[track_caller]
    pub fn settled_export(&self) -> ActorLines {
        let is_stuck = |send: &Value| send["key"] == "nobody";
        let is_settled = |line: &Value| {
            elements(&line["received"]).is_empty() && elements(&line["sends"]).iter().all(is_stuck)
        };
        wait_for("all sends are settled", || {
            // Exports without a gap would keep the sends paused.
            std::thread::sleep(Duration::from_millis(500));
            Some(self.export()).filter(|lines| lines.values().all(is_settled))
        })
    }

    /// The items of `backup list`.
    #[track_caller]
    pub fn points(&self, repository: &str) -> Vec<Value> {
        let list = self.output(&format!("backup list {repository} --json"));
        let list: Value = serde_json::from_str(&list).expect("JSON");
        elements(&list["items"]).to_vec()
    }

    /// The option that lets the first point of a repository replace the actors of another cluster.
    #[track_caller]
    pub fn naming_cluster(&self, repository: &str) -> String {
        let points = self.points(repository);
        format!(
            "--from-cluster {}",
            points[0]["cluster"].as_str().expect("an id")
        )
    }

    /// Waits until the cluster has an alarm of this kind with that text.
    #[track_caller]
    pub fn wait_for_alarm(&self, kind: &str, text: &str) {
        wait_until(&format!("the alarm {kind} says '{text}'"), || {
            let alarms = self.output("alarm list --json");
            let alarms: Value = serde_json::from_str(&alarms).expect("JSON");
            let has_text =
                |alarm: &Value| alarm["text"].as_str().is_some_and(|all| all.contains(text));
            elements(&alarms["items"])
                .iter()
                .any(|alarm| alarm["kind"] == kind && has_text(alarm))
        });
    }

    /// The actors of one of these items.
    #[track_caller]
    pub fn export_point(&self, repository: &str, point: &Value) -> ActorLines {
        let id = point["id"].as_str().expect("an id");
        actor_lines(&self.output(&format!("backup export {repository} - --point {id}")))
    }

    /// Waits until all changes are replicated and on the disks.
    #[track_caller]
    pub fn wait_safe(&self) {
        self.cluster.wait_serving();
        assert_eq!(self.cluster.nodes()[0].ask("wait_safe"), "ok");
    }

    /// Shuts the cluster down. Returns the specs with which its nodes start again.
    pub fn stop_all(&self) -> Vec<Spec> {
        let nodes = self.cluster.nodes();
        // The node may end before its answer is complete.
        let _ = nodes[0].try_ask("stop_all");
        for node in &nodes {
            assert!(self.cluster.take(node.name()).wait_for_end().success());
        }
        nodes.iter().map(|node| node.spec.clone()).collect()
    }

    /// Runs the steps while clients make transfers between so many accounts with the prefix `k`,
    /// and open and close others with the prefix `temp`. Calls may fail; the sum stays the same.
    pub fn under_load<T>(&self, accounts: u64, steps: impl FnOnce() -> T) -> T {
        let clients = &ClientLoop::default();
        let client = |seed| move || self.client(clients, accounts, Rng::new(seed));
        clients.run((0..CLIENTS).map(client), steps)
    }

    fn client(&self, clients: &ClientLoop, accounts: u64, mut rng: Rng) {
        let mut open = Vec::<String>::new();
        clients.repeat(|| {
            let node = rng.pick(&self.cluster.names()).unwrap_or_default();
            let [payer, payee] = [(); 2].map(|()| format!("k{}", rng.between(0, accounts)));
            let pay = json!({"Pay": [payee, rng.between(1, 1_000)]});
            if rng.percent(70) {
                let _ = self.try_call(&node, &payer, &pay);
            } else if open.len() < 5 {
                let key = format!("temp{:x}", rand::random::<u64>());
                open.extend(self.try_call(&node, &key, &pay).map(|_| key));
            } else {
                let key = open.remove(0);
                if self.try_call(&node, &key, &json!({"Close": payee})).is_ok() {
                    lock(&self.closed).push((key, SystemTime::now()));
                }
            }
            CLIENT_PAUSE
        });
    }
}

/// Parses an export.
pub fn actor_lines(export: &str) -> ActorLines {
    let mut lines = ActorLines::new();
    for text in export.lines() {
        let mut line: Value = serde_json::from_str(text).expect("a line of JSON");
        line.as_object_mut().expect("an object").remove("version");
        let earlier = lines.insert(name_in(&line), line);
        assert_eq!(earlier, None, "an actor is exported twice");
    }
    lines
}

/// The sum of all balances, and of the sends that their receivers have not handled.
pub fn total(lines: &ActorLines) -> i64 {
    let mut total = 0;
    for sender in lines.values() {
        total += sender["state"]["balance"].as_i64().unwrap_or(0);
        for send in elements(&sender["sends"]) {
            let is_covering = |mark: &Value| {
                let handled = (mark["number"].as_u64(), mark["outcome"] != "announced");
                name_in(mark) == name_in(sender)
                    && mark["stream"] == sender["stream"]
                    && handled >= (send["number"].as_u64(), true)
            };
            let receiver = lines.get(&name_in(send)).unwrap_or(&Value::Null);
            if !elements(&receiver["received"]).iter().any(is_covering) {
                total += send["call"]["Credit"].as_i64().unwrap_or(0);
            }
        }
    }
    total
}

/// The balance of an account. None if it is absent or deleted.
pub fn balance(lines: &ActorLines, key: &str) -> Option<i64> {
    lines.get(&("account".to_owned(), key.to_owned()))?["state"]["balance"].as_i64()
}

fn name_in(object: &Value) -> (String, String) {
    let text = |field: &str| object[field].as_str().expect("a string").to_owned();
    (text("type"), text("key"))
}

fn elements(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

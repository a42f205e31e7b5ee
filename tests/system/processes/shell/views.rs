//! The commands of two words: the views of the whole cluster, and the other names of old actions.

use std::time::Duration;

use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::Node;
use statekeeper_harness::programs::troubles;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

const VIEWS: [&str; 10] = [
    "cluster status",
    "alarm list",
    "actor top",
    "method list",
    "job list",
    "send list",
    "handler list",
    "unreadable list",
    "type list",
    "actor show account ann",
];

fn start(count: u8) -> Cluster {
    Cluster::start_with(Sandbox::new(), count, |spec| spec.program(troubles()))
}

fn document(node: &Node, command: &str) -> Value {
    let line = node.ask(&format!("{command} --json"));
    serde_json::from_str(&line).unwrap_or_else(|_| panic!("{command}: {line}"))
}

/// The names of the fields, and those of the first item of each list.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name, shape(field)))
            .collect(),
        Value::Array(items) => items
            .iter()
            .take(1)
            .filter_map(Value::as_object)
            .flat_map(|item| item.keys().cloned())
            .collect(),
        _ => Value::Null,
    }
}

/// Waits until one line of a view has all `parts`.
fn wait_for_line(node: &Node, command: &str, parts: &[&str]) {
    wait_until(&format!("'{command}' shows {parts:?}"), || {
        let lines = node.lines(command);
        assert!(!lines.concat().contains(char::is_control), "{lines:?}");
        let has_all = |line: &String| parts.iter().all(|part| line.contains(part));
        lines.iter().any(has_all)
    });
}

#[test]
#[ignore = "slow"]
fn the_status_leads_to_a_failing_method_a_stuck_job_and_a_busy_actor() {
    let cluster = start(2);
    let a = cluster.node("a");
    let b = cluster.node("b");
    wait_for_line(&b, "cluster status", &["2 of 2 nodes serve; no problems"]);
    let ann = r#"account "ann \"b""#;
    let call = |json: &str| a.ask(&format!("actor call {ann} {json}"));
    assert_eq!(call(r#"{"whoami": {}} --as "b o""#), r#""b o""#);
    assert_eq!(call(r#"{"whoami": {}}"#), "null");

    call(r#"{"verify": {"error": "forged\u001b[2J"}}"#);
    wait_for_line(&b, "cluster status", &["verify", "forged", "method list"]);
    wait_for_line(&b, "method list account", &["verify", "ann", "forged"]);
    assert!(!b.lines("method list ledger").concat().contains("account"));
    assert!(b.ask("method list acount").contains("there are: account"));
    wait_for_line(&b, "type list", &["account", "pay(error,failures)"]);

    call(r#"{"pay": {"error": "declined\n", "failures": 9}}"#);
    wait_for_line(&b, "cluster status", &["payment", "declined", "job list"]);
    wait_for_line(&b, "job list", &[ann, "next attempt in", "declined"]);
    assert_eq!(b.ask(&format!("job run {ann} payment")), "ok");
    wait_until("the job has run again", || {
        document(&b, "job list")["items"][0]["attempt"] == 2
    });

    call(r#"{"deposit": {"amount": 5}}"#);
    call(r#"{"remind": {}}"#);
    call(r#"{"close": {}}"#);
    wait_for_line(&b, "send list", &[ann, "closed"]);
    let hang = format!(r#"actor call {ann} {{"report": {{"ms": 3600000}}}}"#);
    assert_eq!(a.ask_within(&hang, Duration::ZERO), None);
    wait_for_line(&b, "handler list", &[ann, "report"]);
    wait_for_line(&b, "cluster status", &["notices:"]);
    wait_for_line(&b, "cluster status", &["nodes serve; ", " notice"]);
    wait_for_line(&b, "top --by time --limit 1", &[ann, "report"]);
    let show = format!("actor show {ann}");
    let text = b.lines(&show).join("\n");
    for part in [
        "running: report",
        r#""balance":5"#,
        "reminder",
        "payment",
        "closed",
        "deposited 5",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let whole = document(&b, &show);
    assert_eq!(whole["state"]["balance"], 5);
    assert_eq!(whole["events"][0]["value"], "deposited 5");

    assert_eq!(
        b.ask("actor show account bob"),
        "error: there is no account 'bob'"
    );
    assert_eq!(
        document(&b, "actor list account")["items"],
        json!(["ann \"b"])
    );
    let long = "é".repeat(5000);
    a.ask(&format!(
        r#"call ledger big {{"record": {{"text": "{long}"}}}}"#
    ));
    assert!(b.lines("actor show ledger big").concat().len() < long.len());
    assert_eq!(document(&b, "actor show ledger big")["state"][0], long);

    // One of the two nodes does not own the actor.
    wait_for_line(&b, "job list", &["JOB TYPE"]);
    for node in [&a, &b] {
        a.ask(r#"actor call account eve {"publish": {}}"#);
        wait_for_line(node, "job list", &["account eve", "statement"]);
        assert_eq!(node.ask("job fail account eve statement"), "ok");
        wait_until("the job has ended", || {
            !node
                .lines("actor show account eve")
                .concat()
                .contains("statement")
        });
    }
    assert!(b.ask("job fail account eve other").contains("no such job"));

    // The replies have the same text after their way through the socket.
    for view in VIEWS.map(|view| view.replace("account ann", ann)) {
        let attached = cluster.sandbox.eval("b", &format!("{view} --json"));
        let attached: Value = attached.stdout.parse().expect(&view);
        assert_eq!(shape(&attached), shape(&document(&b, &view)), "{view}");
    }
}

#[test]
#[ignore = "slow"]
fn each_view_names_a_paused_node_and_no_other_node_may_stop_once_it_is_dead() {
    let cluster = start(3);
    let a = &cluster.node("a");
    a.ask(r#"call account ann {"deposit": {"amount": 5}}"#);
    let eval = &|line: &str| cluster.sandbox.eval("a", line);
    eval("node ok-to-stop b --wait 1m").assert_stdout(0, "ok\n");

    cluster.stop("c");
    std::thread::scope(|scope| {
        for view in VIEWS {
            scope.spawn(move || {
                let text = eval(view);
                let names_it = |line: &str| line.contains("c@") && line.contains("did not answer");
                assert!(text.stdout.lines().any(names_it), "{view}: {text:?}");
            });
            scope.spawn(move || {
                let json = eval(&format!("{view} --json")).stdout;
                let absent = &serde_json::from_str::<Value>(&json).expect(view)["unanswered"];
                assert!(absent.to_string().contains("\"c@"), "{view}: {absent}");
            });
        }
    });
    cluster.kill9("c");
    cluster.wait_serving();
    wait_for_line(a, "cluster status", &["2 of 3 nodes serve; 1 problem"]);
    wait_for_line(a, "cluster status", &["- a@", ": alarm member_missing: "]);
    wait_for_line(a, "alarm list", &["member_missing", "c@"]);
    assert_eq!(eval("cluster status").code, Some(0));
    eval("node ok-to-stop b").assert_stderr(1, "c@");
    let safe = eval("wait_safe");
    safe.assert_stdout(0, "ok\n");
    assert_eq!(safe.stderr.matches("warning: ").count(), 1, "{safe:?}");
    safe.assert_stderr(0, "would leave 1; first start c@");

    cluster.kill9("b");
    wait_for_line(a, "cluster status", &["0 of 3 nodes serve"]);
    wait_for_line(a, "cluster status", &["- a@", "its alarm says why"]);
    for (line, part) in [
        ("cluster status", "NODE"),
        ("cluster status --json", r#""serving":0"#),
    ] {
        let outage = eval(line);
        assert!(
            outage.code == Some(1) && outage.stdout.contains(part),
            "{outage:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_status_of_a_starting_cluster_has_all_running_nodes() {
    let names = ["a", "b", "c"];
    let cluster = Cluster::empty(Sandbox::new());
    let specs = names.map(|name| cluster.spec_among(name, &names));
    cluster.add_all(specs.clone());
    cluster.wait_serving();
    assert_eq!(cluster.node("a").ask("wait_safe"), "ok");
    cluster.kill_at_once(&names);
    cluster.add_all(specs.into_iter().take(2));
    let a = cluster.node("a");
    wait_for_line(&a, "cluster status", &["- b@", " is joining; "]);
    wait_for_line(&a, "cluster status", &["- c@", " is unreachable; "]);
}

#[test]
#[ignore = "slow"]
fn the_commands_on_the_side_of_the_shell_have_two_names_and_yield_to_the_application() {
    let cluster = start(3);
    let sandbox = &cluster.sandbox;
    let a = cluster.node("a");
    a.ask(r#"call account ann {"deposit": {"amount": 5}}"#);
    let file = sandbox.path("all.jsonl").display().to_string();
    assert!(
        a.ask(&format!("cluster export {file}"))
            .starts_with("exported 1 actor to ")
    );
    let imported = sandbox.eval("b", &format!("cluster import {file} --replace"));
    imported.assert_stdout(0, "imported 0 actors, and replaced 1\n");
    let imported = sandbox.eval("b", &format!("import {file} --replace"));
    imported.assert_stdout(0, "imported 0 actors, and replaced 1\n");
    assert_eq!(
        document(&a, "type versions")["items"],
        json!([{"actor_type": "account", "version": 0, "count": 1}])
    );

    let help = a.lines("help").join("\n");
    assert!(help.starts_with("  cluster status "), "{help}");
    for old in ["servers", "slow_handlers", "stop_all", "player"] {
        assert!(!help.contains(old), "{help}");
    }
    assert!(a.lines("help wait_safe").concat().contains("ok-to-stop"));
    assert!(a.lines("help job").concat().contains("job run TYPE KEY"));
    assert!(
        a.lines("help job list")
            .contains(&"Usage: job list [--json]".to_owned())
    );

    let spec = cluster.spec("own").program(troubles());
    let own = Node::start(sandbox, spec.env("TROUBLES_OWN_COMMAND", "1"));
    assert_eq!(own.ask("node leave"), "own: leave");
    assert_eq!(own.ask("node list"), "own: list");

    let c = cluster.take("c");
    sandbox.eval("c", "node leave").assert_stdout(0, "left\n");
    assert!(c.wait_for_end().success());
    cluster.wait_serving();
    assert_eq!(a.ask("cluster stop"), "ok");
    assert!(cluster.take("b").wait_for_end().success());
}

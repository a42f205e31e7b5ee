//! Health checks, metrics, alarms, and the cluster overview.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{Mutex, mpsc};

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use serde_json::json;
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, Node};
use statekeeper_harness::http::Request;
use statekeeper_harness::{WAIT_TIMEOUT, wait_until};
use tokio::runtime::Runtime;

use super::{Account, Api, Call, Three, metric, problem, solo, start_solo};
use crate::actors::{steady, with_short_leases};

fn alarms(node: &Node) -> Vec<AlarmKind> {
    node.alarms().iter().map(|alarm| alarm.kind).collect()
}

#[test]
fn the_counters_of_a_type_and_its_methods_exist_before_its_first_call() {
    let (_runtime, _node, api) = solo(|it| it);
    let counters = [
        r#"statekeeper_method_failures_total{type="account",method="Crash"}"#,
        r#"statekeeper_call_failures_total{type="account",outcome="not_done"}"#,
    ];
    assert_eq!(counters.map(|name| metric(&api, name)), [Some(0.0); 2]);
    assert!(!api.text("GET /metrics").contains("handler_seconds_bucket"));
    api.call("a", r#""Crash""#);
    assert_eq!(counters.map(|name| metric(&api, name)), [Some(1.0); 2]);
}

#[test]
fn metrics_count_calls_failures_and_crashes_by_type_beside_those_of_the_application() {
    let (mut registry, own) = (Registry::with_prefix("shop"), Counter::<u64>::default());
    registry.register("orders", "Orders", own.clone());
    let of_registry = move || {
        let mut text = String::new();
        encode(&mut text, &registry)?;
        Ok(text)
    };
    let by_hand = || Ok("# TYPE shop_open gauge\nshop_open 1\n# EOF".to_owned());
    let (runtime, node, api) = solo(|it| it.metrics(of_registry).metrics(by_hand));
    own.inc();
    api.call("a", r#"{"Add": [1]}"#);
    api.call("a", r#""Crash""#);
    let account = node.actor::<Account>("b");
    assert_eq!(runtime.block_on(account.call(|to| Call::Add(1, to))), Ok(1));
    for (name, value) in [
        ("shop_orders_total", 1.0),
        ("shop_open", 1.0),
        (r#"statekeeper_calls_total{type="account"}"#, 3.0),
        (
            r#"statekeeper_call_failures_total{type="account",outcome="not_done"}"#,
            1.0,
        ),
        (
            r#"statekeeper_call_failures_total{type="account",outcome="unknown"}"#,
            0.0,
        ),
        ("statekeeper_crashes_total", 1.0),
        ("statekeeper_ready", 1.0),
    ] {
        assert_eq!(metric(&api, name), Some(value), "{name}");
    }
    let timed = metric(&api, r#"statekeeper_call_seconds_count{type="account"}"#);
    assert!(timed >= Some(1.0));
    assert_eq!(
        metric(
            &api,
            r#"statekeeper_call_seconds_bucket{le="+Inf",type="account"}"#
        ),
        timed
    );
    wait_until("both actors count", || {
        metric(&api, r#"statekeeper_servers{state="awake"}"#) == Some(2.0)
    });
    let text = api.text("GET /metrics");
    assert_eq!(text.find("# EOF\n"), Some(text.len() - 6), "{text}");
}

#[test]
fn metrics_are_served_at_the_rate_limit_and_count_the_refusals() {
    let (_runtime, _node, api) = solo(|it| it.rate_max(1));
    let statuses = Vec::from_iter((0..20).map(|_| api.call("a", r#"{"Add": 1}"#).0));
    api.send(&Request::new("GET /cluster").without("authorization"));
    let refused = statuses.iter().filter(|it| **it == 429).count();
    assert!(refused > 0, "{statuses:?}");
    for (status, count) in [(429, refused), (401, 1)].repeat(5) {
        let name = format!("statekeeper_http_responses_total{{status=\"{status}\"}}");
        assert_eq!(metric(&api, &name), Some(count as f64));
    }
}

#[test]
fn metrics_have_the_format_of_the_application_or_else_the_accepted_one() {
    let (older, newer) = ("text/plain", "application/openmetrics-text");
    for (own, accept, wanted) in [
        ("# EOF", "*/*", newer),
        ("# EOF", "text/plain;version=0.0.4", older),
        (
            "# EOF",
            "application/openmetrics-text,text/plain;q=0.5",
            newer,
        ),
        (
            "# TYPE a_total counter\na_total 1 1700000000000",
            newer,
            older,
        ),
        ("# TYPE a counter\na_total 1\n# EOF", older, newer),
    ] {
        let (_runtime, _node, api) = solo(|it| it.metrics(|| Ok(own.to_owned())));
        let mut response = api.send(&Request::new("GET /metrics").header("accept", accept));
        let kind = response.header("content-type").expect("a type").to_owned();
        let text = response.text().expect("a body");
        assert!(kind.starts_with(wanted), "{own}: {kind}");
        assert_eq!(text.ends_with("# EOF\n"), wanted == newer);
    }
}

#[test]
fn metrics_of_the_application_in_two_formats_are_replaced_by_the_reason() {
    let (older, newer) = (|| Ok("shop_a 1".into()), || Ok("shop_b 1\n# EOF".into()));
    let (_runtime, _node, api) = solo(|it| it.metrics(older).metrics(newer));
    let text = api.text("GET /metrics");
    let failure = "statekeeper_own_metrics_failed{reason=\"some texts end with `# EOF`";
    assert!(text.contains(failure) && !text.contains("shop_"), "{text}");
    assert_eq!(metric(&api, "statekeeper_ready"), Some(1.0));
}

#[test]
fn metrics_and_the_cluster_show_each_limit_with_its_use() {
    let mut config = statekeeper::config::Config::new("solo");
    config.actors_max = 1_000;
    let (runtime, node) = start_solo(Node::builder(config).no_disk().memory_max(1 << 40));
    let api = Api::open(&runtime, &node, |it| it);
    api.call("once", r#"{"Add": [1]}"#);
    for _ in 0..2 {
        api.call("small", r#"{"Add": [1]}"#);
    }
    for year in 2000..2050 {
        api.call("large", &format!(r#"{{"Note": [{year}, 1]}}"#));
    }
    let ours = |name: &str| metric(&api, &format!("statekeeper_{name}"));
    wait_until("the two busy actors and the larger state count", || {
        ours("busy_actors") == Some(2.0)
            && ours(r#"largest_state_bytes{type="account"}"#) >= Some(200.0)
            && ours("memory_stored_bytes") >= Some(200.0)
            && ours("memory_used_bytes") >= ours("memory_stored_bytes")
    });
    let (_, overview) = api.ask("GET /cluster");
    let vitals = &overview["nodes"][0]["vitals"];
    for (name, field, value) in [
        ("memory_max_bytes", "memory_max", Some(1_u64 << 40)),
        ("actors_max", "actors_max", Some(1_000)),
        ("state_max_bytes", "state_max", Some(4 << 20)),
        ("writes_refused_total", "writes_refused", Some(0)),
        ("moves_total", "moves", Some(0)),
        ("disk_max_bytes", "disk_max", None),
    ] {
        assert_eq!(ours(name), value.map(|it| it as f64), "{name}");
        assert_eq!(vitals[field], json!(value), "{field}");
    }
    assert_eq!(vitals["largest_states"][0]["server_type"], "account");
}

#[test]
fn metrics_of_the_application_that_fail_panic_or_hang_hide_none_of_the_node() {
    let (calls, (open, gate)) = (AtomicU8::new(0), mpsc::channel::<()>());
    let gate = Mutex::new(gate);
    let unwell = move || match calls.fetch_add(1, Relaxed) {
        0 => Err("no \"luck\"".into()),
        1 => panic!("on purpose"),
        _ => Ok(format!("{:?}", gate.lock().expect("one at a time").recv())),
    };
    let (_runtime, _node, api) = solo(|it| it.metrics(unwell));
    // Dropped before the runtime, which waits for the function.
    let _open = open;
    for reason in [
        r#"no \"luck\""#,
        "a function has panicked",
        "no answer within 5s",
    ] {
        let text = api.text("GET /metrics");
        let failure = format!("statekeeper_own_metrics_failed{{reason=\"{reason}\"}} 1\n");
        assert!(
            text.contains(&failure) && text.contains("statekeeper_ready 1"),
            "{text}"
        );
    }
}

#[test]
fn a_node_that_is_told_to_leave_is_not_ready_at_once_and_goes_on_answering() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().drain(WAIT_TIMEOUT));
    let api = Api::open(&runtime, &node, |it| it);
    assert_eq!(api.ask("GET /readyz").0, 200);
    runtime.spawn(async move { node.leave().await });
    wait_until("it is not ready", || api.ask("GET /readyz").0 == 503);
    assert_eq!(api.call("a", r#"{"Add": [1]}"#), (200, json!(1)));
    assert_eq!(api.ask("GET /healthz").0, 200);
}

#[test]
fn a_node_that_has_stopped_is_not_alive() {
    let (runtime, node, api) = solo(|it| it);
    runtime.block_on(node.leave()).expect("it leaves");
    problem(api.ask("GET /healthz"), (503, "not_serving", "not_done"));
    problem(
        api.call("a", r#"{"Add": [1]}"#),
        (503, "not_serving", "not_done"),
    );
}

#[test]
#[ignore = "needs a responsive machine"]
fn a_node_without_a_majority_lives_is_not_ready_and_has_an_alarm_until_it_is_back() {
    let Three {
        apis: [a, b, _],
        cluster,
        runtime: _runtime,
    } = &Three::start(|it| with_short_leases(it).disk());
    wait_until("all tell their vitals", || {
        let (_, overview) = a.ask("GET /cluster");
        (0..3).all(|node| overview["nodes"][node]["vitals"]["disk_bytes"].is_u64())
    });
    let mut stream = a.send(&Request::new("GET /servers/account/a/changes"));
    cluster.cut(0, 1);
    cluster.cut(0, 2);
    let alarm = || metric(a, r#"statekeeper_alarm{alarm="no_majority"}"#);
    wait_until("the alarm begins", || alarm() == Some(1.0));
    assert_eq!(
        (a.ask("GET /healthz").0, a.ask("GET /readyz").0),
        (200, 503)
    );
    problem(
        a.call("a", r#"{"Add": [1]}"#),
        (503, "not_serving", "not_done"),
    );
    assert!(stream.text().is_ok(), "its streams end");
    let (_, overview) = a.ask("GET /cluster");
    assert_eq!(
        overview["nodes"][0]["vitals"]["alarms"][0]["kind"],
        "no_majority"
    );
    wait_until("the others have lost it", || {
        metric(b, "statekeeper_nodes_lost_total") >= Some(1.0)
    });

    let joined = metric(b, "statekeeper_nodes_joined_total");
    cluster.heal();
    wait_until("the alarm ends", || {
        alarm() == Some(0.0) && a.ask("GET /readyz").0 == 200
    });
    wait_until("it has joined", || {
        metric(b, "statekeeper_nodes_joined_total") > joined
    });
}

#[test]
#[ignore = "slow"]
fn too_few_nodes_for_the_backups_are_an_alarm() {
    let runtime = Runtime::new().expect("a runtime");
    let cluster = Cluster::start(3, |mut config| {
        config.backups = 2;
        steady(config).register(Account)
    });
    let cluster = runtime.block_on(cluster).expect("a cluster");
    let node = cluster.node(0);
    runtime.block_on(cluster.kill(2));
    wait_until("a copy is missing", || {
        alarms(&node) == [AlarmKind::CopyMissing, AlarmKind::MemberMissing]
    });
    assert!(node.alarms()[0].text.contains("start another one"));
    wait_until("wait_safe names the cause", || {
        let why = runtime.block_on(node.wait_safe(std::time::Duration::ZERO));
        let why = why.expect_err("a copy is missing");
        why.to_string().contains("too few nodes")
    });
    runtime.block_on(cluster.restart(2)).expect("it starts");
    wait_until("the alarm ends", || alarms(&node).is_empty());
}

#[test]
fn too_much_that_waits_is_an_alarm_until_it_has_gone() {
    let mut config = statekeeper::config::Config::new("solo");
    (config.waiting_max, config.call_timeout) = (1, WAIT_TIMEOUT);
    let (runtime, node) = start_solo(Node::builder(config).no_disk());
    let account = node.actor::<Account>("a");
    let client = runtime.spawn(async move { account.call(Call::Hang).await });
    wait_until("the alarm begins", || {
        alarms(&node) == [AlarmKind::TooMuchWaits]
    });
    assert_eq!(node.vitals().waiting_calls, 1);
    client.abort();
    wait_until("the alarm ends", || alarms(&node).is_empty());
}

#[test]
fn the_disk_gauge_ends_at_the_free_space() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = statekeeper::config::Config::new("solo");
    config.data = Some(dir.path().to_owned());
    let builder = Node::builder(config).disk();
    let (_runtime, node) = start_solo(builder.disk_max(1 << 62));
    let capacity = node.vitals().disk_capacity.expect("a disk");
    assert!((1..1 << 62).contains(&capacity), "{capacity}");
}

//! A real Prometheus scrapes real nodes, with the job, the token and the alerts of
//! `servicemonitor.yaml`. The test takes the place of the operator, and of the kubelet that mounts
//! the secret.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, with_http, write_token};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{has, wait_until};

use super::files::{self, Container};
use super::machine::write;

const PORT: u16 = 9090;
const TOKENS: [&str; 2] = ["the-old-token-of-prometheus", "the-new-token-of-prometheus"];

fn rules() -> Value {
    files::resource("PrometheusRule", "game")["spec"].clone()
}

/// The key of the secret from which the nodes read the metrics token.
fn key_of_nodes() -> String {
    let variables = Container::of_pod("app-0").variables;
    let file = |it: &String| {
        let path = it.strip_prefix("STATEKEEPER_HTTP_METRICS_TOKEN_FILE=")?;
        Some(Path::new(path).file_name()?.to_str()?.to_owned())
    };
    variables.iter().find_map(file).expect("a token file")
}

fn key_of_prometheus() -> String {
    let key = &files::endpoint()["authorization"]["credentials"]["key"];
    key.as_str().expect("a key").to_owned()
}

/// Sets a key of the secret.
fn set_secret(sandbox: &Sandbox, key: &str, value: &str) {
    let draft = sandbox.path("draft");
    write_token(&draft);
    fs::write(&draft, value).expect("a file");
    fs::rename(draft, sandbox.path(&format!("secret-{key}"))).expect("a file");
}

struct Prometheus<'a> {
    sandbox: &'a Sandbox,
    _process: KillOnDrop,
}

impl<'a> Prometheus<'a> {
    fn start(sandbox: &'a Sandbox) -> Self {
        let (endpoint, root) = (files::endpoint(), sandbox.path(""));
        let relabelings = endpoint["relabelings"].as_array().into_iter().flatten();
        let relabelings = relabelings
            .map(|it| json!({"target_label": it["targetLabel"], "replacement": it["replacement"]}));
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yaml"],
            "scrape_configs": [{
                // The operator names the job after the service.
                "job_name": "game",
                "metrics_path": endpoint["path"],
                "authorization": {"credentials_file": format!("secret-{}", key_of_prometheus())},
                "file_sd_configs": [{"files": ["targets.json"]}],
                "relabel_configs": Vec::from_iter(relabelings),
            }],
        });
        write(&root, "prometheus.yaml", &config.to_string());
        let rules = rules().to_string().replace(r#""2m""#, r#""1s""#);
        let rules = rules.replace(r#""10m""#, r#""1s""#);
        write(&root, "rules.yaml", &rules);
        let mut command = sandbox.command("prometheus");
        command.current_dir(root);
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=tsdb"]);
        command.arg(format!("--web.listen-address={}", sandbox.addr(PORT)));
        let _process = KillOnDrop::spawn(command.stderr(sandbox.open_log("prometheus")));
        Self { sandbox, _process }
    }

    /// Makes these nodes the pods that have an address.
    fn discover(&self, nodes: &[&str]) {
        let targets = Vec::from_iter(nodes.iter().map(|it| http_addr(self.sandbox, it)));
        let targets = json!([{ "targets": targets }]).to_string();
        write(&self.sandbox.path(""), "targets.json", &targets);
    }

    /// The series of a query. Empty while Prometheus starts.
    fn query(&self, query: &str) -> Vec<Value> {
        let request = Request::new(&format!("GET /api/v1/query?query={query}"));
        let response = request.send(self.sandbox.addr(PORT));
        let body = response.and_then(|mut it| it.json()).unwrap_or_default();
        let series = body["data"]["result"].as_array();
        series.cloned().unwrap_or_default()
    }

    /// Waits until three nodes have each been scraped three more times, the last with success. No
    /// node may have refused a token.
    #[track_caller]
    fn scrapes_all(&self) {
        let scrapes = || {
            let counts = self.query("sum(count_over_time(up[1h]))");
            counts.first()?["value"][1].as_str()?.parse::<u64>().ok()
        };
        let before = scrapes().unwrap_or(0);
        wait_until("it scrapes", || scrapes() >= Some(before + 9));
        wait_until("all nodes are up", || self.query("up==1").len() == 3);
        let refused = self.query(r#"statekeeper_http_responses_total{status="401"}"#);
        assert!(refused.is_empty(), "{refused:?}");
    }

    /// Waits until these are the alerts that fire, each as its severity and its alarm or job. The
    /// ticket about the missing backup is left out.
    #[track_caller]
    fn fires(&self, expected: &[&str]) {
        let expected = BTreeSet::from_iter(expected.iter().map(ToString::to_string));
        wait_until(&format!("the alerts are {expected:?}"), || {
            let alerts = self.query(r#"ALERTS{alertstate="firing"}"#);
            let labels = alerts.iter().map(|alert| &alert["metric"]);
            let names = labels.filter_map(|labels| {
                labels.get("instance")?;
                let subject = labels.get("alarm").unwrap_or(&labels["job"]);
                Some(format!(
                    "{} {}",
                    labels["severity"].as_str()?,
                    subject.as_str()?
                ))
            });
            BTreeSet::from_iter(names) == expected
        });
    }
}

#[test]
#[ignore = "slow"]
fn prometheus_scrapes_through_a_rotation_and_alerts_on_a_lost_node() {
    if !has("prometheus") {
        return;
    }
    let (sandbox, [old, new]) = (Sandbox::new(), TOKENS);
    let (of_nodes, of_prometheus) = (key_of_nodes(), key_of_prometheus());
    set_secret(&sandbox, &of_nodes, old);
    set_secret(&sandbox, &of_prometheus, old);
    let cluster = Cluster::start_in(sandbox, 3, |sandbox, spec| {
        let file = sandbox.path(&format!("secret-{of_nodes}"));
        let spec = with_http(sandbox, spec).option("--http-drain", "0");
        spec.option("--http-metrics-token-file", &file.to_string_lossy())
    });
    let prometheus = Prometheus::start(&cluster.sandbox);
    prometheus.discover(&["a", "b", "c"]);
    prometheus.scrapes_all();
    prometheus.fires(&[]);
    let unavailable = r#"statekeeper_http_responses_total{status="503"}==0"#;
    assert_eq!(prometheus.query(unavailable).len(), 3);

    for (key, value) in [
        (&of_nodes, &*format!("{old}\n{new}\n")),
        (&of_prometheus, new),
        (&of_nodes, new),
    ] {
        set_secret(&cluster.sandbox, key, value);
        prometheus.scrapes_all();
    }

    cluster.kill9("c");
    prometheus.fires(&["ticket member_missing", "ticket statekeeper"]);
    prometheus.discover(&["a"]);
    cluster.kill9("b");
    wait_until("the survivor pages", || {
        let alerts = r#"ALERTS{alertstate="firing",severity="page",alarm="no_majority"}"#;
        prometheus.query(alerts).len() == 1
    });
}

#[test]
#[ignore = "slow"]
fn a_restart_fires_no_alert_and_an_outage_pages() {
    if !has("promtool") {
        return;
    }
    // Each series has a sample every 15 s, and the rules are checked after each of the first 12
    // min.
    let case = |series: &[(&str, &str)], pages_from: Option<u32>| {
        let age = (
            r#"statekeeper_restore_point_age_seconds{job="statekeeper"}"#,
            "5x50",
        );
        let series = series.iter().chain([&age]);
        let series = series.map(|(series, values)| json!({"series": series, "values": values}));
        let count = |minute| {
            let pages = pages_from.is_some_and(|first| minute >= first);
            json!({
                "expr": r#"count(ALERTS{alertstate="firing",severity="page"}) or vector(0)"#,
                "eval_time": format!("{minute}m"),
                "exp_samples": [{"labels": "{}", "value": u8::from(pages)}],
            })
        };
        json!({
            "interval": "15s",
            "input_series": Vec::from_iter(series),
            "promql_expr_test": Vec::from_iter((1..=12).map(count)),
            "alert_rule_test": [{"eval_time": "9m", "alertname": "StatekeeperTicket"}],
        })
    };
    let up = r#"up{job="statekeeper",instance="a"}"#;
    let other = (r#"up{job="statekeeper",instance="b"}"#, "1x50");
    let no_majority = r#"statekeeper_alarm{alarm="no_majority",instance="a"}"#;
    let copy_missing = r#"statekeeper_alarm{alarm="copy_missing",instance="b"}"#;
    // The node is down for a minute, looks for its cluster for another, and the repair takes five.
    let restart = [
        other,
        (up, "0x3 1x46"),
        (no_majority, "0x3 1x3 0x42"),
        (copy_missing, "1x27 0x22"),
    ];
    assert_rules_pass(&[
        case(&restart, None),
        case(&[(up, "1x50"), (no_majority, "1x50")], Some(2)),
        case(&[(up, "0x50")], Some(2)),
    ]);
}

/// Runs these unit tests of `promtool` on the shipped rules.
#[track_caller]
pub(super) fn assert_rules_pass(tests: &[Value]) {
    let tests = json!({"rule_files": ["rules.yaml"], "tests": tests});
    let sandbox = Sandbox::new();
    let root = sandbox.path("");
    write(&root, "rules.yaml", &rules().to_string());
    write(&root, "tests.yaml", &tests.to_string());
    let mut promtool = sandbox.command("promtool");
    promtool
        .current_dir(root)
        .args(["test", "rules", "tests.yaml"]);
    let ended = run(promtool, "");
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
#[ignore = "slow"]
fn the_manual_shows_the_alerts_of_the_file() {
    let manual = include_str!("../../../docs/operate/monitoring.md");
    let (_, block) = manual.split_once("```yaml\n").expect("the rules");
    let (block, _) = block.split_once("```").expect("their end");
    let shown: Value = serde_yaml_ng::from_str(block).expect("YAML");
    assert_eq!(shown, rules());
}

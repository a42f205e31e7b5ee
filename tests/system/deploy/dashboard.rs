//! Compares the Grafana dashboard with the metrics of a real node.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, with_http};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_for;

const DASHBOARD: &str = include_str!("../../../examples/deploy/grafana.json");

/// The labels that Prometheus gives each metric.
const OF_PROMETHEUS: [&str; 2] = ["job", "instance"];

/// The names of metrics, each with the names of its labels.
type Names = BTreeMap<String, BTreeSet<String>>;

#[test]
#[ignore = "slow"]
fn the_dashboard_shows_each_metric_and_label_of_a_node_and_no_other() {
    let metrics = metrics_of_a_node();
    let mut shown = Names::new();
    for (query, legend) in queries() {
        let labels = labels_in(&query, &legend);
        for metric in words(&query).filter(|word| word.starts_with("statekeeper_")) {
            shown
                .entry(metric.to_owned())
                .or_default()
                .extend(labels.clone());
        }
        // Matchers such as `state="awake"`. Those with variables refer to Prometheus's own labels.
        for matcher in lists(&query, "{", '}').flat_map(|list| list.split(',')) {
            let is_known = matcher.contains('$') || metrics.contains(matcher.trim());
            assert!(is_known, "no metric has {matcher}");
        }
    }
    assert_eq!(shown, names_in(&metrics));
    assert!(
        metrics.contains("le=\"+Inf\""),
        "without a bucket up to +Inf, each quantile is NaN"
    );
}

/// Scrapes a node that has a lease, a disk, a call and a restore point, since a node omits the
/// metrics of features that it does not use.
fn metrics_of_a_node() -> String {
    let cluster = Cluster::start_in(Sandbox::new(), 2, with_http);
    assert_eq!(cluster.node("a").reward("player1", 1), "1");
    assert_eq!(cluster.node("a").ask("wait_safe"), "ok");
    let repository = cluster.sandbox.path("points");
    let create = [
        "backup",
        "create",
        &repository.to_string_lossy(),
        "--node",
        "a",
    ];
    assert_eq!(cluster.sandbox.run(&create, "").code, Some(0));
    wait_for("the node has measured its state", || {
        let response = Request::new("GET /metrics").send(http_addr(&cluster.sandbox, "a"));
        let metrics = response.and_then(|mut it| it.text()).expect("the metrics");
        metrics.contains("largest_state_bytes{").then_some(metrics)
    })
}

fn names_in(metrics: &str) -> Names {
    let mut names = Names::new();
    for line in metrics.lines().filter(|line| !line.starts_with('#')) {
        let metric = words(line).next().expect("a name");
        let pairs = lists(line, "{", '}').flat_map(|list| list.split(','));
        let labels = pairs.filter_map(|pair| words(pair).next().map(str::to_owned));
        names.entry(metric.to_owned()).or_default().extend(labels);
    }
    names
}

/// The query of each panel target and of each variable, with its legend.
fn queries() -> Vec<(String, String)> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let targets = list(&dashboard["panels"])
        .into_iter()
        .flat_map(|panel| list(&panel["targets"]));
    let of_panels = targets.map(|it| (text(&it["expr"]), text(&it["legendFormat"])));
    let variables = list(&dashboard["templating"]["list"]).into_iter();
    of_panels
        .chain(variables.map(|it| (text(&it["query"]), String::new())))
        .collect()
}

/// The labels of a node that a query selects by, groups by, or shows in its legend.
fn labels_in(query: &str, legend: &str) -> BTreeSet<String> {
    let lists = lists(query, "{", '}')
        .chain(lists(query, " by (", ')'))
        .chain(lists(legend, "{{", '}'));
    let labels = lists
        .flat_map(|list| list.split(','))
        .filter_map(|item| words(item).next());
    labels
        .filter(|it| !OF_PROMETHEUS.contains(it))
        .map(str::to_owned)
        .collect()
}

/// Returns the texts between each `start` and its `end`.
fn lists<'a>(text: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
    text.split(start)
        .skip(1)
        .filter_map(move |remainder| remainder.split(end).next())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| !word.is_empty())
}

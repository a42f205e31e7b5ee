//! The vitals of a node for Prometheus. They are read when it asks. `examples/deploy/grafana.json` uses these names.

use std::fmt::{self, Write};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabelValue, LabelValueEncoder, NoLabelSet, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use statekeeper::{AlarmKind, BoxError, CallCounts, Node, Vitals};

use super::problem::Problem;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The last line of that format.
const END: &str = "# EOF";

/// A function that writes metrics in the text format of OpenMetrics.
pub(super) type Source = Box<dyn Fn() -> Result<String, BoxError> + Send + Sync>;

pub(super) fn routes(node: &Node, mut sources: Vec<Source>) -> Router {
    let mut ours = Registry::with_prefix("statekeeper");
    ours.register_collector(Box::new(OfNode(node.clone())));
    sources.push(Box::new(move || {
        let mut written = String::new();
        text::encode_registry(&mut written, &ours)?;
        Ok(written)
    }));
    Router::new()
        .route("/metrics", get(show))
        .with_state(Arc::from(sources))
}

async fn show(State(sources): State<Arc<[Source]>>) -> Result<impl IntoResponse, Problem> {
    let mut body = String::new();
    for source in &*sources {
        let written = source().map_err(|error| {
            let detail = format!("this program cannot write its metrics: {error}");
            Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", detail)
        })?;
        // Prometheus refuses the whole text if it has an empty line, or an end before its end.
        let lines = written.lines().filter(|line| !["", END].contains(line));
        body.extend(lines.flat_map(|line| [line, "\n"]));
    }
    Ok(([(CONTENT_TYPE, OPEN_METRICS)], body + END + "\n"))
}

#[derive(Debug)]
struct OfNode(Node);

impl Collector for OfNode {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let vitals = self.0.vitals();
        // A gauge, since tools for the older format stop at the type `info`.
        let mut info =
            to.encode_descriptor("node_info", "Which node this is.", None, MetricType::Gauge)?;
        let (node, release) = (self.0.name().as_str(), env!("CARGO_PKG_VERSION"));
        info.encode_family(&[("node", Text(node)), ("release", Text(release))])?
            .encode_gauge(&1_i64)?;
        gauges(&vitals, &mut to)?;
        counters(&vitals, &mut to)?;
        calls(&vitals.calls, &mut to)
    }
}

fn gauges(it: &Vitals, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let count = |count: u64| Some(count as f64);
    let seconds = |ms: Option<u64>| ms.map(|ms| ms as f64 / 1e3);
    for (name, help, value) in [
        (
            "ready",
            "1 while the node answers, and does not leave.",
            count(it.is_ready.into()),
        ),
        ("epoch", "The number of the node's view.", count(it.epoch)),
        ("members", "The members of that view.", count(it.members)),
        (
            "lease_seconds",
            "For how long the node may answer without hearing from the others.",
            seconds(it.lease_ms),
        ),
        (
            "copies_missing",
            "Servers that are known to lack a copy.",
            count(it.copies_missing),
        ),
        (
            "waiting_calls",
            "Calls that wait for an answer.",
            count(it.waiting_calls),
        ),
        (
            "waiting_bytes",
            "Requests, replies and messages that wait.",
            count(it.waiting_bytes),
        ),
        (
            "disk_behind_seconds",
            "The disk has all changes that are older.",
            seconds(it.disk_behind_ms),
        ),
        (
            "disk_bytes",
            "The size of the records on the disk.",
            it.disk_bytes.and_then(count),
        ),
    ] {
        if let Some(value) = value {
            to.encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&value)?;
        }
    }
    let help = "Servers that live here, copies of servers at rest, and copies that are kept for other nodes.";
    let mut servers = to.encode_descriptor("servers", help, None, MetricType::Gauge)?;
    for (state, count) in [
        ("awake", it.awake),
        ("at_rest", it.at_rest),
        ("kept", it.kept),
    ] {
        servers
            .encode_family(&[("state", state)])?
            .encode_gauge(&(count as f64))?;
    }
    let mut alarms =
        to.encode_descriptor("alarm", "1 while the alarm lasts.", None, MetricType::Gauge)?;
    for kind in AlarmKind::ALL {
        let is_on = it.alarms.iter().any(|alarm| alarm.kind == *kind);
        alarms
            .encode_family(&[("alarm", kind.name())])?
            .encode_gauge(&i64::from(is_on))?;
    }
    Ok(())
}

fn counters(it: &Vitals, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, help, count) in [
        (
            "nodes_joined",
            "Nodes that this one has seen join.",
            it.joined,
        ),
        (
            "nodes_lost",
            "Nodes that this one has seen vanish without leaving.",
            it.lost,
        ),
        ("crashes", "Crashes of servers on this node.", it.crashes),
    ] {
        let mut counter = to.encode_descriptor(name, help, None, MetricType::Counter)?;
        counter.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
    }
    Ok(())
}

fn calls(types: &[CallCounts], to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut calls = to.encode_descriptor(
        "calls",
        "Calls of this node's clients.",
        None,
        MetricType::Counter,
    )?;
    for it in types {
        let labels = [("type", Text(&it.server))];
        calls
            .encode_family(&labels)?
            .encode_counter::<NoLabelSet, _, u64>(&it.calls, None)?;
    }
    let help = "Calls that were not done, or whose outcome is unknown.";
    let mut failures = to.encode_descriptor("call_failures", help, None, MetricType::Counter)?;
    for it in types {
        for (outcome, count) in [("not_done", it.not_done), ("unknown", it.unknown)] {
            let labels = [("type", Text(&it.server)), ("outcome", Text(outcome))];
            failures
                .encode_family(&labels)?
                .encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }
    }
    let help = "The time until the answer, of every eighth call.";
    let mut times = to.encode_descriptor("call_seconds", help, None, MetricType::Histogram)?;
    for it in types {
        let bounds = CallCounts::TIMES
            .iter()
            .map(|time| time.as_secs_f64())
            .chain([f64::INFINITY]);
        let buckets = Vec::from_iter(bounds.zip(it.timed.iter().copied()));
        let (sum, count) = (it.timed_us as f64 / 1e6, it.timed.iter().sum());
        let labels = [("type", Text(&it.server))];
        times
            .encode_family(&labels)?
            .encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
    }
    Ok(())
}

/// A value of a label, which may have any character. The encoder escapes none.
struct Text<'a>(&'a str);

impl EncodeLabelValue for Text<'_> {
    fn encode(&self, to: &mut LabelValueEncoder<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '\n' => to.write_str("\\n"),
            '"' | '\\' => write!(to, "\\{c}"),
            c => to.write_char(c),
        })
    }
}

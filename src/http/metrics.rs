//! `/metrics`: a node's vitals for Prometheus, read at each scrape. `examples/deploy/grafana.json`
//! uses these names.

use std::fmt;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use crate::http_stats::CloseReason;
use crate::inspect::{MethodFigures, MethodStats};
use crate::{AlarmKind, CallCounts, Node, RepositoryInfo, Vitals};
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::IntoResponse;
use axum::routing::get;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::own_metrics::OwnMetrics;

pub(super) const PATH: &str = "/metrics";

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub(super) fn routes(node: &Node, own: OwnMetrics) -> Router {
    Router::new()
        .route(PATH, get(show))
        .with_state((node.clone(), Arc::new(own)))
}

async fn show(
    State((node, own)): State<(Node, Arc<OwnMetrics>)>,
    headers: HeaderMap,
) -> impl IntoResponse {
    let own = own.text().await;
    let own_failure = own.as_ref().err().cloned();
    let mut ours = Registry::with_prefix("statekeeper");
    ours.register_collector(Box::new(NodeCollector { node, own_failure }));
    let mut own = own.unwrap_or_default();
    let accept = headers.get(ACCEPT).and_then(|it| it.to_str().ok());
    let accepts = |kind| accept.is_some_and(|it| it.contains(kind));
    let wants_prometheus = accepts("text/plain") && !accepts("openmetrics");
    // The application's text is not converted, so it decides the format.
    let (kind, written) = match own.is_prometheus || own.text.is_empty() && wants_prometheus {
        true => (
            prometheus_text::CONTENT_TYPE,
            prometheus_text::encode(&mut own.text, &ours),
        ),
        false => (OPEN_METRICS, text::encode(&mut own.text, &ours)),
    };
    written.expect("a string takes all");
    ([(CONTENT_TYPE, kind)], own.text)
}

#[derive(Debug)]
struct NodeCollector {
    node: Node,
    /// Why the application's metrics are missing.
    own_failure: Option<String>,
}

impl Collector for NodeCollector {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let vitals = self.node.vitals();
        // A gauge, since tools for the older format stop at the type `info`.
        let mut info =
            to.encode_descriptor("node_info", "Which node this is.", None, MetricType::Gauge)?;
        let (node, release) = (self.node.name().as_str(), env!("CARGO_PKG_VERSION"));
        let mut labels = vec![("node", node), ("release", release)];
        let application = self.node.application_release();
        if !["", release].contains(&application) {
            labels.push(("application_release", application));
        }
        info.encode_family(&labels)?.encode_gauge(&1_i64)?;
        if let Some(reason) = &self.own_failure {
            let help = "The metrics of the application are missing.";
            to.encode_descriptor("own_metrics_failed", help, None, MetricType::Gauge)?
                .encode_family(&[("reason", reason.as_str())])?
                .encode_gauge(&1_i64)?;
        }
        gauges(&vitals, &mut to)?;
        restore_points(&vitals.repositories, &mut to)?;
        capacity(&vitals, &mut to)?;
        counters(&vitals, &mut to)?;
        let help = "The latency of reads of offloaded copies.";
        let loads = to.encode_descriptor("load_seconds", help, None, MetricType::Histogram)?;
        histogram(loads, &vitals.loads.timed, vitals.loads.timed_us)?;
        http(&self.node, &mut to)?;
        methods(self.node.method_stats(), &mut to)?;
        calls(&vitals.calls, &mut to)
    }
}

fn gauges(it: &Vitals, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let count = |count: u64| Some(count as f64);
    let seconds = |ms: Option<u64>| ms.map(|ms| ms as f64 / 1e3);
    for (name, help, value) in [
        (
            "ready",
            "1 while the node serves and is not leaving.",
            count(it.is_ready.into()),
        ),
        ("epoch", "The number of the node's view.", count(it.epoch)),
        ("members", "The members of that view.", count(it.members)),
        (
            "members_missing",
            "Members that were lost, and are not back, replaced or forgotten.",
            count(it.missing_members.len() as u64),
        ),
        (
            "lease_seconds",
            "How long the node may keep serving without renewing its lease.",
            seconds(it.lease_ms),
        ),
        (
            "copies_missing",
            "Actors that are known to lack a copy.",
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
            "sends_waiting",
            "Sends in the outboxes of active actors.",
            count(it.sends_waiting),
        ),
        (
            "sends_oldest_seconds",
            "The age of the oldest waiting send.",
            seconds(Some(it.sends_oldest_ms)),
        ),
        (
            "unreadable",
            "Stored items that this release or the disks cannot read.",
            count(it.unreadable),
        ),
        (
            "dead_letters",
            "Failed timers, sends and jobs that wait for an operator.",
            count(it.dead_letters),
        ),
        ("jobs_running", "Jobs that run.", count(it.jobs_running)),
        (
            "jobs_waiting",
            "Jobs that wait for their turn or their next attempt.",
            count(it.jobs_waiting),
        ),
        (
            "jobs_max",
            "The most jobs that run at a time.",
            count(it.jobs_max),
        ),
        (
            "jobs_oldest_seconds",
            "The age of the oldest job.",
            seconds(Some(it.jobs_oldest_ms)),
        ),
        (
            "work_behind_seconds",
            "How far timers, sends and jobs are behind.",
            seconds(Some(it.work_behind_ms)),
        ),
        (
            "jobs_highest_attempt",
            "The highest attempt of a current job.",
            count(it.jobs_highest_attempt),
        ),
        (
            "disk_behind_seconds",
            "The lag of the disk: it has all changes older than this.",
            seconds(it.disk_behind_ms),
        ),
        (
            "disk_sync_seconds",
            "The median latency of the latest fsyncs.",
            seconds(it.disk_sync_ms),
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
    let help =
        "Active actors, copies of passivated actors, and copies that are kept for other nodes.";
    let mut actors = to.encode_descriptor("servers", help, None, MetricType::Gauge)?;
    for (state, count) in [
        ("awake", it.awake),
        ("at_rest", it.at_rest),
        ("kept", it.kept),
    ] {
        actors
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

/// Memory, load, and the limits. A limit that the node does not have is left out.
fn capacity(it: &Vitals, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, help, value) in [
        (
            "memory_used_bytes",
            "The memory that counts against the budget.",
            Some(it.memory_used),
        ),
        ("memory_max_bytes", "The memory budget.", it.memory_max),
        (
            "memory_resident_bytes",
            "The anonymous resident memory of the process.",
            it.memory_resident,
        ),
        (
            "memory_stored_bytes",
            "Serialized states and replicas, with their dedup windows.",
            Some(it.memory_stored),
        ),
        (
            "memory_active_bytes",
            "The memory that passivation would free.",
            Some(it.memory_active),
        ),
        (
            "memory_after_failover_bytes",
            "The estimated need without active actors, after the loss of the member that would leave it most.",
            Some(it.memory_after_failover),
        ),
        (
            "actors_max",
            "The limit of actors and copies together.",
            Some(it.actors_max),
        ),
        (
            "busy_actors",
            "Actors that were called repeatedly, and in the last 30 s, or that have a job.",
            Some(it.busy),
        ),
        (
            "disk_max_bytes",
            "The limit of the records on the disk.",
            it.disk_max,
        ),
        (
            "offloaded_actors",
            "Copies of passivated actors that are only on the disk.",
            Some(it.offloaded),
        ),
        (
            "offloaded_bytes",
            "The size of the offloaded copies.",
            Some(it.offloaded_bytes),
        ),
        (
            "offloaded_damaged",
            "Offloaded copies that cannot be read, and are not yet fetched from another node.",
            Some(it.offloaded_damaged),
        ),
        (
            "memory_tables_bytes",
            "The estimated memory of the loaded tables.",
            Some(it.memory_tables),
        ),
        (
            "state_max_bytes",
            "The limit of one serialized state.",
            Some(it.state_max),
        ),
    ] {
        if let Some(value) = value {
            to.encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&(value as f64))?;
        }
    }
    let help = "The largest serialized state of each type.";
    let mut largest = to.encode_descriptor("largest_state_bytes", help, None, MetricType::Gauge)?;
    for state in &it.largest_states {
        largest
            .encode_family(&[("type", &*state.server_type)])?
            .encode_gauge(&(state.bytes as f64))?;
    }
    Ok(())
}

fn counters(it: &Vitals, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, help, count) in [
        (
            "nodes_joined",
            "Nodes that this one has seen join.",
            it.nodes_joined,
        ),
        (
            "nodes_lost",
            "Nodes that this one has seen vanish without leaving.",
            it.nodes_lost,
        ),
        ("crashes", "Crashes of actors on this node.", it.crashes),
        (
            "writes_refused",
            "Writes that were refused at a limit of memory or of actors.",
            it.writes_refused,
        ),
        (
            "load_failures",
            "Reads of offloaded copies that have failed.",
            it.loads.failed,
        ),
        (
            "moves",
            "Actors that this node has handed to others.",
            it.moves,
        ),
        (
            "sends_delivered",
            "Sends that their receivers have handled.",
            it.sends_delivered,
        ),
        (
            "sends_refused",
            "Sends that were refused, or failed for good.",
            it.sends_refused,
        ),
        (
            "sends_dropped",
            "Refused sends that had no or_else call.",
            it.sends_dropped,
        ),
        (
            "sends_in_doubt",
            "Sends that were under way at a loss of data.",
            it.sends_in_doubt,
        ),
        (
            "job_attempts",
            "Attempts of jobs that have begun.",
            it.job_attempts,
        ),
        (
            "job_errors",
            "Attempts that have returned an error or panicked.",
            it.job_errors,
        ),
        (
            "jobs_completed",
            "Jobs that have ended with their result.",
            it.jobs_completed,
        ),
        (
            "jobs_failed",
            "Jobs whose actors were told that they have failed.",
            it.jobs_failed,
        ),
        (
            "jobs_dropped",
            "Jobs that became dead letters.",
            it.jobs_dropped,
        ),
        ("table_loads", "Loads of tables.", it.table_loads),
    ] {
        let mut counter = to.encode_descriptor(name, help, None, MetricType::Counter)?;
        counter.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
    }
    Ok(())
}

fn restore_points(repositories: &[RepositoryInfo], to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "The age of the latest restore point without a mark, in each repository.";
    let mut ages =
        to.encode_descriptor("restore_point_age_seconds", help, None, MetricType::Gauge)?;
    for repository in repositories {
        if let Some(age_ms) = repository.restore_point_age_ms {
            let labels = [
                ("repository", &*repository.location),
                ("id", &repository.id),
            ];
            ages.encode_family(&labels)?
                .encode_gauge(&(age_ms as f64 / 1e3))?;
        }
    }
    Ok(())
}

fn http(node: &Node, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let (stats, counter) = (node.http_stats(), MetricType::Counter);
    let help = "HTTP responses, including refusals.";
    let mut responses = to.encode_descriptor("http_responses", help, None, counter)?;
    for (status, count) in stats.responses() {
        responses
            .encode_family(&[("status", status.to_string())])?
            .encode_counter::<NoLabelSet, _, u64>(&count, None)?;
    }
    let help = "Connections that the HTTP server has closed.";
    let mut closed = to.encode_descriptor("http_connections_closed", help, None, counter)?;
    for reason in CloseReason::ALL {
        closed
            .encode_family(&[("reason", reason.name())])?
            .encode_counter::<NoLabelSet, _, u64>(&stats.closed(reason), None)?;
    }
    let help = "Calls that were not executed because another call had their Idempotency-Key.";
    to.encode_descriptor("idempotency_keys_reused", help, None, counter)?
        .encode_counter::<NoLabelSet, _, u64>(&node.reused_ids(), None)?;
    if let Some(certificate) = stats.certificate() {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let help = "How long the certificate of the HTTP server is still valid.";
        to.encode_descriptor("certificate_expiry_seconds", help, None, MetricType::Gauge)?
            .encode_gauge(&(certificate.not_after_s as f64 - now_s as f64))?;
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
        let labels = [("type", &*it.server_type)];
        calls
            .encode_family(&labels)?
            .encode_counter::<NoLabelSet, _, u64>(&it.calls, None)?;
    }
    let help = "Calls that were not done, or whose outcome is unknown.";
    let mut failures = to.encode_descriptor("call_failures", help, None, MetricType::Counter)?;
    for it in types {
        for (outcome, count) in [("not_done", it.not_done), ("unknown", it.unknown)] {
            let labels = [("type", &*it.server_type), ("outcome", outcome)];
            failures
                .encode_family(&labels)?
                .encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }
    }
    let help = "Call latency, sampled from every eighth call.";
    let mut times = to.encode_descriptor("call_seconds", help, None, MetricType::Histogram)?;
    for it in types {
        let labels = [("type", &*it.server_type)];
        histogram(times.encode_family(&labels)?, &it.timed, it.timed_us)?;
    }
    Ok(())
}

/// The counters of a hosted type exist from the start, or `increase` would miss a first failure. A
/// histogram has many series, and waits until its method has run on this node.
fn methods(mut methods: Vec<MethodStats>, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut counter = |name, help, count: fn(&MethodFigures) -> u64| {
        let mut family = to.encode_descriptor(name, help, None, MetricType::Counter)?;
        methods.iter().try_for_each(|method| {
            family
                .encode_family(&labels_of(method))?
                .encode_counter::<NoLabelSet, _, u64>(&count(&method.total), None)
        })
    };
    let help = "Handlers that have ended on this node.";
    counter("method_calls", help, |total| total.calls)?;
    let help = "Handlers that have refused their call.";
    counter("method_refusals", help, |total| total.refusals)?;
    let help = "Handlers that have returned an error or panicked.";
    counter("method_failures", help, |total| total.failures)?;
    let help = "Calls from this node that were refused for overload.";
    counter("method_overloads", help, |total| total.overloads)?;
    let help = "Calls from this node that have timed out.";
    counter("method_timeouts", help, |total| total.timeouts)?;

    methods.retain(|method| method.total.calls > 0);
    let mut times = |name, help, times: fn(&MethodFigures) -> (&[u64], u64)| {
        let mut family = to.encode_descriptor(name, help, None, MetricType::Histogram)?;
        methods.iter().try_for_each(|method| {
            let (counts, sum_us) = times(&method.total);
            histogram(family.encode_family(&labels_of(method))?, counts, sum_us)
        })
    };
    let help = "How long a handler occupies its actor.";
    times("method_handler_seconds", help, |total| {
        (&total.handler_buckets, total.handler_us)
    })?;
    let help = "How long a call waits in the mailbox.";
    times("method_mailbox_seconds", help, |total| {
        (&total.mailbox_buckets, total.mailbox_us)
    })
}

fn labels_of(method: &MethodStats) -> [(&str, &str); 2] {
    [("type", &method.actor_type), ("method", &method.method)]
}

/// Encodes a latency histogram with the buckets of [`CallCounts::TIMES`].
fn histogram(mut to: MetricEncoder<'_>, counts: &[u64], sum_us: u64) -> fmt::Result {
    let bounds = CallCounts::TIMES.iter().map(|time| time.as_secs_f64());
    let counted = counts.iter().copied().chain(std::iter::repeat(0));
    let buckets = Vec::from_iter(bounds.chain([f64::INFINITY]).zip(counted));
    to.encode_histogram::<NoLabelSet>(sum_us as f64 / 1e6, counts.iter().sum(), &buckets, None)
}

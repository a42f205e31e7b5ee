//! `docs/reference/metrics.md` against real responses of `/metrics`.

use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::Request;
use serde::{Deserialize, Serialize};
use statekeeper::admin::requests::backup::BackupRequest;
use statekeeper::admin::requests::transfer::TransferRequest;
use statekeeper::config::Config;
use statekeeper::http::{Http, Token};
use statekeeper::http_stats::CertificateValidity;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
use tower::ServiceExt;

use super::{Facts, Row, assert_same, plain, read, rows};
use crate::actors::steady;

const PAGE: &str = "docs/reference/metrics.md";

struct Counter;

#[derive(Serialize, Deserialize)]
struct Increment(ReplyTo<u64>);

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Increment;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Increment(to): Increment,
        count: &mut u64,
    ) -> Result<Answer, BoxError> {
        *count += 1;
        to.reply(count)
    }
}

/// The name in a row, with the type and the labels. The page states a rule for the type.
fn documented(row: &Row) -> (String, String) {
    let series = plain(&row[0]);
    let (name, labels) = series.split_once('{').unwrap_or((series.as_str(), ""));
    let kind = if name.ends_with("_total") {
        "counter"
    } else if row[1].starts_with("Histogram:") {
        "histogram"
    } else {
        "gauge"
    };
    let labels = labels.trim_end_matches('}');
    (name.to_owned(), format!("{kind} | {labels}"))
}

/// Each metric that has a sample, with its type and its labels.
async fn scrape(node: &Node, token: &Token) -> Result<Facts, BoxError> {
    let http = Http::new(node, token.clone()).metrics(|| Err("broken".into()));
    let request = Request::get("http://localhost/metrics")
        .header("authorization", format!("Bearer {}", token.as_str()))
        .body(Body::empty())?;
    let response = http.service().oneshot(request).await?;
    let body = to_bytes(Body::new(response.into_body()), usize::MAX).await?;
    let mut found = Facts::new();
    for family in str::from_utf8(&body)?.split("# TYPE statekeeper_").skip(1) {
        let mut lines = family.lines();
        let head = lines.next().and_then(|line| line.split_once(' '));
        let (name, kind) = head.expect("a name and a type");
        if let Some(sample) = lines.next().filter(|line| !line.starts_with('#')) {
            let labels = sample.split(['{', ',']).skip(1);
            let labels = Vec::from_iter(labels.filter_map(|it| Some(it.split_once('=')?.0)));
            let suffix = if kind == "counter" { "_total" } else { "" };
            let fact = format!("{kind} | {}", labels.join(","));
            found.insert(format!("{name}{suffix}"), fact);
        }
    }
    Ok(found)
}

#[tokio::test]
async fn each_metric_has_a_row_with_its_type_and_labels() -> Result<(), BoxError> {
    let table: Facts = rows(&read(PAGE)).iter().map(documented).collect();
    let dir = tempfile::tempdir()?;
    let token = Token::read_or_create(dir.path().join("token"))?;
    let builder = |mut config: Config| {
        config.release = "ours".to_owned();
        steady(config).register(Counter)
    };
    // A solo node has no lease, and the nodes of a test cluster do not measure their process.
    let cluster = Cluster::start(2, move |config| builder(config).disk()).await?;
    let nodes = [cluster.node(0), builder("a".into()).solo().start().await?];
    nodes[1]
        .http_stats()
        .set_certificate(Some(CertificateValidity {
            file: "cert.pem".to_owned(),
            not_before_s: 0,
            not_after_s: 1,
        }));
    let report = BackupRequest::Report {
        cluster: nodes[0].view().cluster.0,
        time_ms: 1,
        repository: None,
    };
    nodes[0].transfer(TransferRequest::Backup(report)).await?;
    // Some metrics appear only after the first checkpoint, or the first measurement.
    let (mut code, deadline) = (Facts::new(), Instant::now() + Duration::from_secs(20));
    while table.keys().any(|name| !code.contains_key(name)) && Instant::now() < deadline {
        for node in &nodes {
            node.actor::<Counter>("a").call(Increment).await?;
            code.extend(scrape(node, &token).await?);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_same(PAGE, &table, &code);
    Ok(())
}

//! Tests the reports about slow, hot and failing methods, and that they have no secret keys.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::http::{Http, Token, TypedApi};
use statekeeper::inspect::{MethodStats, TopActor, TopOrder};
use statekeeper::testing::Cluster;
use statekeeper::{
    AlarmKind, Answer, BoxError, CallError, CallLayer, Context, GenServer, JobContext, JobFailure,
    Node, ReplyTo,
};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tower::ServiceExt;
use tracing_subscriber::prelude::*;

use crate::actors::gate::Gate;
use crate::actors::own_process::{Log, alone};
use crate::actors::{Res, STEADY, steady};

const SECOND: Duration = Duration::from_secs(1);
const TOKEN: &str = "s3cr3tT0ken";

type SharedGate = Arc<Gate>;

#[derive(Default, Serialize, Deserialize)]
struct Till(String);

#[statekeeper::actor(name = "till", services = SharedGate)]
impl Till {
    // Neither constant is the setting.
    const SECRET_KEYS: [&str; 1] = [Self::SECRET_KEY];
    const SECRET_KEY: &str = "x";

    fn fill(&mut self, bytes: usize) {
        self.0 = Self::SECRET_KEYS[0].repeat(bytes);
    }

    fn decline(&self) -> Result<(), String> {
        Err("closed".to_owned())
    }

    fn jam(&self) -> Result<(), BoxError> {
        Err("no paper\nleft".into())
    }

    fn explode(&self) {
        panic!("boom");
    }

    async fn report(&self) {
        sleep(Duration::from_millis(300)).await;
    }

    async fn hang(&self, gate: &SharedGate) {
        gate.pass().await;
    }

    fn start(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.timer("later").after(Duration::ZERO, cx.me().later())?;
        cx.actor::<Till>("other").later().send(cx)?;
        Ok(())
    }

    fn later(&mut self) -> Result<(), BoxError> {
        Err("too late".into())
    }

    async fn check(&mut self, cx: &Context<Self>, token: String) -> Result<(), BoxError> {
        Ok(cx.actor::<Login>(&token).explode().await?)
    }
}

/// A client that sends any text as the name of a method.
struct Forger;

impl GenServer for Forger {
    const NAME: &'static str = "till";
    type State = ();
    type Call = String;

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(&self, _: &Context<Self>, _: String, (): &mut ()) -> Res<Answer> {
        Ok(Answer::NONE)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Login(u8);

#[statekeeper::actor(name = "login")]
impl Login {
    const SECRET_KEYS: bool = true;

    #[public]
    fn jam(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        Err(format!("{} has expired", cx.key()).into())
    }

    fn explode(&mut self, cx: &Context<Self>) {
        panic!("no {}", cx.key());
    }

    async fn hang(&self) {
        std::future::pending::<()>().await;
    }

    fn start(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.timer("later").after(Duration::ZERO, cx.me().jam())?;
        cx.actor::<Till>("other").jam().send(cx)?;
        cx.actor::<Unregistered>(TOKEN).store().send(cx)?;
        cx.job("renewal").start(RenewJob {})?;
        Ok(())
    }

    #[job(result = renewed, attempts = 100)]
    async fn renew(cx: &JobContext<Self>) -> Result<(), BoxError> {
        Err(format!("{} is revoked", cx.key()).into())
    }

    fn renewed(&mut self, result: Result<(), JobFailure>) {
        self.0 = result.is_ok().into();
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Unregistered(u8);

#[statekeeper::actor(name = "unregistered")]
impl Unregistered {
    fn store(&mut self) {}
}

fn method(node: &Node, name: &str) -> MethodStats {
    let mut methods = node.method_stats().into_iter();
    methods
        .find(|stats| stats.method == name)
        .expect("a method")
}

async fn leader(node: &Node, order: TopOrder) -> TopActor {
    node.inspect()
        .top(order, 1)
        .await
        .items
        .pop()
        .unwrap_or_default()
}

async fn until_leads(node: &Node, order: TopOrder, key: &str, method: &str) {
    until(&format!("{key} leads by {order:?}"), async || {
        let actor = leader(node, order).await;
        actor.key == key && actor.method.as_deref() == Some(method)
    })
    .await;
}

/// Runs a test in a process of its own, with the whole log of that process.
fn with_log(test: impl AsyncFnOnce(&Log) -> Res) {
    alone(async {
        let log = Log::default();
        let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(log.clone()));
        let subscriber = subscriber
            .with_max_level(tracing::Level::TRACE)
            .with_ansi(false);
        subscriber.finish().with(CallLayer::new()).init();
        test(&log).await.expect("no step fails");
    });
}

async fn until_logged(log: &Log, text: &str) -> String {
    until(text, async || !log.lines_with(text).is_empty()).await;
    log.lines_with(text).remove(0)
}

async fn scrape(node: &Node) -> Res<String> {
    let dir = tempfile::tempdir()?;
    let token = Token::read_or_create(dir.path().join("token"))?;
    let request = Request::get("http://localhost/metrics")
        .header("authorization", format!("Bearer {}", token.as_str()))
        .body(Body::empty())?;
    let response = Http::new(node, token).service().oneshot(request).await?;
    let body = to_bytes(Body::new(response.into_body()), usize::MAX).await?;
    Ok(String::from_utf8(body.into())?)
}

#[test]
fn each_outcome_is_counted_and_logged_under_its_method() {
    with_log(async |log| {
        let gate = SharedGate::default();
        let builder = steady("solo".into()).register(Till::actor(Arc::clone(&gate)));
        let node = builder.solo().start().await?;
        let ann = || node.actor::<Till>("ann");
        ann().start().await?;
        assert!(ann().decline().await?.is_err());
        for _ in 0..50 {
            assert!(ann().jam().await.is_err());
        }
        assert!(ann().explode().await.is_err());
        let forger = node.actor::<Forger>("ann");
        assert!(
            forger
                .call(|_: ReplyTo<()>| "forged".to_owned())
                .await
                .is_err()
        );
        until("the timer and the send count", async || {
            method(&node, "later").total.calls == 2
        })
        .await;
        ann().hang().cast()?;
        gate.has(1).await;
        let late = ann().timeout(SECOND / 5).fill(1).await;
        assert!(matches!(late, Err(CallError::Unknown { .. })));
        gate.open();
        ann().state().await?;

        let metrics = scrape(&node).await?;
        for (name, method, count) in [
            ("calls_total", "jam", 50),
            ("failures_total", "jam", 50),
            ("failures_total", "explode", 1),
            ("failures_total", "later", 2),
            ("failures_total", "other", 1),
            ("failures_total", "decline", 0),
            ("refusals_total", "decline", 1),
            ("timeouts_total", "fill", 1),
            ("handler_seconds_count", "explode", 1),
            ("mailbox_seconds_count", "jam", 50),
        ] {
            let line = format!("_method_{name}{{type=\"till\",method=\"{method}\"}} {count}\n");
            assert!(metrics.contains(&line), "{line}{metrics}");
        }
        assert!(!metrics.contains("forged") && !metrics.contains("\"ann\""));
        assert!(method(&node, "hang").recent.handler_us >= 200_000);
        assert!(method(&node, "fill").recent.mailbox_us >= 100_000);
        let last = method(&node, "jam").last_error.expect("an error");
        assert_eq!([last.key, last.error], ["ann", "no paper\nleft"]);

        let jams = log.lines_with("the method jam of till 'sha256:49915e0d7d' has failed");
        assert!(
            jams.len() < 10 && jams[0].contains("no paper\\nleft"),
            "{jams:?}"
        );
        until_logged(
            log,
            "the method other of till 'sha256:49915e0d7d' has failed",
        )
        .await;
        until_logged(
            log,
            "a call of fill to till 'sha256:49915e0d7d' has timed out",
        )
        .await;
        assert!(
            until_logged(log, "crashed: boom")
                .await
                .contains("method=\"explode\"")
        );
        Ok(())
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn top_finds_a_crashing_and_a_hanging_actor_among_thousands() -> Res {
    let builder = steady("solo".into()).register_shared(Till::actor(SharedGate::default()));
    let node = builder.solo().start().await?;
    let till = |key: &str| node.actor::<Till>(key);
    for _ in 0..100 {
        assert!(till("crashing").explode().await.is_err());
    }
    // The ranking fills the table of candidates. Then that of the active actors becomes large.
    for numbers in [0..5_000, 5_000..9_000] {
        for number in numbers {
            till(&number.to_string()).fill(1).await?;
        }
        until_leads(&node, TopOrder::Calls, "crashing", "explode").await;
    }
    for _ in 0..200 {
        till("hot").fill(9_000).await?;
    }
    for _ in 0..8 {
        till("hanging").hang().cast()?;
    }
    until_leads(&node, TopOrder::Calls, "hot", "fill").await;
    until_leads(&node, TopOrder::Size, "hot", "fill").await;
    until_leads(&node, TopOrder::Time, "hanging", "hang").await;
    assert_eq!(leader(&node, TopOrder::Queue).await.queue, 7);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn top_lists_the_size_of_a_passivated_actor_once() -> Res {
    let builder = |mut config: Config| {
        config.idle = SECOND / 5;
        steady(config).register(Till::actor(SharedGate::default()))
    };
    let cluster = Cluster::start(2, builder).await?;
    let node = cluster.node(0);
    node.actor::<Till>("large").fill(9_000).await?;
    until("only its home lists the size", async || {
        let is_passivated = node.vitals().at_rest == 1;
        let actors = node.inspect().top(TopOrder::Size, 10).await.items;
        is_passivated
            && actors
                .iter()
                .filter(|actor| actor.size_bytes >= 9_000)
                .count()
                == 1
    })
    .await;
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_overload_alarms_name_the_actor_and_its_slow_method() {
    with_log(async |log| {
        let builder = |mut config: Config| {
            config.timings = STEADY;
            config.call_timeout = 10 * SECOND;
            config.waiting_max = 160;
            Node::builder(config).register(Till::actor(SharedGate::default()))
        };
        let cluster = Cluster::start(2, builder).await?;
        let owner = cluster.node(0);
        for number in 0..200 {
            owner.actor::<Till>(&number.to_string()).fill(1).await?;
        }
        let mut clients = JoinSet::new();
        for _ in 0..45 {
            let hot = owner.actor::<Till>("7");
            clients.spawn(async move {
                loop {
                    if hot.report().await.is_err() {
                        sleep(SECOND / 20).await;
                    }
                }
            });
        }
        for alarm in ["alarm overloaded: ", "alarm too_much_waits: "] {
            let line = until_logged(log, alarm).await;
            assert!(
                line.contains("till '7'") && line.contains("busy with report"),
                "{line}"
            );
        }
        assert!(method(&owner, "report").recent.overloads > 0);
        until_leads(&cluster.node(1), TopOrder::Time, "7", "report").await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn a_secret_key_is_in_no_log_line_alarm_or_ranking() {
    with_log(async |log| {
        // Node 0 only calls and keeps the type.
        let builder = |mut config: Config| {
            config.timings = STEADY;
            config.call_timeout = 2 * SECOND;
            let is_host = !config.name.starts_with("node0");
            let builder = Node::builder(config).register(Till::actor(SharedGate::default()));
            match is_host {
                true => builder.register(Login::actor()),
                false => builder,
            }
        };
        let cluster = Cluster::start(2, builder).await?;
        let node = cluster.node(0);
        let login = || node.actor::<Login>(TOKEN).timeout(WAIT_TIMEOUT);
        login().start().await?;
        until_logged(
            log,
            "login '<secret>': a send to 'other' has failed, and is kept",
        )
        .await;
        until_logged(log, "the method jam of login '<secret>' has failed").await;
        until_logged(log, "'renewal' of login '<secret>' has failed: <secret> is").await;
        let short = node.actor::<Login>("e").timeout(WAIT_TIMEOUT).jam().await;
        let error = short.expect_err("a failure").to_string();
        assert!(error.contains("<secret> has expired"), "{error}");
        let ann = node.actor::<Till>("ann").timeout(WAIT_TIMEOUT);
        assert!(ann.check(TOKEN.to_owned()).await.is_err());
        until_logged(log, "the method check of till 'ann' has failed").await;
        until_logged(log, "crashed: no <secret>").await;

        let api = TypedApi::new("/actors").expose::<Login>().allow_all();
        let routes = Router::new().nest_service("/actors", api.service(&node));
        let request = Request::post(format!("http://localhost/actors/login/{TOKEN}/jam"))
            .header("content-type", "application/json")
            .body(Body::from("{}"))?;
        assert_eq!(routes.oneshot(request).await?.status(), 500);
        until_logged(log, "/login/<secret>/jam has failed").await;

        assert!(login().timeout(SECOND).hang().await.is_err());
        until_logged(log, "a call of hang to login '<secret>' has timed out").await;
        until_logged(log, "a handler is slow").await;
        until("the alarm is raised", async || {
            let alarms = cluster.node(1).alarms();
            alarms
                .iter()
                .any(|alarm| alarm.kind == AlarmKind::SlowHandler)
        })
        .await;
        until_leads(&node, TopOrder::Time, "<secret>", "hang").await;
        until_logged(log, "the oldest from login '<secret>' to unregistered").await;
        let inspector = node.inspect().timeout(WAIT_TIMEOUT);
        let shown = format!(
            "{:?}",
            (inspector.status().await, inspector.activity().await)
        );
        for text in ["is failing: <secret> is revoked", "'<secret>' are stuck"] {
            assert!(shown.contains(text), "{shown}");
        }
        assert!(!shown.contains(TOKEN), "{shown}");
        assert_eq!(log.lines_with(TOKEN), [""; 0]);
        Ok(())
    });
}

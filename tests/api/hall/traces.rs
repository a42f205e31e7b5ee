//! Distributed tracing: a caller's spans reach each handler, on any node. The subscriber is global
//! to its process, so the test re-executes itself.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry::Context as TraceContext;
use opentelemetry::trace::SpanId;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, Span, SpanData, SpanProcessor};
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, CallError, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::{lock, until};
use tracing::{Instrument, info, info_span};

use crate::actors::own_process::{Log, alone};
use crate::actors::{Res, actor, cluster, steady};

#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../../examples/recipes/traces.rs"]
mod recipe;

#[derive(Clone)]
struct Desk;

#[derive(Serialize, Deserialize)]
enum Call {
    /// Calls the purse, casts to the office, and sets a timer.
    Buy(ReplyTo<()>),
    /// Logs this text after yielding.
    Say(String, ReplyTo<()>),
    Crash(ReplyTo<()>),
}

impl GenServer for Desk {
    const NAME: &'static str = "desk";
    type State = ();
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Res {
        info!("{} begins", cx.key());
        Ok(())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, (): &mut ()) -> Res<Answer> {
        let say = |text: &str| Call::Say(text.to_owned(), ReplyTo::NOBODY);
        match call {
            Call::Buy(to) => {
                cx.actor::<Self>("purse")
                    .call::<()>(|_| say("paid"))
                    .await?;
                cx.actor::<Self>("office").cast(say("noted"))?;
                cx.timer("soon").after(Duration::ZERO, say("rung"))?;
                to.reply(&())
            }
            Call::Say(text, to) => {
                tokio::task::yield_now().await;
                info!("{text}");
                to.reply(&())
            }
            Call::Crash(_) => panic!("out of tickets"),
        }
    }
}

/// The log, and the spans that OpenTelemetry would export.
#[derive(Clone, Default, Debug)]
struct Seen {
    log: Log,
    spans: Arc<Mutex<Vec<SpanData>>>,
}

impl SpanProcessor for Seen {
    fn on_start(&self, _: &mut Span, _: &TraceContext) {}

    fn on_end(&self, span: SpanData) {
        lock(&self.spans).push(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

impl Seen {
    /// The spans of the first line of the log that has this text.
    async fn spans_of(&self, text: &str) -> String {
        until(text, async || !self.log.lines_with(text).is_empty()).await;
        let line = self.log.lines_with(text).remove(0);
        let spans = line.split(": ").next().unwrap_or_default();
        spans.trim().to_owned()
    }

    /// The exported span in which this text was logged.
    async fn exported(&self, text: &str) -> SpanData {
        self.span(|span| span.events.iter().any(|event| event.name == text))
            .await
    }

    async fn parent(&self, of: &SpanData) -> SpanData {
        let parent = self
            .span(|it| it.span_context.span_id() == of.parent_span_id)
            .await;
        assert_eq!(parent.span_context.trace_id(), of.span_context.trace_id());
        parent
    }

    async fn span(&self, is_it: impl Fn(&SpanData) -> bool) -> SpanData {
        let find = || lock(&self.spans).iter().find(|it| is_it(it)).cloned();
        until("the span has ended", async || find().is_some()).await;
        find().expect("it is there")
    }
}

/// Makes an actor log a text, in the span of the request with that id.
async fn say(node: &Node, key: &str, id: u32, text: &str) -> Result<(), CallError> {
    let desk = actor::<Desk>(node, key);
    let call = desk.call(|to| Call::Say(text.to_owned(), to));
    call.instrument(info_span!("request", id)).await
}

/// How the log shows the span of a handler.
fn span(key: &str, name: &str, caller: &str) -> String {
    format!("call{{server=desk key={key} name={name}{caller} otel.name=desk.{name}}}")
}

async fn run_traced() -> Res {
    let seen = Seen::default();
    let provider = SdkTracerProvider::builder()
        .with_span_processor(seen.clone())
        .build();
    let log = tracing_subscriber::fmt().with_writer(Mutex::new(seen.log.clone()));
    let log = log
        .with_ansi(false)
        .without_time()
        .with_level(false)
        .finish();
    tracing::subscriber::set_global_default(recipe::with_traces(log, &provider))?;
    let cluster = cluster(3, &Desk, steady).await?;
    let at_opera =
        |name: &str, id: u32| span("opera", name, &format!(" caller=request{{id={id}}}"));

    // The first call, a local call and a remote call all have the same spans.
    for (id, node) in [(1, 0), (2, 0), (3, 1)] {
        let text = format!("hello {id}");
        say(&cluster.node(node), "opera", id, &text).await?;
        assert_eq!(seen.spans_of(&text).await, at_opera("Say", id));
        assert_eq!(
            seen.parent(&seen.exported(&text).await).await.name,
            "request"
        );
    }
    assert_eq!(seen.spans_of("opera begins").await, at_opera("Say", 1));

    // One request through three nodes is one trace. A timer begins a trace of its own.
    say(&cluster.node(2), "purse", 4, "opened").await?;
    let opera = actor::<Desk>(&cluster.node(1), "opera");
    opera
        .call(Call::Buy)
        .instrument(info_span!("request", id = 5))
        .await?;
    for (key, text) in [("purse", "paid"), ("office", "noted")] {
        let caller = " caller=request{id=5}:call{server=desk key=opera name=Buy}";
        assert_eq!(seen.spans_of(text).await, span(key, "Say", caller));
        let buy = seen.parent(&seen.exported(text).await).await;
        assert_eq!(buy.name, "desk.Buy");
        assert_eq!(seen.parent(&buy).await.name, "request");
    }
    assert_eq!(seen.spans_of("rung").await, span("opera", "timer", ""));
    assert_eq!(seen.exported("rung").await.parent_span_id, SpanId::INVALID);

    let crashed = opera
        .call(Call::Crash)
        .instrument(info_span!("request", id = 6))
        .await;
    assert!(matches!(crashed, Err(CallError::Crashed(_))));
    assert_eq!(seen.spans_of("out of tickets").await, at_opera("Crash", 6));

    // Calls that wait in one queue keep their own spans, also while their actor fails over.
    let node = cluster.node(1);
    let texts: Vec<(u32, String)> = (100..120).map(|id| (id, format!("waited {id}"))).collect();
    let calls = texts
        .iter()
        .map(|(id, text)| say(&node, "opera", *id, text));
    let (said, ()) = tokio::join!(futures_util::future::try_join_all(calls), cluster.kill(0));
    said?;
    for (id, text) in &texts {
        assert_eq!(seen.spans_of(text).await, at_opera("Say", *id));
    }
    Ok(())
}

#[test]
fn one_request_is_followed_through_all_nodes() {
    alone(async { Box::pin(run_traced()).await.expect("no step fails") });
}

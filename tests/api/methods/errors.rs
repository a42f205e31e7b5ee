//! `?` on the errors of this crate under each return type, and the variant that the caller gets.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, JobContext, JobFailure, Node, Reply, Table};

const ROWS: Table<u8, String> = Table::new("rows");

/// What a method does with its text.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Step {
    State,
    Row,
    Event,
    Timer,
    Job,
    Send,
    Cast,
    NamedTimer,
}

#[derive(Default, Serialize, Deserialize)]
struct Desk(String);

/// The same body for each return type.
macro_rules! take_step {
    ($desk:ident, $cx:ident, $step:ident, $bytes:ident) => {{
        let text = "a".repeat($bytes);
        match $step {
            Step::State => $desk.0 = text,
            Step::Row => $cx.table(ROWS).await?.insert(0, &text)?,
            Step::Event => _ = $cx.emit(&text)?,
            Step::Timer => $cx.timer("a").after(Duration::ZERO, $cx.me().take(text))?,
            Step::Job => _ = $cx.job("a").start(WorkJob { text })?,
            Step::Send => _ = $cx.actor::<Desk>("other").take(text).send($cx)?,
            Step::Cast => $cx.actor::<Desk>("other").take(text).cast()?,
            Step::NamedTimer => $cx
                .timer(text)
                .after(Duration::ZERO, $cx.me().take(String::new()))?,
        }
        Ok(())
    }};
}

#[statekeeper::actor(name = "desk", event = String, tables(ROWS))]
impl Desk {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    async fn boxed(
        &mut self,
        cx: &Context<Self>,
        step: Step,
        bytes: usize,
    ) -> Result<(), BoxError> {
        take_step!(self, cx, step, bytes)
    }

    async fn typed(
        &mut self,
        cx: &Context<Self>,
        step: Step,
        bytes: usize,
    ) -> Result<(), CallError> {
        take_step!(self, cx, step, bytes)
    }

    async fn any(&mut self, cx: &Context<Self>, step: Step, bytes: usize) -> anyhow::Result<()> {
        take_step!(self, cx, step, bytes)
    }

    async fn refusing(
        &mut self,
        cx: &Context<Self>,
        step: Step,
        bytes: usize,
    ) -> Reply<(), String> {
        take_step!(self, cx, step, bytes)
    }

    /// A handler's own words, which end like those of a size limit.
    fn imitate(&mut self) -> Result<(), BoxError> {
        Err("5000000 bytes, and the limit is 4194304".into())
    }

    fn take(&mut self, text: String) {
        self.0 = text;
    }

    #[job(result = done)]
    async fn work(cx: &JobContext<Self>, text: String) -> Result<(), BoxError> {
        Ok(cx.me().take(text).await?)
    }

    fn done(&mut self, result: Result<(), JobFailure>) -> Result<(), CallError> {
        Ok(result?)
    }
}

async fn start() -> Node {
    let builder = Node::builder("solo").no_disk().register(Desk::actor());
    builder.solo().start().await.expect("a node")
}

/// The results of one step under each return type.
async fn results(node: &Node, step: Step, bytes: usize) -> [Result<(), CallError>; 4] {
    let desk = node.actor::<Desk>("a");
    let refusing = desk.refusing(step, bytes).await;
    [
        desk.boxed(step, bytes).await,
        desk.typed(step, bytes).await,
        desk.any(step, bytes).await,
        refusing.map(|reply| reply.expect("no refusal")),
    ]
}

#[tokio::test]
async fn each_size_limit_is_too_large_under_each_return_type() {
    let node = start().await;
    for step in [
        Step::State,
        Step::Row,
        Step::Event,
        Step::Timer,
        Step::Job,
        Step::Send,
        Step::Cast,
    ] {
        for result in results(&node, step, 10).await {
            assert_eq!(result, Ok(()), "{step:?}");
        }
        for result in results(&node, step, 5 << 20).await {
            assert!(
                matches!(result, Err(CallError::TooLarge(_))),
                "{step:?}: {result:?}"
            );
        }
    }
    let call = node.actor::<Desk>("a").take("a".repeat(5 << 20)).await;
    assert!(matches!(call, Err(CallError::TooLarge(_))), "{call:?}");
}

#[tokio::test]
async fn any_other_error_of_a_handler_is_a_failure_whatever_its_text() {
    let node = start().await;
    let imitated = node.actor::<Desk>("a").imitate().await;
    let bad_names = results(&node, Step::NamedTimer, 1_000).await;
    for result in bad_names.into_iter().chain([imitated]) {
        assert!(matches!(result, Err(CallError::Failed(_))), "{result:?}");
    }
}

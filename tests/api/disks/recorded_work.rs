//! The stores in `tests/stores/3/work` have offloaded actors with waiting jobs. Every later release
//! runs those jobs, without a call to their actors. The rules of `recorded.rs` apply.

use std::future::pending;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, Context, GenServer, Job, JobContext, JobFailure, JobType, ReplyTo};
use statekeeper_harness::until;

use super::recorded::{bring, copy, fixtures_dir, format_of};
use super::three_with_data;
use crate::actors::{Res, actor, steady, stop_all};

/// The drafts of all recorded authors.
const RECORDED_BYTES: usize = 12 * 2_000;

/// Some authors stay active, and the others are placed by hash. Each node must still get several.
const AUTHORS: usize = 30;

/// A new draft is too small for patches, which would raise the format to 4.
const DRAFT_BYTES: usize = 1_500;

/// Its job sends its text to the author `press`.
struct Author {
    /// Whether no job ends.
    is_recording: bool,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Draft(ReplyTo<()>),
    Publish,
    Append(String),
}

#[derive(Serialize, Deserialize)]
struct Review;

impl Job for Review {
    const NAME: &'static str = "review";
    const CONCURRENCY: u32 = 1;
    type Actor = Author;

    async fn run(self, author: &Author, _: &JobContext<Author>) -> Res<Call> {
        match author.is_recording {
            true => pending().await,
            false => Ok(Call::Publish),
        }
    }

    fn failed(self, failure: JobFailure) -> Call {
        Call::Append(format!("{failure:?}"))
    }
}

impl GenServer for Author {
    const NAME: &'static str = "author";
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Review>()];
    type State = String;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<String> {
        Ok(String::new())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, text: &mut String) -> Res<Answer> {
        match call {
            Call::Draft(to) => {
                *text = "x".repeat(DRAFT_BYTES);
                cx.job("review").start(Review)?;
                return to.reply(&());
            }
            Call::Publish => _ = cx.send::<Self>("press", Call::Append(text.clone()))?,
            Call::Append(more) => *text += &more,
        }
        Ok(Answer::NONE)
    }
}

/// Fills the memory, and leaves the stores small.
struct Ballast;

impl GenServer for Ballast {
    const NAME: &'static str = "ballast";
    const ON_DISK: bool = false;
    type State = String;
    type Call = ReplyTo<()>;

    async fn init(&self, _: &Context<Self>) -> Res<String> {
        Ok(String::new())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        to: ReplyTo<()>,
        text: &mut String,
    ) -> Res<Answer> {
        *text = "x".repeat(300_000);
        to.reply(&())
    }
}

/// Opens a copy of the stores, and waits for the effects of all jobs.
async fn open(set: PathBuf, published_bytes: usize) -> Res {
    assert_eq!(format_of(&set)?, "3");
    let cluster = Cluster::start(3, move |config| {
        bring(&set, &config);
        let author = Author {
            is_recording: false,
        };
        steady(config).register(author).register(Ballast).disk()
    });
    let cluster = cluster.await?;
    let press = actor::<Author>(&cluster.node(0), "press");
    until("each text is published once", async || {
        press.state().await == Ok(Some("x".repeat(published_bytes)))
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn the_jobs_in_recorded_stubs_run() -> Res {
    open(fixtures_dir().join("3/work"), RECORDED_BYTES).await
}

#[tokio::test]
#[ignore = "slow"]
async fn newly_recorded_stores_with_work_open() -> Res {
    let builder = |config| {
        let author = Author { is_recording: true };
        steady(config)
            .register(author)
            .register(Ballast)
            .disk()
            .memory_max(64 << 20)
    };
    let (cluster, data) = three_with_data(builder).await?;
    let nodes = [0, 1, 2].map(|index| cluster.node(index));
    for number in 0..AUTHORS {
        actor::<Author>(&nodes[number % 3], &number.to_string())
            .call(Call::Draft)
            .await?;
    }
    let mut count = 0;
    until("each node has offloaded authors", async || {
        count += 1;
        // A node may be full before the others offload.
        let _ = actor::<Ballast>(&nodes[count % 3], &count.to_string())
            .call(|to| to)
            .await;
        nodes.iter().all(|node| node.vitals().offloaded > 2)
    })
    .await;
    stop_all(&cluster).await?;
    open(data.clone(), AUTHORS * DRAFT_BYTES).await?;
    if std::env::var_os("RECORD_STORES").is_some() {
        let set = fixtures_dir().join("3/work");
        assert!(!set.exists(), "a recorded format never changes");
        copy(&data, &set)?;
    }
    Ok(())
}

//! The actor of one question, and the job that fetches its answer.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, Context, GenServer, History, Job, JobContext, JobFailure, JobType, ReplyTo,
    Retention, testing,
};

/// What the mock service answers to every question.
pub(crate) const TEXT: &str = "Each of these words is an event. It is on two nodes before you see \
    it, so you can kill the node that writes this sentence. The job then starts again on another \
    node, and asks the actor how far it has come. Your browser reconnects by itself, and says which \
    event it saw last. No word is lost, and none comes twice.";

/// A question. Its state is the number of words so far, or None until it is asked.
pub(crate) struct Question {
    /// How long the service takes for a word.
    pub(crate) delay: Duration,
}

/// What the browser gets.
#[derive(Serialize, Deserialize)]
pub(crate) enum Part {
    Word(String),
    End,
    Failed(String),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Ask(ReplyTo<()>),
    Words(ReplyTo<usize>),
    Add(Part, ReplyTo<()>),
}

impl History for Question {
    type Event = Part;
    const RETENTION: Retention = Retention::DEFAULT.age(Duration::from_secs(3_600));
}

impl GenServer for Question {
    const NAME: &'static str = "question";
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Fetch>()];
    type State = Option<usize>;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Option<usize>, BoxError> {
        Ok(None)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        words: &mut Option<usize>,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Ask(to) => {
                if words.is_none() {
                    cx.job("answer").start(Fetch)?;
                    *words = Some(0);
                }
                to.reply(&())
            }
            Call::Words(to) => to.reply(&words.unwrap_or(0)),
            Call::Add(part, to) => {
                // The event and the progress are one change, so they always agree.
                *words = Some(cx.emit(&part)? as usize);
                to.reply(&())
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Fetch;

impl Job for Fetch {
    const NAME: &'static str = "fetch";
    type Actor = Question;

    async fn run(self, question: &Question, cx: &JobContext<Question>) -> Result<Call, BoxError> {
        let mut index = cx.call(Call::Words).await?;
        while let Some(word) = question.service(index).await {
            cx.call(|to| Call::Add(Part::Word(word), to)).await?;
            index += 1;
        }
        Ok(Call::Add(Part::End, ReplyTo::NOBODY))
    }

    fn failed(self, failure: JobFailure) -> Call {
        Call::Add(Part::Failed(failure.to_string()), ReplyTo::NOBODY)
    }
}

impl Question {
    /// A mock of a slow service that can resume its answer.
    async fn service(&self, index: usize) -> Option<String> {
        testing::sleep(self.delay).await;
        TEXT.split(' ').nth(index).map(str::to_owned)
    }
}

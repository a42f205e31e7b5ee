//! The actor of one question, and the job that fetches its answer.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context, JobContext, JobFailure, Retention, testing};

/// What the mock service answers to every question.
pub(crate) const TEXT: &str = "Each of these words is an event. It is on two nodes before you see \
    it, so you can kill the node that writes this sentence. The job then starts again on another \
    node, and asks the actor how far it has come. Your browser reconnects by itself, and says which \
    event it saw last. No word is lost, and none comes twice.";

/// What the browser gets.
#[derive(Serialize, Deserialize)]
pub(crate) enum Part {
    Word(String),
    End,
    Failed(String),
}

/// A question: the number of words so far, or None until it is asked.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Question(Option<usize>);

#[statekeeper::actor(name = "question", services = Service, event = Part)]
impl Question {
    const RETENTION: Retention = Retention::DEFAULT.age(Duration::from_secs(3_600));

    pub(crate) fn ask(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        if self.0.is_none() {
            cx.job("answer").start(FetchJob {})?;
            self.0 = Some(0);
        }
        Ok(())
    }

    #[job(result = finish)]
    async fn fetch(cx: &JobContext<Self>, service: &Service) -> Result<(), BoxError> {
        let mut index = cx.me().words().await?;
        while let Some(word) = service.word(index).await {
            cx.me().add(Part::Word(word)).await?;
            index += 1;
        }
        Ok(())
    }

    fn words(&self) -> usize {
        self.0.unwrap_or(0)
    }

    fn add(&mut self, cx: &Context<Self>, part: Part) -> Result<(), BoxError> {
        // The event and the progress are one change, so they always agree.
        self.0 = Some(cx.emit(&part)? as usize);
        Ok(())
    }

    fn finish(
        &mut self,
        cx: &Context<Self>,
        result: Result<(), JobFailure>,
    ) -> Result<(), BoxError> {
        let failed = result.err().map(|it| Part::Failed(it.to_string()));
        self.add(cx, failed.unwrap_or(Part::End))
    }
}

/// A mock of a slow service that can resume its answer. It takes this long for a word.
pub(crate) struct Service(pub(crate) Duration);

impl Service {
    async fn word(&self, index: usize) -> Option<String> {
        testing::sleep(self.0).await;
        TEXT.split(' ').nth(index).map(str::to_owned)
    }
}

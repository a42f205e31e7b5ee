//! The client for one export or import: sends the requests to a node, and retries while the
//! cluster cannot answer.

use std::time::Duration;

use crate::admin::Question;
use crate::export::{self, TransferReply, TransferRequest};
use tokio::time::{Instant, sleep, timeout};

use crate::app::target::ShellTarget;

/// The retry timeouts of the first request and of later ones. A command that has begun outlasts
/// the loss of a node.
const FIRST_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const LATER_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the node's reply to one request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Sends the requests of an export, an import or a backup to one node.
pub(crate) struct TransferClient<'a> {
    place: &'a ShellTarget,
    retry_timeout: Duration,
    /// Since when the cluster has been refusing requests.
    refused: Option<Instant>,
}

impl<'a> TransferClient<'a> {
    pub(crate) fn new(place: &'a ShellTarget) -> Self {
        Self {
            place,
            retry_timeout: FIRST_RETRY_TIMEOUT,
            refused: None,
        }
    }

    /// Sends one request. An error is a text for the user.
    pub(crate) async fn send(&self, request: &TransferRequest) -> Result<TransferReply, String> {
        let line = format!("{} {}", export::REQUEST_PREFIX, export::encode(request));
        let lines = self.run(line).await?;
        export::decode(lines.first().map_or("", String::as_str))
    }

    /// The memory budget of the node. None if it has no limit, or does not tell.
    pub(crate) async fn memory_max(&self) -> Option<usize> {
        let counters = self.run("counters".to_owned()).await.ok()?;
        counters
            .iter()
            .find_map(|line| line.strip_prefix("memory_max: ")?.parse().ok())
    }

    /// Runs a command on the node.
    async fn run(&self, line: String) -> Result<Vec<String>, String> {
        let answer = timeout(
            REPLY_TIMEOUT,
            self.place.ask(Question::Run {
                line,
                person: false,
            }),
        )
        .await;
        let answer = answer.map_err(|_| {
            format!(
                "{} is stopped, or hangs; take another node",
                self.place.name()
            )
        })?;
        answer.map_err(|error| error.trim_start_matches("error: ").to_owned())
    }

    /// Records that a request has succeeded, which resets the retry timeout.
    pub(crate) fn record_progress(&mut self) {
        (self.retry_timeout, self.refused) = (LATER_RETRY_TIMEOUT, None);
    }

    /// Sleeps before the next retry. Returns `reason` as an error if the cluster has refused for
    /// too long.
    pub(crate) async fn pause(&mut self, reason: String) -> Result<(), String> {
        if self.refused.get_or_insert_with(Instant::now).elapsed() > self.retry_timeout {
            return Err(reason);
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

/// The error text for a reply that does not match its request.
pub(crate) fn unexpected() -> String {
    "the node sent an unexpected reply; run the same release on both sides".to_owned()
}

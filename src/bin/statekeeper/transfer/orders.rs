//! The shell's client for one export or import: sends the requests to a node, and retries while the
//! cluster cannot answer.

use std::time::Duration;

use statekeeper::door::Question;
use statekeeper::transfer::{self, Order, Reply};
use tokio::time::{Instant, sleep, timeout};

use crate::place::Place;

/// The retry timeouts of the first request and of later ones. A transfer that has begun outlasts
/// the loss of a node.
const FIRST_MAX: Duration = Duration::from_secs(5);
const LATER_MAX: Duration = Duration::from_secs(60);
/// The timeout for the node's reply to one request.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

/// Sends transfer requests to one node.
pub(super) struct Orders<'a> {
    place: &'a Place,
    patience: Duration,
    /// Since when the cluster has been refusing requests.
    refused: Option<Instant>,
}

impl<'a> Orders<'a> {
    pub(super) fn new(place: &'a Place) -> Self {
        Self {
            place,
            patience: FIRST_MAX,
            refused: None,
        }
    }

    /// Sends one request. An error is a text for the user.
    pub(super) async fn give(&self, order: &Order) -> Result<Reply, String> {
        let line = format!("{} {}", transfer::ORDER, transfer::word(order));
        let answer = timeout(
            SILENCE_MAX,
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
        let lines = answer.map_err(|error| error.trim_start_matches("error: ").to_owned())?;
        transfer::of_word(lines.first().map_or("", String::as_str))
    }

    /// Records that a request has succeeded, which resets the retry timeout.
    pub(super) fn went_on(&mut self) {
        (self.patience, self.refused) = (LATER_MAX, None);
    }

    /// Sleeps before the next retry. Returns `reason` as an error if the cluster has refused for
    /// too long.
    pub(super) async fn pause(&mut self, reason: String) -> Result<(), String> {
        if self.refused.get_or_insert_with(Instant::now).elapsed() > self.patience {
            return Err(reason);
        }
        sleep(PAUSE).await;
        Ok(())
    }
}

/// The error text for a reply that does not match its request.
pub(super) fn unexpected() -> String {
    "the node sent an unexpected reply; run the same release on both sides".to_owned()
}

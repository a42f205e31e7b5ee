//! The custom metrics of the application that mounts the HTTP API. If its functions fail, panic or
//! hang, the node's own metrics and alarms stay visible.

use std::sync::Arc;
use std::time::Duration;

use crate::BoxError;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The timeout for all functions together: half of Prometheus's scrape timeout.
const TIME_MAX: Duration = Duration::from_secs(5);

/// A function that returns metrics as text.
pub(super) type Source = Box<dyn Fn() -> Result<String, BoxError> + Send + Sync>;

/// The application's metrics.
#[derive(Default)]
pub(super) struct OwnText {
    pub(super) text: String,
    /// Whether they are in the text format of Prometheus. Parsers of OpenMetrics would refuse their
    /// counters, or misread their timestamps.
    pub(super) is_prometheus: bool,
}

/// The application's functions. They run for one request at a time, so hung functions block only
/// one thread.
pub(super) struct OwnMetrics(Option<Arc<Mutex<Vec<Source>>>>);

impl OwnMetrics {
    pub(super) fn new(sources: Vec<Source>) -> Self {
        Self((!sources.is_empty()).then(|| Arc::new(Mutex::new(sources))))
    }

    /// The output of all functions, or why there is none.
    pub(super) async fn text(&self) -> Result<OwnText, String> {
        let Some(sources) = self.0.clone() else {
            return Ok(OwnText::default());
        };
        let written = timeout(TIME_MAX, async {
            let sources = sources.lock_owned().await;
            spawn_blocking(move || write(&sources).map_err(|error| error.to_string())).await
        });
        match written.await {
            Ok(Ok(text)) => text,
            Ok(Err(_)) => Err("a function has panicked".to_owned()),
            Err(_) => Err(format!("no answer within {TIME_MAX:?}")),
        }
    }
}

fn write(sources: &[Source]) -> Result<OwnText, BoxError> {
    let (mut text, mut is_open_metrics) = (String::new(), false);
    for source in sources {
        for line in source()?.lines() {
            is_open_metrics |= is_only_open_metrics(line);
            if is_kept(line) {
                text.extend([line, "\n"]);
            }
        }
    }
    let is_prometheus = !is_open_metrics && !text.is_empty();
    Ok(OwnText {
        text,
        is_prometheus,
    })
}

/// Whether a line has syntax that the older format lacks.
fn is_only_open_metrics(line: &str) -> bool {
    match Vec::from_iter(line.split_whitespace().take(4))[..] {
        ["#", "EOF" | "UNIT", ..] => true,
        ["#", "TYPE", _, kind] => ["info", "stateset", "gaugehistogram", "unknown"].contains(&kind),
        // An exemplar.
        _ => line.contains(" # {"),
    }
}

/// Whether to keep a line. Prometheus rejects the whole response if it has an early `# EOF`, or
/// syntax that only the older format allows.
fn is_kept(line: &str) -> bool {
    match Vec::from_iter(line.split_whitespace().take(4))[..] {
        [] | ["#", "TYPE", _, "untyped"] => false,
        ["#", "TYPE" | "HELP" | "UNIT", ..] => true,
        [first, ..] => !first.starts_with('#'),
    }
}

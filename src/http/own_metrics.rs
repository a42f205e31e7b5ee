//! The custom metrics of the application that mounts the HTTP API. If its functions fail, panic,
//! hang or return another format than OpenMetrics, the node's own metrics and alarms stay visible.

use std::sync::Arc;
use std::time::Duration;

use crate::BoxError;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The timeout for all functions together: half of Prometheus's scrape timeout.
const TIME_MAX: Duration = Duration::from_secs(5);

/// A function that returns metrics in the text format of OpenMetrics.
pub(super) type Source = Box<dyn Fn() -> Result<String, BoxError> + Send + Sync>;

/// The application's functions. They run for one request at a time, so hung functions block only
/// one thread.
pub(super) struct OwnMetrics(Option<Arc<Mutex<Vec<Source>>>>);

impl OwnMetrics {
    pub(super) fn new(sources: Vec<Source>) -> Self {
        Self((!sources.is_empty()).then(|| Arc::new(Mutex::new(sources))))
    }

    /// The output of all functions without the final `# EOF`, or why there is none.
    pub(super) async fn text(&self) -> Result<String, String> {
        let Some(sources) = self.0.clone() else {
            return Ok(String::new());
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

fn write(sources: &[Source]) -> Result<String, BoxError> {
    let mut all = String::new();
    for source in sources {
        let text = source()?;
        let mut lines = text.lines();
        if lines.next_back() != Some("# EOF") {
            return Err("the text does not end with `# EOF`; return OpenMetrics".into());
        }
        for (line, number) in lines.zip(1..) {
            if breaks_scrape(line) {
                return Err(format!("line {number} is not OpenMetrics; remove it").into());
            }
            all.extend([line, "\n"]);
        }
    }
    Ok(all)
}

/// Whether Prometheus would reject the whole response for this line: an early `# EOF`, or a line
/// that only its older text format allows.
fn breaks_scrape(line: &str) -> bool {
    match line.split_whitespace().take(4).collect::<Vec<_>>()[..] {
        [] | ["#", "TYPE", _, "untyped"] => true,
        ["#", "TYPE" | "HELP" | "UNIT", ..] => false,
        [first, ..] => first.starts_with('#'),
    }
}

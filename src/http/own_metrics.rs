//! The custom metrics of the application that mounts the HTTP API. If its functions fail, panic or
//! hang, the node's own metrics and alarms stay visible.

use std::sync::Arc;
use std::time::Duration;

use crate::BoxError;
use crate::util::blocking::spawn_blocking;
use tokio::sync::Mutex;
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

/// Joins the texts, and changes no line. The standard of OpenMetrics ends each text with `# EOF`.
fn write(sources: &[Source]) -> Result<OwnText, BoxError> {
    let mut all = OwnText::default();
    for source in sources {
        let text = source()?;
        let open_metrics = text.trim_end().strip_suffix("# EOF");
        let lines = open_metrics.unwrap_or(&text).trim_end();
        if lines.is_empty() {
            continue;
        }
        if !all.text.is_empty() && all.is_prometheus != open_metrics.is_none() {
            return Err("some texts end with `# EOF`, and others do not; use one format".into());
        }
        all.is_prometheus = open_metrics.is_none();
        all.text.extend([lines, "\n"]);
    }
    Ok(all)
}

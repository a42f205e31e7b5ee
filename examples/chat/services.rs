//! The small services behind the rooms. Each is its own actor type, so that it can run on its own
//! node. Rooms cast to them, and do not wait.

use std::collections::{BTreeMap, VecDeque};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context};

/// Prints what happens, on the node that it runs on.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Log(u64);

#[statekeeper::actor(name = "chat.log")]
impl Log {
    pub(crate) fn print(&mut self, event: String) {
        self.0 += 1;
        eprintln!("{} {}", self.0, event.escape_debug());
    }
}

/// Counts who talks when.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Analytics(Hours);

/// For each name, the lines in each hour of the day (UTC).
pub(crate) type Hours = BTreeMap<String, BTreeMap<u64, u64>>;

/// How many names are counted.
const NAMES_MAX: usize = 10_000;

#[statekeeper::actor(name = "chat.analytics")]
impl Analytics {
    pub(crate) fn said(&mut self, cx: &Context<Self>, name: String) -> Result<(), BoxError> {
        if self.0.len() < NAMES_MAX || self.0.contains_key(&name) {
            let hour = cx.now().duration_since(UNIX_EPOCH)?.as_secs() / 3_600 % 24;
            *self.0.entry(name).or_default().entry(hour).or_default() += 1;
        }
        Ok(())
    }

    pub(crate) fn hours(&self) -> &Hours {
        &self.0
    }
}

/// This many lines from one name within this many seconds are an anomaly.
const MANY: usize = 10;
const SECONDS: u64 = 5;
/// The limits on the anomalies and the recent lines that are kept.
const REPORTS_MAX: usize = 100;
const RECENT_MAX: usize = 1_000;

/// Reports users who post unusually often.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reporting {
    /// The latest lines, by time and name.
    recent: VecDeque<(u64, String)>,
    anomalies: VecDeque<String>,
}

#[statekeeper::actor(name = "chat.reporting")]
impl Reporting {
    pub(crate) fn said(&mut self, cx: &Context<Self>, name: String) -> Result<(), BoxError> {
        let now = cx.now().duration_since(UNIX_EPOCH)?.as_secs();
        self.recent.retain(|(at, _)| at + SECONDS > now);
        keep(&mut self.recent, (now, name.clone()), RECENT_MAX);
        if self.recent.iter().filter(|it| it.1 == name).count() == MANY {
            let anomaly = format!("{name} said {MANY} lines in {SECONDS} seconds");
            keep(&mut self.anomalies, anomaly, REPORTS_MAX);
        }
        Ok(())
    }

    pub(crate) fn anomalies(&self) -> &VecDeque<String> {
        &self.anomalies
    }
}

/// Appends an item, and drops the oldest if there are too many.
fn keep<T>(all: &mut VecDeque<T>, last: T, most: usize) {
    if all.len() == most {
        all.pop_front();
    }
    all.push_back(last);
}

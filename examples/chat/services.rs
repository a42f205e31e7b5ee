//! The small services behind the rooms. Each is its own actor type, so that it can run on its own
//! node. Rooms cast to them, and do not wait.

use std::collections::{BTreeMap, VecDeque};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

/// Prints what happens, on the node that it runs on.
pub(crate) struct Log;

impl GenServer for Log {
    const NAME: &'static str = "chat.log";
    type State = u64;
    type Call = String;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        event: String,
        count: &mut u64,
    ) -> Result<Answer, BoxError> {
        *count += 1;
        eprintln!("{count} {}", event.escape_debug());
        Ok(Answer::NONE)
    }
}

/// The calls of a statistics service: record who posted a line, or return the statistics.
#[derive(Serialize, Deserialize)]
pub(crate) enum Talk<T> {
    Said(String),
    Show(ReplyTo<T>),
}

/// Counts who talks when: for each name, the lines in each hour of the day (UTC).
pub(crate) struct Analytics;

/// For each name, the lines in each hour.
pub(crate) type Hours = BTreeMap<String, BTreeMap<u64, u64>>;

/// How many names are counted.
const NAMES_MAX: usize = 10_000;

impl GenServer for Analytics {
    const NAME: &'static str = "chat.analytics";
    type State = Hours;
    type Call = Talk<Hours>;

    async fn init(&self, _: &Context<Self>) -> Result<Hours, BoxError> {
        Ok(Hours::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Talk<Hours>,
        hours: &mut Hours,
    ) -> Result<Answer, BoxError> {
        match call {
            Talk::Said(name) => {
                if hours.len() < NAMES_MAX || hours.contains_key(&name) {
                    let hour = cx.now().duration_since(UNIX_EPOCH)?.as_secs() / 3_600 % 24;
                    *hours.entry(name).or_default().entry(hour).or_default() += 1;
                }
                Ok(Answer::NONE)
            }
            Talk::Show(to) => Ok(to.reply(hours)?.unchanged()),
        }
    }
}

/// This many lines from one name within this many seconds are an anomaly.
const MANY: usize = 10;
const SECONDS: u64 = 5;
/// The limits on the anomalies and the recent lines that are kept.
const REPORTS_MAX: usize = 100;
const RECENT_MAX: usize = 1_000;

/// Reports users who post unusually often.
pub(crate) struct Reporting;

/// The latest lines, by time and name, and the anomalies.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct Reports {
    recent: VecDeque<(u64, String)>,
    anomalies: VecDeque<String>,
}

impl GenServer for Reporting {
    const NAME: &'static str = "chat.reporting";
    type State = Reports;
    type Call = Talk<VecDeque<String>>;

    async fn init(&self, _: &Context<Self>) -> Result<Reports, BoxError> {
        Ok(Reports::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Talk<VecDeque<String>>,
        reports: &mut Reports,
    ) -> Result<Answer, BoxError> {
        match call {
            Talk::Said(name) => {
                let now = cx.now().duration_since(UNIX_EPOCH)?.as_secs();
                reports.recent.retain(|(at, _)| at + SECONDS > now);
                keep(&mut reports.recent, (now, name.clone()), RECENT_MAX);
                let lines = reports.recent.iter().filter(|(_, other)| *other == name);
                if lines.count() == MANY {
                    let anomaly = format!("{name} said {MANY} lines in {SECONDS} seconds");
                    keep(&mut reports.anomalies, anomaly, REPORTS_MAX);
                }
                Ok(Answer::NONE)
            }
            Talk::Show(to) => Ok(to.reply(&reports.anomalies)?.unchanged()),
        }
    }
}

/// Appends an item, and drops the oldest if there are too many.
fn keep<T>(all: &mut VecDeque<T>, last: T, most: usize) {
    if all.len() == most {
        all.pop_front();
    }
    all.push_back(last);
}

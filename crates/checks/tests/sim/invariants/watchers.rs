//! **Watchers** of `statekeeper::protocol`: a node that has asked for the version of an actor is
//! notified of the next change without polling, if the cluster has been quiescent since it asked.

use std::collections::BTreeMap;

use super::Verdict;

/// How much later than a client the watcher may learn of a change. The owner notifies both at once.
const NOTIFIED_WITHIN_MS: u64 = 100;

/// The nodes that have not been notified of a change since they last asked, by process.
#[derive(Debug, Default)]
pub struct Watchers(BTreeMap<u64, Watch>);

#[derive(Debug)]
struct Watch {
    key: usize,
    asked_at: u64,
    /// How many operations the key had according to the answer.
    count: Option<u64>,
    /// When a client first saw more operations.
    changed_at: Option<u64>,
}

impl Watchers {
    pub fn asks(&mut self, process: u64, key: usize, now: u64) {
        self.0.insert(
            process,
            Watch {
                key,
                asked_at: now,
                count: None,
                changed_at: None,
            },
        );
    }

    /// The watcher of a process gets its answer.
    pub fn sees(&mut self, process: u64, count: u64) {
        if let Some(watch) = self.0.get_mut(&process) {
            watch.count = Some(count);
        }
    }

    /// A client sees that a key has this many operations.
    pub fn client_sees(&mut self, key: usize, count: u64, now: u64) {
        for watch in self.0.values_mut() {
            if watch.key == key && watch.count.is_some_and(|seen| seen < count) {
                watch.changed_at.get_or_insert(now);
            }
        }
    }

    /// A process is notified of a change. Returns when it asked, unless it was already notified.
    pub fn notified(&mut self, process: u64) -> Option<u64> {
        self.0.remove(&process).map(|watch| watch.asked_at)
    }

    /// The cluster has been quiescent `since` that time.
    pub fn is_quiescent(&self, since: u64, now: u64) -> Verdict {
        for (
            process,
            Watch {
                key,
                asked_at,
                changed_at,
                ..
            },
        ) in &self.0
        {
            if let Some(at) =
                changed_at.filter(|at| *asked_at > since && now > at + NOTIFIED_WITHIN_MS)
            {
                return Err(format!(
                    "watchers: process {process} asked for key {key} at {asked_at}, and is not notified of the change at {at}"
                ));
            }
        }
        Ok(())
    }
}

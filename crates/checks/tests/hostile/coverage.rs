//! Counts the rules that the shards use. A hostile message tests little of a rule that is idle.

use std::collections::BTreeMap;

use statekeeper_protocol::engine::Msg;
use statekeeper_protocol::shard::FrameLinks;
use statekeeper_protocol::types::NodeId;

/// The traffic that the shards must send in [`CASE_SEEDS`] runs.
const CASES: [&str; 8] = [
    "cached replies",
    "open ids",
    "offers",
    "wanted copies",
    "syncs",
    "synced versions",
    "delegated durable replies",
    "frames behind one in flight",
];
const CASE_SEEDS: u64 = 50;

/// How often each case has occurred.
#[derive(Default)]
pub(crate) struct Coverage {
    counts: BTreeMap<&'static str, u64>,
    runs: u64,
}

impl Coverage {
    /// Counts a message that a shard has sent.
    pub(crate) fn sent(&mut self, msg: &Msg) {
        self.count(match msg {
            Msg::CachedReply { .. } => "cached replies",
            Msg::OpenIds(_) => "open ids",
            Msg::Offer { .. } => "offers",
            Msg::Want { .. } => "wanted copies",
            Msg::Sync(_) => "syncs",
            Msg::Synced(_) => "synced versions",
            Msg::Delegate(reply) if reply.is_durable => "delegated durable replies",
            _ => return,
        });
    }

    pub(crate) fn add_run(&mut self, run: &Self) {
        self.runs += 1;
        for (case, count) in &run.counts {
            *self.counts.entry(case).or_default() += count;
        }
    }

    pub(crate) fn assert_complete(&self) {
        println!("{} seeds: {:#?}", self.runs, self.counts);
        let missing = Vec::from_iter(CASES.iter().filter(|case| !self.counts.contains_key(*case)));
        assert!(
            missing.is_empty() || self.runs < CASE_SEEDS,
            "no run had {missing:?}"
        );
    }

    fn count(&mut self, case: &'static str) {
        *self.counts.entry(case).or_default() += 1;
    }
}

/// These links take every frame. A shard asks them only if it has a frame that fits its window.
impl FrameLinks for Coverage {
    fn may_ask(&mut self, _: &NodeId, is_in_flight: bool) -> bool {
        if is_in_flight {
            self.count("frames behind one in flight");
        }
        true
    }
}

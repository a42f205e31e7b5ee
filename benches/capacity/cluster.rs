//! Drives three nodes with a memory budget: fills them, reads them back, and samples their memory
//! from outside.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::{Res, json, now_us};
use statekeeper_harness::memory;

use super::node::{Progress, Reads, Settings};

/// The clients of each node have their own range of keys, of this length.
pub(crate) const KEYS_PER_NODE: usize = 1_000_000_000;

const SAMPLE_EVERY: Duration = Duration::from_millis(3);
const POLL: Duration = Duration::from_millis(100);
/// The cluster refuses steadily if it has refused throughout this time, and has grown by a
/// thousandth at most.
const STEADY: Duration = Duration::from_secs(3);
/// The timeout for filling, and for reading.
const PHASE_MAX: Duration = Duration::from_secs(180);
/// How many keys a node reads in one batch.
const READ_BATCH: usize = 8_192;
/// How many of the refused writes are checked.
const REFUSED_SAMPLE: usize = 300;

/// The peak memory of any node, in bytes.
#[derive(Default)]
pub(crate) struct Peak {
    /// The highest sample of `RssAnon`, which is what the kernel cannot reclaim in a container
    /// without swap.
    pub(crate) anonymous: AtomicU64,
    /// `VmHWM`, which misses no peak, but includes the mapped executable.
    pub(crate) resident: AtomicU64,
}

/// The outcome of filling.
#[derive(Default)]
pub(crate) struct Filled {
    /// The keys that were tried. All were acknowledged, except those that were refused or failed.
    tried: Vec<Range<usize>>,
    pub(crate) refused: BTreeSet<usize>,
    pub(crate) failed: BTreeSet<usize>,
    /// The last report of each node.
    pub(crate) reports: Vec<Progress>,
    /// Why filling was aborted.
    pub(crate) aborted: Option<&'static str>,
}

impl Filled {
    pub(crate) fn acknowledged(&self) -> u64 {
        self.reports.iter().map(|it| it.acknowledged).sum()
    }

    /// By how many seconds the first alarm came before the first refusal.
    pub(crate) fn alarm_lead_s(&self) -> Option<f64> {
        let first = |time: fn(&Progress) -> Option<u64>| self.reports.iter().filter_map(time).min();
        let alarm = first(|it| it.first_alarm_us)?;
        let refusal = first(|it| it.first_refusal_us)?;
        Some((refusal as f64 - alarm as f64) / 1e6)
    }

    fn absorb(&mut self, reports: Vec<Progress>) {
        self.refused
            .extend(reports.iter().flat_map(|it| &it.refused));
        self.failed.extend(reports.iter().flat_map(|it| &it.failed));
        self.reports = reports;
    }
}

pub(crate) struct Cluster {
    pub(crate) fleet: Fleet,
    pub(crate) peak: Arc<Peak>,
    settings: Settings,
}

impl Cluster {
    pub(crate) fn start(settings: Settings) -> Res<Self> {
        let mut cluster = Self {
            fleet: Fleet::start(Role::new("capacity", json(&settings)?), 0)?,
            peak: Arc::default(),
            settings,
        };
        (0..NODES).try_for_each(|_| cluster.add())?;
        cluster.fleet.settle()?;
        Ok(cluster)
    }

    /// Adds a node with a new name.
    pub(crate) fn add(&mut self) -> Res<()> {
        self.fleet.add()?;
        let node = self.fleet.nodes.last().ok_or("no node")?;
        let (pid, peak) = (node.process.child.0.id(), self.peak.clone());
        // The thread ends when the node's process does.
        thread::spawn(move || -> Res<()> {
            loop {
                peak.anonymous
                    .fetch_max(memory::bytes(pid, "RssAnon")?, Relaxed);
                peak.resident
                    .fetch_max(memory::bytes(pid, "VmHWM")?, Relaxed);
                sleep(SAMPLE_EVERY);
            }
        });
        self.fleet.join()
    }

    /// Creates states through all nodes, until each has tried `per_node` of them or the cluster
    /// refuses steadily.
    pub(crate) fn fill(&mut self, per_node: usize) -> Res<Filled> {
        let first = |node: usize| node * KEYS_PER_NODE;
        let order = |node| format!("fill {} {}", first(node), first(node) + per_node);
        self.fleet.order_all(order, "filling")?;
        let (mut filled, begun) = (Filled::default(), Instant::now());
        let mut history = VecDeque::new();
        while filled.aborted.is_none() {
            sleep(POLL);
            filled.absorb(self.fleet.gather(|_| "progress".to_owned())?);
            let (held, refused) = (filled.acknowledged(), filled.refused.len());
            history.push_back((held, refused));
            let mut is_steady = false;
            if history.len() as u128 > STEADY.as_millis() / POLL.as_millis() {
                let (held_before, refused_before) = history.pop_front().ok_or("no history")?;
                is_steady =
                    (1..refused).contains(&refused_before) && held - held_before <= held / 1_000;
            }
            if is_steady || filled.reports.iter().all(|it| it.next == it.end) {
                break;
            } else if self.peak.anonymous.load(Relaxed) > 2 * self.settings.limit_bytes {
                filled.aborted = Some("a node took twice its limit");
            } else if begun.elapsed() > PHASE_MAX {
                filled.aborted = Some("the time ran out");
            }
        }
        filled.absorb(self.fleet.gather(|_| "stop".to_owned())?);
        let reports = filled.reports.iter().enumerate();
        filled.tried = reports.map(|(node, it)| first(node)..it.next).collect();
        Ok(filled)
    }

    /// Reads each acknowledged state once, through all nodes at the same time.
    pub(crate) fn read(&mut self, filled: &Filled) -> Res<Reads> {
        let until_us = now_us() + u64::try_from(PHASE_MAX.as_micros())?;
        let (nodes, skipped) = (self.fleet.nodes.len(), &filled.refused | &filled.failed);
        let mut sum = Reads::default();
        for tried in &filled.tried {
            for start in tried.clone().step_by(nodes * READ_BATCH) {
                let count = (tried.end - start).min(nodes * READ_BATCH);
                let order = |node: usize| {
                    let [from, to] = [node, node + 1].map(|it| start + count * it / nodes);
                    let skip = serde_json::json!(Vec::from_iter(skipped.range(from..to)));
                    format!("read {from} {to} {until_us} {skip}")
                };
                for reads in self.fleet.gather::<Reads>(order)? {
                    sum.right += reads.right;
                    sum.retries += reads.retries;
                    sum.reason = sum.reason.or(reads.reason);
                }
            }
        }
        Ok(sum)
    }

    /// How many of the first refused writes have left their state behind.
    pub(crate) fn refused_but_present(&mut self, filled: &Filled) -> Res<usize> {
        let share = REFUSED_SAMPLE / NODES;
        let of = |keys: &Range<usize>| filled.refused.range(keys.clone()).take(share);
        let keys = serde_json::json!(Vec::from_iter(filled.tried.iter().flat_map(of)));
        Ok(self.fleet[0].ask(&format!("present {keys}"))?.parse()?)
    }
}

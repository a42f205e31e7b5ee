//! The invariants of the simulation, one per file, and the checker that feeds them.
//!
//! An invariant is fed with events (a view is installed, an owner answers, a client is answered, a
//! key is read after healing) and reports violations. The checker passes the events on, and
//! collects the violations.

mod apart;
mod casts;
mod deleted;
mod effects;
mod exactly_once;
mod exports;
pub mod hints;
mod hung_disks;
mod later_replies;
mod lease;
mod no_loss;
mod on_disk;
mod one_acker;
mod one_cluster;
mod one_owner;
mod one_view;
mod outcomes;
mod poison;
mod positions;
mod possible_loss;
mod reads_linearizable;
mod repaired;
mod stored_work;
pub mod timers;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::types::{ClusterId, Epoch, Key, NodeId};
use statekeeper_protocol::view::View;

use super::calls::{Call, Counted, OpId, StateReport, key};

pub use apart::Copies;
pub use effects::{CallEnd, Fact, FactId, Lane};
pub use hung_disks::HungDisks;
pub use on_disk::Seen;
use one_view::OneView;
pub use positions::EventData;
pub use possible_loss::PossibleLoss;
pub use repaired::Repaired;

/// The result of checking an event against an invariant.
pub type Verdict = Result<(), String>;

/// How an operation ended for its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Open,
    /// The operation was answered, with the count after it.
    Acked(u64),
    /// A retry learned that the operation was executed, and that its reply is evicted.
    Executed,
    /// The handler failed, and its actor has stored that outcome for all other attempts.
    Failed,
    /// Every attempt was refused as not executed.
    Refused,
    /// The client stopped waiting. The operation may have been executed.
    Unknown,
}

/// An operation as its client sees it.
#[derive(Clone, Debug)]
pub struct Op {
    pub key: usize,
    pub is_read: bool,
    /// The highest count of the key that any client had seen when the operation was first sent.
    pub floor: u64,
    pub end: End,
}

/// All operations.
pub type Ops = BTreeMap<OpId, Op>;

/// The invariant checker.
#[derive(Debug, Default)]
pub struct Invariants {
    /// The id of the current cluster, which identifies its line of views.
    pub line: Option<ClusterId>,
    pub ops: Ops,
    pub losses: PossibleLoss,
    one_view: OneView,
    one_owner: one_owner::OneOwner,
    one_acker: one_acker::OneAcker,
    lease: lease::Lease,
    reads: reads_linearizable::ReadsLinearizable,
    exports: exports::Exports,
    pub deleted: deleted::Deleted,
    pub on_disk: on_disk::OnDisk,
    /// The epochs of the views that have recovered from disks.
    restored: BTreeSet<Epoch>,
    pub casts: casts::Casts,
    pub watchers: watchers::Watchers,
    pub effects: effects::Effects,
    pub stored_work: stored_work::StoredWork,
    pub later_replies: later_replies::LaterReplies,
    pub poison: poison::Poison,
    pub outcomes: outcomes::Outcomes,
    pub positions: positions::Positions,
    pub hung_disks: HungDisks,
    /// The violations found so far.
    pub violations: Vec<String>,
    /// Findings that are violations unless the run loses state, which is known at its end.
    pub violations_unless_lost: Vec<String>,
}

impl Invariants {
    pub fn new(backups: usize, on_possible_loss: OnPossibleLoss) -> Self {
        Self {
            losses: PossibleLoss::new(backups, on_possible_loss),
            ..Self::default()
        }
    }

    pub fn violate(&mut self, what: impl Into<String>) {
        self.violations.push(what.into());
    }

    pub fn unless_lost(&mut self, what: String) {
        self.violations_unless_lost.push(what);
    }

    pub fn judge(&mut self, verdict: Verdict) {
        self.violations.extend(verdict.err());
    }

    /// A node bootstraps that cluster anew, since none of its members is left.
    pub fn bootstrapped(&mut self, line: ClusterId) {
        self.one_view.bootstrapped(line);
    }

    /// The latest view of that cluster that any node has installed.
    pub fn latest(&self, line: ClusterId) -> Option<&View> {
        self.one_view.latest(line)
    }

    /// A client sends an operation for the first time.
    pub fn begin(&mut self, id: OpId, key: usize, is_read: bool) {
        let op = Op {
            key,
            is_read,
            floor: self.reads.seen(key),
            end: End::Open,
        };
        self.ops.insert(id, op);
    }

    /// A client is answered.
    pub fn answered(&mut self, id: OpId, counted: &Counted) {
        let Some(op) = self.ops.get_mut(&id) else {
            return;
        };
        op.end = End::Acked(counted.count);
        let op = op.clone();
        let verdict = self.reads.answered(id, &op, counted);
        if !self.losses.may_show() {
            self.judge(verdict);
        }
    }

    /// A client learns that its operation failed. It sees as much as a read does.
    pub fn failed(&mut self, counted: &Counted) {
        let Some(op) = self.ops.get_mut(&counted.op) else {
            return;
        };
        op.end = End::Failed;
        let op = Op {
            is_read: true,
            ..op.clone()
        };
        let verdict = self.reads.answered(counted.op, &op, counted);
        if !self.losses.may_show() {
            self.judge(verdict);
        }
    }

    /// An export of these keys begins.
    pub fn export_begins(&mut self, token: u64, keys: impl Iterator<Item = usize>) {
        self.exports
            .begins(token, keys.map(|key| (key, self.reads.seen(key))).collect());
    }

    /// An export ends. `counts` returns how many operations each exported backup of a key has.
    pub fn export_ends(&mut self, token: u64, counts: impl Fn(usize) -> Vec<u64>) {
        let verdict = self.exports.ends(token, counts);
        if !self.losses.may_show() {
            self.judge(verdict);
        }
    }

    /// A node acknowledges a write, as the owner of that key.
    pub fn owner_acks(
        &mut self,
        view: &View,
        node: &NodeId,
        counted: &Counted,
        copies: Option<&Copies>,
    ) {
        let verdict = self.one_acker.acks(view, &key(counted.key), node);
        self.judge(verdict);
        let verdict = apart::acks(node, counted, copies);
        self.judge(verdict);
    }

    /// A node lets one of its actors report its state to another actor.
    pub fn report_sent(
        &mut self,
        node: &NodeId,
        report: StateReport,
        is_leased: bool,
        copies: Option<&Copies>,
    ) {
        self.judge(casts::leaves(node, report, is_leased, copies));
    }

    /// A timer's call has appended itself to this log.
    pub fn timer_fires(&mut self, due_ms: u64, now_ms: u64, log: &[OpId]) {
        self.judge(timers::fires(due_ms, now_ms, log));
    }

    /// The cluster has been quiescent `since` that time.
    pub fn is_quiescent(&mut self, since: u64, now: u64) {
        self.judge(self.watchers.is_quiescent(since, now));
    }

    /// A node of that view has a lease, or answers as if it had one.
    pub fn is_leased(&mut self, view: &View, node: &NodeId) {
        let verdict = self
            .lease
            .may_answer(node, self.one_view.latest(view.cluster));
        self.judge(verdict);
    }

    /// A node owns a key.
    pub fn owns(&mut self, view: &View, key: &Key, node: &NodeId) {
        let verdict = self.one_owner.owns(view, key, node);
        self.judge(verdict);
    }

    /// A node passivates the actor of a key.
    pub fn passivates(&mut self, view: &View, key: &Key, node: &NodeId) {
        self.one_owner.passivates(view, key, node);
        self.one_acker.passivates(view, key, node);
    }

    /// A node installs a view. `leased` are the nodes that have a lease at that time.
    pub fn installed<'a>(
        &mut self,
        node: &NodeId,
        view: &View,
        leased: impl Iterator<Item = (ClusterId, Epoch, &'a NodeId)>,
    ) {
        if view
            .restored()
            .is_some_and(|it| self.restored.insert(it.epoch))
        {
            self.on_disk.restores(view.epoch);
            self.one_view.bootstrapped(view.cluster);
        }
        let verdict = self.one_view.installed(node, view);
        self.judge(verdict);
        let leased: Vec<_> = leased.collect();
        let verdict = one_cluster::installed(node, view, &leased);
        self.judge(verdict);
        let verdict = self.lease.installed(view, leased.into_iter());
        self.judge(verdict);
        let is_latest = self.one_view.latest(view.cluster) == Some(view);
        let of_line = is_latest && self.line == Some(view.cluster);
        self.losses.installed(node, view, of_line);
    }

    /// A node reports a possible loss.
    pub fn reports_loss(&mut self, node: &NodeId, view: &View, gone: &[NodeId]) {
        let verdict = self.losses.reported(node, view, gone);
        self.judge(verdict);
    }

    /// The only client of a mortal key, which is deleted from time to time, is answered.
    pub fn mortal_answered(&mut self, call: &Call, counted: &Counted) {
        if let Some(op) = self.ops.get_mut(&call.op) {
            op.end = End::Acked(counted.count);
        }
        if call.deletes {
            self.deleted.delete(call.key, call.op);
        } else if call.is_read {
            self.log_of_mortal(call.key, &counted.log);
        }
    }

    /// Checks the log of a mortal key.
    pub fn log_of_mortal(&mut self, key: usize, log: &[OpId]) {
        let verdict = self.deleted.of_log(key, &self.ops, log);
        if !self.losses.may_show() {
            self.judge(verdict);
        }
    }

    /// After healing: checks the log of a key, as a read at any node sees it.
    pub fn final_log(&mut self, key: usize, log: &[OpId]) {
        let of_key = |(_, op): &(&OpId, &Op)| op.key == key && !op.is_read;
        let ops: Vec<(OpId, End)> = self
            .ops
            .iter()
            .filter(of_key)
            .map(|(id, op)| (*id, op.end))
            .collect();
        let verdict = exactly_once::of_log(key, &ops, log);
        self.judge(verdict);
        let missing = no_loss::missing(&ops, log);
        let verdict = self.losses.lost(key, &missing);
        self.judge(verdict);
        if !self.losses.allowed {
            let verdict = no_loss::of_log(key, &ops, log);
            self.judge(verdict);
            self.judge(self.casts.of_log(key, log));
        }
    }
}

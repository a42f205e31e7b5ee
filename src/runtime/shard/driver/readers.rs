//! Moves the actors whose state this node cannot read to a member that can, and reports those that
//! no member can read. The rule is in `protocol/src/engine/epoch/readers.rs`.

use std::sync::Arc;

use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::protocol::types::{ActorKind, Key};
use crate::protocol::view::View;
use crate::util::sync::lock;

use super::Driver;
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::unhosted::NO_HOST;
use crate::runtime::shard::sizes::Sizes;

/// How many misplaced actors a tick tries to move.
const MISPLACED_PER_TICK: usize = 256;

/// By how many milliseconds the report of a record outlasts two scans.
const REPORT_MARGIN_MS: u64 = 2_000;

impl Driver {
    /// Remembers an active actor whose state this node cannot read.
    pub(super) fn add_misplaced(&mut self, key: &Key) {
        self.misplaced.extend(self.instance_of(key));
    }

    /// Continues the scan of the records, and moves the next misplaced actors.
    pub(super) fn tick_readers(&mut self, now_ms: u64) {
        let unreadable = self.sizes.scan_next(
            self.shard.engine(),
            &self.shared,
            &mut lock(&self.handle.top),
        );
        for (key, version) in unreadable {
            let engine = self.shard.engine();
            if !has_reader(engine.view(), key.kind(), version) && engine.is_home(&key) {
                self.report(&key, version, now_ms);
            }
            // An import may have replaced the state since the actor started.
            if let Some(instance) = self.instance_of(&key) {
                self.move_to_reader(&instance);
            }
        }
        for _ in 0..self.misplaced.len().min(MISPLACED_PER_TICK) {
            if let Some(instance) = self.misplaced.pop_front().filter(|it| !it.has_ended()) {
                self.move_to_reader(&instance);
                self.misplaced.push_back(instance);
            }
        }
    }

    pub(super) fn instance_of(&self, key: &Key) -> Option<Arc<Instance>> {
        let actor = self.handle.residents.get(key.borrowed())?;
        Some(Arc::clone(actor.instance()))
    }

    fn move_to_reader(&mut self, instance: &Arc<Instance>) {
        if let Some(to) = self
            .shard
            .engine()
            .reader_to_move_to(&instance.key)
            .cloned()
        {
            self.shared.this_node.unreadable.forget(&instance.key);
            self.begin_move(Arc::clone(instance), to);
        }
    }

    /// Ends the reports of the states that a member of a new view can read.
    pub(super) fn end_reports(&self, view: &View) {
        self.shared.this_node.unreadable.retain(|key, seen| {
            seen.version
                .is_none_or(|it| !has_reader(view, key.kind(), it))
        });
    }

    fn report(&self, key: &Key, version: u32, now_ms: u64) {
        let engine = self.shard.engine();
        let (kind, error) = match has_reader(engine.view(), key.kind(), 0) {
            true => (
                UnreadableKind::State,
                format!(
                    "a later release wrote it: it has version {version}, which no member reads"
                ),
            ),
            false => (UnreadableKind::Type, NO_HOST.to_owned()),
        };
        let seen = ReadFailure {
            since_ms: now_ms,
            error,
            until_ms: now_ms + 2 * Sizes::period_ms(engine) + REPORT_MARGIN_MS,
            version: Some(version),
            is_damaged: false,
        };
        let item = UnreadableItem::new(kind, key, "");
        self.shared.this_node.unreadable.record(item, seen);
    }
}

fn has_reader(view: &View, kind: ActorKind, version: u32) -> bool {
    view.members.iter().any(|it| it.reads(kind, version))
}

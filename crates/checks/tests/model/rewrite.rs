//! Model-checks the rewrite of a store (X1). A real [`Shard`] tracks the dirty records and the
//! stubs, and the shipped [`Rewrite`], [`Compaction`] and [`ValueGc`] run as in the writer thread.
//!
//! The record of [`KEY`] is overwritten and dropped at any time, also during a checkpoint. A second
//! record shares its value file, which must therefore be cleaned. The files are reduced to the
//! versions of [`KEY`] that they reveal. A patch reveals each version whose delta it has.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::codec;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::{Checkpoint, Compaction, Manifest, Rewrite, ValueGc};
use statekeeper_protocol::engine::{Msg, Offloaded, RecordSink, WindowUpdate};
use statekeeper_protocol::log_patch::LogPatch;
use statekeeper_protocol::shard::{Input, Leased, OpenLinks, Shard};
use statekeeper_protocol::snapshot::{Snapshot, SnapshotContent};
use statekeeper_protocol::stub::{OFFLOAD_BYTES_MIN, Stub};
use statekeeper_protocol::types::{ActorKind, Epoch, Key};
use stateright::{Model, Property};

use crate::data::harness::net::{KEY, MAIN, id};
use crate::search::Size::Large;
use crate::search::{Searchable, check};
use crate::{keeper, loose};

const ERASED: &str = "X1: after a rewrite no file has what had left the memory before it";
const KEPT: &str = "X1: a rewrite deletes no value file that a stub names";
const ENDS: &str = "X1: a rewrite ends although records are dropped all the time";

const EPOCH: Epoch = Epoch(1);
const VERSIONS_MAX: u64 = 4;
const CHECKPOINTS_MAX: u64 = 7;

/// A rewrite under load must end within so many checkpoints.
const CHECKPOINTS_UNDER_LOAD: usize = 12;

#[derive(Clone, Copy, Debug)]
struct Rewrites(Planted);

#[derive(Clone, Hash, Debug)]
struct State {
    shard: Shard,
    log: Log,
    /// The value files, each with its version of [`KEY`].
    files: BTreeMap<u32, Option<u64>>,
    last_file: u32,
    checkpoint: u64,
    released: u64,
    is_checkpointing: bool,
    compaction: Option<Compaction>,
    gc: ValueGc,
    rewrite: Option<Rewrite>,
    /// The versions below this one had left the memory when the rewrite began.
    erased_below: u64,
}

#[derive(Clone, Hash, Debug, Default)]
struct Log {
    /// The latest version so far. A removal reveals the key, and counts as this version.
    latest: u64,
    /// The version of the last entry.
    written: u64,
    /// The number of deltas in the last patch.
    deltas: u64,
    /// The versions in the files from before the compaction in progress.
    old: BTreeSet<u64>,
    new: BTreeSet<u64>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Overwrite,
    Drop,
    Offload,
    Clean,
    /// The other disks have all that was dropped before the latest checkpoint.
    Release,
    BeginRewrite,
    BeginCheckpoint,
    /// A checkpoint begins with a compaction that the rewrite has not asked for.
    BeginCompaction,
    EndCheckpoint {
        knows_uses: bool,
    },
}

impl RecordSink for Log {
    fn put(&mut self, _: ActorKind, name: &str, _: Epoch, ver: u64, _: &[u8]) {
        if name == KEY.name() {
            self.new.insert(ver);
            self.written = ver;
        }
    }

    fn put_window(&mut self, _: ActorKind, _: &str, _: WindowUpdate<'_>) {
        unreachable!("each version has another value");
    }

    fn put_patch(&mut self, _: ActorKind, name: &str, patch: LogPatch<'_>) {
        assert_eq!(name, KEY.name(), "no other record changes");
        let (_, ver) = patch.version;
        self.new.extend(self.written + 1..=ver);
        self.deltas = ver - self.written;
        self.written = ver;
    }

    fn remove(&mut self, _: ActorKind, name: &str) {
        self.new.extend((name == KEY.name()).then_some(self.latest));
    }

    fn is_full(&self) -> bool {
        false
    }
}

impl State {
    fn version_of(&self, key: &Key) -> Option<u64> {
        self.shard.engine().record(key).map(|(_, ver, ..)| ver)
    }

    fn is_done(&self) -> bool {
        self.rewrite.as_ref().is_some_and(Rewrite::is_done)
    }

    fn has_obsolete_bytes(&self) -> bool {
        let in_log = self.log.old.union(&self.log.new);
        let mut versions = in_log.chain(self.files.values().flatten());
        versions.any(|ver| *ver < self.erased_below)
    }

    fn receive(&mut self, msg: Msg) {
        loose::take_in(&mut self.shard, Leased::NO, &id(0), MAIN, EPOCH, msg);
        loose::take_out(&mut self.shard, &mut OpenLinks);
    }

    fn store(&mut self, key: Key, ver: u64, data: Blob) {
        let gen_ = EPOCH;
        self.receive(Msg::Hold {
            key,
            gen_,
            ver,
            data,
        });
    }

    /// Replaces a record by a tombstone, and drops that.
    fn drop_record(&mut self, key: Key, ver: u64) {
        let gen_ = EPOCH;
        self.store(key.clone(), ver, Blob::from(&[0]));
        self.receive(Msg::Erase { key, gen_, ver });
    }

    fn write_value_file(&mut self, records: Vec<(Key, Blob)>) {
        self.last_file += u32::from(!records.is_empty());
        for (key, data) in records {
            let ver = self.version_of(&key).expect("the record was just chosen");
            let revealed = self.files.entry(self.last_file).or_default();
            if key == *KEY {
                *revealed = Some(ver);
            }
            let stub = Stub::new(&snapshot(ver), self.last_file, 0);
            let offloaded = vec![Offloaded { key, data, stub }];
            self.shard.handle(Leased::NO, Input::Offloaded(offloaded));
        }
    }

    fn clean(&mut self) {
        let files = Vec::from_iter(self.rewrite.iter().flat_map(Rewrite::files).copied());
        let stubs = self.shard.choose_to_clean(&files, usize::MAX);
        let records = stubs.into_iter().map(|(key, stub)| (key, stub.to_blob()));
        self.write_value_file(records.collect());
    }

    fn begin_rewrite(&mut self) {
        self.erased_below = self.version_of(&KEY).unwrap_or(self.log.latest + 1);
        let mut obsolete = self.files.clone();
        obsolete.retain(|_, ver| ver.is_some_and(|ver| ver < self.erased_below));
        self.rewrite = Some(Rewrite::new(obsolete.into_keys().collect()));
    }

    fn begin_checkpoint(&mut self, is_urgent: bool) {
        self.checkpoint += 1;
        let is_wanted = self.rewrite.as_ref().is_some_and(Rewrite::wants_compaction);
        if is_urgent || is_wanted && self.compaction.is_none() {
            self.log.old.append(&mut self.log.new);
            self.gc.begin_compaction();
            self.rewrite.iter_mut().for_each(Rewrite::begin_compaction);
            self.compaction = Some(Compaction::begin(self.checkpoint, is_urgent));
        }
        let checkpoint = Checkpoint {
            number: self.checkpoint,
            incarnation: id(1).incarnation,
            released: self.released,
            manifest: Manifest::default(),
        };
        let walk = self.compaction.as_ref().map(Compaction::walk);
        self.shard.begin_checkpoint(&checkpoint, walk);
        self.is_checkpointing = true;
    }

    fn end_checkpoint(&mut self, knows_uses: bool, planted: Planted) {
        let ends = loop {
            if let Some(end) = self.shard.copy_next(&mut self.log) {
                break [end];
            }
        };
        let uses = self.shard.file_uses().filter(|_| knows_uses);
        self.gc
            .on_checkpoint(self.files.keys().copied(), [uses.as_ref()]);
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.on_checkpoint(self.checkpoint, &ends, &self.gc, planted);
        }
        let has_ended = |compaction: &mut Compaction| compaction.ends_with(self.checkpoint, &ends);
        if self.compaction.take_if(has_ended).is_some() {
            let deleted = self.gc.end_compaction(planted);
            self.log.old.clear();
            self.files.retain(|file, _| !deleted.contains(file));
            if let Some(rewrite) = &mut self.rewrite {
                rewrite.end_compaction(&deleted);
            }
        }
        self.is_checkpointing = false;
    }

    /// Whether the rewrite ends, and leaves nothing, while each checkpoint holds a new drop.
    fn ends_under_load(mut self, planted: Planted) -> bool {
        for _ in 0..CHECKPOINTS_UNDER_LOAD {
            self.drop_record(Key::new(KEY.kind(), "busy"), 1);
            self.clean();
            if !self.is_checkpointing {
                self.released = self.checkpoint;
                self.begin_checkpoint(false);
            }
            self.end_checkpoint(true, planted);
            if self.is_done() {
                return !self.has_obsolete_bytes();
            }
        }
        false
    }
}

impl Searchable for Rewrites {}

impl Model for Rewrites {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State {
            shard: keeper::with_disk(OFFLOAD_BYTES_MIN / 8, Planted::NONE),
            log: Log {
                latest: 1,
                ..Log::default()
            },
            files: BTreeMap::new(),
            last_file: 0,
            checkpoint: 0,
            released: 0,
            is_checkpointing: false,
            compaction: None,
            gc: ValueGc::default(),
            rewrite: None,
            erased_below: 0,
        };
        state.store(KEY.clone(), 1, snapshot(1));
        state.store(Key::new(KEY.kind(), "unchanged"), 1, snapshot(1));
        state.begin_checkpoint(false);
        state.end_checkpoint(true, self.0);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.log.latest < VERSIONS_MAX {
            actions.extend([Action::Overwrite, Action::Drop]);
        }
        if state.is_checkpointing {
            actions.extend([true, false].map(|knows_uses| Action::EndCheckpoint { knows_uses }));
        } else if state.checkpoint < CHECKPOINTS_MAX {
            actions.extend([Action::Offload, Action::Release]);
            actions.extend([Action::BeginCheckpoint, Action::BeginCompaction]);
            actions.push(match state.rewrite {
                Some(_) => Action::Clean,
                None => Action::BeginRewrite,
            });
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Overwrite => {
                state.log.latest += 1;
                state.store(KEY.clone(), state.log.latest, snapshot(state.log.latest));
            }
            Action::Drop => {
                state.log.latest += 1;
                state.drop_record(KEY.clone(), state.log.latest);
            }
            Action::Offload => {
                let records = state.shard.choose_to_offload(usize::MAX);
                state.write_value_file(records);
            }
            Action::Clean => state.clean(),
            Action::Release => state.released = state.checkpoint,
            Action::BeginRewrite => state.begin_rewrite(),
            Action::BeginCheckpoint => state.begin_checkpoint(false),
            Action::BeginCompaction => state.begin_checkpoint(true),
            Action::EndCheckpoint { knows_uses } => state.end_checkpoint(knows_uses, self.0),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ERASED, |_, state| {
                !(state.is_done() && state.has_obsolete_bytes())
            }),
            Property::<Self>::always(KEPT, |_, state| {
                let uses = state.shard.file_uses().expect("no store is read");
                uses.keys().all(|file| state.files.contains_key(file))
            }),
            Property::<Self>::always(ENDS, |model, state| {
                state.rewrite.is_none() || state.clone().ends_under_load(model.0)
            }),
            Property::<Self>::sometimes("a patch with several deltas is erased", |_, state| {
                state.is_done() && state.log.deltas > 1 && state.erased_below >= state.log.latest
            }),
            Property::<Self>::sometimes(
                "a dropped record leaves a shared value file",
                |_, state| {
                    let is_cleaned = state.last_file > 1 && !state.files.contains_key(&1);
                    state.is_done() && state.erased_below > state.log.latest && is_cleaned
                },
            ),
        ]
    }
}

/// The snapshot of a version, which is large enough to be offloaded. Versions differ in one byte.
fn snapshot(ver: u64) -> Blob {
    let mut state = vec![0; OFFLOAD_BYTES_MIN];
    state[0] = ver as u8;
    let snapshot = Snapshot {
        content: SnapshotContent::State(state.into()),
        ..Snapshot::default()
    };
    let mut bytes = Vec::new();
    codec::write(&snapshot, &mut bytes).expect("it serializes");
    bytes.into()
}

#[test]
fn a_rewrite_ends_and_leaves_no_obsolete_bytes() {
    check(Rewrites(Planted::NONE), Large);
}

#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;
    use crate::search::assert_violates_after;

    const OPENING: [Action; 2] = [Action::Drop, Action::BeginRewrite];

    #[test]
    fn a_compaction_before_the_release_leaves_the_key_in_its_removal() {
        assert_violates_after(
            Rewrites(Defect::RewriteBeforeRelease.into()),
            &OPENING,
            ERASED,
        );
    }

    #[test]
    fn a_rewrite_that_waits_for_later_drops_never_ends() {
        assert_violates_after(
            Rewrites(Defect::RewriteAwaitsLaterDrops.into()),
            &OPENING,
            ENDS,
        );
    }
}

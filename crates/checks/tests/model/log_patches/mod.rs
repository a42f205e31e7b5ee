//! Model-checks the patches in the log (D3). A real [`Shard`] writes the log, one entry in each
//! step. The shipped [`Compaction`] runs as in the writer thread, and [`LogReplay`] reads the log.
//!
//! The record of [`KEY`] changes, is offloaded, is dropped and returns between any two steps. The
//! log is reduced to its entries. Its tombstone has a stored reply, and is patched too. So a record
//! can be dropped right after its patch, as a surplus copy is, but without a view change.

mod scenarios;

use std::sync::Arc;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::codec;
use statekeeper_protocol::dedup::Ids;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::{Checkpoint, CommitGate, Compaction, Manifest};
use statekeeper_protocol::engine::{
    CheckpointEnd, LogReplay, Msg, Offloaded, RecordSink, WindowUpdate,
};
use statekeeper_protocol::log_patch::LogPatch;
use statekeeper_protocol::shard::{Input, Leased, OpenLinks, Shard};
use statekeeper_protocol::snapshot::{Snapshot, SnapshotContent, is_tombstone};
use statekeeper_protocol::stub::{self, OFFLOAD_BYTES_MIN, Stub};
use statekeeper_protocol::types::{ActorKind, Epoch, Key, RequestId};
use stateright::{Model, Property};

use crate::data::harness::net::{KEY, MAIN, id};
use crate::search::Size::Large;
use crate::search::{Searchable, check_reaching};
use crate::{keeper, loose};

const EXACT: &str = "D3: after a power loss a replay gives the bytes that were in memory";
const RECENT: &str = "D3: a replay gives nothing older than the last complete checkpoint";
const NEVER_OLDER: &str = "D3: a missing base or patch makes its record damaged, never older";
const AUDITED: &str = "the audit of the engine holds";

const SEVERAL_DELTAS: &str = "a patch has several deltas";
const WINDOW_IN_CHAIN: &str = "a chain goes on after a window update";
const BASE_DELETED: &str = "a walk over several checkpoints deletes the base of two patches";
const RELOADED: &str = "a record is patched after its stub";
const RETURNED: &str = "a patched record is removed and returns";
const COMMITTED: &str = "a commit writes a patch";
const RESUMED: &str = "patches resume after a lost write";

const EPOCH: Epoch = Epoch(1);
const VERSIONS_MAX: u64 = 12;
const CHECKPOINTS_MAX: u64 = 12;

/// With these sizes, the third pending delta of a tombstone costs more than the whole record.
const REPLY_BYTES: usize = 256;
const LARGE_BYTES: usize = 128;

/// So many further keys make the slot table rehash.
const FURTHER_KEYS: usize = 8;

#[derive(Clone, Copy, Debug)]
struct LogPatches {
    /// The actions between the first whole entry and the search.
    opening: &'static [Action],
    /// Whether the search makes commits.
    has_commits: bool,
    planted: Planted,
}

#[derive(Clone, Hash, Debug)]
struct State {
    shard: Shard,
    /// The snapshot of each version, from version 1 on.
    snapshots: Vec<Blob>,
    log: Vec<Entry>,
    /// How many entries survive a power loss.
    synced: usize,
    phase: Phase,
    /// Whether the phase belongs to a commit.
    is_commit: bool,
    commit_gate: CommitGate,
    checkpoint: u64,
    released: u64,
    /// The compaction in progress, and its first entry.
    compaction: Option<(Compaction, usize)>,
    lacks_records: bool,
    /// The latest version at the last lost write, or 0.
    lost: u64,
    /// The version that the next checkpoint must make durable.
    due: Progress,
    /// The last version that was dropped. Once that is released, the log may lack the record.
    dropped: Progress,
}

/// A version as it is now, as it was when the latest checkpoint began, and as it is confirmed.
#[derive(Clone, Copy, Hash, Debug, Default)]
struct Progress {
    current: u64,
    begun: u64,
    confirmed: u64,
}

#[derive(Clone, Copy, Hash, Debug)]
enum Phase {
    Idle,
    Copying,
    Copied(CheckpointEnd),
}

#[derive(Clone, Hash, Debug)]
enum Entry {
    Whole(u64, Blob),
    Window(Blob),
    Patch(u64, Blob),
    Removal,
}

/// A batch. One entry of [`KEY`] fills it.
struct Batch(Option<Entry>);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    /// The next version arrives as an ownerless copy.
    Hold(Change),
    /// The next version arrives from an owner, with a small change.
    Put,
    Offload,
    /// An owner sends the snapshot of the stub.
    Reload,
    Drop,
    Rehash,
    /// The other disks have all that was dropped before the latest checkpoint.
    Release,
    BeginCompaction,
    BeginCheckpoint(Share),
    BeginCommit,
    CopyNext,
    Fsync,
    Fail(Fault),
    /// All remaining steps of a checkpoint. This shortcut takes a bounded search further.
    Complete,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Change {
    Small,
    Large,
    SameValue,
    Delete,
}

/// How much of the slot table a checkpoint walks, if a compaction is in progress.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Share {
    OneBucket,
    All,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    /// The entries stay, and the next checkpoint inherits the remaining work.
    FullDisk,
    /// A failed fsync drops the entries since the last one.
    LostWrite,
}

impl Batch {
    fn add(&mut self, name: &str, entry: Entry) {
        if name == KEY.name() {
            assert!(self.0.replace(entry).is_none(), "the batch was full");
        }
    }
}

impl RecordSink for Batch {
    fn put(&mut self, _: ActorKind, name: &str, _: Epoch, ver: u64, data: &[u8]) {
        self.add(name, Entry::Whole(ver, data.into()));
    }

    fn put_window(&mut self, _: ActorKind, name: &str, update: WindowUpdate<'_>) {
        self.add(name, Entry::Window(serialize(&update)));
    }

    fn put_patch(&mut self, _: ActorKind, name: &str, patch: LogPatch<'_>) {
        self.add(name, Entry::Patch(patch.version.1, serialize(&patch)));
    }

    fn remove(&mut self, _: ActorKind, name: &str) {
        self.add(name, Entry::Removal);
    }

    fn is_full(&self) -> bool {
        self.0.is_some()
    }
}

impl State {
    fn latest(&self) -> u64 {
        self.snapshots.len() as u64
    }

    fn snapshot(&self, ver: u64) -> &Blob {
        &self.snapshots[ver as usize - 1]
    }

    fn in_memory(&self) -> Option<&[u8]> {
        self.shard
            .engine()
            .record(&KEY)
            .map(|(_, _, data, ..)| data)
    }

    /// Whether a record has the snapshot of this version. The offset in a stub is a version.
    fn is_exact(&self, ver: u64, data: &Blob) -> bool {
        let load = |stub: Stub| stub.open(self.snapshot(stub.offset).to_vec());
        Stub::read(data).and_then(load).as_ref().unwrap_or(data) == self.snapshot(ver)
    }

    /// The replay of each log that a power loss may leave.
    fn after_power_loss(&self, planted: Planted) -> impl Iterator<Item = Option<(u64, Blob)>> {
        (self.synced..=self.log.len()).map(move |len| replay(&self.log[..len], planted))
    }

    /// The replay of the log without each of its entries but the last.
    fn after_damage(&self, planted: Planted) -> impl Iterator<Item = Option<(u64, Blob)>> {
        (1..self.log.len()).map(move |next| {
            replay(
                self.log[..next - 1].iter().chain(&self.log[next..]),
                planted,
            )
        })
    }

    fn receive(&mut self, msg: Msg) {
        loose::take_in(&mut self.shard, Leased::NO, &id(0), MAIN, EPOCH, msg);
        loose::take_out(&mut self.shard, &mut OpenLinks);
    }

    fn add_version(&mut self, change: Change) {
        let ver = self.latest() + 1;
        let read = |data: &Blob| codec::read(data).expect("it was written");
        let before: Snapshot = self.snapshots.last().map(read).unwrap_or_default();
        let content = match (change, before.content) {
            (Change::SameValue, content) => content,
            (Change::Delete, _) => SnapshotContent::default(),
            // The insertion shifts the rest, so a delta that is applied twice gives other bytes.
            (Change::Small, SnapshotContent::State(state)) => {
                SnapshotContent::State([&[ver as u8], &state[..]].concat().into())
            }
            (Change::Small | Change::Large, _) => {
                SnapshotContent::State(vec![ver as u8; OFFLOAD_BYTES_MIN].into())
            }
        };
        let mut snapshot = Snapshot {
            content,
            ..Snapshot::default()
        };
        let ids = Ids {
            once: Some(RequestId(ver.into())),
            ..Ids::default()
        };
        snapshot.dedup.remember(ids, &[0; REPLY_BYTES], 1);
        self.snapshots.push(serialize(&snapshot));
        self.due.current = ver;
    }

    fn hold(&mut self, key: Key, data: Blob) {
        self.receive(Msg::Hold {
            key,
            gen_: EPOCH,
            ver: self.latest(),
            data,
        });
    }

    fn put_latest(&mut self) {
        self.receive(Msg::Put {
            key: KEY.clone(),
            gen_: EPOCH,
            ver: self.latest(),
            data: self.snapshot(self.latest()).clone(),
        });
    }

    fn begin_compaction(&mut self, is_urgent: bool) {
        let compaction = Compaction::begin(self.checkpoint + 1, is_urgent);
        self.compaction = Some((compaction, self.log.len()));
        // The writer begins a compaction only with a checkpoint.
        self.commit_gate.close();
    }

    fn begin_checkpoint(&mut self, share: Share) {
        if std::mem::take(&mut self.lacks_records) {
            self.begin_compaction(true);
        }
        self.checkpoint += 1;
        let checkpoint = Checkpoint {
            number: self.checkpoint,
            incarnation: id(1).incarnation,
            released: self.released,
            manifest: Manifest::default(),
        };
        let walk = self.compaction.map(|(compaction, _)| match share {
            Share::OneBucket => compaction.walk().at_most(0),
            Share::All => compaction.walk(),
        });
        self.shard.begin_checkpoint(&checkpoint, walk);
        // No commit begins before the fsync, and a failure closes the gate.
        let result = checkpoint.written(true, false);
        self.commit_gate.on_written(Arc::new(checkpoint), &result);
        self.due.begun = self.due.current;
        self.dropped.begun = self.dropped.current;
        self.phase = Phase::Copying;
    }

    fn begin_commit(&mut self) {
        let checkpoint = self.commit_gate.checkpoint().expect("the gate is open");
        self.shard.begin_commit(checkpoint);
        self.due.begun = self.due.current;
        self.phase = Phase::Copying;
        self.is_commit = true;
    }

    fn fail(&mut self) {
        self.commit_gate.close();
        self.phase = Phase::Idle;
        self.is_commit = false;
    }

    fn fsync(&mut self) {
        if !std::mem::take(&mut self.is_commit)
            && let Phase::Copied(end) = self.phase
            && let Some((compaction, first)) = &mut self.compaction
            && compaction.ends_with(self.checkpoint, &[end])
        {
            self.log.drain(..*first);
            self.compaction = None;
        }
        self.synced = self.log.len();
        self.due.confirmed = self.due.begun;
        self.phase = Phase::Idle;
    }

    fn complete_checkpoint(&mut self) {
        if matches!(self.phase, Phase::Idle) {
            self.begin_checkpoint(Share::All);
        }
        while matches!(self.phase, Phase::Copying) {
            self.take(Action::CopyNext);
        }
        self.fsync();
    }

    fn lose_write(&mut self) {
        self.log.truncate(self.synced);
        self.lacks_records = true;
        self.lost = self.latest();
        self.fail();
    }

    fn take(&mut self, action: Action) {
        match action {
            Action::Hold(change) => {
                self.add_version(change);
                self.hold(KEY.clone(), self.snapshot(self.latest()).clone());
            }
            Action::Put => {
                self.add_version(Change::Small);
                self.put_latest();
            }
            Action::Offload => {
                for (key, data) in self.shard.choose_to_offload(usize::MAX) {
                    let stub = Stub::new(&data, 1, self.latest());
                    let offloaded = vec![Offloaded { key, data, stub }];
                    self.shard.handle(Leased::NO, Input::Offloaded(offloaded));
                }
            }
            Action::Reload => self.put_latest(),
            Action::Drop => {
                self.dropped.current = self.latest();
                self.receive(Msg::Erase {
                    key: KEY.clone(),
                    gen_: EPOCH,
                    ver: self.latest(),
                });
            }
            Action::Rehash => (0..FURTHER_KEYS)
                .for_each(|number| self.hold(further_key(number), Blob::from(&[0]))),
            Action::Release => {
                self.released = self.checkpoint;
                self.dropped.confirmed = self.dropped.begun;
            }
            Action::BeginCompaction => self.begin_compaction(false),
            Action::BeginCheckpoint(share) => self.begin_checkpoint(share),
            Action::BeginCommit => self.begin_commit(),
            Action::CopyNext => {
                let mut batch = Batch(None);
                let end = self.shard.copy_next(&mut batch);
                self.phase = end.map_or(Phase::Copying, Phase::Copied);
                self.log.extend(batch.0);
            }
            Action::Fsync => self.fsync(),
            Action::Complete => self.complete_checkpoint(),
            Action::Fail(Fault::FullDisk) => self.fail(),
            Action::Fail(Fault::LostWrite) => self.lose_write(),
        }
        // No compaction repairs the lost write of a record that has left the memory.
        if self.in_memory().is_none() && self.lost == self.latest() {
            self.due.begun = self.due.confirmed;
            self.due.current = self.due.confirmed;
        }
    }
}

impl Searchable for LogPatches {
    const BOUND: usize = 6_000;

    fn explain(&self, _: &str, states: &[State]) -> String {
        let State { log, due, .. } = states.last().expect("a first state");
        format!("{due:?} in {log:?}")
    }
}

impl Model for LogPatches {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State {
            shard: keeper::with_disk(LARGE_BYTES, self.planted),
            snapshots: Vec::new(),
            log: Vec::new(),
            synced: 0,
            phase: Phase::Idle,
            is_commit: false,
            commit_gate: CommitGate::default(),
            checkpoint: 0,
            released: 0,
            compaction: None,
            lacks_records: false,
            lost: 0,
            due: Progress::default(),
            dropped: Progress::default(),
        };
        state.take(Action::Hold(Change::Large));
        state.complete_checkpoint();
        self.opening.iter().for_each(|action| state.take(*action));
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        match state.phase {
            Phase::Idle if state.checkpoint == CHECKPOINTS_MAX => return,
            Phase::Idle => {
                actions.extend([Action::Release, Action::BeginCheckpoint(Share::All)]);
                actions.push(match state.compaction {
                    Some(_) => Action::BeginCheckpoint(Share::OneBucket),
                    None => Action::BeginCompaction,
                });
                if self.has_commits && state.commit_gate.checkpoint().is_some() {
                    actions.push(Action::BeginCommit);
                }
            }
            Phase::Copying => actions.push(Action::CopyNext),
            Phase::Copied(_) => actions.push(Action::Fsync),
        }
        actions.push(Action::Complete);
        if state.synced < state.log.len() {
            actions.extend([Fault::FullDisk, Fault::LostWrite].map(Action::Fail));
        }
        // The versions are rationed, so that a search does not spend them all at once.
        if state.latest() < VERSIONS_MAX.min(state.checkpoint + 3) {
            let changes = [
                Change::Small,
                Change::Large,
                Change::SameValue,
                Change::Delete,
            ];
            actions.extend(changes.map(Action::Hold));
            actions.push(Action::Put);
        }
        actions.extend(state.in_memory().map(|data| match data {
            _ if stub::is_stub(data) => Action::Reload,
            _ if is_tombstone(data) => Action::Drop,
            _ => Action::Offload,
        }));
        if state.compaction.is_some() && state.shard.engine().record(&further_key(0)).is_none() {
            actions.push(Action::Rehash);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        state.take(action);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        use Entry::{Patch, Removal, Whole, Window};
        vec![
            Property::<Self>::always(EXACT, |model, state| {
                let mut records = state.after_power_loss(model.planted).flatten();
                records.all(|(ver, data)| state.is_exact(ver, &data))
            }),
            Property::<Self>::always(RECENT, |model, state| {
                state.after_power_loss(model.planted).all(|record| {
                    record.map_or(state.dropped.confirmed, |(ver, _)| ver) >= state.due.confirmed
                })
            }),
            Property::<Self>::always(NEVER_OLDER, |model, state| {
                let Some(Patch(last, _)) = state.log.last() else {
                    return true;
                };
                let is_allowed = |(ver, data): (u64, Blob)| {
                    ver == *last && (stub::is_damaged(&data) || state.is_exact(ver, &data))
                };
                let mut records = state.after_damage(model.planted);
                records.all(|record| record.is_some_and(is_allowed))
            }),
            Property::<Self>::always(AUDITED, |_, state| state.shard.engine().audit().is_ok()),
            Property::<Self>::sometimes(SEVERAL_DELTAS, |_, state| {
                let log = &state.log[..];
                matches!(*log, [.., Patch(from, _), Patch(to, _)] if to > from + 1)
            }),
            Property::<Self>::sometimes(WINDOW_IN_CHAIN, |_, state| {
                matches!(state.log[..], [.., Patch(..), Window(_), Patch(..)])
            }),
            Property::<Self>::sometimes(BASE_DELETED, |_, state| {
                matches!(state.log[..], [Patch(..), Patch(..), ..])
            }),
            Property::<Self>::sometimes(RELOADED, |_, state| {
                let log = &state.log[..];
                matches!(log, [_, Whole(_, data), .., Patch(..)] if stub::is_stub(data))
            }),
            Property::<Self>::sometimes(RETURNED, |_, state| {
                matches!(state.log[..], [.., Patch(..), Removal, Whole(..)])
            }),
            Property::<Self>::sometimes(COMMITTED, |_, state| {
                let unsynced = &state.log[state.synced..];
                state.is_commit && matches!(unsynced, [Patch(..)])
            }),
            Property::<Self>::sometimes(RESUMED, |_, state| {
                let last = state.log.last();
                matches!(last, Some(Patch(ver, _)) if (1..*ver).contains(&state.lost))
            }),
        ]
    }
}

/// The version and the data of [`KEY`] after these entries.
fn replay<'a>(log: impl IntoIterator<Item = &'a Entry>, planted: Planted) -> Option<(u64, Blob)> {
    let mut replay = LogReplay::with_planted(planted);
    for entry in log {
        match entry {
            Entry::Whole(ver, data) => replay.put(&KEY, EPOCH, *ver, data),
            Entry::Window(update) => {
                replay.put_window(&KEY, &codec::read(update).expect("it was written"));
            }
            Entry::Patch(_, patch) => {
                replay.put_patch(&KEY, &codec::read(patch).expect("it was written"));
            }
            Entry::Removal => replay.remove(&KEY),
        }
    }
    let records = replay.finish();
    records.get(&KEY).map(|((_, ver), data)| (ver, data.into()))
}

fn further_key(number: usize) -> Key {
    Key::new(KEY.kind(), number.to_string().as_str())
}

fn serialize(value: &impl serde::Serialize) -> Blob {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes).expect("it serializes");
    bytes.into()
}

//! Model-checks when a value file may be deleted (O3). The shipped [`ValueGc`] runs between a shard
//! with one record and a log. The record changes at any time, also between the step of a checkpoint
//! that copies it and the one that reports the uses of the files.

use std::collections::BTreeSet;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::durability::ValueGc;
use statekeeper_protocol::engine::{FileUse, FileUses};
use stateright::{Model, Property};

use super::search::Size::Small;
use super::search::{Searchable, check};

/// How many value files are written.
const FILES: u32 = 3;

const READABLE: &str = "O3: each stub in the memory or in the log names a file that exists";

#[derive(Clone, Copy, Debug)]
pub(super) struct ValueFiles(Planted);

pub(super) const INTACT: ValueFiles = ValueFiles(Planted::NONE);

/// A record: the file that its stub names, or none if it has its bytes.
type Record = Option<u32>;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct State {
    memory: Record,
    is_dirty: bool,
    /// The entries that a power loss may leave, each of which a reader may have to use.
    log: BTreeSet<Record>,
    files: BTreeSet<u32>,
    last_file: u32,
    /// The records that the compaction in progress has written.
    compaction: Option<BTreeSet<Record>>,
    /// Whether a checkpoint has copied the record, and has not ended.
    has_copied: bool,
    gc: ValueGc,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// The record is offloaded, or a cleaning moves it.
    Offload,
    Load,
    BeginCheckpoint {
        begins_compaction: bool,
    },
    EndCheckpoint {
        ends_compaction: bool,
    },
}

impl Searchable for ValueFiles {}

impl Model for ValueFiles {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Load);
        actions.extend((state.last_file < FILES).then_some(Action::Offload));
        actions.extend([false, true].map(|it| match state.has_copied {
            false => Action::BeginCheckpoint {
                begins_compaction: it,
            },
            true => Action::EndCheckpoint {
                ends_compaction: it,
            },
        }));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut it = state.clone();
        match action {
            Action::Offload => {
                it.last_file += 1;
                it.files.insert(it.last_file);
                (it.memory, it.is_dirty) = (Some(it.last_file), true);
            }
            Action::Load => (it.memory, it.is_dirty) = (None, true),
            Action::BeginCheckpoint { begins_compaction } => {
                if begins_compaction {
                    it.gc.begin_compaction();
                    it.compaction = Some(BTreeSet::new());
                }
                if std::mem::take(&mut it.is_dirty) || begins_compaction {
                    it.log.insert(it.memory);
                    it.compaction
                        .iter_mut()
                        .for_each(|log| _ = log.insert(it.memory));
                }
                it.has_copied = true;
            }
            Action::EndCheckpoint { ends_compaction } => {
                let uses = FileUses::from_iter(it.memory.map(|file| (file, FileUse::default())));
                it.gc.on_checkpoint(it.files.iter().copied(), [Some(&uses)]);
                if ends_compaction {
                    it.log = it.compaction.take()?;
                    it.files = &it.files - &it.gc.end_compaction(self.0);
                }
                it.has_copied = false;
            }
        }
        Some(it)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READABLE, |_, it: &State| {
                let mut named = it.log.iter().chain([&it.memory]).flatten();
                named.all(|file| it.files.contains(file))
            }),
            Property::sometimes(
                "only the log names a file during a compaction",
                |_, state: &State| {
                    let is_left = |record: &Record| record.is_some() && *record != state.memory;
                    state.compaction.is_some() && state.log.iter().any(is_left)
                },
            ),
            Property::sometimes("all files are deleted", |_, it: &State| {
                it.last_file == FILES && it.files.is_empty()
            }),
        ]
    }
}

#[test]
fn no_stub_outlives_its_value_file() {
    check(INTACT, Small);
}

#[cfg(debug_assertions)]
#[test]
fn a_file_that_is_deleted_as_soon_as_the_memory_is_done_with_it_is_missed_by_the_log() {
    let defect = statekeeper_protocol::defect::Defect::ValueFileDeletedEarly;
    super::search::assert_violates(ValueFiles(defect.into()), READABLE);
}

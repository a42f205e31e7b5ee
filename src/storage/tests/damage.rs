//! Property tests of the format: after any history of a store, a reader detects each truncation and
//! each flipped bit, or nothing is lost.

use std::path::{Path, PathBuf};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::{Data, KIND, Records, bytes_of, manifest, read, replace, run};
use crate::protocol::engine::RecordSink as _;
use crate::protocol::types::Epoch;
use crate::storage::{Error, Store, WriteBatch};

/// What a node does with its store.
#[derive(Clone, Debug)]
enum Step {
    /// Writes one batch. A name without data is removed.
    Write(Vec<(u8, Option<Vec<u8>>)>),
    Manifest,
    Sync,
    /// Closes the store, and reopens it.
    Close,
    /// Reopens the store without a close. The page cache survives.
    Kill,
    /// Begins a compaction, and writes all records and the manifest again.
    BeginCompaction,
    EndCompaction,
}

/// The contents of a store: its records, and the number of its last manifest.
type State = (Records, u64);

/// A store, and all its past states.
struct History {
    /// None only between two starts.
    store: Option<Store>,
    /// The state after each batch.
    states: Vec<State>,
    /// The last state that is known to be durable.
    synced: usize,
    /// The last file, and its length at the last sync.
    end: Option<(PathBuf, usize)>,
    data: Data,
}

impl History {
    fn of(steps: &[Step]) -> Self {
        let data = Data::new();
        let mut history = Self {
            store: Some(data.open().0),
            states: vec![State::default()],
            synced: 0,
            end: None,
            data,
        };
        for step in steps {
            history.take(step).expect("the store works");
        }
        history
    }

    fn take(&mut self, step: &Step) -> Result<(), Error> {
        let (mut records, manifest_number) = self.last().clone();
        match step {
            Step::Write(changes) => {
                let mut batch = WriteBatch::default();
                for (name, data) in changes {
                    let name = name.to_string();
                    if let Some(data) = data {
                        batch.put(KIND, &name, Epoch(1), 1, data);
                        records.insert(name, data.clone());
                    } else {
                        batch.remove(KIND, &name);
                        records.remove(&name);
                    }
                }
                self.states.push((records, manifest_number));
                return self.store().write(&mut batch);
            }
            Step::Manifest => {
                self.states.push((records, manifest_number + 1));
                return self
                    .store()
                    .write(&mut WriteBatch::of_manifest(&manifest(manifest_number + 1)));
            }
            Step::Sync => self.store().sync()?,
            Step::Close => {
                self.store().close()?;
                assert!(self.start_again());
            }
            Step::Kill => drop(self.start_again()),
            Step::BeginCompaction => {
                let mut batch = WriteBatch::of_manifest(&manifest(manifest_number));
                for (name, data) in &records {
                    batch.put(KIND, name, Epoch(1), 1, data);
                }
                self.store().begin_compaction()?;
                self.store().write(&mut batch)?;
                self.store().sync()?;
            }
            Step::EndCompaction => {
                self.store().sync()?;
                self.store().end_compaction(&[].into())?;
            }
        }
        self.synced = self.states.len() - 1;
        let last = self.data.files().pop();
        self.end = last.map(|(file, bytes)| (file, bytes.len()));
        Ok(())
    }

    /// Reopens the store, and checks that nothing is missing. Returns whether it was closed
    /// cleanly.
    fn start_again(&mut self) -> bool {
        self.store = None;
        let (store, contents, records) = self.data.open();
        assert_eq!(&(records, contents.found.manifest.changes), self.last());
        assert!(!contents.found.is_damaged);
        self.store = Some(store);
        contents.was_closed
    }

    fn store(&mut self) -> &mut Store {
        self.store.as_mut().expect("a store")
    }

    fn last(&self) -> &State {
        self.states.last().expect("the empty state at least")
    }

    /// What a reader finds while the file has these bytes, and whether it sees a clean close. None
    /// if it reports damage.
    fn read_with(&mut self, file: &Path, bytes: &[u8]) -> Option<(State, bool)> {
        let whole = bytes_of(file);
        replace(file, bytes);
        let found = read(self.store());
        replace(file, whole);
        let (contents, records) = found.expect("the store is read");
        let state = (records, contents.found.manifest.changes);
        (!contents.found.is_damaged).then_some((state, contents.was_closed))
    }

    /// Checks that the reader reports any loss, and that what is left is a past state of the store.
    /// So no batch is partial, and no manifest appears without the records before it.
    fn check(&mut self, file: &Path, bytes: &[u8]) {
        if let Some((state, was_closed)) = self.read_with(file, bytes) {
            assert!(self.states.contains(&state), "{state:?}");
            assert!(!was_closed || state == *self.last(), "a silent loss");
        }
    }

    /// Checks that a flipped bit in a closed store is never mistaken for a torn tail.
    fn check_flip_after_close(&mut self, file: &Path, bytes: &[u8]) {
        assert_eq!(self.read_with(file, bytes), None);
    }

    fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        self.data.files()
    }
}

fn flipped(bytes: &[u8], bit: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes
}

/// A step that does not sync.
fn write() -> impl Strategy<Value = Step> {
    // No record is a stub, which would begin another file.
    let data = proptest::option::weighted(0.8, vec(0..u8::MAX, 0..60));
    prop_oneof![
        2 => vec((0..8_u8, data), 1..4).prop_map(Step::Write),
        1 => Just(Step::Manifest),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        10 => write(),
        2 => Just(Step::Sync),
        1 => Just(Step::Close),
        1 => Just(Step::Kill),
        1 => Just(Step::BeginCompaction),
        2 => Just(Step::EndCompaction),
    ];
    vec(step, 0..30)
}

#[test]
fn every_truncation_and_every_flipped_bit_of_a_store_of_several_files_is_found() {
    let put = |name| Step::Write(vec![(name, Some(vec![name])), (name - 1, None)]);
    let mut history = History::of(&[
        put(1),
        Step::BeginCompaction,
        Step::EndCompaction,
        put(3),
        Step::Close,
        put(5),
        Step::Kill,
        put(6),
        Step::Manifest,
        Step::Close,
    ]);
    assert_eq!(history.files().len(), 4);
    for (file, bytes) in history.files() {
        for len in 0..bytes.len() {
            history.check(&file, &bytes[..len]);
        }
        for bit in 0..8 * bytes.len() {
            history.check_flip_after_close(&file, &flipped(&bytes, bit));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn whatever_happens_the_store_has_what_the_memory_has(steps in steps()) {
        let mut history = History::of(&steps);
        prop_assert_eq!(history.store().bytes(), history.data.bytes());
        history.start_again();
    }

    #[test]
    fn a_truncation_or_a_flipped_bit_is_reported_or_nothing_is_lost(steps in steps(), places in vec(any::<Index>(), 8)) {
        let mut history = History::of(&steps);
        for (file, bytes) in history.files() {
            for place in &places {
                history.check(&file, &bytes[..place.index(bytes.len())]);
                history.check(&file, &flipped(&bytes, place.index(8 * bytes.len())));
            }
        }
    }

    #[test]
    fn a_closed_store_with_a_flipped_bit_is_damaged(steps in steps(), places in vec(any::<Index>(), 8)) {
        let mut history = History::of(&[steps, vec![Step::Close]].concat());
        for (file, bytes) in history.files() {
            for place in &places {
                history.check_flip_after_close(&file, &flipped(&bytes, place.index(8 * bytes.len())));
            }
        }
    }

    /// Some blocks after the last fsync have reached the disk, but not all. The last batch is a
    /// manifest, which may be intact behind a hole.
    #[test]
    fn a_power_loss_drops_nothing_synced_and_leaves_no_manifest_without_its_records(
        steps in steps(),
        unsynced in vec(write(), 1..6),
        (hole, hole_len) in (any::<Index>(), 1..100_usize),
        truncation in proptest::option::of(any::<Index>()),
    ) {
        let (sync, last) = (vec![Step::Manifest, Step::Sync], vec![Step::Manifest]);
        let mut history = History::of(&[steps, sync, unsynced, last].concat());
        history.store = None;
        let (file, synced_len) = history.end.clone().expect("a file");
        let mut bytes = bytes_of(&file);
        let open_len = bytes.len() - synced_len;
        bytes.iter_mut().skip(synced_len + hole.index(open_len)).take(hole_len).for_each(|byte| *byte = 0);
        bytes.truncate(synced_len + truncation.map_or(open_len, |truncation| truncation.index(open_len)));
        replace(&file, bytes);

        let (_, contents, mut records) = history.data.open();
        let manifest_number = contents.found.manifest.changes;
        prop_assert!(!contents.was_closed && !contents.found.is_damaged);
        prop_assert!(history.states[history.synced..].contains(&(records.clone(), manifest_number)));

        // The hole does not count as damage later, and the batches behind it do not come back.
        run(&history.data, &[("later", "1")]);
        records.insert("later".to_owned(), b"1".to_vec());
        let (_, contents, later) = history.data.open();
        prop_assert!(!contents.found.is_damaged);
        prop_assert_eq!((later, contents.found.manifest.changes), (records, manifest_number));
    }
}

//! A replay gives the bytes that were in memory. A damaged base or patch makes its record damaged,
//! never older (D3). A real shard makes the entries.

use std::collections::BTreeSet;

use super::*;
use crate::protocol::codec;
use crate::protocol::dedup::{DEDUP_WINDOW_LEN, Ids};
use crate::protocol::defect::Planted;
use crate::protocol::delta::Delta;
use crate::protocol::durability::{Checkpoint, Compaction};
use crate::protocol::engine::{CompactionShare, LogReplay, Msg, SLOT_BYTES};
use crate::protocol::log_patch::LogPatch;
use crate::protocol::shard::{FrameHead, FrameMessage, Input, Leased, Settings, Shard, ShardFrame};
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::protocol::stub::{DAMAGED, OFFLOAD_BYTES_MIN};
use crate::protocol::types::{ClusterId, Key, Member, NodeId, RequestId};
use crate::protocol::view::View;
use crate::storage::{LogIndex, read_store};

/// The version and the data of each key.
type VersionedRecords = BTreeMap<Key, (u64, Vec<u8>)>;

/// The records that were dropped before a checkpoint are released so many checkpoints later.
const RELEASE_LAG: u64 = 2;

fn key(actor: usize) -> Key {
    Key::new(KIND, format!("actor-{actor}"))
}

fn member(name: &str) -> Member {
    Member::new(NodeId::new(name, 1), name)
}

/// The shard of b, which keeps the actors of a. Patches begin at 128 bytes.
struct PatchingKeeper {
    shard: Shard,
    snapshots: Vec<Snapshot>,
    /// The data of each version. The actors share one sequence of versions, which starts at 1.
    history: Vec<(Key, Vec<u8>)>,
    checkpoints: u64,
}

impl PatchingKeeper {
    fn new(actors: usize, state_bytes: usize, planted: Planted) -> Self {
        let view = View {
            members: vec![member("a@h"), member("b@h")],
            ..View::alone(ClusterId(1), member("a@h"))
        };
        let settings = Settings {
            has_disk: true,
            large_from: Some(256),
            planted,
            ..Settings::default()
        };
        let mut keeper = Self {
            shard: Shard::new(member("b@h").id, view, settings),
            snapshots: vec![Snapshot::default(); actors],
            history: Vec::new(),
            checkpoints: 0,
        };
        (0..actors).for_each(|actor| keeper.overwrite(actor, state_bytes));
        keeper
    }

    /// Changes each byte of a state.
    fn overwrite(&mut self, actor: usize, len: usize) {
        let state = vec![self.history.len() as u8; len];
        self.snapshots[actor].content = SnapshotContent::State(state.into());
        self.commit(actor);
    }

    /// Inserts a byte at the front of a state. A repeated delta then gives wrong bytes.
    fn edit(&mut self, actor: usize) {
        let content = &mut self.snapshots[actor].content;
        let mut state = content.state().expect("a state").to_vec();
        state.insert(0, self.history.len() as u8);
        *content = SnapshotContent::State(state.into());
        self.commit(actor);
    }

    /// Makes versions with the same value. Twenty cost more than the record, and end its chain.
    fn add_replies(&mut self, actor: usize, count: usize) {
        for _ in 0..count {
            let ids = Ids {
                once: Some(RequestId(self.history.len() as u128)),
                ..Ids::default()
            };
            self.snapshots[actor]
                .dedup
                .remember(ids, b"ok", DEDUP_WINDOW_LEN);
            self.commit(actor);
        }
    }

    /// Adds a third member. The shard drops the records that move there.
    fn add_member(&mut self) {
        let view = self
            .shard
            .engine()
            .view()
            .next(&[], Some(&member("c@h")), &[]);
        let left = Vec::new();
        for input in [Input::Install { view, left }, Input::Repair] {
            self.shard.handle(Leased::NO, input);
            while self.shard.next_effect().is_some() {}
        }
        for from in ["a@h", "c@h"] {
            self.hear(
                from,
                &Msg::Done {
                    heard: true,
                    clean: true,
                },
            );
        }
    }

    fn in_memory(&self) -> VersionedRecords {
        let record = |key: Key| {
            let (_, ver, data, ..) = self.shard.engine().record(&key)?;
            Some((key, (ver, data.to_vec())))
        };
        (0..self.snapshots.len())
            .map(key)
            .filter_map(record)
            .collect()
    }

    fn begin_checkpoint(&mut self, walk: Option<CompactionShare>) {
        self.checkpoints += 1;
        let checkpoint = Checkpoint {
            number: self.checkpoints,
            incarnation: 1,
            released: self.checkpoints.saturating_sub(RELEASE_LAG),
            manifest: Manifest::default(),
        };
        self.shard.begin_checkpoint(&checkpoint, walk);
    }

    /// All entries of the next checkpoint.
    fn checkpoint(&mut self, walk: Option<CompactionShare>) -> WriteBatch {
        self.begin_checkpoint(walk);
        let mut batch = WriteBatch::default();
        while self.shard.copy_next(&mut batch).is_none() {}
        batch
    }

    fn commit(&mut self, actor: usize) {
        let mut data = Vec::new();
        codec::write(&self.snapshots[actor], &mut data).expect("it serializes");
        self.history.push((key(actor), data.clone()));
        let put = Msg::Put {
            key: key(actor),
            gen_: Epoch(1),
            ver: self.history.len() as u64,
            data: data.into(),
        };
        self.hear("a@h", &put);
    }

    fn hear(&mut self, from: &str, msg: &Msg) {
        let frame = ShardFrame {
            from: &member(from).id,
            cluster: ClusterId(1),
            head: FrameHead {
                epoch: self.shard.engine().epoch(),
                number: 0,
                ack: None,
            },
            messages: [Ok::<_, ()>(FrameMessage::from(msg))],
        };
        assert_eq!(self.shard.receive_frame(Leased::NO, frame), Ok(()));
        while self.shard.next_effect().is_some() {}
    }
}

/// Replays the entries that a reader gets.
#[derive(Default)]
struct ReplayedEntries {
    replay: LogReplay,
    /// The kinds of each key's entries: `R`ecord, `P`atch, `W`indow update, or `-` for a removal.
    kinds: BTreeMap<Key, String>,
}

impl ReplayedEntries {
    fn plain(data: &Data) -> Self {
        let mut entries = Self::default();
        read_store(&data.dir(), |entry| entries.take(entry)).expect("the store is read");
        entries
    }

    /// Reads through a [`LogIndex`], and counts its passes.
    fn indexed(data: &Data, held_bytes_max: u64) -> (Self, usize) {
        let mut entries = Self::default();
        let mut passes = 0;
        let mut scan = |take: &mut dyn FnMut(&StoreEntry<'_>)| {
            passes += 1;
            read_store(&data.dir(), take)
        };
        let index = LogIndex::build(&mut scan).expect("the store is indexed");
        let read = index.read_all(|| held_bytes_max, |entry| entries.take(entry));
        read.expect("the store is read");
        (entries, passes)
    }

    fn with_patches(data: &Data) -> Self {
        let mut entries = Self::default();
        let mut scan = |take: &mut dyn FnMut(&StoreEntry<'_>)| read_store(&data.dir(), take);
        let index = LogIndex::build(&mut scan).expect("the store is indexed");
        let read = index.read_with_patches(|entry| entries.take(entry));
        read.expect("the store is read");
        entries
    }

    fn take(&mut self, entry: &StoreEntry<'_>) {
        let kind = match entry {
            StoreEntry::Record { .. } => 'R',
            StoreEntry::Patch { .. } => 'P',
            StoreEntry::Window { .. } => 'W',
            StoreEntry::Removal { .. } => '-',
            StoreEntry::Manifest(_) => return,
        };
        let key = entry.key().expect("a key").to_key();
        entry.replay(&key, &mut self.replay);
        self.kinds.entry(key).or_default().push(kind);
    }

    /// The kinds of the entries of the first actors.
    fn kinds<const N: usize>(&self) -> [&str; N] {
        std::array::from_fn(|actor| self.kinds.get(&key(actor)).map_or("", String::as_str))
    }

    fn records(self) -> VersionedRecords {
        let records = self.replay.finish();
        let record = |key: Key| {
            let ((_, ver), data) = records.get(&key)?;
            Some((key, (ver, data.to_vec())))
        };
        self.kinds.into_keys().filter_map(record).collect()
    }
}

/// The records of a store. A plain replay and a [`LogIndex`] must agree on them.
#[track_caller]
fn replayed(data: &Data) -> VersionedRecords {
    let records = ReplayedEntries::plain(data).records();
    assert!(ReplayedEntries::indexed(data, u64::MAX).0.records() == records);
    assert!(ReplayedEntries::with_patches(data).records() == records);
    records
}

/// The files that a power loss leaves, and the promises up to then.
#[derive(Clone, Default)]
struct PowerLossImage {
    files: BTreeMap<PathBuf, Vec<u8>>,
    durable: BTreeMap<Key, u64>,
    /// The keys that the disk need not keep.
    released: BTreeSet<Key>,
}

/// A store that collects the outcomes of a power loss in each of its operations.
struct ImagedStore<'a> {
    data: &'a Data,
    store: Store,
    now: PowerLossImage,
    images: Vec<PowerLossImage>,
}

impl ImagedStore<'_> {
    fn run(&mut self, operation: impl FnOnce(&mut Store) -> Result<(), Error>) {
        operation(&mut self.store).expect("the disk works");
        let before = self.now.clone();
        self.now.files = tree(&self.data.dir());
        let (last, bytes) = self.data.files().pop().expect("a log file");
        let truncated = |image: &PowerLossImage, len: usize| {
            let mut image = image.clone();
            image.files.insert(last.clone(), bytes[..len].to_vec());
            image
        };
        let old_len = before.files.get(&last).map(Vec::len);
        if old_len.is_none() {
            let lens = [0, HEADER_LEN / 2, HEADER_LEN];
            self.images.extend(lens.map(|len| truncated(&before, len)));
        }
        // The images of the earlier writes have the shorter tails.
        let added = old_len.unwrap_or(HEADER_LEN)..bytes.len();
        let step = 1 + added.len() / 6;
        let lens = added.rev().step_by(step);
        self.images
            .extend(lens.map(|len| truncated(&self.now, len)));

        let mut deleted = before.files;
        deleted.retain(|path, _| !self.now.files.contains_key(path));
        for subset in 0..1_usize << deleted.len() {
            let mut image = self.now.clone();
            let files = deleted.clone().into_iter().enumerate();
            let survivors = files.filter(|(bit, _)| (subset >> bit) & 1 == 1);
            image.files.extend(survivors.map(|(_, file)| file));
            self.images.push(image);
        }
    }
}

/// Runs checkpoints and two compactions in the order of the writer thread. Records change between
/// all steps, and some move away during the second compaction.
fn power_loss_images(data: &Data, keeper: &mut PatchingKeeper) -> Vec<PowerLossImage> {
    const JOIN_AT: u64 = 11;
    let actors = keeper.snapshots.len();
    let mut disk = ImagedStore {
        data,
        store: data.open().0,
        now: PowerLossImage::default(),
        images: Vec::new(),
    };
    let mut compaction = None;
    let mut spans = Vec::new();
    let mut kinds = String::new();
    for number in 1..=15 {
        // Actor 0 gets patches and window updates in turn, and actor 1 also gets large changes.
        match number {
            2 | 6 | 7 | 9 => keeper.edit(0),
            3 | 5 => keeper.add_replies(0, 1),
            8 => keeper.add_replies(0, 20),
            4 | 10 => keeper.overwrite(1, OFFLOAD_BYTES_MIN),
            JOIN_AT => keeper.add_member(),
            _ => {}
        }
        let due = keeper.in_memory();
        if number == JOIN_AT + RELEASE_LAG {
            let dropped = (0..actors).map(key).filter(|key| !due.contains_key(key));
            disk.now.released.extend(dropped);
        }
        if matches!(number, 4 | 10) {
            disk.run(Store::begin_compaction);
            compaction = Some(Compaction::begin(number, false));
        }
        keeper.begin_checkpoint(compaction.map(|running| running.walk().at_most(3_000)));
        let end = loop {
            let mut batch = WriteBatch::default();
            if let Some(end) = keeper.shard.copy_next(&mut batch) {
                break end;
            }
            disk.run(|store| store.write(&mut batch));
            let kept = (1..actors).filter(|actor| due.contains_key(&key(*actor)));
            kept.for_each(|actor| keeper.edit(actor));
        };
        disk.run(|store| store.write(&mut WriteBatch::of_manifest(&manifest(number))));
        disk.now
            .durable
            .extend(due.into_iter().map(|(key, (ver, _))| (key, ver)));
        disk.run(Store::sync);
        if let Some(ended) = compaction.take_if(|running| running.ends_with(number, &[end])) {
            kinds.extend(ReplayedEntries::plain(data).kinds.into_values());
            disk.run(|store| store.end_compaction(&BTreeSet::new()));
            spans.push(1 + number - ended.walk().since);
        }
    }
    assert!(matches!(spans[..], [3..=6, 3..=6]), "{spans:?}");
    for sequence in ["RPPP", "PW", "PRP", "-"] {
        assert!(kinds.contains(sequence), "{sequence} is not in {kinds}");
    }
    disk.images
}

/// Reopens the store after each power loss, and describes the first wrong record.
fn wrong_record_after_power_loss(planted: Planted) -> Option<String> {
    let data = Data::new();
    let mut keeper = PatchingKeeper::new(8, OFFLOAD_BYTES_MIN, planted);
    for (number, image) in power_loss_images(&data, &mut keeper).iter().enumerate() {
        let mut files = tree(&data.dir());
        for (path, bytes) in &image.files {
            if files.remove(path).as_ref() != Some(bytes) {
                replace(path, bytes);
            }
        }
        files
            .keys()
            .try_for_each(fs::remove_file)
            .expect("the other files are removed");
        let contents = data.store(Limit::DEFAULT).open().expect("the store opens");
        assert_eq!(contents.damage, [], "image {number}");
        let mut records = replayed(&data);
        for key in (0..keeper.snapshots.len()).map(key) {
            let durable = image.durable.get(&key);
            let is_right = match records.remove(&key) {
                Some((ver, data)) => {
                    Some(&ver) >= durable && keeper.history[ver as usize - 1] == (key.clone(), data)
                }
                None => durable.is_none() || image.released.contains(&key),
            };
            if !is_right {
                return Some(format!("{key:?} in image {number}"));
            }
        }
    }
    None
}

#[test]
fn a_power_loss_at_any_point_of_a_checkpoint_or_a_compaction_keeps_the_durable_versions() {
    assert_eq!(wrong_record_after_power_loss(Planted::NONE), None);
}

#[test]
#[cfg(debug_assertions)]
fn a_power_loss_reveals_a_patch_that_is_repeated_after_the_walk() {
    let defect = crate::protocol::defect::Defect::PatchRepeatedAfterWalk;
    assert!(wrong_record_after_power_loss(defect.into()).is_some());
}

#[test]
fn a_flipped_bit_in_a_base_or_a_patch_makes_only_its_record_damaged_and_never_older()
-> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let mut keeper = PatchingKeeper::new(2, 200, Planted::NONE);
    store.write(&mut keeper.checkpoint(None))?;
    for round in 0..5 {
        (0..2).for_each(|actor| match round {
            1 => keeper.overwrite(actor, 200),
            _ => keeper.edit(actor),
        });
        store.write(&mut keeper.checkpoint(None))?;
    }
    store.close()?;
    assert_eq!(ReplayedEntries::plain(&data).kinds(), ["RPRPPP"; 2]);

    // The first file has only the obsolete bases. The name of an entry follows six bytes.
    let whole = bytes_of(&data.file(2));
    let is_entry_of = |start: usize, name: &str| {
        whole
            .get(start + 6..)
            .is_some_and(|rest| rest.starts_with(name.as_bytes()))
    };
    let mut entry = 0;
    let mut harmful = BTreeSet::new();
    for at in 0..whole.len() {
        if is_entry_of(at, "actor-") {
            entry = at;
        }
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << (at % 8);
        replace(&data.file(2), bytes);
        let found = replayed(&data);
        let mut expected = keeper.in_memory();
        for (key, (_, record)) in &mut expected {
            if is_entry_of(entry, key.name()) && found[key].1 == DAMAGED {
                *record = DAMAGED.to_vec();
                harmful.insert(entry);
            }
        }
        assert_eq!(found, expected, "byte {at}");
    }
    // Each record needs its last base (tag 1) and three patches (tag 4), but no trailer.
    let tags = Vec::from_iter(harmful.into_iter().map(|start| whole[start]));
    assert_eq!(tags, [1, 1, 4, 4, 4, 4, 4, 4]);
    Ok(())
}

#[test]
fn after_a_failed_fsync_a_retried_batch_loses_only_its_patches() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let mut keeper = PatchingKeeper::new(3, OFFLOAD_BYTES_MIN, Planted::NONE);
    store.write(&mut keeper.checkpoint(None))?;
    keeper.overwrite(0, OFFLOAD_BYTES_MIN);
    keeper.edit(1);
    keeper.add_replies(2, 1);
    let mut batch = keeper.checkpoint(None);
    batch.remove(KIND, key(3).name());
    // The first patch begins a file, which fsyncs the previous one.
    store.fail_next_sync();
    assert!(store.write(&mut batch).is_err() && store.has_lost());
    store.write(&mut batch)?;
    assert_eq!(
        ReplayedEntries::plain(&data).kinds(),
        ["RR", "R", "RW", "-"]
    );

    // Patches resume only after the urgent compaction has written the record whole.
    store.begin_compaction()?;
    for _ in 0..2 {
        keeper.edit(1);
        store.write(&mut keeper.checkpoint(Some(Compaction::begin(3, true).walk())))?;
        assert!(replayed(&data) == keeper.in_memory());
    }
    let entries = ReplayedEntries::plain(&data);
    let [_, kinds] = entries.kinds();
    assert_eq!(kinds.trim_start_matches('R'), "P");
    Ok(())
}

#[test]
fn files_have_format_4_only_from_the_first_patch_until_a_compaction() -> Result<(), Error> {
    let data = Data::new();
    let format =
        |(_, bytes): (PathBuf, Vec<u8>)| bytes["statekeeper records, format ".len()] - b'0';
    let formats = || Vec::from_iter(data.files().into_iter().map(format));
    let (mut store, ..) = data.open();
    let mut keeper = PatchingKeeper::new(1, OFFLOAD_BYTES_MIN, Planted::NONE);
    store.write(&mut keeper.checkpoint(None))?;
    assert_eq!(formats(), [1]);
    let mut batch = WriteBatch::default();
    for _ in 0..2 {
        keeper.edit(0);
        batch = keeper.checkpoint(None);
        store.write(&mut batch)?;
        write(&mut store, &[("small", "1")]);
        assert_eq!(formats(), [1, 4]);
    }
    store.begin_compaction()?;
    // The writer thread reuses its batches.
    batch.clear();
    batch.put(KIND, "small", Epoch(1), 1, b"1");
    store.write(&mut batch)?;
    store.end_compaction(&BTreeSet::new())?;
    assert_eq!(formats(), [1, 1]);
    Ok(())
}

#[test]
fn the_replay_cost_brings_a_compaction_forward_also_after_reopening() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1")]);
    // Each delta counts as 1 KiB, and a compaction is due from 64 MiB.
    let deltas = vec![Delta::between(b"1", b"1"); 33_000];
    let mut batch = WriteBatch::default();
    batch.put_patch(
        KIND,
        "a",
        LogPatch::new((Epoch(1), 2), &deltas, b"1", &mut Vec::new()),
    );
    for is_due in [false, true] {
        store.write(&mut batch)?;
        assert_eq!(store.wants_compaction(u64::MAX), is_due);
        drop(store);
        store = data.open().0;
        assert_eq!(store.wants_compaction(u64::MAX), is_due);
    }
    assert!(store.bytes() < 1 << 20);
    store.begin_compaction()?;
    write(&mut store, &[("a", "1")]);
    store.end_compaction(&BTreeSet::new())?;
    assert!(!store.wants_compaction(u64::MAX));
    Ok(())
}

#[test]
fn a_log_index_gives_each_record_once_in_as_many_passes_as_its_memory_needs() -> Result<(), Error> {
    const STATE_BYTES: usize = 1_500;
    // Each character is one checkpoint.
    let logs = [
        "RPPPP", "RPWPW", "RW RP", "RP-RP", "R   P", "R    RP", "RWW", "RPR", "RP-",
    ];
    let data = Data::new();
    let (mut store, ..) = data.open();
    let mut keeper = PatchingKeeper::new(logs.len(), STATE_BYTES, Planted::NONE);
    for round in 0..7 {
        for (actor, log) in logs.iter().enumerate() {
            match log.as_bytes().get(round) {
                Some(b'R') => keeper.overwrite(actor, STATE_BYTES),
                Some(b'P') => keeper.edit(actor),
                Some(b'W') => keeper.add_replies(actor, 1),
                Some(b'-') => store.write(&mut removal(key(actor).name()))?,
                Some(_) | None => {}
            }
        }
        store.write(&mut keeper.checkpoint(None))?;
    }
    let mut expected = keeper.in_memory();
    expected.remove(&key(8));
    let plain = ReplayedEntries::plain(&data);
    assert_eq!(plain.kinds::<9>(), logs.map(|log| log.replace(' ', "")));
    assert!(plain.records() == expected);

    // Five chains overlap, and a sixth follows them. A pass takes bases until it exceeds its limit.
    let for_two = 2 * (SLOT_BYTES + STATE_BYTES) as u64;
    for (held_bytes_max, reading_passes) in [(0, 5), (for_two, 3), (u64::MAX, 1)] {
        let (entries, passes) = ReplayedEntries::indexed(&data, held_bytes_max);
        assert_eq!(passes, 1 + reading_passes);
        assert_eq!(
            entries.kinds(),
            ["R", "R", "R", "R", "R", "R", "RWW", "R", ""]
        );
        assert!(entries.records() == expected);
    }
    Ok(())
}

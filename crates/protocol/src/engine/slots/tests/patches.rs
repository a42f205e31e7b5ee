//! Tests when a checkpoint writes a patch, and that a replay gives the bytes in memory (D3).

use proptest::prelude::*;
use proptest::sample::Index;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::blob::{Blob, Raw};
use crate::codec;
use crate::dedup::{DEDUP_WINDOW_LEN, DedupWindow, Ids};
use crate::defect::{Defect, breaks};
use crate::delta::{Delta, DeltaPiece};
use crate::engine::tests::{Fixture, id, request};
use crate::engine::{
    Bases, Copied, Headroom, Input, LogReplay, Patch, Ran, RecordSink, WindowUpdate,
};
use crate::log_patch::LogPatch;
use crate::snapshot::{Snapshot, SnapshotContent};
use crate::stub::DAMAGED;
use crate::types::{ActorKind, Epoch, Key, RequestId};
use LoggedAs::{Patched, Whole, Window};

/// A record of this size has at most seven pending deltas.
const STATE_BYTES: usize = 8_000;

/// Bytes without repetitions.
fn noise(len: usize, seed: u64) -> Vec<u8> {
    let word = |number: u32| xxh3_64_with_seed(&number.to_le_bytes(), seed).to_le_bytes();
    (0..).flat_map(word).take(len).collect()
}

fn range(from: u64, len: u64) -> DeltaPiece {
    DeltaPiece::Old { from, len }
}

/// The state and the dedup window of an actor.
#[derive(Default)]
struct EditedActor {
    state: Vec<u8>,
    dedup: DedupWindow,
    calls: u64,
}

#[derive(Clone, Debug)]
enum ActorEdit {
    Insert(Index, usize),
    Remove(Index, usize),
    Move(Index, usize, Index),
    Repeat(Index, usize),
    Reply(usize),
}

impl EditedActor {
    fn new(state: Vec<u8>) -> Self {
        Self {
            state,
            ..Self::default()
        }
    }

    /// Adds a reply of this length to the dedup window.
    fn reply(&mut self, len: usize) {
        self.calls += 1;
        let ids = Ids {
            once: Some(RequestId(self.calls.into())),
            ..Ids::default()
        };
        self.dedup
            .remember(ids, &noise(len, self.calls), DEDUP_WINDOW_LEN);
    }

    fn edit(&mut self, edit: &ActorEdit) {
        let end = self.state.len();
        let span = |at: Index, len: usize| at.index(end + 1)..end.min(at.index(end + 1) + len);
        match *edit {
            ActorEdit::Insert(at, len) => drop(self.state.splice(span(at, 0), noise(len, 1))),
            ActorEdit::Remove(at, len) => drop(self.state.drain(span(at, len))),
            ActorEdit::Move(from, len, to) => {
                let moved = Vec::from_iter(self.state.drain(span(from, len)));
                let to = to.index(self.state.len() + 1);
                self.state.splice(to..to, moved);
            }
            ActorEdit::Repeat(at, len) => self.state.extend_from_within(span(at, len)),
            ActorEdit::Reply(len) => self.reply(len),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        let snapshot = Snapshot {
            content: SnapshotContent::State(self.state[..].into()),
            dedup: self.dedup.clone(),
            ..Snapshot::default()
        };
        let mut bytes = Vec::new();
        codec::write(&snapshot, &mut bytes).expect("it serializes");
        bytes
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LoggedAs {
    Whole,
    Window,
    Patched,
}

/// A log that replays each entry at once.
#[derive(Default)]
struct ReplayedLog {
    replay: LogReplay,
    entries: Vec<LoggedAs>,
    last_patch: Vec<u8>,
    checkpoints: u64,
}

impl ReplayedLog {
    /// Runs a checkpoint, and returns its entries.
    fn checkpoint(&mut self, shard: &mut Fixture, off_disk: &[ActorKind]) -> Vec<LoggedAs> {
        self.checkpoints += 1;
        shard
            .engine
            .begin_checkpoint((self.checkpoints, 0), None, off_disk);
        while shard.engine.copy_next(self).is_none() {}
        shard.engine.audit().expect("the audit passes");
        std::mem::take(&mut self.entries)
    }
}

impl RecordSink for ReplayedLog {
    fn put(&mut self, kind: ActorKind, name: &str, gen_: Epoch, ver: u64, data: &[u8]) {
        self.entries.push(Whole);
        self.replay.put(&Key::new(kind, name), gen_, ver, data);
    }

    fn put_window(&mut self, kind: ActorKind, name: &str, update: WindowUpdate<'_>) {
        self.entries.push(Window);
        self.replay.put_window(&Key::new(kind, name), &update);
    }

    fn put_patch(&mut self, kind: ActorKind, name: &str, patch: LogPatch<'_>) {
        self.entries.push(Patched);
        self.last_patch.clear();
        codec::write(&patch, &mut self.last_patch).expect("it serializes");
        let patch = codec::read(&self.last_patch).expect("it deserializes");
        self.replay.put_patch(&Key::new(kind, name), &patch);
    }

    fn remove(&mut self, _: ActorKind, name: &str) {
        panic!("{name} was not dropped");
    }

    fn is_full(&self) -> bool {
        false
    }
}

/// The owner of one large actor, and its log.
struct LoggedOwner {
    shard: Fixture,
    actor: EditedActor,
    ver: u64,
    log: ReplayedLog,
}

impl LoggedOwner {
    /// The log has the first version as a base.
    fn new() -> Self {
        let mut shard = Fixture::of("a@h");
        shard.engine = shard.engine.with_disk();
        let mut owner = Self {
            shard,
            actor: EditedActor::new(noise(STATE_BYTES, 0)),
            ver: 0,
            log: ReplayedLog::default(),
        };
        owner.append(1);
        assert_eq!(owner.checkpoint(), [Whole]);
        owner
    }

    /// Makes the next version. The keeper acknowledges only the previous one.
    fn commit(&mut self) {
        if self.ver > 0 {
            self.shard.acked("b@h", self.ver);
        }
        self.ver += 1;
        self.shard.ask(self.ver, request(self.ver.into()));
        self.shard.ran_with(Ran::Done {
            reply: Blob::EMPTY,
            data: Some(self.actor.snapshot().into()),
        });
    }

    /// Makes so many versions, each with one more byte.
    fn append(&mut self, versions: usize) {
        for _ in 0..versions {
            self.actor.state.push(b'x');
            self.commit();
        }
    }

    /// Makes so many versions, each with one more reply and the same value.
    fn read(&mut self, versions: usize) {
        for _ in 0..versions {
            self.actor.reply(8);
            self.commit();
        }
    }

    /// Adds a reply to the slot, without a new version.
    fn remember(&mut self) {
        self.actor.reply(8);
        let key = (&self.shard.key, Epoch(1));
        let data = self.actor.snapshot().into();
        assert!(self.shard.engine.remember(key, self.ver, data));
    }

    /// Runs a checkpoint, checks the replay, and returns the entries.
    #[track_caller]
    fn checkpoint(&mut self) -> Vec<LoggedAs> {
        let entries = self.log.checkpoint(&mut self.shard, &[]);
        let replayed = self.log.replay.get(&self.shard.key);
        assert!(replayed == Some(((Epoch(1), self.ver), &self.actor.snapshot()[..])));
        entries
    }

    /// The memory that the shard counts beside the snapshot.
    fn overhead_bytes(&self) -> usize {
        self.shard.engine.stored_bytes() - self.actor.snapshot().len()
    }
}

fn any_edit() -> impl Strategy<Value = ActorEdit> {
    let at = any::<Index>;
    let len = || prop_oneof![3 => 1..10_usize, 1 => 10..3_000_usize];
    prop_oneof![
        (at(), len()).prop_map(|(at, len)| ActorEdit::Insert(at, len)),
        (at(), len()).prop_map(|(at, len)| ActorEdit::Remove(at, len)),
        (at(), len(), at()).prop_map(|(from, len, to)| ActorEdit::Move(from, len, to)),
        (at(), len()).prop_map(|(at, len)| ActorEdit::Repeat(at, len)),
        len().prop_map(ActorEdit::Reply),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_replay_of_random_edits_gives_the_exact_bytes(
        len in 2_000..60_000_usize,
        period in prop::option::of(prop_oneof![1..10_usize, 10..1_500_usize]),
        // Without replies, the record is not a snapshot.
        replies in prop::option::weighted(0.7, 0..3 * DEDUP_WINDOW_LEN),
        // Each version has its edits, and says whether a checkpoint follows.
        versions in prop::collection::vec(
            (prop::collection::vec(any_edit(), 0..4), any::<bool>()),
            1..20,
        ),
    ) {
        let period = period.unwrap_or(len);
        let mut actor = EditedActor::new(noise(period, 0).repeat(len.div_ceil(period)));
        (0..replies.unwrap_or(0)).for_each(|_| actor.reply(40));
        let record = |actor: &EditedActor| match replies {
            Some(_) => actor.snapshot(),
            None => actor.state.clone(),
        };
        let key = Key::new(ActorKind(1), "a");
        let base = record(&actor);
        let mut replay = LogReplay::default();
        replay.put(&key, Epoch(1), 0, &base);
        let mut old = base.clone();
        let mut deltas = Vec::new();
        for (ver, (edits, has_checkpoint)) in (1..).zip(versions) {
            edits.iter().for_each(|edit| actor.edit(edit));
            let new = record(&actor);
            let delta = Delta::between(&old, &new);
            prop_assert!(delta.apply(&old).as_ref() == Some(&new));
            let longer = [&new[..], b"x"].concat();
            for (from, to) in [(&old, &new), (&base, &new), (&old, &old), (&old, &longer)] {
                prop_assert_eq!(delta.makes(from, to), delta.apply(from).as_ref() == Some(to));
            }
            deltas.push(delta);
            if has_checkpoint {
                let version = (Epoch(1), ver);
                replay.put_patch(&key, &LogPatch::new(version, &deltas, &new, &mut Vec::new()));
                deltas.clear();
                // The clone leaves the chain unapplied, so that the next patch extends it.
                prop_assert!(replay.clone().finish().get(&key) == Some((version, &new[..])));
            }
            old = new;
        }
    }
}

#[test]
fn a_malformed_delta_damages_its_record_until_the_next_whole_entry() {
    let key = Key::new(ActorKind(1), "a");
    let base = noise(100, 0);
    let doubled = base.repeat(2);
    let malformed = [
        (vec![range(0, 101)], &base[..]),
        (vec![range(1, 100)], &base[1..]),
        (vec![range(0, 99), range(100, 1)], &base[..99]),
        (vec![range(0, u64::MAX)], &base[..]),
        (vec![range(u64::MAX, 100)], &base[..]),
        (vec![range(0, 100), range(0, 100)], &doubled[..]),
        (vec![range(50, 50), range(0, 50)], &base[..]),
        (vec![], &base[..]),
    ];
    let mut replay = LogReplay::default();
    let mut buffer = Vec::new();
    for (pieces, result) in malformed {
        replay.put(&key, Epoch(1), 1, &base);
        assert_eq!(replay.get(&key), Some(((Epoch(1), 1), &base[..])));
        let delta = Delta(pieces);
        assert!(!delta.makes(&base, result), "{delta:?}");
        for (ver, delta) in [(2, delta), (3, Delta::between(result, result))] {
            let version = (Epoch(1), ver);
            replay.put_patch(&key, &LogPatch::new(version, &[delta], result, &mut buffer));
            assert_eq!(replay.clone().get(&key), Some((version, DAMAGED)));
        }
    }
}

#[test]
fn a_truncated_or_changed_list_of_deltas_damages_its_record() {
    let key = Key::new(ActorKind(1), "a");
    let version = (Epoch(1), 2_u64);
    let base = noise(1_000, 0);
    let new = [&base[..500], b"new", &base[500..]].concat();
    let replayed = |list: &[u8]| {
        let mut bytes = Vec::new();
        let fields = (version, new.len(), xxh3_64(&new), Raw(list));
        codec::write(&fields, &mut bytes).expect("they serialize");
        let mut replay = LogReplay::default();
        replay.put(&key, Epoch(1), 1, &base);
        replay.put_patch(&key, &codec::read(&bytes).expect("they are a patch"));
        let (found, data) = replay.get(&key).expect("the record stays");
        assert_eq!(found, version);
        data.to_vec()
    };
    let mut list = Vec::new();
    LogPatch::new(version, &[Delta::between(&base, &new)], &new, &mut list);
    assert_eq!(replayed(&list), new);
    for at in 0..list.len() {
        assert_eq!(replayed(&list[..at]), DAMAGED);
        for mask in 1..=u8::MAX {
            let mut changed = list.clone();
            changed[at] ^= mask;
            let data = replayed(&changed);
            assert!(data == DAMAGED || data == new, "{changed:?}");
        }
    }
}

#[test]
fn a_patch_of_another_base_does_not_leave_the_older_state() {
    breaks(Defect::BrokenChainIgnored, |planted| {
        let key = Key::new(ActorKind(1), "a");
        let version = (Epoch(1), 3);
        let mut replay = LogReplay::with_planted(planted);
        replay.put(&key, Epoch(1), 1, b"one");
        let deltas = [Delta::between(b"two", b"two!")];
        replay.put_patch(
            &key,
            &LogPatch::new(version, &deltas, b"two!", &mut Vec::new()),
        );
        replay.get(&key) == Some((version, DAMAGED))
    });
}

#[test]
fn an_append_that_changes_a_length_prefix_costs_a_few_bytes() {
    // After 16,383 bytes, the prefix itself grows.
    for len in [2_048, 16_383, 60_000] {
        for state in [noise(len, 0), vec![b'x'; len], b"row".repeat(len / 3)] {
            let mut actor = EditedActor::new(state);
            let old = actor.snapshot();
            actor.state.push(b'x');
            let new = actor.snapshot();
            let delta = Delta::between(&old, &new);
            assert!(delta.makes(&old, &new));
            assert!(delta.len() <= 8 && delta.0.len() <= 6, "{len}: {delta:?}");
        }
    }
}

#[test]
fn a_keeper_logs_the_delta_that_it_was_sent() {
    let mut shard = Fixture::of("b@h");
    shard.engine = shard.engine.with_disk();
    let mut log = ReplayedLog::default();
    let old = vec![b'x'; STATE_BYTES];
    shard.hear(
        "a@h",
        Copied::put(Epoch(1), 1, &old).to_msg(shard.key.clone()),
    );
    assert_eq!(log.checkpoint(&mut shard, &[]), [Whole]);

    // A comparison would find one range.
    let delta = Delta(vec![range(7, 5_000), range(3, 1_000)]);
    let new = &old[..6_000];
    let patch = Patch {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ver: 2,
        base: 1,
        delta,
        hash: xxh3_64(new),
    };
    assert!(shard.engine.patch(&id("a@h"), &patch, &mut Vec::new()));
    assert_eq!(log.checkpoint(&mut shard, &[]), [Patched]);
    let logged: LogPatch<'_> = codec::read(&log.last_patch).expect("it deserializes");
    assert_eq!(
        logged,
        LogPatch::new((Epoch(1), 2), &[patch.delta], new, &mut Vec::new())
    );
}

#[test]
fn the_patch_for_a_keeper_includes_the_replies_that_made_no_version() {
    let mut owner = LoggedOwner::new();
    let mut bases = Bases::default();
    let mut send = |owner: &LoggedOwner| {
        let data = owner.actor.snapshot();
        let copied = Copied::put(Epoch(1), owner.ver, &data);
        owner
            .shard
            .engine
            .patch_of((&owner.shard.key, &id("b@h")), copied, &mut bases)
    };
    assert_eq!(send(&owner), None);
    for (before, after) in [(0, 0), (1, 0), (0, 1), (1, 1)] {
        let kept = owner.actor.snapshot();
        (0..before).for_each(|_| owner.remember());
        owner.append(1);
        (0..after).for_each(|_| owner.remember());
        let patch = send(&owner).expect("the keeper has the base");
        assert!(patch.delta.apply(&kept) == Some(owner.actor.snapshot()));
        assert_eq!(owner.checkpoint(), [Patched]);
    }
}

#[test]
fn pending_patches_count_as_stored_bytes_until_they_are_written() {
    let mut owner = LoggedOwner::new();
    let idle = owner.overhead_bytes();
    for seed in [1, 2] {
        owner.actor.state.extend(noise(1_000, seed));
        owner.commit();
    }
    let pending = owner.overhead_bytes() - idle;
    assert!((2_000..4_000).contains(&pending), "{pending}");
    assert_eq!(owner.checkpoint(), [Patched]);
    assert_eq!(owner.overhead_bytes(), idle);
    assert_eq!(owner.checkpoint(), []);
}

#[test]
fn pending_patches_give_way_to_one_whole_record_beyond_its_size() {
    let mut owner = LoggedOwner::new();
    let idle = owner.overhead_bytes();
    for (versions, entry) in [(7, Patched), (8, Whole), (30, Whole), (1, Patched)] {
        owner.append(versions);
        assert_eq!(owner.overhead_bytes() == idle, entry == Whole);
        assert_eq!(owner.checkpoint(), [entry]);
    }
    for seed in 1..=3 {
        owner.actor.state[..2_000].copy_from_slice(&noise(2_000, seed));
        owner.commit();
        assert_eq!(owner.overhead_bytes() == idle, seed == 3);
    }
    assert_eq!(owner.checkpoint(), [Whole]);
}

#[test]
fn pending_patches_give_way_to_one_whole_record_without_headroom() {
    let mut owner = LoggedOwner::new();
    let idle = owner.overhead_bytes();
    for (bytes, entry) in [(0, Whole), (100, Whole), (10_000, Patched)] {
        owner.append(1);
        owner.shard.step(Input::Headroom(Box::new(Headroom {
            for_caches: Some(bytes),
            ..Headroom::default()
        })));
        owner.append(1);
        assert_eq!(owner.overhead_bytes() == idle, entry == Whole);
        assert_eq!(owner.checkpoint(), [entry]);
        owner.shard.step(Input::Headroom(Box::default()));
    }
}

#[test]
fn only_patches_that_keep_the_value_give_way_to_a_window_update() {
    let mut owner = LoggedOwner::new();
    // The window is large, so that few reads make a patch. Too many end the chain.
    owner.actor.reply(1_100);
    for (appends, reads, entry) in [
        (0, 2, Patched),
        (1, 20, Whole),
        (0, 20, Window),
        (1, 0, Whole),
    ] {
        owner.append(appends);
        owner.read(reads);
        assert_eq!(owner.checkpoint(), [entry]);
    }
}

#[test]
fn a_read_with_a_small_dedup_window_is_a_window_update_within_the_chain() {
    let mut owner = LoggedOwner::new();
    for _ in 0..2 {
        owner.read(2);
        assert_eq!(owner.checkpoint(), [Window]);
        owner.append(1);
        owner.read(1);
        assert_eq!(owner.checkpoint(), [Patched]);
    }
}

#[test]
fn a_record_whose_patches_keep_giving_way_backs_off() {
    let mut owner = LoggedOwner::new();
    for versions in [8, 8, 8, 1] {
        owner.append(versions);
        assert_eq!(owner.checkpoint(), [Whole]);
    }
    owner.append(1);
    assert_eq!(owner.checkpoint(), [Patched]);
}

#[test]
fn comparisons_back_off_after_large_changes_until_a_patch_is_written() {
    let mut owner = LoggedOwner::new();
    for (large_changes, skipped) in [(33, 15), (5, 3), (3, 1), (1, 0)] {
        for _ in 0..large_changes {
            owner.actor.state = noise(STATE_BYTES, owner.ver);
            owner.commit();
            assert_eq!(owner.checkpoint(), [Whole]);
        }
        for entry in std::iter::repeat_n(Whole, skipped).chain([Patched; 3]) {
            owner.append(1);
            assert_eq!(owner.checkpoint(), [entry], "after {large_changes}");
        }
    }
}

#[test]
fn an_off_disk_type_writes_nothing_and_keeps_no_patches() {
    let mut owner = LoggedOwner::new();
    let idle = owner.overhead_bytes();
    let off_disk = [owner.shard.key.kind()];
    for has_base in [true, false] {
        owner.append(1);
        assert_eq!(owner.overhead_bytes() > idle, has_base);
        assert_eq!(owner.log.checkpoint(&mut owner.shard, &off_disk), []);
    }
    owner.append(1);
    assert_eq!(owner.checkpoint(), [Whole]);
}

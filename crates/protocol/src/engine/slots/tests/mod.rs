//! Tests the bounds of loads, and how offloading meets checkpoints and restores. The model of a
//! shard and the simulation check its safety.

mod capture;
mod patches;

use super::file_order::FileOrder;
use crate::blob::Blob;
use crate::defect::{Defect, breaks};
use crate::engine::tests::{Fixture, id, is_refusal, ranked, request, sent_to, view};
use crate::engine::{
    Effect, Headroom, Input, KeyVersion, Msg, Offloaded, ReadPriority, RecordSink,
    RecoveredRecords, Selection, WindowUpdate,
};
use crate::stub::tests::large;
use crate::stub::{DAMAGED, Stub};
use crate::types::{ActorKind, Epoch, Key};

const NAMES: [&str; 2] = ["a@h", "b@h"];

/// The shard of a, which has offloaded so many records whose home it is.
fn with_stubs(count: usize, headroom: Headroom) -> Fixture {
    let mut shard = Fixture::in_view("a@h", view(1, &NAMES), ranked(&NAMES));
    let placement = crate::placement::Placement::of(shard.engine.view());
    let keys = (0..).map(|it| Key::new(ActorKind(1), format!("key{it}")));
    for key in keys
        .filter(|it| placement.home(it) == Some(&id("a@h")))
        .take(count)
    {
        let (gen_, ver, data) = (Epoch(1), 1, large(b'a'));
        shard.key = key.clone();
        shard.hear(
            "b@h",
            Msg::Hold {
                key,
                gen_,
                ver,
                data,
            },
        );
    }
    let written = |(key, data): (Key, Blob)| Offloaded {
        stub: Stub::new(&data, 1, key.hash()),
        key,
        data,
    };
    let chosen = shard.engine.choose_to_offload(usize::MAX);
    shard.step(Input::Offloaded(chosen.into_iter().map(written).collect()));
    shard.step(Input::Headroom(Box::new(headroom)));
    assert_eq!(shard.engine.offload_counts().records, count as u64);
    shard
}

fn loads(effects: Vec<Effect>) -> Vec<(Key, Stub)> {
    let load = |effect| match effect {
        Effect::Load(load, _) => Some(*load),
        _ => None,
    };
    effects.into_iter().filter_map(load).collect()
}

fn loaded((key, stub): (Key, Stub), data: Option<Blob>) -> Input {
    Input::Loaded(Box::new((key, stub, data)))
}

fn buffers(bytes: usize, for_refetches: usize) -> Headroom {
    Headroom {
        for_loads: Some(bytes),
        for_refetches,
        ..Headroom::default()
    }
}

/// The records that a checkpoint has written whole.
#[derive(Default)]
struct Written(Vec<Blob>);

impl RecordSink for Written {
    fn put(&mut self, _: ActorKind, _: &str, _: Epoch, _: u64, data: &[u8]) {
        self.0.push(data.into());
    }

    fn put_window(&mut self, _: ActorKind, _: &str, _: WindowUpdate<'_>) {}

    fn put_patch(&mut self, _: ActorKind, _: &str, _: crate::log_patch::LogPatch<'_>) {}

    fn remove(&mut self, _: ActorKind, _: &str) {}

    fn is_full(&self) -> bool {
        false
    }
}

fn checkpoint(shard: &mut Fixture, number: u64, off_disk: &[ActorKind]) -> Vec<Blob> {
    let mut written = Written::default();
    shard.engine.begin_checkpoint((number, 0), None, off_disk);
    while shard.engine.copy_next(&mut written).is_none() {}
    written.0
}

/// Restores the shard from a store with one large record.
fn restore(shard: &mut Fixture) {
    let mut records = RecoveredRecords::default();
    records.put(&shard.key, Epoch(1), 1, &large(b'a'));
    shard
        .engine
        .restore(true, view(2, &NAMES), records, &mut Vec::new());
}

#[test]
fn the_log_gets_the_state_of_an_active_actor_when_its_value_file_is_cleaned() {
    let mut shard = with_stubs(1, Headroom::default());
    shard.engine = shard.engine.with_disk();
    let load = loads(shard.ask(1, request(1))).remove(0);
    shard.step(loaded(load, Some(large(b'a'))));
    assert_eq!(checkpoint(&mut shard, 1, &[]), []);
    assert_eq!(shard.engine.choose_to_clean(&[1], usize::MAX), []);
    assert_eq!(checkpoint(&mut shard, 2, &[]), [large(b'a')]);
}

#[test]
fn after_a_restore_nothing_is_offloaded_until_the_types_without_a_disk_are_known() {
    for (is_off_disk, chosen) in [(false, 1), (true, 0)] {
        let mut shard = with_stubs(0, Headroom::default());
        restore(&mut shard);
        assert_eq!(shard.engine.choose_to_offload(usize::MAX), []);
        let off_disk = is_off_disk.then_some(shard.key.kind());
        checkpoint(&mut shard, 1, off_disk.as_slice());
        assert_eq!(shard.engine.choose_to_offload(usize::MAX).len(), chosen);
    }
}

#[test]
fn a_restore_ends_the_wait_for_the_store_cache() {
    let mut shard = with_stubs(0, Headroom::default());
    shard.engine.await_cache();
    restore(&mut shard);
    let (key, gen_, ver) = (shard.key.clone(), Epoch(1), 2);
    let want = Msg::Want { key: key.clone() };
    let effects = shard.hear(
        "b@h",
        Msg::Offer {
            key,
            gen_,
            ver,
            window: None,
        },
    );
    assert!(sent_to("b@h", &effects).contains(&&want), "{effects:?}");
}

#[test]
fn a_read_that_outlasts_its_load_serves_the_next_one() {
    let mut shard = with_stubs(1, buffers(1, 0));
    let version = KeyVersion {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ver: 1,
    };
    let fetch = Msg::Fetch(version.clone());
    let read = loads(shard.hear("b@h", fetch.clone())).remove(0);
    (0..20).for_each(|_| drop(shard.step(Input::Tick)));
    assert_eq!(loads(shard.hear("b@h", fetch)), []);
    let effects = shard.step(loaded(read, Some(large(b'a'))));
    let fetched = Msg::Fetched(version, Some(large(b'a')));
    assert_eq!(sent_to("b@h", &effects), [&fetched]);
}

#[test]
fn a_stub_from_a_peer_is_refused() {
    let mut shard = with_stubs(1, Headroom::default());
    let (key, gen_, ver) = (shard.key.clone(), Epoch(1), 2);
    let data = Stub::new(&large(b'a'), 1, 0)
        .expect("it is whole")
        .to_blob();
    assert!(is_refusal(&shard.hear(
        "b@h",
        Msg::Hold {
            key: key.clone(),
            gen_,
            ver,
            data
        }
    )));
    let data = DAMAGED.into();
    assert!(is_refusal(&shard.hear(
        "b@h",
        Msg::Put {
            key,
            gen_,
            ver,
            data
        }
    )));
}

#[test]
fn a_damaged_stub_is_rebuilt_after_a_new_holder_has_passed_it_on() {
    let mut older = with_stubs(1, Headroom::default());
    let mut new = with_stubs(0, Headroom::default());
    let (key, gen_, ver) = (older.key.clone(), Epoch(1), 2);
    let mut damaged = Stub::new(&large(b'a'), 7, 0).expect("it is whole");
    damaged.is_damaged = true;
    let mut data = damaged.to_blob();
    for (shard, file) in [(&mut new, None), (&mut older, Some(1))] {
        shard.hear(
            "b@h",
            Msg::Hold {
                key: key.clone(),
                gen_,
                ver,
                data,
            },
        );
        let stored = shard.engine.record(&key).expect("it is kept");
        assert_eq!(
            (stored.1, Stub::read(stored.2).map(|it| it.file)),
            (ver, file)
        );
        data = stored.2.into();
    }
    assert_eq!(new.engine.offload_counts().damaged, 1);
    assert_eq!(older.engine.offload_counts().damaged, 0);
}

#[test]
fn the_scrub_keeps_within_its_buffers_and_a_client_does_not_wait_for_them() {
    let mut shard = with_stubs(20, buffers(2_000, 0));
    let scrubbed = loads(shard.step(Input::Tick));
    assert_eq!(scrubbed.len(), 2);
    assert!(scrubbed.iter().all(|it| it.0 != shard.key));
    assert_eq!(loads(shard.ask(1, request(1))).len(), 1);
    let next = shard.step(loaded(scrubbed[0].clone(), Some(large(b'a'))));
    assert_eq!(loads(next).len(), 1);
}

#[test]
fn a_hung_disk_collects_no_backlog_of_reads() {
    let mut shard = with_stubs(300, buffers(2_000, 0));
    let reads = (0..1_000).flat_map(|_| loads(shard.step(Input::Tick)));
    assert_eq!(reads.count(), 2);
}

#[test]
fn damaged_records_are_fetched_only_as_far_as_there_is_memory() {
    for (for_refetches, fetches) in [(0, 0), (2_000, 2)] {
        let mut shard = with_stubs(5, buffers(1 << 20, for_refetches));
        for load in loads(shard.step(Input::Tick)) {
            assert_eq!(shard.step(loaded(load, None)), []);
        }
        assert_eq!(shard.engine.offload_counts().damaged, 5);
        let effects = shard.step(Input::Tick);
        let asked = Vec::from_iter(sent_to("b@h", &effects).into_iter().filter_map(
            |it| match it {
                Msg::Fetch(version) => Some(version.clone()),
                _ => None,
            },
        ));
        assert_eq!(asked.len(), fetches);
        for version in asked {
            shard.hear("b@h", Msg::Fetched(version, Some(large(b'a'))));
        }
        assert_eq!(shard.engine.offload_counts().damaged, 5 - fetches as u64);
    }
}

#[test]
fn a_page_keeps_its_snapshots_until_a_slow_disk_has_read_the_last_one() {
    let mut shard = with_stubs(30, Headroom::default());
    let request = Msg::ListKeys {
        token: 1,
        kind: ActorKind(1),
        from: 0,
        to: None,
        selection: Some(Box::new(Selection::backups())),
    };
    let mut effects = Vec::new();
    for load in loads(shard.hear("b@h", request)) {
        shard.step(Input::Tick);
        effects = shard.step(loaded(load, Some(large(b'a'))));
    }
    let [Msg::Keys { page, .. }] = &sent_to("b@h", &effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(page.backups.as_ref().map(Vec::len), Some(30));
}

fn fetch(key: &Key) -> Msg {
    Msg::Fetch(KeyVersion {
        key: key.clone(),
        gen_: Epoch(1),
        ver: 1,
    })
}

/// A shard with ample buffers, and 40 stubs of 50 KB each.
fn with_long_stubs() -> Fixture {
    let mut shard = with_stubs(40, buffers(usize::MAX, 0));
    let lengthen = |(key, mut stub): (Key, Stub)| {
        let data = stub.to_blob();
        stub.len = 50_000;
        let stub = Some(stub);
        Offloaded { key, data, stub }
    };
    let stubs = shard.engine.choose_to_clean(&[1], usize::MAX);
    shard.step(Input::Offloaded(stubs.into_iter().map(lengthen).collect()));
    shard
}

#[test]
fn a_pass_lists_all_stubs_in_file_order_with_bounded_batches() {
    let mut records = RecoveredRecords::default();
    let mut stub = Stub::new(&large(b'a'), 1, 0).expect("it is whole");
    let places = Vec::from_iter((0..2_500).map(|number| (number / 100, u64::from(number % 100))));
    for place in &places {
        (stub.file, stub.offset) = *place;
        let key = Key::new(ActorKind(1), format!("{place:?}"));
        records.put(&key, Epoch(1), 1, &stub.to_blob());
    }
    let inventory = records.into_inventory();
    let mut pass = FileOrder::default();
    let mut listed = Vec::new();
    while !pass.has_ended() {
        let stubs = pass.next_stubs(&inventory, 1_500, usize::MAX, |_, _| true);
        assert!(stubs.len() <= 1_024);
        listed.extend(stubs.iter().map(|(_, stub)| (stub.file, stub.offset)));
    }
    assert_eq!(listed, places);
}

#[test]
fn the_scrub_reads_each_stub_once_in_file_order_and_many_at_a_time() {
    let mut shard = with_long_stubs();
    let mut offsets = Vec::new();
    let mut batches = 0;
    for _ in 0..50 {
        let batch = loads(shard.step(Input::Tick));
        batches += usize::from(!batch.is_empty());
        for load in batch {
            offsets.push(load.1.offset);
            shard.step(loaded(load, Some(large(b'a'))));
        }
    }
    assert_eq!(offsets.len(), 40);
    assert!(offsets.is_sorted_by(|earlier, later| earlier < later));
    assert!(batches < 10, "{batches}");
}

#[test]
fn cleaning_chooses_all_stubs_in_file_order() {
    let mut shard = with_stubs(20, Headroom::default());
    assert_eq!(shard.engine.choose_to_clean(&[2], usize::MAX), []);
    let chosen = shard.engine.choose_to_clean(&[1], usize::MAX);
    assert_eq!(chosen.len(), 20);
    assert!(chosen.is_sorted_by_key(|(_, stub)| stub.offset));
    // No stub has moved, so the next pass chooses them again.
    assert_eq!(shard.engine.choose_to_clean(&[1], 1), chosen[..1]);
}

#[test]
fn a_large_budget_does_not_lengthen_the_queue_of_background_reads() {
    let mut shard = with_long_stubs();
    let mut reading = Vec::new();
    let mut most = 0;
    for _ in 0..18 {
        reading.extend(loads(shard.step(Input::Tick)));
        most = most.max(reading.len());
        let ended = loaded(reading.remove(0), Some(large(b'a')));
        reading.extend(loads(shard.step(ended)));
    }
    assert_eq!(most, 21, "that is 1 MiB");
}

#[test]
fn a_client_here_or_on_a_peer_does_not_wait_for_the_background_read_of_its_record() {
    for is_here in [true, false] {
        let mut shard = with_stubs(1, buffers(2_000, 0));
        let [Effect::Load(load, ReadPriority::Background)] = &shard.step(Input::Tick)[..] else {
            panic!("the scrub reads nothing");
        };
        let effects = match is_here {
            true => shard.ask(1, request(1)),
            false => shard.hear("b@h", fetch(&load.0)),
        };
        assert!(effects.contains(&Effect::Load(load.clone(), ReadPriority::Client)));
        let result = loaded((**load).clone(), Some(large(b'a')));
        assert_ne!(shard.step(result.clone()), []);
        assert_eq!(shard.step(result), []);
    }
}

#[test]
fn a_transient_error_is_retried_ten_times_and_denies_a_peer_nothing() {
    let mut shard = with_stubs(1, Headroom::default());
    let fetch = fetch(&shard.key);
    let mut effects = shard.hear("b@h", fetch.clone());
    for _ in 0..=10 {
        let load = Box::new(loads(effects).remove(0));
        assert_eq!(shard.step(Input::LoadDeferred(load)), []);
        assert_eq!(shard.hear("b@h", fetch.clone()), []);
        effects = shard.step(Input::Tick);
    }
    assert_eq!(effects, []);
    assert_eq!(shard.engine.offload_counts().damaged, 0);
    assert_eq!(loads(shard.hear("b@h", fetch)).len(), 1);
}

#[test]
fn a_transient_error_marks_no_stub_as_damaged() {
    breaks(Defect::TransientIsDamage, |planted| {
        let mut shard = with_stubs(1, Headroom::default());
        shard.engine.plant(planted);
        let load = loads(shard.ask(1, request(1))).remove(0);
        shard.step(Input::LoadDeferred(Box::new(load)));
        shard.engine.offload_counts().damaged == 0
    });
}

#[test]
fn a_call_asks_the_peers_after_a_transient_error_and_outlasts_the_retries() {
    let mut shard = with_stubs(1, Headroom::default());
    let mut reads = loads(shard.ask(1, request(1)));
    let mut effects = Vec::new();
    for tick in 0..60 {
        for load in reads {
            effects.extend(shard.step(match tick < 30 {
                true => Input::LoadDeferred(Box::new(load)),
                false => loaded(load, Some(large(b'a'))),
            }));
        }
        reads = loads(shard.step(Input::Tick));
    }
    assert_eq!(sent_to("b@h", &effects)[0], &fetch(&shard.key));
    assert!(shard.engine.owned_state(&shard.key).is_some());
}

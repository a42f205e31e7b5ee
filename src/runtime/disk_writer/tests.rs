//! Tests the writer thread without shards: what it loads, and when it marks a missing checkpoint.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use tempfile::{TempDir, tempdir};

use crate::protocol::engine::RecordSink as _;
use crate::protocol::types::{ActorKind, Epoch};
use crate::storage::{Limit, StoreDir};

use super::*;
use crate::runtime::inbox::messages::Loaded;

/// Starts a writer whose disk simulates `fault`. Its previous store has the actors a and b. Its
/// current one has c, and a removal of a.
fn start(fault: &str) -> (TempDir, DiskWriter, Arc<Inbox<ToMembers>>) {
    let (data, mut store) = new_store(Limit::DEFAULT);
    for (names, removed) in [(["a", "b"], "c"), (["a", "c"], "a")] {
        store.replace(&Manifest::default(), false).unwrap();
        let mut batch = WriteBatch::default();
        for name in names {
            batch.put(ActorKind(1), name, Epoch(3), 1, &[0x93; 40]);
        }
        batch.remove(ActorKind(1), removed);
        store.write(&mut batch).unwrap();
    }
    fs::write(store.store_dir().dir().join("fault"), fault).unwrap();
    let (writer, inbox) = writer_of(store);
    (data, writer, inbox)
}

pub(super) fn new_store(limit: Limit) -> (TempDir, Store) {
    let data = tempdir().unwrap();
    let dir = StoreDir::take(data.path(), &NodeName::new("a@h")).unwrap();
    (data, Store::new(dir, limit))
}

fn writer_of(store: Store) -> (DiskWriter, Arc<Inbox<ToMembers>>) {
    let (node, inbox) = (NodeName::new("a@h"), Arc::new(Inbox::new()));
    let store = (store, Manifest::default());
    let writer = DiskWriter::start(node, store, (vec![], drop), Arc::clone(&inbox));
    (writer.unwrap(), inbox)
}

fn wait_for<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        match look() {
            Some(found) => return found,
            None => assert!(began.elapsed() < Duration::from_secs(60)),
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn next_answer(inbox: &Inbox<ToMembers>) -> ToMembers {
    let mut answers = Vec::new();
    wait_for(|| {
        inbox.take(&mut answers);
        answers.pop()
    })
}

fn checkpoint() -> WriterCommand {
    WriterCommand::Checkpoint(Box::new(Checkpoint {
        number: 1,
        incarnation: 1,
        released: 0,
        manifest: Manifest::default(),
    }))
}

/// What the writer loads, and how many actors its previous stores have.
fn load(writer: &DiskWriter, inbox: &Inbox<ToMembers>) -> (Box<Loaded>, u64) {
    writer.send(WriterCommand::Read);
    let ToMembers::Disk(ToDisks::Loaded(Some(loaded))) = next_answer(inbox) else {
        panic!("the load has failed");
    };
    let mut counts = BTreeMap::new();
    loaded.previous.iter().for_each(|it| it.count(&mut counts));
    (loaded, counts.values().sum())
}

#[test]
fn a_replacement_that_a_full_disk_refuses_is_loaded_as_if_it_was_done() {
    let faults = if cfg!(debug_assertions) { 2 } else { 1 };
    for fault in ["none", "full"].into_iter().take(faults) {
        let (data, writer, inbox) = start(fault);
        let (loaded, previous) = load(&writer, &inbox);
        assert_eq!((loaded.actors[&ActorKind(1)], previous), (1, 2));

        for (sets_aside, expected) in [(false, 3), (true, 0)] {
            let manifest = Box::new(Manifest {
                changes: 9,
                ..Manifest::default()
            });
            writer.send(WriterCommand::Clear {
                manifest,
                sets_aside,
            });
            let (loaded, previous) = load(&writer, &inbox);
            let found = loaded.contents.found;
            assert_eq!((previous, found.previous.is_none()), (expected, sets_aside));
            assert!(loaded.actors.is_empty() && !found.has_records);
            let is_marked = data.path().join("a.disk/records/refused").exists();
            assert_eq!(
                (found.manifest.changes, found.has_failed_checkpoint),
                (9, is_marked)
            );
            assert_eq!(is_marked, fault == "full");
        }
        let old = if fault == "full" { 1 } else { 2 };
        assert_eq!(writer.unused_stores().len(), old);
    }
}

#[test]
#[cfg(debug_assertions)]
fn a_stall_is_marked_while_the_writer_hangs() {
    let (data, writer, _) = start("slow");
    writer.send(checkpoint());
    writer.mark_stalled();
    let marker = data.path().join("a.disk/records/refused");
    wait_for(|| marker.exists().then_some(()));
    fs::remove_file(data.path().join("a.disk/fault")).unwrap();
    let (reply_tx, ended) = oneshot::channel();
    writer.send(WriterCommand::End(FinalAction::Nothing, reply_tx));
    ended.blocking_recv().unwrap();
}

#[test]
fn a_store_at_its_limit_asks_for_a_higher_one_if_it_has_value_files() {
    for (values, advice) in [(0, "if its actors take"), (1, "twice this limit")] {
        let (_data, mut store) = new_store(Limit(0));
        for _ in 0..values {
            store.write_values(&[&[0x93; 40]], 0).unwrap();
        }
        let (writer, _inbox) = writer_of(store);
        writer.send(WriterCommand::Clear {
            manifest: Box::default(),
            sets_aside: false,
        });
        writer.send(checkpoint());
        let remedy = wait_for(|| writer.trouble()).remedy;
        assert!(remedy.contains(advice), "{remedy}");
    }
}

/// Without shards, the whole log is obsolete.
#[test]
fn a_long_log_is_compacted_if_it_keeps_a_node_from_offloading() {
    let is_compacted = |limit, values| {
        let (_data, mut store) = new_store(Limit(limit));
        store.open().unwrap();
        for _ in 0..values {
            store.write_values(&[&[0x93; 40]], 0).unwrap();
        }
        let mut batch = WriteBatch::default();
        batch.put(ActorKind(1), "a", Epoch(3), 1, &[0x93; 40]);
        store.write(&mut batch).unwrap();
        let dir = store.dir().to_owned();
        let files = || fs::read_dir(&dir).unwrap().map(|it| it.unwrap().path());
        let before = Vec::from_iter(files());
        let (writer, inbox) = writer_of(store);
        writer.send(checkpoint());
        next_answer(&inbox);
        // A compaction begins a new file.
        files().any(|it| !before.contains(&it))
    };
    assert!(is_compacted(100 << 10, 1));
    assert!(!is_compacted(100 << 10, 0), "it has never offloaded");
    assert!(!is_compacted(100 << 20, 1), "it can offload");
}

#[test]
fn a_close_that_no_shard_answers_fails_unless_the_memory_is_gone() {
    for is_detached in [false, true] {
        let (data, writer, _) = start("none");
        writer.send(checkpoint());
        if is_detached {
            writer.send(WriterCommand::Detach);
        }
        let (reply_tx, ended) = oneshot::channel();
        writer.send(WriterCommand::End(FinalAction::Close, reply_tx));
        assert_eq!(ended.blocking_recv(), Ok(is_detached));
        let is_marked = data.path().join("a.disk/records/refused").exists();
        assert_eq!(is_marked, !is_detached);
    }
}

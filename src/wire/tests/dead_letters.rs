//! A sample of a backup with dead letters, and of each message about them.

use super::recorded::check_codec;
use crate::call::{Maintenance, Version};
use crate::node::admin::requests::backup::BackupRequest;
use crate::node::admin::requests::transfer::TransferRequest;
use crate::protocol::blob::Blob;
use crate::protocol::dead_letters::{DeadLetters, FailedWork, StoredDeadLetter};
use crate::protocol::engine::Selection;
use crate::protocol::jobs::{JobId, StoredJob};
use crate::protocol::sends::QueuedSend;
use crate::protocol::snapshot::{self, Snapshot, SnapshotContent};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::{ActorKind, Epoch, Key};
use crate::saved;
use crate::saved::Saved;

#[test]
fn what_stores_dead_letters_is_read_and_written_as_recorded() {
    let key = Key::new(ActorKind::of("order"), "7");
    let job = |id, result| {
        Box::new(StoredJob {
            name: "payment".into(),
            kind: "charge".into(),
            id: JobId([id; 16]),
            input: Blob::from(b"an input"),
            result,
            failed_deliveries: u32::from(id),
            ..StoredJob::default()
        })
    };
    let send = QueuedSend {
        to: key.clone(),
        number: 300,
        made_ms: 1_700_000_000_000,
        epoch: Epoch(300),
        call: Blob::from(b"a call"),
        or_else: None,
        result_at: None,
        ignores_failure: true,
        options: None,
    };
    let work = [
        FailedWork::Timer(StoredTimer::new(
            1_700_000_000_000,
            5,
            Blob::from(b"a call"),
        )),
        FailedWork::Send(send),
        FailedWork::Job(job(1, Some(Blob::from(b"a result"))), Some(job(2, None))),
    ];
    let letters = work.map(|work| StoredDeadLetter::new(work, "why", 1_700_000_001_000));
    let backup = Snapshot {
        content: SnapshotContent::State(Blob::from(b"\xc0")),
        dead_letters: DeadLetters(letters.into()),
        ..Snapshot::default()
    };
    let bytes = saved::serialize(&backup);
    assert_eq!(snapshot::dead_letter_count(&bytes), 3);
    check_codec("dead_letter_backups", &[("one of each kind", backup)]);

    let types = [(key.kind(), "order".to_owned())].into();
    let (saved, _) =
        Saved::of_backup(&key, Version::default(), &bytes, &types).expect("it is whole");
    let fetch = BackupRequest::Fetch {
        shard: 1,
        hashes: vec![300],
        knows_failed_work: true,
    };
    let transfers = [
        (
            "ImportFailedWork",
            TransferRequest::import(vec![saved], true),
        ),
        ("Export with failed work", TransferRequest::export(None)),
        ("Fetch with failed work", TransferRequest::Backup(fetch)),
    ];
    check_codec("transfer_dead_letters", &transfers);

    let requests = [
        ("RetryDeadLetters", Maintenance::RetryDeadLetters(vec![300])),
        (
            "DiscardDeadLetters",
            Maintenance::DiscardDeadLetters(vec![300]),
        ),
    ];
    check_codec("dead_letter_requests", &requests);
    check_codec("dead_letter_scans", &[("all", Selection::dead_letters())]);
}

//! A sample of a backup with later replies, and of each message about them.

use super::recorded::check_codec;
use crate::call;
use crate::protocol::blob::Blob;
use crate::protocol::dedup::{Fingerprint, IdWindow};
use crate::protocol::later_replies::{
    LaterChange, LaterQuery, LaterReport, ReplyTicket, StoredLater,
};
use crate::protocol::shard::{Backup, BackupChange, StateChange};
use crate::protocol::snapshot::{self, Snapshot};
use crate::protocol::types::RequestId;

#[test]
fn what_stores_later_replies_is_read_and_written_as_recorded() {
    const NOW_MS: u64 = 1_700_000_000_000;
    let reply = call::answered(&7).expect("it is written");
    let mut backup = Backup::read(&[], 0).expect("it is new");
    backup.start_id_window(|| Some(IdWindow::default()));
    let mut bytes = Blob::EMPTY;
    // The second call gives the reply of the first.
    for number in [300, 301] {
        let request = call::of_encoded(RequestId(number.into()), b"");
        backup.screen(&request, || Fingerprint::new(5, &mut []), || NOW_MS);
        let outcome = call::deferred(ReplyTicket(number), NOW_MS + 1);
        let deferred = StoredLater::new(ReplyTicket(number), NOW_MS + 1, "bid", outcome.clone());
        let change = BackupChange {
            state: StateChange::State(Blob::from(b"\xc0")),
            later_replies: Some(Box::new(LaterChange {
                deferred: Some(deferred),
                given: [(ReplyTicket(number - 1), reply.clone())].into(),
            })),
            ..BackupChange::default()
        };
        let written = backup.write_with(&request, &outcome, change, || NOW_MS);
        bytes = written.expect("it fits").expect("a version");
    }
    assert!(snapshot::given_replies(&bytes).eq([RequestId(300)]));
    let stored = Snapshot::decode(&bytes).expect("it is whole");
    check_codec(
        "later_reply_backups",
        &[("a given and a pending one", stored)],
    );

    let query = LaterQuery {
        awaited: vec![
            (ReplyTicket(300), Some(RequestId(300))),
            (ReplyTicket(9), None),
        ],
        acknowledged: vec![ReplyTicket(8)],
    };
    check_codec(
        "later_reply_queries",
        &[("a request", call::later_query(&query).payload)],
    );
    let report = LaterReport {
        ended: vec![(ReplyTicket(300), Some(reply)), (ReplyTicket(9), None)],
        ask_in_ms: 300,
    };
    let outcome = call::answered(&report).expect("it is written");
    check_codec("later_reply_reports", &[("an outcome", outcome)]);
}

//! A sample of a backup with a history, of its export, and of each message about events.

use super::recorded::{check, check_all_variants, check_codec};
use crate::call::{self, Operation};
use crate::node::admin::requests::transfer::TransferRequest;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::engine::Request;
use crate::protocol::history::{
    HistoryPage, HistoryQuery, PageOrder, Position, Retention, Segment, SegmentId, StoredEvent,
    StoredHistory,
};
use crate::protocol::snapshot::{self, Snapshot, SnapshotContent};
use crate::protocol::types::{ActorKind, Key};
use crate::saved;
use crate::saved::{Saved, SavedContent, SavedHistory};

const SEGMENT: SegmentId = SegmentId {
    nonce: 0xabcd,
    is_on_disk: true,
};

fn position(number: u64, page: u64) -> Position {
    let nonce = 0x0102_0304_0506_0700 + number;
    let text = format!("{number}-{page}-{nonce:016x}");
    text.parse().expect("a position")
}

fn page() -> HistoryPage {
    let event = StoredEvent {
        position: position(201, 4),
        time_ms: 1_700_000_000_000,
        data: Blob::from(b"\xa2hi"),
    };
    HistoryPage::new(4, position(200, 3), &[event])
}

#[test]
fn what_stores_events_is_read_and_written_as_recorded() {
    let history = StoredHistory {
        floor: position(70, 1),
        retention: Retention::DEFAULT.count(100),
        segments: vec![Segment {
            id: SEGMENT,
            first_page: 2,
            last: position(200, 3),
            bytes: 15_000,
            first_ms: 1_600_000_000_000,
            last_ms: 1_600_000_001_000,
            is_closed: true,
        }],
        ..StoredHistory::of_page(page())
    };
    let content = SavedContent {
        history: Some(Box::new(
            SavedHistory::of(&history, &Key::new(ActorKind::of("room"), "7")).expect("it is whole"),
        )),
        ..SavedContent::default()
    };
    let [backup, tagged] = [None, Some(history.end.tag())].map(|tag| Snapshot {
        content: SnapshotContent::State(Blob::from(b"state")),
        history: Some(Box::new(StoredHistory {
            tag,
            ..history.clone()
        })),
        ..Snapshot::default()
    });
    let bytes = saved::serialize(&backup);
    let of_tagged = snapshot::read_history(&saved::serialize(&tagged), HistoryQuery::Recent);
    let backups = [("a history", backup), ("a tagged history", tagged)];
    check_codec("history_backups", &backups);

    let answer = |query| snapshot::read_history(&bytes, query).expect("it is whole");
    let slices = [
        ("recent events", answer(HistoryQuery::After(200))),
        ("archived events", answer(HistoryQuery::After(100))),
        ("tagged events", of_tagged.expect("it is whole")),
    ];
    assert_eq!(slices[0].1.pages, [page()]);
    check_codec("history_slices", &slices);

    let import = TransferRequest::Import {
        actors: vec![Saved {
            actor_type: "room".to_owned(),
            key: "7".to_owned(),
            version: call::Version::default(),
            content,
        }],
        replaces: true,
    };
    check_codec("transfer_events", &[("Import", import)]);
}

#[test]
fn queries_and_the_orders_of_pages_are_read_and_written_as_recorded() {
    let queries = [
        ("After", HistoryQuery::After(300)),
        ("PageOf", HistoryQuery::PageOf(300)),
        ("Recent", HistoryQuery::Recent),
    ];
    let write = |query: &HistoryQuery| Request::of_history(*query).call().to_vec();
    let read = |bytes: &[u8]| match Operation::read(bytes)? {
        Operation::History(query) => codec::read(query).ok(),
        _ => None,
    };
    check("history_queries", &queries, write, read);
    check_all_variants(&queries);

    let orders = [
        ("Store", PageOrder::Store("room".into(), "7".into(), page())),
        ("Delete", PageOrder::Delete(SEGMENT, 2..4)),
    ];
    check_codec("page_orders", &orders);
    check_all_variants(&orders);
    assert_eq!(SEGMENT.key(4).name(), "000000000000abcd.4");
}

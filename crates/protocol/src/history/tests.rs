//! Tests the limits of retention, the size of a backup, and the text of positions.

use core::time::Duration;
use std::collections::BTreeMap;

use super::*;
use crate::blob::Blob;
use crate::codec;
use crate::defect::Planted;
use crate::sends::QueuedSend;

/// The size of the events of these tests.
const BYTES: usize = 100;

/// Appends one event, and returns the sends. They are settled at once.
fn append(history: &mut StoredHistory, retention: Retention, now_ms: u64) -> Vec<QueuedSend> {
    let event = NewEvent {
        nonce: (history.end.number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15),
        data: Blob::from(vec![7; BYTES]),
    };
    history.edit(HistoryEdit::Append(vec![event], retention), at(now_ms))
}

fn at(now_ms: u64) -> EditContext<'static> {
    EditContext {
        actor: ("room", "a"),
        is_on_disk: true,
        outbox: &[],
        now_ms,
        page_bytes: PAGE_BYTES,
        planted: Planted::NONE,
    }
}

fn kept(history: &StoredHistory) -> u64 {
    history.end.number - history.floor.number
}

#[test]
fn a_limit_keeps_at_least_its_events_and_little_more() {
    let of_page = (PAGE_BYTES / BYTES) as u64;
    for limit in [0, 1, 50, 100, 5_000] {
        // An event takes 11 bytes more than its data, at this time.
        let limits = [
            Retention::UNLIMITED.count(limit),
            Retention::UNLIMITED.bytes(limit * (BYTES as u64 + 11)),
        ];
        for retention in limits {
            let mut history = StoredHistory::default();
            for emitted in 1..=3 * limit + 500 {
                append(&mut history, retention, 1_000);
                let allowed = limit.min(emitted)..=limit + limit / 16 + of_page;
                assert!(
                    allowed.contains(&kept(&history)),
                    "{retention:?}, {emitted}"
                );
            }
        }
    }
}

#[test]
fn events_expire_soon_after_their_age_and_never_before() {
    let retention = Retention::UNLIMITED.age(Duration::from_secs(16));
    for interval_ms in [1, 70, 900] {
        let mut history = StoredHistory::default();
        let events = 40_000 / interval_ms;
        for number in 1..=events {
            append(&mut history, retention, number * interval_ms);
        }
        let mut now_ms = events * interval_ms;
        while let Some(due_ms) = history.expiry_ms() {
            let oldest_ms = (history.floor.number + 1) * interval_ms;
            assert!(due_ms <= oldest_ms + 17_000, "{interval_ms}");
            let before = kept(&history);
            now_ms = now_ms.max(due_ms);
            history.edit(HistoryEdit::Trim(Vec::new()), at(now_ms));
            assert!(kept(&history) < before);
            assert!(history.floor.number * interval_ms + 16_000 <= now_ms);
        }
        assert_eq!(kept(&history), 0);
    }
}

#[test]
fn a_lowered_limit_holds_inside_an_old_segment() {
    const EVENTS: u64 = 20_000;
    let of_page = (PAGE_BYTES / BYTES) as u64;
    for limit in [1, 100, 5_000, 19_000] {
        // An event takes 12 bytes more than its data at these times, which are a millisecond apart.
        for retention in [
            Retention::UNLIMITED.count(limit),
            Retention::UNLIMITED.bytes(limit * (BYTES as u64 + 12)),
            Retention::UNLIMITED.age(Duration::from_millis(limit)),
        ] {
            let (mut history, mut pages) = (StoredHistory::default(), BTreeMap::new());
            let deliver = |pages: &mut BTreeMap<_, _>, mut sends: Vec<QueuedSend>| {
                while let Some(send) = sends.pop() {
                    match PageOrder::of_call(&send.call).expect("an order") {
                        PageOrder::Store(.., page) => _ = pages.insert(send.to, page),
                        PageOrder::Delete(segment, range) => {
                            pages.remove(&send.to);
                            sends.extend(segment.pass_on(range));
                        }
                    }
                }
            };
            for number in 1..=EVENTS {
                let limits = if number < EVENTS {
                    Retention::UNLIMITED
                } else {
                    retention
                };
                deliver(&mut pages, append(&mut history, limits, 100_000 + number));
            }
            while history.oversized().is_some() {
                let read = history.pages_to_split().into_iter();
                let edit = HistoryEdit::Trim(read.map(|key| pages[&key].clone()).collect());
                deliver(&mut pages, history.edit(edit, at(100_000 + EVENTS)));
            }
            let allowed = limit..=limit + limit / 16 + of_page;
            assert!(
                allowed.contains(&kept(&history)),
                "{retention:?}: {}",
                kept(&history)
            );
            let stored = pages
                .values()
                .chain(&history.recent)
                .flat_map(HistoryPage::events);
            assert_eq!(stored.count() as u64, kept(&history), "{retention:?}");

            let everything = HistoryEdit::Replace(StoredHistory::default());
            deliver(&mut pages, history.edit(everything, at(0)));
            assert!(pages.is_empty(), "{retention:?}");
        }
    }
}

#[test]
fn a_backup_does_not_grow_with_its_history() {
    for retention in [Retention::UNLIMITED, Retention::UNLIMITED.count(10_000)] {
        let (mut history, mut archived) = (StoredHistory::default(), 0);
        for _ in 0..30_000 {
            let sends = append(&mut history, retention, 1_700_000_000_000);
            archived += sends.iter().map(QueuedSend::call_bytes).sum::<usize>();
            let mut bytes = Vec::new();
            codec::write(&history, &mut bytes).expect("it is written");
            assert!(bytes.len() <= history.weight());
            assert!(history.weight() < PAGE_BYTES + 2_500);
        }
        assert!((30_000 * BYTES..30_000 * (BYTES + 17)).contains(&archived));
    }
}

#[test]
fn a_history_with_an_event_of_release_0_2_17_takes_no_position_for_foreign() {
    let retention = Retention::UNLIMITED.count(1);
    let is_foreign = |history: &StoredHistory, position| {
        let slice = history.answer(HistoryQuery::Recent, Vec::new, Planted::NONE);
        slice.is_foreign(position)
    };
    let mut history = StoredHistory::default();
    append(&mut history, retention, 0);
    append(&mut history, retention, 0);
    let tagged = history.end;
    let untagged = Position {
        nonce: !tagged.nonce,
        ..tagged
    };
    assert!(is_foreign(&history, untagged) && !is_foreign(&history, tagged));
    // That release preserves the tag as an unknown field, and draws whole nonces.
    history.end = untagged;
    for _ in 0..2 {
        assert!(!is_foreign(&history, untagged) && !is_foreign(&history, tagged));
        append(&mut history, retention, 0);
    }
}

#[test]
fn a_deletion_reaches_each_page_once() {
    let segment = SegmentId {
        nonce: 7,
        is_on_disk: true,
    };
    for count in [1, 2, 9, 10, 1_000] {
        let (mut left, mut deleted) = (segment.deletions(5..5 + count, []), Vec::new());
        while let Some(send) = left.pop() {
            let Some(PageOrder::Delete(_, pages)) = PageOrder::of_call(&send.call) else {
                panic!("not a deletion");
            };
            assert_eq!(send.to, segment.key(pages.start));
            deleted.push(pages.start);
            left.extend(segment.pass_on(pages));
        }
        deleted.sort_unstable();
        assert_eq!(deleted, Vec::from_iter(5..5 + count));
    }
}

#[test]
fn only_the_text_of_a_possible_position_is_parsed() {
    for text in ["0", "1-1-00000000000000ff", "70-2-ffffffffffffffff"] {
        assert_eq!(
            text.parse::<Position>().expect("it is valid").to_string(),
            text
        );
    }
    let too_large = format!("{}-1-00000000000000ff", u64::MAX);
    let cut = "70-2-ffff";
    for text in [
        "",
        "5",
        cut,
        "0-0-0000000000000000",
        "1-2-00000000000000ff",
        &too_large,
    ] {
        assert_eq!(text.parse::<Position>(), Err(PositionError), "{text}");
    }
}

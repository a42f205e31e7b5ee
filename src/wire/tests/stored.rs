//! A sample of each kind of backup, and of what views and stores record about losses, for
//! `recorded.rs`.

use super::flagless;
use super::recorded::{check_all_variants, check_codec};
use super::samples::{id, restored_view, store_info};
use crate::protocol::attempts::{AttemptLog, Evidence, MessageId};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::dedup::{
    CallHash, DEDUP_WINDOW_LEN, DedupWindow, Fingerprint, IdDetails, IdOrigin, IdStamp, IdWindow,
    Ids,
};
use crate::protocol::defect::Planted;
use crate::protocol::durability::StoreLastWrite;
use crate::protocol::engine::{DelegatedReply, Msg, Request};
use crate::protocol::jobs::{JobTable, StoredJob};
use crate::protocol::outage::{Absent, Outage};
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::{ActorKind, Epoch, Member, RequestId, Schema, Schemas, StoreId};

#[test]
fn the_backups_of_actors_are_read_and_written_as_recorded() {
    let mut dedup = DedupWindow::default();
    for n in 0..2 * DEDUP_WINDOW_LEN as u128 {
        let ids = Ids {
            once: (n % 2 == 0).then_some(RequestId(n << 64)),
            id: (n % 3 == 0).then_some(RequestId(n)),
            ..Ids::default()
        };
        dedup.remember(ids, &[n as u8], 3);
    }
    dedup.advance_clock(1_700_000_000_000);
    // The anti-replay windows are not part of a backup.
    let mut bytes = Vec::new();
    codec::write(&dedup, &mut bytes).expect("it can be serialized");
    let dedup: DedupWindow = codec::read(&bytes).expect("it can be deserialized");
    let backup = |content, dedup: &DedupWindow| Snapshot {
        content,
        dedup: dedup.clone(),
        ..Snapshot::default()
    };
    let (state, none) = (Blob::from(b"state"), DedupWindow::default());
    let timer = StoredTimer::new(1_700_000_000_000, 60_000, Blob::from(b"a call"));
    let named_timers = Snapshot {
        named_timers: vec![StoredTimer {
            name: "rounds".into(),
            every: 60_000,
            late: 1_000,
            retried_since: 1_700_000_002_000,
            ..timer.clone()
        }],
        ..backup(SnapshotContent::State(state.clone()), &dedup)
    };
    let (mut compared, once) = (DedupWindow::default(), Some(RequestId(1 << 100 | 7)));
    let ids = Ids {
        once,
        call_hash: CallHash::new(5, 6),
        ..Ids::default()
    };
    compared.remember(ids, b"a reply", 3);
    let kept = with_all_kinds_of_ids();
    let samples = [
        ("deleted", backup(SnapshotContent::Nothing, &none)),
        (
            "a state",
            backup(SnapshotContent::State(state.clone()), &none),
        ),
        (
            "a state and a timer",
            backup(SnapshotContent::Timed(timer, state.clone()), &none),
        ),
        (
            "a state and what clients asked",
            backup(SnapshotContent::State(state), &dedup),
        ),
        ("a timer with a name", named_timers),
        ("a fingerprint", backup(SnapshotContent::Nothing, &compared)),
        (
            "chosen, applied and generated ids",
            backup(SnapshotContent::Nothing, &kept),
        ),
    ];
    check_codec("backups", &samples);
}

/// A dedup window in the format of protocol level 3.
fn with_all_kinds_of_ids() -> DedupWindow {
    let mut dedup = DedupWindow::default();
    dedup.set_id_window(IdWindow::default().for_checks(1, Planted::NONE));
    for n in 0..156_u32 {
        // Seven long gaps let a batch of chosen ids expire.
        let now_ms = 1_700_000_000_000 + u64::from(n.clamp(140, 147) - 140) * 600_000;
        let origin = match n % 2 {
            0 => IdOrigin::Node(IdStamp::new(7, now_ms + u64::from(n))),
            _ => IdOrigin::Caller,
        };
        let ids = Ids {
            once: Some(RequestId(1 << 100 | u128::from(n))),
            origin,
            ..Ids::default()
        };
        dedup.advance_clock(now_ms);
        let details = IdDetails::new(origin, &Fingerprint::new(5, &mut [(6, n)]), now_ms);
        dedup.remember_with(ids, &details, &[0], 2);
    }
    // The length of the window is not part of a backup.
    let mut bytes = Vec::new();
    codec::write(&dedup, &mut bytes).expect("it can be serialized");
    codec::read(&bytes).expect("it can be deserialized")
}

#[test]
fn the_evidence_against_poison_messages_is_read_and_written_as_recorded() {
    let evidence = || Evidence(vec![(id("a@h"), Epoch(300))]);
    let messages = [
        ("a request", MessageId::Request(RequestId(1 << 100))),
        ("a send", MessageId::Send(7, 1_700_000_000_000_000)),
        (
            "a timer",
            MessageId::Timer("rounds".into(), 1_700_000_000_000),
        ),
    ];
    check_all_variants(&messages);
    let backup = Snapshot {
        content: SnapshotContent::State(Blob::from(b"state")),
        jobs: JobTable(vec![StoredJob {
            evidence: evidence(),
            ..StoredJob::default()
        }]),
        attempts: AttemptLog(
            messages
                .map(|it| (it.1, evidence(), 1_700_000_000_000))
                .into(),
        ),
        ..Snapshot::default()
    };
    check_codec(
        "attempt_backups",
        &[("a job, a request, a send and a timer", backup)],
    );
    let request = Request {
        is_on_probation: true,
        ..Request::default()
    };
    check_codec("attempt_requests", &[("a request on probation", request)]);
    let member = Member {
        level: 1,
        responsive_since: Some(5),
        ..flagless(id("a@h"), "10.0.0.1:4000")
    };
    check_codec(
        "attempt_members",
        &[("a member that has outlived an eviction", member)],
    );
}

#[test]
fn the_schemas_of_a_member_are_read_and_written_as_recorded() {
    let schema = |name, version| Schema {
        kind: ActorKind::of(name),
        version,
        calls: 7,
    };
    let member = Member {
        level: 1,
        schemas: Schemas::of(vec![schema("room", 0), schema("wallet", 2)]),
        ..flagless(id("a@h"), "10.0.0.1:4000")
    };
    check_codec("schemas", &[("a member with two types", member)]);
}

#[test]
fn what_durable_calls_add_to_messages_is_read_and_written_as_recorded() {
    let (key, token) = (super::samples::key("a"), 7);
    let request = Request {
        is_durable: true,
        ..Request::default()
    };
    let delegated = DelegatedReply {
        token,
        caller: 2,
        key: key.clone(),
        gen_: Epoch(3),
        ver: 5,
        reply: b"a reply".into(),
        is_durable: true,
    };
    let samples = [
        (
            "a request",
            Msg::Forward {
                key,
                token,
                request,
            },
        ),
        ("a delegated reply", Msg::Delegate(delegated)),
    ];
    check_codec("durable_calls", &samples);
}

#[test]
fn the_last_write_of_a_store_is_read_and_written_as_recorded() {
    let mut store = store_info();
    store.last_write = Some(Box::new(StoreLastWrite {
        time_ms: 70_000,
        store: "a~2.disk".into(),
    }));
    check_codec("last_write", &[("StoreInfo: last write", store)]);
}

#[test]
fn losses_and_outages_are_read_and_written_as_recorded() {
    let (mut view, mut store) = (restored_view(), store_info());
    view.members[0].knows_outages = true;
    let absent = Absent {
        incarnation: id("d@h"),
        store: Some(StoreId(7)),
        changes: 70_000,
        until: Epoch(299),
        is_forgotten: true,
        back: Some(id("e@h")),
        has_all: true,
    };
    let outage = Outage {
        since: Epoch(300),
        base: Epoch(298),
        rankings: vec![view.ranking()],
        absent: vec![absent],
    };
    view.report_loss((outage.since, vec![id("d@h")]));
    view.continue_outage(outage.since, Some(outage));
    if let Some(restored) = view.recovery.as_mut().and_then(|it| it.restored.as_mut()) {
        (restored.previous, restored.changes) = (vec![id("a@h")], vec![(StoreId(8), 9)]);
    }
    store.summary.manifest.enter(&view);
    (store.summary.is_damaged, store.summary.previous) = (true, Some(Epoch(4)));
    check_codec("outages", &[("a view and a store", (view, store))]);
}

#[test]
fn a_cold_start_after_a_small_view_is_read_and_written_as_recorded() {
    let mut view = restored_view();
    let mut store = store_info();
    if let Some(restored) = view.recovery.as_mut().and_then(|it| it.restored.as_mut()) {
        restored.follows_small_view = true;
    }
    store.summary.manifest.enter(&view);
    assert!(store.manifest().follows_small_view);
    check_codec("small_view", &[("a view and a store", (view, store))]);
}

#[test]
fn a_cluster_that_began_empty_is_read_and_written_as_recorded() {
    let mut view = restored_view();
    let mut store = store_info();
    view.record_emptied(Epoch(2));
    store.summary.manifest.enter(&view);
    check_codec("emptied", &[("a view and a store", (view, store))]);
}

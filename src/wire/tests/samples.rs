//! A sample of each kind of message and record, for `recorded.rs`.

use super::super::*;
use super::flagless;
use super::recorded::{check_all_variants, check_codec};
use crate::protocol::blob::Blob;
use crate::protocol::dedup::{CallHash, IdOrigin, IdStamp, OpenIds};
use crate::protocol::delta::{Delta, DeltaPiece};
use crate::protocol::durability::{DiskProgress, Manifest, StoreInfo, StoreSummary};
use crate::protocol::engine::{
    CallAnswer, DelegatedReply, KeyVersion, ListedBackup, Located, Page, Patch, Report, Request,
    RequestKind, Selection, WorkClass,
};
use crate::protocol::membership::{ClusterConfig, OnPossibleLoss};
use crate::protocol::site::Site;
use crate::protocol::types::{ActorKind, Hosts, Member, Millis, NodeId, RequestId, StoreId};
use crate::protocol::view::{Restored, View};

pub(super) fn id(name: &str) -> NodeId {
    NodeId::new(name, 1_700_000_000_000)
}

pub(super) fn member(name: &str) -> Member {
    Member {
        hosts: Hosts::of(&["player", "room"]).expect("two names"),
        cluster_config: ClusterConfig {
            lease: Millis(500),
            promise: Millis(700),
            backups: 2,
            on_possible_loss: OnPossibleLoss::Refuse,
        },
        ..flagless(id(name), "10.0.0.1:4000")
    }
}

/// A member that reports its site.
pub(super) fn somewhere(name: &str) -> Member {
    let site = Site {
        zone: 300,
        machine: u64::MAX,
    };
    Member {
        site: Some(site),
        ..member(name)
    }
}

pub(super) fn view() -> View {
    let members = vec![member("a@h"), flagless(id("b@h"), "[::1]:4001")];
    View {
        epoch: Epoch(300),
        members,
        leaving: vec![id("b@h")],
        ..View::alone(ClusterId(u64::MAX), member("a@h"))
    }
}

/// A view whose member has a store, and that has recovered from the stores once.
pub(super) fn restored_view() -> View {
    let member = Member {
        store: Some(StoreId(u64::MAX)),
        off_disk: vec![ActorKind::of("room")],
        ..somewhere("a@h")
    };
    View::alone(ClusterId(1), member).with_restored(Restored {
        epoch: Epoch(1 << 44),
        disks: vec![id("a@h")],
        memories: vec![id("b@h")],
        holders: vec![id("a@h")],
        behind: vec![id("c@h")],
        missing: vec![id("d@h")],
        is_lossy: true,
        ..Restored::default()
    })
}

pub(super) fn store_info() -> StoreInfo {
    let mut manifest = Manifest::default().emptied_in(&restored_view());
    (manifest.base, manifest.gc_epoch, manifest.changes) = (Epoch(3), Epoch(2), 70_000);
    let found = StoreSummary {
        manifest,
        generation: Epoch(5),
        has_records: true,
        has_failed_checkpoint: true,
        ..StoreSummary::default()
    };
    StoreInfo {
        is_read: Some(true),
        ..StoreInfo::new(StoreId(u64::MAX), found)
    }
}

pub(super) fn progress() -> DiskProgress {
    DiskProgress {
        serial: 1,
        behind: Millis(400),
        changes: 70_000,
        manifest_epoch: Epoch(5),
        base: Epoch(4),
        purged: Epoch(3),
        gc_epoch: Epoch(2),
        is_failed: true,
        asks: 9,
        urgent: 8,
        answers: 7,
        is_stopping: false,
        is_full_shutdown: true,
        drain_phase: 0,
    }
}

pub(super) fn key(name: &str) -> Key {
    Key::new(ActorKind::of("player"), name)
}

fn request() -> Request {
    Request {
        id: Some(RequestId(1 << 100)),
        payload: Blob::from(b"a call"),
        once: true,
        again: false,
        span: 300,
        ..Request::default()
    }
}

/// The messages of the shards, with the names under which they are recorded.
pub(super) fn of_shards() -> Vec<(&'static str, Msg)> {
    let (gen_, ver, token, data) = (Epoch(300), 70_000, 9, Blob::from(b"state"));
    let reply = |answer| Msg::Reply { token, answer };
    let report = |report| Msg::Report {
        key: key("a"),
        report,
    };
    let version = || KeyVersion {
        key: key("a"),
        gen_,
        ver,
    };
    let recover_key = |has| Msg::RecoverKey { key: key("a"), has };
    vec![
        (
            "Claim",
            Msg::Claim {
                key: key("a"),
                passivations: 3,
                class: Default::default(),
            },
        ),
        (
            "OwnerIs",
            Msg::OwnerIs {
                key: key("\u{e9}"),
                owner: id("a@h"),
            },
        ),
        (
            "Grant",
            Msg::Grant {
                key: key("a"),
                gen_,
                ver,
                data: data.clone(),
                passivations: 3,
            },
        ),
        (
            "Put",
            Msg::Put {
                key: key("a"),
                gen_,
                ver,
                data: data.clone(),
            },
        ),
        (
            "Put of 200 bytes",
            Msg::Put {
                key: key("a"),
                gen_,
                ver,
                data: vec![7; 200].into(),
            },
        ),
        (
            "PutAck",
            Msg::PutAck {
                key: key("a"),
                gen_,
                ver,
            },
        ),
        (
            "Hold",
            Msg::Hold {
                key: key("a"),
                gen_,
                ver,
                data: data.clone(),
            },
        ),
        (
            "HoldAck",
            Msg::HoldAck {
                key: key("a"),
                gen_,
                ver,
            },
        ),
        (
            "Done",
            Msg::Done {
                heard: true,
                clean: false,
            },
        ),
        (
            "Forward",
            Msg::Forward {
                key: key("a"),
                token,
                request: request(),
            },
        ),
        (
            "Forward: with a fingerprint",
            Msg::Forward {
                key: key("a"),
                token,
                request: Request {
                    call_hash: CallHash::new(5, 6),
                    ..request()
                },
            },
        ),
        (
            "Forward: with a generated id",
            Msg::Forward {
                key: key("a"),
                token,
                request: Request {
                    id_origin: IdOrigin::Node(IdStamp::new(7, 1_700_000_000_000)),
                    ..request()
                },
            },
        ),
        ("Reply", reply(CallAnswer::Reply(Blob::from(b"a reply")))),
        ("Reply: overloaded", reply(CallAnswer::Overloaded)),
        ("Reply: leaving", reply(CallAnswer::Leaving)),
        ("Reply: not serving", reply(CallAnswer::NotServing)),
        ("Reply: unknown", reply(CallAnswer::Unknown)),
        ("Reply: full", reply(CallAnswer::Full)),
        ("Reply: not hosted", reply(CallAnswer::NotHosted)),
        ("Reply: elsewhere", reply(CallAnswer::Elsewhere(id("a@h")))),
        (
            "Reply: condemned",
            reply(CallAnswer::Quarantined(Box::new((key("a"), request())))),
        ),
        (
            "Locate",
            Msg::Locate {
                key: key("a"),
                token,
            },
        ),
        ("Located: nowhere", Msg::Located { token, found: None }),
        (
            "Located",
            Msg::Located {
                token,
                found: Some(Located {
                    owner: Some(id("a@h")),
                    keepers: vec![id("b@h")],
                    version: ver,
                }),
            },
        ),
        ("Inquire", recover_key(None)),
        ("Report: owner", report(Report::Owner)),
        ("Report: copy", report(Report::Copy { gen_, ver, data })),
        ("Report: nothing", report(Report::Nothing)),
        ("Full", Msg::Full { key: key("a") }),
        ("Unavailable", Msg::Unavailable { key: key("a") }),
        (
            "Reserve",
            Msg::Reserve {
                key: key("a"),
                to: id("b@h"),
            },
        ),
        ("Reply: unavailable", reply(CallAnswer::Unavailable)),
        ("Reply: disk failed", reply(CallAnswer::DiskFailed)),
        ("Changed", Msg::Changed { key: key("a") }),
        (
            "ListKeys",
            Msg::ListKeys {
                token,
                kind: ActorKind::of("player"),
                from: 1 << 60,
                to: None,
                selection: None,
            },
        ),
        (
            "ListKeys with a selection",
            Msg::ListKeys {
                token,
                kind: ActorKind::of("player"),
                from: 1 << 60,
                to: Some(1 << 61),
                selection: Some(Box::new(Selection {
                    prefix: "a".to_owned(),
                    after: "ab".to_owned(),
                    most: Some(300),
                    ..Selection::default()
                })),
            },
        ),
        (
            "ListKeys for backups",
            Msg::ListKeys {
                token,
                kind: ActorKind(0),
                from: 1 << 60,
                to: Some(1 << 61),
                selection: Some(Box::new(Selection::backups())),
            },
        ),
        (
            "Keys with backups",
            Msg::Keys {
                token,
                page: Page {
                    capture: None,
                    is_incomplete: false,
                    to: 1 << 61,
                    keys: Vec::new(),
                    count: Some(1),
                    backups: Some(vec![ListedBackup {
                        key: key("a"),
                        gen_: Epoch(3),
                        ver: 300,
                        data: Blob::from(b"a backup"),
                    }]),
                },
            },
        ),
        (
            "Keys with a count",
            Msg::Keys {
                token,
                page: Page {
                    capture: None,
                    is_incomplete: false,
                    to: 1 << 61,
                    keys: vec![key("ac")],
                    count: Some(300),
                    backups: None,
                },
            },
        ),
        (
            "Keys",
            Msg::Keys {
                token,
                page: Page {
                    capture: None,
                    is_incomplete: false,
                    to: u64::MAX,
                    keys: vec![key("a"), key("b")],
                    count: None,
                    backups: None,
                },
            },
        ),
        (
            "Patch",
            Msg::Patch(Patch {
                key: key("a"),
                gen_,
                ver,
                base: ver - 1,
                delta: Delta(vec![
                    DeltaPiece::Old {
                        from: 7,
                        len: 1 << 40,
                    },
                    DeltaPiece::New(Blob::from(b"new")),
                ]),
                hash: u64::MAX,
            }),
        ),
        (
            "Erase",
            Msg::Erase {
                key: key("a"),
                gen_,
                ver,
            },
        ),
        ("NotKnown", Msg::NotKnown(NotKnown { kind: 99, token })),
        (
            "Delegate",
            Msg::Delegate(DelegatedReply {
                token,
                caller: 2,
                key: key("a"),
                gen_,
                ver,
                reply: Blob::from(b"a reply"),
                is_durable: false,
            }),
        ),
        (
            "KeeperReply",
            Msg::KeeperReply {
                token,
                owner: 1,
                reply: Blob::from(b"a reply"),
            },
        ),
        (
            "CachedReply",
            Msg::CachedReply {
                token,
                reply: Blob::from(b"a reply"),
            },
        ),
        ("AskOpenIds", Msg::AskOpenIds),
        (
            "OpenIds",
            Msg::OpenIds(OpenIds {
                latest: RequestId(1_000),
                distances: vec![0, 300],
            }),
        ),
        (
            "Offer",
            Msg::Offer {
                key: key("a"),
                gen_,
                ver,
                window: None,
            },
        ),
        ("Want", Msg::Want { key: key("a") }),
        ("Sync", Msg::Sync(version())),
        ("Synced", Msg::Synced(version())),
        ("SyncValue", Msg::SyncValue(version())),
        ("HasValue", Msg::HasValue(version())),
        ("RecoverKey: with a version", recover_key(Some((gen_, ver)))),
        ("Fetch", Msg::Fetch(version())),
        (
            "Fetched",
            Msg::Fetched(version(), Some(b"state"[..].into())),
        ),
        ("Overloaded", Msg::Overloaded { key: key("a") }),
        ("Reread", Msg::Reread(version(), 7)),
        ("RereadFailed", Msg::RereadFailed(version(), 7)),
        ("ResidentDone", Msg::ResidentDone),
        (
            "Claim: in the background",
            Msg::Claim {
                key: key("a"),
                passivations: 2,
                class: WorkClass::Background,
            },
        ),
        (
            "Offer: with a window",
            Msg::Offer {
                key: key("a"),
                gen_,
                ver,
                window: Some((b"window"[..].into(), 7)),
            },
        ),
        ("Reply: refused", reply(CallAnswer::Refused)),
        (
            "Forward: stored work with a timeout",
            Msg::Forward {
                key: key("a"),
                token: 9,
                request: Request {
                    kind: RequestKind::Stored,
                    timeout_ms: 500,
                    ..Request::default()
                },
            },
        ),
    ]
}

#[test]
fn the_messages_of_the_shards_are_read_and_written_as_recorded() {
    let samples = of_shards();
    check_codec("parts", &samples);
    check_all_variants(&samples);
    let answers = samples.into_iter().filter_map(|(name, msg)| match msg {
        Msg::Reply { answer, .. } => Some((name, answer)),
        _ => None,
    });
    check_all_variants(&answers.collect::<Vec<_>>());
}

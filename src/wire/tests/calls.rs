//! A sample of each request to an actor, of each failure, and of the messages between a shell and a
//! node in an export or an import.

use super::recorded::{check, check_all_variants, check_codec, written};
use crate::call::failure::{self, StoredKind, Transient};
use crate::call::{self, DeadlockProbe};
use crate::error::{CallError, Crash};
use crate::node::admin::previous_release;
use crate::node::admin::requests::transfer::{
    ExportCursor, Imported, TransferReply, TransferRequest,
};
use crate::node::admin::text::FOR_THE_SHELL;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::engine::{Request, RequestKind};
use crate::protocol::shard::requests;
use crate::protocol::types::{NodeName, RequestId};
use crate::saved;
use crate::saved::{Saved, SavedTimer};
use crate::trace::Trace;

#[test]
fn what_a_call_asks_is_read_and_written_as_recorded() {
    let node = NodeName::new("a@h");
    let question = DeadlockProbe {
        number: 7,
        aborts: true,
    };
    let mut quarantined = call::without_id(b"\x01");
    quarantined.payload = Blob::from(b"\xff\x03a@h\x00\x01");
    let plain = |request| Request {
        kind: RequestKind::Call,
        is_write_behind: false,
        ..request
    };
    let samples = [
        ("a call", call::without_id(b"\x01")),
        (
            "a call with the id of its client",
            call::of_encoded(RequestId(1 << 100), b"\x01"),
        ),
        ("delete", call::delete()),
        ("the call of a timer", requests::timer(1_700_000_000_000, 0)),
        ("say which version", requests::watch(&node)),
        ("for whom do you wait", plain(question.request())),
        ("a call of which nodes died", quarantined),
        (
            "a call with its time",
            Request {
                made_ms: 1_700_000_000_000,
                ..call::without_id(b"\x01")
            },
        ),
        ("list the timers", plain(call::timers())),
        ("tell the state", plain(call::state())),
        ("take an import", call::import(true, b"a content")),
        (
            "a call with the spans of its caller",
            Request {
                trace: Trace {
                    caller: "request{id=7}".to_owned(),
                    headers: vec![("traceparent".to_owned(), "00".to_owned())],
                }
                .encode(),
                ..call::without_id(b"\x01")
            },
        ),
        (
            "a write-behind call",
            call::without_id(b"\x01").write_behind(),
        ),
    ];
    for (name, request) in &samples[..5] {
        assert!(call::Operation::read(request.call()).is_some(), "{name}");
    }
    assert_eq!(DeadlockProbe::read(&samples[5].1), Some(question));
    check_codec("calls", &samples);
}

#[test]
fn why_a_call_failed_is_read_and_written_as_recorded() {
    let (names, text) = (vec![NodeName::new("a@h")], || "why".to_owned());
    let crash = Crash {
        kind: "player".to_owned(),
        key: "a".to_owned(),
        node: "a@h".to_owned(),
        reason: text(),
        hashes_key: false,
    };
    let passing = StoredKind::Transient;
    let samples = [
        ("Crashed", StoredKind::Crashed(crash)),
        ("Failed", StoredKind::Failed(text())),
        ("Codec", StoredKind::Codec(text())),
        ("Forgotten", StoredKind::Forgotten),
        ("Unknown", passing(Transient::Unknown { timeout_ms: 5_000 })),
        ("Lost", passing(Transient::Lost)),
        ("Loop", passing(Transient::Loop)),
        ("Alone", passing(Transient::Alone)),
        ("Suspended", passing(Transient::Suspended(names.clone()))),
        (
            "OtherCookie",
            passing(Transient::OtherCookie(names.clone())),
        ),
        ("PossibleLoss", passing(Transient::PossibleLoss(names))),
        ("Leaving", passing(Transient::Leaving)),
        ("Overloaded", passing(Transient::Overloaded)),
        ("Full", passing(Transient::Full)),
        ("NotHosted", passing(Transient::NotHosted)),
    ];
    check_codec("failures", &samples);
    check_all_variants(&samples);
    for (name, kind) in &samples {
        let recorded = written(kind);
        let again = written_error(&failure::read(&recorded).expect(name));
        assert!(again.starts_with(&recorded), "{name}");
    }
    let passing = samples
        .into_iter()
        .filter_map(|(name, failure)| match failure {
            StoredKind::Transient(passing) => Some((name, passing)),
            _ => None,
        });
    check_all_variants(&passing.collect::<Vec<_>>());
}

#[test]
fn the_cause_of_a_failure_is_recorded_and_a_release_without_causes_reads_its_kind() {
    let samples = [
        ("Failed", CallError::Failed("why".to_owned())),
        ("TooLarge", CallError::TooLarge("why".to_owned())),
        ("Invalid", CallError::Invalid("why".to_owned())),
        ("Superseded", CallError::Superseded),
        ("FailureForgotten", CallError::FailureForgotten),
        (
            "DiskFailed",
            CallError::DiskFailed(vec![NodeName::new("a@h")]),
        ),
        ("Repairing", CallError::Repairing),
        ("Restoring", CallError::Restoring),
        ("Damaged", CallError::Damaged),
        ("OtherRelease", CallError::OtherRelease),
    ];
    check("failure_causes", &samples, written_error, failure::read);
    for (name, error) in &samples {
        let kind = codec::read::<StoredKind>(&written_error(error)).expect(name);
        let without_cause = failure::read(&written(&kind)).expect(name);
        assert_eq!(without_cause.is_temporary(), error.is_temporary(), "{name}");
        assert_eq!(without_cause.outcome(), error.outcome(), "{name}");
    }
}

fn written_error(error: &CallError) -> Vec<u8> {
    let mut bytes = Vec::new();
    failure::write(error.clone(), &mut bytes);
    bytes
}

#[test]
fn exports_and_imports_are_read_and_written_as_recorded() {
    let timer = SavedTimer {
        name: "rounds".to_owned(),
        due_ms: 1_700_000_000_000,
        every_ms: 300,
        call: Blob::from(b"a call"),
    };
    let actors = vec![Saved {
        actor_type: "player".to_owned(),
        key: "a".to_owned(),
        version: call::Version {
            generation: 3,
            number: 300,
        },
        content: saved::SavedContent {
            state_version: 2,
            state: Blob::from(b"state"),
            timers: vec![timer],
            ..saved::SavedContent::default()
        },
    }];
    let next = Some(ExportCursor {
        cluster: 1 << 60,
        shard: 3,
        from: 1 << 61,
        ..ExportCursor::default()
    });
    let why = || "why".to_owned();
    let orders = [(
        "Import",
        TransferRequest::Import {
            actors: actors.clone(),
            replaces: true,
        },
    )];
    let replies = [
        (
            "Exported",
            TransferReply::Exported {
                actors,
                next,
                missing: Vec::new(),
            },
        ),
        (
            "Exported, incomplete",
            TransferReply::Exported {
                actors: Vec::new(),
                next,
                missing: vec!["a@h".to_owned()],
            },
        ),
        (
            "Imported",
            TransferReply::Imported(vec![
                Imported::New,
                Imported::Existed,
                Imported::Later(why()),
                Imported::Refused(why()),
            ]),
        ),
        ("Later", TransferReply::Later(why())),
    ];
    let words = [
        ("ORDER", previous_release::TRANSFER.to_owned()),
        ("FOR_THE_SHELL", FOR_THE_SHELL.to_owned()),
        ("NOT_UNDERSTOOD", previous_release::UNREADABLE.to_owned()),
    ];
    check_codec("transfer_orders", &orders);
    check_codec("transfer_replies", &replies);
    check_codec("transfer_words", &words);
}

#[test]
fn exports_and_imports_of_sends_are_read_and_written_as_recorded() {
    let (actor_type, key) = ("account".to_owned(), "b".to_owned());
    let send_state = saved::SavedSendState {
        is_deleted: true,
        stream: 1 << 62,
        last: 9,
        sends: vec![saved::SavedSend {
            actor_type: actor_type.clone(),
            key: key.clone(),
            number: 8,
            made_ms: 1_700_000_000_000,
            call: Blob::from(b"a call"),
            or_else: Some(Blob::from(b"another")),
            wants_result: false,
            ignores_failure: false,
            options: None,
        }],
        marks: vec![saved::SavedHighWaterMark {
            actor_type: actor_type.clone(),
            key: key.clone(),
            stream: 7,
            number: 6,
            outcome: "accepted".to_owned(),
            result: Blob::EMPTY,
        }],
    };
    let saved = Saved {
        actor_type: actor_type.clone(),
        key: "a".to_owned(),
        version: call::Version::default(),
        content: saved::SavedContent {
            send_state: Some(Box::new(send_state)),
            ..saved::SavedContent::default()
        },
    };
    let export = TransferRequest::Export {
        from: Some(ExportCursor {
            pause: 1 << 59,
            has_met_sends: true,
            ..ExportCursor::default()
        }),
        flags: [true; 6],
        knows_failed_work: false,
    };
    let import = TransferRequest::Import {
        actors: vec![saved],
        replaces: true,
    };
    let actors = vec![(actor_type, key)];
    let orders = [
        ("Export, a later page", export),
        ("Import", import),
        (
            "Resume",
            TransferRequest::Resume {
                actors: actors.clone(),
            },
        ),
        ("Hold", TransferRequest::Hold { actors }),
    ];
    check_codec("transfer_sends", &orders);
}

#[test]
fn the_requests_around_a_paused_import_are_read_and_written_as_recorded() {
    let actors = vec![Saved {
        actor_type: "account".to_owned(),
        key: "a".to_owned(),
        version: call::Version::default(),
        content: saved::SavedContent {
            is_paused: true,
            ..saved::SavedContent::default()
        },
    }];
    let replaces = false;
    let requests = [
        ("Begin", TransferRequest::Begin),
        ("Import", TransferRequest::Import { actors, replaces }),
        ("Sync", TransferRequest::Sync(300)),
    ];
    check_codec("transfer_pause", &requests);
    check_codec("transfer_synced", &[("Synced", TransferReply::Synced(300))]);
}

#[test]
fn the_requests_of_a_guarded_import_are_read_and_written_as_recorded() {
    let content = saved::SavedContent {
        allows_unreadable: true,
        restore_epoch: Some(300),
        ..saved::SavedContent::default()
    };
    check_codec("import_flags", &[("Content", content)]);
    let edited = saved::SavedContent {
        is_edited: true,
        ..saved::SavedContent::default()
    };
    check_codec("import_edited", &[("Content", edited)]);
    let request = TransferRequest::CheckStates(vec![saved::SavedState {
        actor_type: "account".to_owned(),
        state_version: 2,
        state: Blob::from(b"state"),
        is_edited: false,
    }]);
    check_codec("import_check", &[("CheckStates", request)]);
    let reply = TransferReply::CheckedStates(vec![None, Some("why".to_owned())]);
    check_codec("import_checked", &[("CheckedStates", reply)]);
}

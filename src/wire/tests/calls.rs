//! A sample of each request to an actor, of each failure, and of the messages between a shell and a
//! node in an export or an import.

use super::recorded::{check_growing, check_whole};
use crate::call::{self, CallFailure, Passing, Question};
use crate::error::Crash;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::part::requests;
use crate::protocol::types::{NodeName, RequestId};
use crate::trace::Trace;
use crate::transfer::{self, Cursor, Imported, Order, Reply, Saved, SavedTimer};

#[test]
fn what_a_call_asks_is_read_and_written_as_recorded() {
    let node = NodeName::new("a@h");
    let question = Question {
        number: 7,
        refuses: true,
    };
    let mut quarantined = call::without_id(b"\x01");
    quarantined.payload = Blob::from(b"\xff\x03a@h\x00\x01");
    let samples = [
        ("a call", call::without_id(b"\x01")),
        (
            "a call with the id of its client",
            call::of_encoded(RequestId(1 << 100), b"\x01"),
        ),
        ("delete", call::delete()),
        ("the call of a timer", requests::timer(1_700_000_000_000, 0)),
        ("say which version", requests::watch(&node)),
        ("for whom do you wait", question.request()),
        ("a call of which nodes died", quarantined),
        (
            "a call with its time",
            Request {
                made_ms: 1_700_000_000_000,
                ..call::without_id(b"\x01")
            },
        ),
        ("list the timers", call::timers()),
        ("tell the state", call::state()),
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
    ];
    for (name, request) in &samples[..5] {
        assert!(call::Operation::read(request.call()).is_some(), "{name}");
    }
    assert_eq!(samples[6].1.quarantined(), Some(("a@h", &b"\x00\x01"[..])));
    assert_eq!(Question::read(&samples[5].1), Some(question));
    check_growing("calls", &samples);
}

#[test]
fn why_a_call_failed_is_read_and_written_as_recorded() {
    let (names, text) = (vec![NodeName::new("a@h")], || "why".to_owned());
    let crash = Crash {
        kind: "player".to_owned(),
        key: "a".to_owned(),
        node: "a@h".to_owned(),
        reason: text(),
    };
    let passing = CallFailure::Passing;
    let samples = [
        ("Crashed", CallFailure::Crashed(crash)),
        ("Failed", CallFailure::Failed(text())),
        ("Codec", CallFailure::Codec(text())),
        ("Forgotten", CallFailure::Forgotten),
        ("Unknown", passing(Passing::Unknown { timeout_ms: 5_000 })),
        ("Lost", passing(Passing::Lost)),
        ("Loop", passing(Passing::Loop)),
        ("Alone", passing(Passing::Alone)),
        ("Suspended", passing(Passing::Suspended(names.clone()))),
        ("OtherCookie", passing(Passing::OtherCookie(names.clone()))),
        ("PossibleLoss", passing(Passing::PossibleLoss(names))),
        ("Leaving", passing(Passing::Leaving)),
        ("Overloaded", passing(Passing::Overloaded)),
        ("Full", passing(Passing::Full)),
        ("NotHosted", passing(Passing::NotHosted)),
    ];
    check_growing("failures", &samples);
    check_whole(&samples);
    let passing = samples
        .into_iter()
        .filter_map(|(name, failure)| match failure {
            CallFailure::Passing(passing) => Some((name, passing)),
            _ => None,
        });
    check_whole(&passing.collect::<Vec<_>>());
}

#[test]
fn exports_and_imports_are_read_and_written_as_recorded() {
    let timer = SavedTimer {
        name: "rounds".to_owned(),
        due_ms: 1_700_000_000_000,
        every_ms: 300,
        call: Blob::from(b"a call"),
    };
    let servers = vec![Saved {
        server: "player".to_owned(),
        key: "a".to_owned(),
        version: call::Version {
            generation: 3,
            number: 300,
        },
        content: transfer::Content {
            state_version: 2,
            state: Blob::from(b"state"),
            timers: vec![timer],
        },
    }];
    let next = Some(Cursor {
        cluster: 1 << 60,
        shard: 3,
        from: 1 << 61,
    });
    let why = || "why".to_owned();
    let orders = [
        (
            "Export",
            Order::Export {
                from: next,
                allows_incomplete: false,
            },
        ),
        (
            "Export, incomplete allowed",
            Order::Export {
                from: next,
                allows_incomplete: true,
            },
        ),
        (
            "Import",
            Order::Import {
                servers: servers.clone(),
                replaces: true,
            },
        ),
    ];
    let replies = [
        (
            "Exported",
            Reply::Exported {
                servers,
                next,
                missing: Vec::new(),
            },
        ),
        (
            "Exported, incomplete",
            Reply::Exported {
                servers: Vec::new(),
                next,
                missing: vec!["a@h".to_owned()],
            },
        ),
        (
            "Imported",
            Reply::Imported(vec![
                Imported::New,
                Imported::Existed,
                Imported::Later(why()),
                Imported::Refused(why()),
            ]),
        ),
        ("Later", Reply::Later(why())),
    ];
    let words = [
        ("ORDER", transfer::ORDER.to_owned()),
        ("FOR_THE_SHELL", transfer::FOR_THE_SHELL.to_owned()),
    ];
    check_growing("transfer_orders", &orders);
    check_growing("transfer_replies", &replies);
    check_growing("transfer_words", &words);
}

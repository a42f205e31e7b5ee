//! A sample of a backup with a send state, and of each request and reply about sends.

use super::flagless;
use super::recorded::{check, check_all_variants, check_codec};
use crate::protocol::blob::Blob;
use crate::protocol::sends::{
    Collect, Collected, Delivery, HighWaterMark, HighWaterMarkId, QueuedSend, Receipt,
    ReceiptOutcome, SendBatch, SendOptions, SendOutcome, SendReply, SendRequest, SendState,
};
use crate::protocol::shard::requests;
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::RequestId;
use crate::protocol::types::{ActorKind, Epoch, Key, Member, NodeId};

const STREAM: u64 = 1 << 31;
const MADE_MS: u64 = 1_700_000_000_000;
const NUMBER: u64 = 1_000 * MADE_MS;

fn account(name: &str) -> Key {
    Key::new(ActorKind::of("account"), name)
}

fn delivery() -> Delivery {
    Delivery {
        from: account("a"),
        stream: STREAM,
        number: NUMBER,
        after: Some(NUMBER - 1),
        made_ms: MADE_MS,
        call: Blob::from(b"a call"),
        has_or_else: true,
        is_on_probation: false,
        forgotten: vec![mark_id()],
        wants_result: false,
        options: None,
    }
}

fn mark_id() -> HighWaterMarkId {
    HighWaterMarkId {
        from: account("c"),
        stream: STREAM,
        number: NUMBER,
        predates_loss: true,
    }
}

#[test]
fn backups_with_a_send_state_are_read_and_written_as_recorded() {
    let send = |number, or_else| QueuedSend {
        to: account("b"),
        number,
        made_ms: MADE_MS,
        epoch: Epoch(300),
        call: Blob::from(b"a call"),
        or_else,
        result_at: None,
        ignores_failure: false,
        options: None,
    };
    let outcomes = [
        ("c", SendOutcome::Accepted),
        ("d", SendOutcome::Refused),
        ("e", SendOutcome::Announced),
        ("f", SendOutcome::Postponed),
    ];
    check_all_variants(&outcomes);
    let marks = outcomes.map(|(from, outcome)| HighWaterMark {
        from: account(from),
        ..HighWaterMark::of(&delivery(), outcome, Epoch(299))
    });
    let send_state = SendState {
        outbox: vec![
            send(NUMBER, Some(Blob::from(b"another call"))),
            send(NUMBER + 1, None),
        ],
        marks: marks.into(),
        stream: STREAM,
        last: NUMBER + 1,
        floor: NUMBER - 7,
        is_paused: true,
        ..SendState::default()
    };
    let deleted = Snapshot {
        send_state: Some(Box::new(send_state)),
        ..Snapshot::default()
    };
    let living = Snapshot {
        content: SnapshotContent::State(Blob::from(b"state")),
        named_timers: vec![StoredTimer {
            name: "rounds".into(),
            ..StoredTimer::new(MADE_MS, 60_000, Blob::from(b"a call"))
        }],
        ..deleted.clone()
    };
    let mut with_results = deleted.clone();
    let send_state = with_results.send_state.get_or_insert_default();
    send_state.outbox[0].result_at = Some((2, 7));
    send_state.marks[0].result = Blob::from(b"a result");
    send_state.discards.push(("Remind".into(), MADE_MS));
    let samples = [
        ("deleted", deleted),
        ("a state and a timer", living),
        ("results and a discard", with_results),
    ];
    check_codec("mailboxes", &samples);
}

#[test]
fn a_member_with_sends_is_read_and_written_as_recorded() {
    let member = Member {
        knows_sends: true,
        ..flagless(NodeId::new("a@h", 7), "10.0.0.1:4000")
    };
    check_codec("mail_members", &[("a member with sends", member)]);
}

#[test]
fn requests_about_sends_are_read_and_written_as_recorded() {
    let collect = Collect {
        receipts: vec![Receipt {
            to: account("b"),
            stream: STREAM,
            number: NUMBER,
            outcome: ReceiptOutcome::Accepted,
        }],
        busy: vec![(7, NUMBER), (u64::MAX, u64::MAX)],
        wants_marks: true,
        ..Collect::default()
    };
    let query = SendRequest::Query {
        receiver: account("b"),
        stream: STREAM,
        number: NUMBER,
    };
    let samples = [
        ("Wake", SendRequest::Wake),
        ("Collect", SendRequest::Collect(collect)),
        ("Deliver", SendRequest::Deliver(delivery())),
        (
            "Deliver: result",
            SendRequest::Deliver(Delivery {
                wants_result: true,
                ..delivery()
            }),
        ),
        (
            "Deliver: options",
            SendRequest::Deliver(Delivery {
                options: SendOptions {
                    id: Some(RequestId(1 << 100)),
                    caller: Some("ann".into()),
                    deletes: false,
                }
                .boxed(),
                ..delivery()
            }),
        ),
        ("Query", query),
        ("Resume", SendRequest::Resume),
        ("Forget", SendRequest::Forget(vec![mark_id()])),
        ("Hold", SendRequest::Hold),
        ("EndHold", SendRequest::EndHold),
        (
            "Deliver: a deletion",
            SendRequest::Deliver(Delivery {
                options: SendOptions {
                    deletes: true,
                    ..SendOptions::default()
                }
                .boxed(),
                ..delivery()
            }),
        ),
    ];
    let write = |request: &SendRequest| requests::send_request(request).call().to_vec();
    check("mail_requests", &samples, write, requests::send_request_of);
    check_all_variants(&samples);
}

#[test]
fn replies_about_sends_are_read_and_written_as_recorded() {
    let collected = Collected {
        batches: vec![SendBatch {
            to: account("b"),
            deliveries: vec![delivery()],
            count: 300,
            since_ms: MADE_MS,
            in_doubt: NUMBER,
        }],
        marks: vec![mark_id()],
        is_urgent: true,
        ..Collected::default()
    };
    let outcomes = [
        ("Accepted", ReceiptOutcome::Accepted),
        ("Refused", ReceiptOutcome::Refused("why".to_owned())),
        ("BelowFloor", ReceiptOutcome::BelowFloor(NUMBER)),
        (
            "Returned",
            ReceiptOutcome::Returned {
                is_refused: true,
                result: Blob::from(b"a result"),
            },
        ),
    ];
    check_all_variants(&outcomes);
    let mut samples = vec![
        ("Collected", SendReply::Collected(collected)),
        ("OutOfOrder", SendReply::OutOfOrder),
        ("Announced", SendReply::Announced),
        ("Unsettled", SendReply::Unsettled),
        ("Settled", SendReply::Settled),
        ("NeverSent", SendReply::NeverSent),
        ("AcceptedUrgently", SendReply::AcceptedUrgently),
    ];
    samples.extend(outcomes.map(|(name, outcome)| (name, SendReply::Decided(outcome))));
    let write = |reply: &SendReply| reply.outcome().to_vec();
    check("mail_replies", &samples, write, SendReply::read);
    check_all_variants(&samples);
}

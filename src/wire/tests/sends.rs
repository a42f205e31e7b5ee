//! A sample of a backup with a mailbox, and of each request and reply about sends.

use super::flagless;
use super::recorded::{check, check_all_variants, check_codec};
use crate::protocol::blob::Blob;
use crate::protocol::sends::{
    Collect, Collected, Delivery, MailReply, MailRequest, Mailbox, MarkId, MarkOutcome, QueuedSend,
    Receipt, ReceiptOutcome, SendBatch, SenderMark,
};
use crate::protocol::shard::requests;
use crate::protocol::snapshot::{Snapshot, SnapshotContent, StoredTimer};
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
    }
}

fn mark_id() -> MarkId {
    MarkId {
        from: account("c"),
        stream: STREAM,
        number: NUMBER,
        predates_loss: true,
    }
}

#[test]
fn backups_with_a_mailbox_are_read_and_written_as_recorded() {
    let send = |number, or_else| QueuedSend {
        to: account("b"),
        number,
        made_ms: MADE_MS,
        epoch: Epoch(300),
        call: Blob::from(b"a call"),
        or_else,
    };
    let outcomes = [
        ("c", MarkOutcome::Accepted),
        ("d", MarkOutcome::Refused),
        ("e", MarkOutcome::Announced),
        ("f", MarkOutcome::Postponed),
    ];
    check_all_variants(&outcomes);
    let marks = outcomes.map(|(from, outcome)| SenderMark {
        from: account(from),
        ..SenderMark::of(&delivery(), outcome, Epoch(299))
    });
    let mailbox = Mailbox {
        outbox: vec![
            send(NUMBER, Some(Blob::from(b"another call"))),
            send(NUMBER + 1, None),
        ],
        marks: marks.into(),
        stream: STREAM,
        last: NUMBER + 1,
        floor: NUMBER - 7,
        is_paused: true,
        ..Mailbox::default()
    };
    let deleted = Snapshot {
        mailbox: Some(Box::new(mailbox)),
        ..Snapshot::default()
    };
    let living = Snapshot {
        content: SnapshotContent::State(Blob::from(b"state")),
        named: vec![StoredTimer {
            name: "rounds".into(),
            ..StoredTimer::new(MADE_MS, 60_000, Blob::from(b"a call"))
        }],
        ..deleted.clone()
    };
    let samples = [("deleted", deleted), ("a state and a timer", living)];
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
    };
    let query = MailRequest::Query {
        receiver: account("b"),
        stream: STREAM,
        number: NUMBER,
    };
    let samples = [
        ("Wake", MailRequest::Wake),
        ("Collect", MailRequest::Collect(collect)),
        ("Deliver", MailRequest::Deliver(delivery())),
        ("Query", query),
        ("Resume", MailRequest::Resume),
        ("Forget", MailRequest::Forget(vec![mark_id()])),
    ];
    let write = |request: &MailRequest| requests::mail(request).call().to_vec();
    check("mail_requests", &samples, write, requests::mail_of);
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
    };
    let outcomes = [
        ("Accepted", ReceiptOutcome::Accepted),
        ("Refused", ReceiptOutcome::Refused("why".to_owned())),
        ("BelowFloor", ReceiptOutcome::BelowFloor(NUMBER)),
    ];
    check_all_variants(&outcomes);
    let mut samples = vec![
        ("Collected", MailReply::Collected(collected)),
        ("OutOfOrder", MailReply::OutOfOrder),
        ("Announced", MailReply::Announced),
        ("Unsettled", MailReply::Unsettled),
        ("Settled", MailReply::Settled),
        ("NeverSent", MailReply::NeverSent),
        ("AcceptedUrgently", MailReply::AcceptedUrgently),
    ];
    samples.extend(outcomes.map(|(name, outcome)| (name, MailReply::Decided(outcome))));
    let write = |reply: &MailReply| reply.outcome().to_vec();
    check("mail_replies", &samples, write, MailReply::read);
    check_all_variants(&samples);
}

//! Records the queries and the replies, which nodes of adjacent releases must understand.

use std::fmt::Debug;

use rmpv::Value;
use serde::Serialize;

use super::actor::InspectedCopy;
use super::status::InspectedNode;
use super::*;
use crate::call::unreadable::UnreadableKind;
use crate::encoding;
use crate::inspect::work::{DeadLetter, DeadLetterKind};
use crate::inspect::{ActorTimer, MethodInfo, RunningHandler};
use crate::node::admin::requests::AdminRequest;
use crate::node::admin::{Question, previous_release};
use crate::util::clock;
use crate::wire::tests::recorded::check;

#[test]
fn queries_are_written_as_recorded() {
    let queries = [
        ("identity", NodeQuery::Identity),
        ("methods", NodeQuery::Methods),
        ("top", NodeQuery::Top(TopOrder::Queue, 7)),
        ("jobs", NodeQuery::Jobs),
        ("sends", NodeQuery::Sends),
        ("slow handlers", NodeQuery::SlowHandlers),
        ("unreadable", NodeQuery::Unreadable),
        ("types", NodeQuery::Types),
        ("actor", NodeQuery::Actor("till".into(), "ann".into())),
        (
            "wake jobs",
            NodeQuery::WakeJobs("till".into(), "ann".into()),
        ),
        (
            "check states",
            NodeQuery::CheckStates(vec![crate::saved::SavedState {
                actor_type: "till".into(),
                state_version: 2,
                state: b"state".into(),
                is_edited: false,
            }]),
        ),
        ("read sample", NodeQuery::ReadSample(vec![7, u64::MAX])),
    ];
    let read = |bytes: &[u8]| {
        let line = String::from_utf8(bytes.to_vec()).ok()?;
        let person = false;
        match previous_release::request(&Question::Run { line, person })? {
            Ok(AdminRequest::Query(query)) => Some(query),
            _ => None,
        }
    };
    let write =
        |query: &NodeQuery| match previous_release::question(&AdminRequest::Query(query.clone())) {
            Question::Run { line, .. } | Question::Complete { line } => line.into(),
        };
    check("inspect_queries", &queries, write, read);
}

#[test]
fn replies_are_written_as_recorded() {
    let since = clock::from_ms(1);
    let mut copy = InspectedCopy::default();
    copy.details.running = Some(RunningHandler {
        method: Some("pay".into()),
        since_ms: Some(2),
    });
    copy.details.timers.push(ActorTimer {
        name: "reminder".into(),
        method: None,
        due_ms: 3,
        every_ms: Some(4),
    });
    copy.details.jobs.push(JobInfo {
        actor_type: "till".into(),
        key: "ann".into(),
        name: "payment".into(),
        job_type: "charge".into(),
        since,
        attempt: 5,
        waits_for: None,
        last_error: Some("declined".into()),
        next_attempt_ms: Some(6),
    });
    copy.details.sends.push(WaitingSends {
        sender_type: "till".into(),
        sender: "ann".into(),
        receiver_type: None,
        receiver: "bob".into(),
        count: 7,
        since,
        reason: None,
    });
    let handler = SlowHandler {
        actor_type: "till".into(),
        key: "ann".into(),
        call: Some("pay".into()),
        since,
    };
    let unreadable = Unreadable {
        actor_type: "till".into(),
        key: "ann".into(),
        kind: UnreadableKind::Timer,
        name: "reminder".into(),
        since,
        error: "unknown".into(),
        is_damaged: false,
    };
    let types = Listing::of(vec![TypeInfo {
        methods: vec![MethodInfo::default()],
        ..TypeInfo::default()
    }]);
    let figures = (
        InspectedNode::default(),
        MethodStats::default(),
        TopActor::default(),
    );
    check_replies((copy, handler, unreadable, types, figures));
}

fn check_replies<T: Serialize + DeserializeOwned + PartialEq + Debug>(replies: T) {
    let write = |replies: &T| {
        let mut bytes = Vec::new();
        encoding::append(replies, &mut bytes).unwrap();
        let mut value = encoding::read(&bytes).unwrap();
        remove_new_fields(&mut value);
        bytes.clear();
        rmpv::encode::write_value(&mut bytes, &value).unwrap();
        bytes
    };
    let read = |bytes: &[u8]| encoding::read(bytes).ok();
    check("inspect_replies", &[("one of each", replies)], write, read);
}

/// Removes the fields that 0.2.19 does not write, and skips when it reads.
fn remove_new_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_new_fields),
        Value::Map(fields) => fields.retain_mut(|(name, value)| {
            remove_new_fields(value);
            !matches!(
                name.as_str(),
                Some(
                    "dead_letters"
                        | "dead_letters_omitted"
                        | "pending_replies"
                        | "pending_replies_omitted"
                )
            )
        }),
        _ => {}
    }
}

#[test]
fn a_dead_letter_is_written_as_recorded() {
    let letter = DeadLetter {
        id: "5f0c2a91d37be648".into(),
        kind: DeadLetterKind::Send,
        actor_type: "till".into(),
        key: "bob".into(),
        method: "credit".into(),
        name: String::new(),
        sender_type: Some("till".into()),
        sender: Some("ann".into()),
        since: clock::from_ms(1),
        error: "refused".into(),
    };
    let write = |letter: &DeadLetter| encoding::write(letter).unwrap().to_vec();
    let read = |bytes: &[u8]| encoding::read(bytes).ok();
    check("inspect_dead_letters", &[("a send", letter)], write, read);
}

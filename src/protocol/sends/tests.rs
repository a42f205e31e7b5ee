//! Tests the rules of the mailbox that the model leaves out: limits, poison messages and losses.

use super::*;
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};
use crate::protocol::view::{Recovery, View};

fn key(name: &str) -> Key {
    Key::new(ActorKind(1), name)
}

fn send(to: &str, bytes: usize) -> QueuedSend {
    QueuedSend {
        to: key(to),
        number: 0,
        made_ms: 5,
        epoch: Epoch(1),
        call: Blob::from(vec![0; bytes]),
        or_else: None,
    }
}

fn commit(mailbox: &mut Mailbox, mark: Option<SenderMark>, sends: Vec<QueuedSend>) {
    let stream = 7;
    mailbox.apply(MailChange::Commit(Box::new(Committed {
        mark,
        sends,
        stream,
    })));
}

fn outbox(sends: Vec<QueuedSend>) -> Mailbox {
    let mut mailbox = Mailbox::default();
    commit(&mut mailbox, None, sends);
    mailbox
}

/// The first batch of the sender, whose owner has that generation.
fn batch(sender: &Mailbox, gen_: u64, conditions: &SendConditions) -> SendBatch {
    let mut collected = sender.collect((&key("a"), Epoch(gen_)), &Collect::default(), conditions);
    collected.batches.remove(0)
}

/// The view of epoch 1, with three members.
fn view() -> View {
    let member = |name| Member::new(NodeId::new(name, 1), name);
    View {
        members: ["a@h", "b@h", "c@h"].map(member).into(),
        ..View::alone(ClusterId(1), member("a@h"))
    }
}

#[test]
fn a_full_outbox_takes_sends_to_others_and_those_of_a_sends_handler() {
    for full in [vec![send("b", 1); 1_000], vec![send("b", 512 * 1024)]] {
        let mailbox = outbox(full.clone());
        assert!(!mailbox.has_room(&[send("b", 1)], false));
        assert!(mailbox.has_room(&[send("c", 1)], false));
        assert!(mailbox.has_room(&full, true));
        assert!(!mailbox.has_room(&[full, vec![send("b", 1)]].concat(), true));
    }
    for (count, bytes) in [(10_000, 1), (8, 256 * 1024)] {
        let all = Vec::from_iter((0..count).map(|to| send(&to.to_string(), bytes)));
        assert!(Mailbox::default().has_room(&all, false));
        assert!(!outbox(all).has_room(&[send("b", 1)], false));
    }
}

#[test]
fn a_send_is_quarantined_only_if_the_receivers_node_died_after_it_was_announced() {
    let (sender, calm) = (outbox(vec![send("b", 1)]), SendConditions::default());
    assert!(!batch(&sender, 1, &calm).deliveries[0].is_on_probation);
    let delivery = &batch(&sender, 2, &calm).deliveries[0];
    let screen = |receiver: &Mailbox, gen_, conditions: &SendConditions| {
        receiver.screen(delivery, Epoch(gen_), conditions, Planted::NONE)
    };
    let (mut receiver, before) = (Mailbox::default(), calm.next(&view(), &[]));
    assert_eq!(screen(&receiver, 1, &before), Screening::Later);
    assert_eq!(screen(&receiver, 1, &calm), Screening::Announce);
    let announced = SenderMark::of(delivery, MarkOutcome::Announced, Epoch(1));
    commit(&mut receiver, Some(announced), Vec::new());

    let gone = [NodeId::new("c@h", 1)];
    let [died, left] = [&[][..], &gone].map(|left| {
        let mut after = before.next(&view().next(&gone, None, &[]), left);
        after.is_repairing = false;
        after
    });
    assert_eq!(screen(&receiver, 2, &died), Screening::Quarantine);
    assert_eq!(screen(&receiver, 1, &died), Screening::Handle);
    assert_eq!(screen(&receiver, 2, &left), Screening::Handle);
}

#[test]
fn only_the_sends_from_before_a_loss_are_in_doubt() {
    let later = QueuedSend {
        epoch: Epoch(2),
        ..send("b", 1)
    };
    let (sender, calm) = (outbox(vec![send("b", 1), later]), SendConditions::default());
    let mut lossy = view().next(&[], None, &[]);
    assert_eq!(batch(&sender, 2, &calm.next(&lossy, &[])).in_doubt, 0);
    lossy.recovery = Some(Box::new(Recovery {
        lost_at: Epoch(2),
        ..Recovery::default()
    }));
    let batch = batch(&sender, 2, &calm.next(&lossy, &[]));
    assert_eq!(batch.in_doubt, batch.deliveries[0].number);
}

#[test]
fn the_members_without_sends_are_named() {
    let mut view = view();
    view.members[0].knows_sends = true;
    let older = SendConditions::default().next(&view, &[]).older;
    assert!(older.iter().map(|it| it.as_str()).eq(["b@h", "c@h"]));
}

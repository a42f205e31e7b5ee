//! Tests the rules of the send state that the model leaves out: limits, poison messages, losses,
//! and the number of requests.

use super::*;
use crate::blob::Blob;
use crate::conditions::ClusterConditions;
use crate::defect::{Defect, Planted, breaks};
use crate::restore_mode::{LatestRestore, RestoreEnd};
use crate::types::{ActorKind, ClusterId, DurableSince, Epoch, Key, Member, NodeId};
use crate::view::{Recovery, View};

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
        result_at: None,
        ignores_failure: false,
        options: None,
    }
}

fn commit(send_state: &mut SendState, mark: Option<HighWaterMark>, sends: Vec<QueuedSend>) {
    let stream = 7;
    send_state.apply(SendChange::Commit(Box::new(Committed {
        mark,
        sends,
        stream,
        ..Committed::default()
    })));
}

fn outbox(sends: Vec<QueuedSend>) -> SendState {
    let mut send_state = SendState::default();
    commit(&mut send_state, None, sends);
    send_state
}

/// The first batch of the sender, whose owner has that generation.
fn batch(sender: &SendState, gen_: u64, conditions: &ClusterConditions) -> SendBatch {
    let mut collected = sender.collect(
        (&key("a"), Epoch(gen_)),
        &Collect::default(),
        0..0,
        conditions,
        Planted::NONE,
    );
    collected.batches.remove(0)
}

fn me() -> NodeId {
    NodeId::new("a@h", 1)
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
fn a_discard_is_stored_and_covers_only_earlier_sends_with_its_name() {
    let (mut receiver, mut bytes) = (SendState::default(), Vec::new());
    receiver.apply(SendChange::Discard(Box::new(("Remind".into(), 5))));
    crate::codec::write(&receiver, &mut bytes).expect("it is serialized");
    let restored: SendState = crate::codec::read(&bytes).expect("it is deserialized");
    let sends = [("Remind", 5), ("Remind", 6), ("Pay", 5)];
    let discarded = sends.map(|(name, made_ms)| restored.is_discarded(name, made_ms));
    assert_eq!(discarded, [true, false, false]);
}

#[test]
fn results_are_bounded_at_the_sender_and_at_the_receiver() {
    let asking = QueuedSend {
        or_else: Some(Blob::from(b"?")),
        result_at: Some((0, 1)),
        ..send("b", 1)
    };
    let fits = |count| SendState::default().has_capacity(&vec![asking.clone(); count], false);
    assert!(fits(127) && !fits(128));

    let calm = ClusterConditions::default();
    let mut asked = batch(&outbox(vec![asking; 2]), 1, &calm).deliveries;
    assert_eq!(
        asked.len(),
        1,
        "a batch ends with a send that wants its result"
    );
    let (mut delivery, mut receiver) = (asked.remove(0), SendState::default());
    while receiver.screen(&delivery, Planted::NONE) == Screening::Handle {
        let mut committed = Committed::of(&delivery, SendOutcome::Accepted, Epoch(1));
        committed.set_result(Blob::from(vec![0; RESULT_BYTES_MAX]));
        receiver.apply(SendChange::Commit(committed.into()));
        delivery.stream += 1;
    }
    assert_eq!(receiver.marks.len(), 256);
    delivery.wants_result = false;
    assert_eq!(receiver.screen(&delivery, Planted::NONE), Screening::Handle);
}

#[test]
fn a_full_outbox_takes_sends_to_others_and_those_of_a_sends_handler() {
    for full in [vec![send("b", 1); 1_000], vec![send("b", 512 * 1024)]] {
        let send_state = outbox(full.clone());
        assert!(!send_state.has_capacity(&[send("b", 1)], false));
        assert!(send_state.has_capacity(&[send("c", 1)], false));
        assert!(send_state.has_capacity(&full, true));
        assert!(!send_state.has_capacity(&[full, vec![send("b", 1)]].concat(), true));
    }
    for (count, bytes) in [(10_000, 1), (8, 256 * 1024)] {
        let all = Vec::from_iter((0..count).map(|to| send(&to.to_string(), bytes)));
        assert!(SendState::default().has_capacity(&all, false));
        assert!(!outbox(all).has_capacity(&[send("b", 1)], false));
    }
}

#[test]
fn a_send_is_on_probation_if_its_sender_has_had_another_owner() {
    let (sender, calm) = (outbox(vec![send("b", 1)]), ClusterConditions::default());
    assert!(!batch(&sender, 1, &calm).deliveries[0].is_on_probation);
    assert!(batch(&sender, 2, &calm).deliveries[0].is_on_probation);
}

#[test]
fn a_send_that_release_0_2_17_has_announced_is_handled() {
    let (sender, calm) = (outbox(vec![send("b", 1)]), ClusterConditions::default());
    let delivery = &batch(&sender, 2, &calm).deliveries[0];
    for outcome in [SendOutcome::Announced, SendOutcome::Postponed] {
        let mut receiver = SendState::default();
        commit(
            &mut receiver,
            Some(HighWaterMark::of(delivery, outcome, Epoch(1))),
            Vec::new(),
        );
        assert_eq!(receiver.screen(delivery, Planted::NONE), Screening::Handle);
    }
}

#[test]
fn only_the_sends_from_before_a_loss_are_in_doubt() {
    let later = QueuedSend {
        epoch: Epoch(2),
        ..send("b", 1)
    };
    let (sender, calm) = (
        outbox(vec![send("b", 1), later]),
        ClusterConditions::default(),
    );
    let mut lossy = view().next(&[], None, &[]);
    assert_eq!(
        batch(&sender, 2, &calm.next(&me(), &lossy, &[], 0)).in_doubt,
        0
    );
    lossy.recovery = Some(Box::new(Recovery {
        lost_at: Epoch(2),
        ..Recovery::default()
    }));
    let batch = batch(&sender, 2, &calm.next(&me(), &lossy, &[], 0));
    assert_eq!(batch.in_doubt, batch.deliveries[0].number);
}

/// A courier between the sender `a` and the receiver `b`, whose facts are stable at once.
struct TwoActors {
    courier: Courier,
    sender: SendState,
    receiver: SendState,
}

impl TwoActors {
    fn new() -> Self {
        Self {
            courier: Courier::new(Planted::NONE),
            sender: SendState::default(),
            receiver: SendState::default(),
        }
    }

    /// Makes that many sends in one handler. Returns the requests that follow.
    fn send(&mut self, count: usize) -> Vec<&'static str> {
        commit(&mut self.sender, None, vec![send("b", 1); count]);
        let (actor, has_marks) = (key("a"), false);
        self.step(CourierInput::Wake { actor, has_marks })
    }

    fn step(&mut self, input: CourierInput) -> Vec<&'static str> {
        let mut requests = Vec::new();
        self.courier.handle(input);
        while let Some(effect) = self.courier.next_effect() {
            let input = match effect {
                CourierEffect::Ask {
                    request, purpose, ..
                } => {
                    let (name, reply) = self.serve(request);
                    requests.push(name);
                    CourierInput::Answered {
                        purpose,
                        since: DurableSince::default(),
                        reply: Ok(reply),
                    }
                }
                _ => CourierInput::Stable(Ok(())),
            };
            self.courier.handle(input);
        }
        requests
    }

    fn serve(&mut self, request: SendRequest) -> (&'static str, SendReply) {
        let (actor, epoch) = (key("a"), Epoch(1));
        match request {
            SendRequest::Collect(asked) => {
                self.sender.apply(SendChange::Settle(Box::new(Settlement {
                    actor: actor.clone(),
                    receipts: asked.receipts.clone(),
                    epoch,
                    now_ms: 5,
                })));
                let calm = ClusterConditions::default();
                let collected =
                    self.sender
                        .collect((&actor, epoch), &asked, 0..0, &calm, Planted::NONE);
                ("collect", SendReply::Collected(collected))
            }
            SendRequest::Deliver(delivery) => {
                let arrived = Committed::of(&delivery, SendOutcome::Accepted, epoch);
                self.receiver.apply(SendChange::Commit(arrived.into()));
                ("deliver", self.receiver.acceptance())
            }
            SendRequest::Forget(forgotten) => {
                self.receiver.apply(SendChange::forget(forgotten));
                ("forget", SendReply::Settled)
            }
            other => panic!("without faults, no courier asks {other:?}"),
        }
    }
}

#[test]
fn under_load_a_send_takes_two_requests_and_an_idle_pair_ends_with_empty_send_states() {
    let mut pair = TwoActors::new();
    for _ in 0..3 {
        assert_eq!(pair.send(1), ["collect", "deliver"]);
        assert_eq!(pair.sender.outbox.len(), 1);
    }
    let idle = Vec::from_iter((0..40).flat_map(|_| pair.step(CourierInput::Tick)));
    assert_eq!(idle, ["collect", "forget"]);
    assert!(!pair.sender.is_pending() && !pair.receiver.is_pending());
    assert!(pair.courier.is_idle());
}

#[test]
fn collections_wait_in_order_while_the_courier_holds_its_limit_of_bytes() {
    let mut courier = Courier::new(Planted::NONE);
    courier.set_bytes_max(1_000);
    for name in ["a", "c", "d", "e"] {
        let (actor, has_marks) = (key(name), false);
        courier.handle(CourierInput::Wake { actor, has_marks });
        courier.set_backup_bytes(&key(name), 600);
    }
    let collected = |courier: &mut Courier| {
        let effects = std::iter::from_fn(|| courier.next_effect());
        Vec::from_iter(effects.filter_map(|effect| match effect {
            CourierEffect::Ask { to, .. } => Some(to),
            _ => None,
        }))
    };
    let answer = |courier: &mut Courier, name, batches| {
        courier.handle(CourierInput::Answered {
            purpose: Purpose::Collect(key(name)),
            since: DurableSince::default(),
            reply: Ok(SendReply::Collected(Collected {
                batches,
                ..Collected::default()
            })),
        });
    };
    assert_eq!(collected(&mut courier), [key("a"), key("c")]);
    let calm = ClusterConditions::default();
    answer(
        &mut courier,
        "a",
        vec![batch(&outbox(vec![send("b", 100)]), 1, &calm)],
    );
    assert_eq!(collected(&mut courier), []);
    answer(&mut courier, "c", Vec::new());
    assert_eq!(collected(&mut courier), [key("d")]);
    courier.handle(CourierInput::Stable(Err("a disk hangs".to_owned())));
    assert_eq!(collected(&mut courier), [key("e")]);
}

#[test]
fn a_backlog_for_one_receiver_does_not_hold_up_the_sends_to_another() {
    let mut courier = Courier::new(Planted::NONE);
    courier.set_bytes_max(8_000);
    let senders = Vec::from_iter((0..20).map(|it| key(&format!("s{it}"))));
    for actor in senders.iter().cloned().chain([key("other")]) {
        let has_marks = false;
        courier.handle(CourierInput::Wake {
            actor: actor.clone(),
            has_marks,
        });
        courier.set_backup_bytes(&actor, 2_000);
    }
    // Returns the collected actors, and the deliveries, which it leaves unanswered.
    let run = |courier: &mut Courier| {
        let (mut collected, mut open, since) = (Vec::new(), Vec::new(), DurableSince::default());
        while let Some(effect) = courier.next_effect() {
            let CourierEffect::Ask { to, purpose, .. } = effect else {
                courier.handle(CourierInput::Stable(Ok(())));
                continue;
            };
            if !matches!(purpose, Purpose::Collect(_)) {
                open.push((to, purpose));
                continue;
            }
            let receiver = if senders.contains(&to) {
                "slow"
            } else {
                "quick"
            };
            let sends = outbox(vec![send(receiver, 2_000)]);
            let reply = Ok(SendReply::Collected(Collected {
                batches: vec![batch(&sends, 1, &ClusterConditions::default())],
                ..Collected::default()
            }));
            courier.handle(CourierInput::Answered {
                purpose,
                since,
                reply,
            });
            collected.push(to);
        }
        (collected, open)
    };
    let (_, open) = run(&mut courier);
    let [(slow, purpose), (quick, _)] = &open[..] else {
        panic!("{open:?}");
    };
    assert_eq!([slow, quick], [&key("slow"), &key("quick")]);

    // The other senders wait in order, and are not collected meanwhile.
    (0..100).for_each(|_| courier.handle(CourierInput::Tick));
    assert_eq!(run(&mut courier).0, []);
    courier.handle(CourierInput::Answered {
        purpose: purpose.clone(),
        since: DurableSince::default(),
        reply: Ok(SendReply::Decided(ReceiptOutcome::Accepted)),
    });
    assert_eq!(run(&mut courier).0, [key("s1")]);
}

#[test]
fn a_backlog_and_a_crowded_receiver_are_settled_without_a_tick() {
    let mut pair = TwoActors::new();
    let requests = pair.send(200);
    assert_eq!(requests.iter().filter(|it| **it == "deliver").count(), 200);

    let mut pair = TwoActors::new();
    let marks = (0..300).map(|stream| HighWaterMark {
        from: key("c"),
        stream,
        number: 1,
        epoch: Epoch(1),
        outcome: SendOutcome::Accepted,
        error: Default::default(),
        result: Blob::EMPTY,
    });
    pair.receiver.marks.extend(marks);
    assert_eq!(pair.send(1), ["collect", "deliver", "collect"]);
}

#[test]
fn a_send_behind_a_batch_makes_its_receipt_urgent() {
    let sender = outbox(vec![send("b", 1); 2]);
    let is_urgent = |last| {
        let asked = Collect {
            busy: vec![(key("b").hash(), last)],
            ..Collect::default()
        };
        let calm = ClusterConditions::default();
        sender
            .collect((&key("a"), Epoch(1)), &asked, 0..0, &calm, Planted::NONE)
            .is_urgent
    };
    assert_eq!([is_urgent(1), is_urgent(2)], [true, false]);
}

#[test]
fn receivers_take_turns_if_the_courier_takes_only_some_batches() {
    let sender = outbox(["b", "c", "d", "b", "e"].map(|to| send(to, 1)).into());
    let mut asked = Collect {
        batches_max: Some(2),
        ..Collect::default()
    };
    let mut receivers = Vec::new();
    for _ in 0..4 {
        let calm = ClusterConditions::default();
        let collected = sender.collect((&key("a"), Epoch(1)), &asked, 0..0, &calm, Planted::NONE);
        let taken: u64 = collected.batches.iter().map(|batch| batch.count).sum();
        assert_eq!(taken + collected.omitted, 5);
        receivers.extend(
            collected
                .batches
                .iter()
                .map(|batch| batch.to.name().to_owned()),
        );
        asked.after = collected.next_after;
    }
    receivers.sort_unstable();
    assert_eq!(receivers.concat(), "bbccddee");
}

#[test]
fn fan_outs_share_the_number_of_offloaded_receivers_that_fit() {
    let mut courier = Courier::new(Planted::NONE);
    courier.set_receivers_max(Some(100));
    let mut collect = |name| {
        let (actor, has_marks) = (key(name), false);
        courier.handle(CourierInput::Wake { actor, has_marks });
        let Some(CourierEffect::Ask {
            request: SendRequest::Collect(asked),
            purpose,
            ..
        }) = courier.next_effect()
        else {
            panic!("no collection of {name}");
        };
        courier.handle(CourierInput::Answered {
            purpose,
            since: DurableSince::default(),
            reply: Ok(SendReply::Collected(Collected {
                omitted: 1,
                ..Collected::default()
            })),
        });
        courier.handle(CourierInput::Tick);
        asked.batches_max
    };
    assert_eq!(["a", "b", "a"].map(&mut collect), [100, 100, 50].map(Some));
}

#[test]
fn a_courier_settles_nothing_from_before_a_restore() {
    breaks(Defect::CourierOutlivesRestore, |planted| {
        // An evicted node may see only the end of the restore.
        [None, Some(RestoreEnd::Finished)].into_iter().all(|end| {
            let mut pair = TwoActors::new();
            pair.courier = Courier::for_checks(planted);
            assert_eq!(pair.send(1), ["collect", "deliver"]);
            let begun = LatestRestore::new(Epoch(2));
            let _ = pair
                .courier
                .set_restore(Some(LatestRestore { end, ..begun }));
            (0..3).all(|_| pair.step(CourierInput::Tick).is_empty())
                && pair.send(1).is_empty() == end.is_none()
        })
    });
}

//! Tests which messages a shard rejects, and what it reports to the operator.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg};
use crate::protocol::types::Epoch;

#[test]
fn numbers_that_cannot_be_are_not_believed() {
    let mut shard = Fixture::of("b@h");
    assert!(matches!(
        shard.put("a@h", 2, 1, "1")[..],
        [Effect::Refused { .. }]
    ));
    assert!(matches!(
        shard.put("a@h", 1, u64::MAX, "1")[..],
        [Effect::Refused { .. }]
    ));
    assert_eq!(shard.engine.record(&shard.key), None);
}

#[test]
fn a_message_of_an_earlier_epoch_is_answered_with_the_view() {
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let msg = Msg::Claim {
        key: shard.key.clone(),
        passivations: 0,
    };
    let effects = shard.step(Input::Message {
        from: id("a@h"),
        epoch: Epoch(1),
        msg,
    });
    assert_eq!(effects, [Effect::ShowView(id("a@h"))]);
}

#[test]
fn an_evicted_node_is_shown_the_view() {
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    let effects = shard.put("a@h", 1, 1, "1");
    assert_eq!(effects, [Effect::ShowView(id("a@h"))]);
}

#[test]
fn a_refusal_says_what_arrived_and_what_was_expected() {
    let mut shard = Fixture::of("c@h");
    let key = shard.key.clone();
    assert_eq!(
        refusal(&shard.put("a@h", 41, 1, "1")),
        format!(
            "got a Put of {key:?} with generation 41; expected at most 1, the epoch of the view"
        )
    );
    assert_eq!(
        refusal(&shard.hear("b@h", Msg::Full { key: key.clone() })),
        format!(
            "got a Full of {key:?} from b@h#1; expected it from a@h#1, the home of the key in epoch 1"
        )
    );
    assert_eq!(
        refusal(&shard.hear("b@h", shard.hold(1, 1, "1"))),
        format!(
            "got a Hold of {key:?} at c@h#1; expected it at one of [a@h#1, b@h#1], which keep the record in epoch 1"
        )
    );
}

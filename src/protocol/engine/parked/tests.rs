//! Tests the messages that wait for their view.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg};
use crate::protocol::types::{ClusterId, Epoch};
use crate::protocol::view::View;

#[test]
fn a_message_of_a_later_epoch_waits_for_its_view() {
    let mut shard = Fixture::of("b@h");
    let msg = Msg::Put {
        key: shard.key.clone(),
        gen_: Epoch(2),
        ver: 1,
        data: data("1"),
    };
    let effects = shard.step(Input::Message {
        from: id("a@h"),
        epoch: Epoch(2),
        msg,
    });
    assert_eq!(effects, [Effect::WantView(id("a@h"))]);
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert!(sent_to("a@h", &effects).contains(&&Msg::PutAck {
        key: shard.key.clone(),
        gen_: Epoch(2),
        ver: 1
    }));
}

#[test]
fn a_view_of_another_cluster_voids_the_parked_messages() {
    let mut shard = Fixture::of("b@h");
    let msg = Msg::Put {
        key: shard.key.clone(),
        gen_: Epoch(2),
        ver: 1,
        data: data("1"),
    };
    shard.step(Input::Message {
        from: id("a@h"),
        epoch: Epoch(2),
        msg,
    });
    let forced = View {
        cluster: ClusterId(2),
        ..view(2, &["a@h", "b@h", "c@h"])
    };
    shard.step(Input::Install(forced));
    assert_eq!(shard.engine.record(&shard.key), None);
}

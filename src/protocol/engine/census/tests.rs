//! Tests how the members list their keys.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg, Page};
use crate::protocol::types::Kind;

#[test]
fn keys_are_listed_when_all_members_have_answered_in_one_view() {
    let mut part = Fixture::of("a@h");
    part.put("b@h", 1, 1, "1");
    let (token, kind, from, to) = (7, Kind(1), 0, u64::MAX);
    let page = Page { to, keys: vec![] };
    let nothing = Msg::Keys { token, page };
    part.step(Input::List { token, kind, from });
    assert_eq!(part.hear("b@h", nothing.clone()), []);
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    part.done_by(&["b@h", "c@h"]);
    assert_eq!(part.hear("c@h", nothing.clone()), []);
    let (to_b, msg) = (id("b@h"), Msg::ListKeys { token, kind, from });
    assert_eq!(part.step(Input::Tick), [Effect::Send { to: to_b, msg }]);
    let keys = vec![part.key.clone()];
    let page = Page { to, keys };
    assert_eq!(part.hear("b@h", nothing), [Effect::Listed { token, page }]);
}

//! A request does nothing by itself.

use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Shop;

#[statekeeper::actor(name = "a")]
impl Shop {
    fn buy(&mut self) {}
}

#[deny(unused_must_use)]
pub fn buy(node: &statekeeper::Node) {
    node.actor::<Shop>("a").buy();
}

fn main() {}

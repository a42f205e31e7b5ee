//! An alias hides that a method can refuse.

use serde::{Deserialize, Serialize};

type Outcome = Result<u8, String>;

#[derive(Default, Serialize, Deserialize)]
struct Shop;

#[statekeeper::actor(name = "a")]
impl Shop {
    fn buy(&mut self) -> Outcome {
        Err("sold out".into())
    }
}

fn main() {}

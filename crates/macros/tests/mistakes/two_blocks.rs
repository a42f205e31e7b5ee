//! The first error says that a type has two blocks with the attribute.

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Shop;

#[statekeeper::actor(name = "a")]
impl Shop {
    fn buy(&mut self) {}
}

#[statekeeper::actor(name = "a")]
impl Shop {
    fn sell(&mut self) {}
}

fn main() {}

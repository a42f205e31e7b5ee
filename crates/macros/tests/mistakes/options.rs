//! Mistakes in the attribute and in the block.


#[statekeeper::actor(name = "a")]
struct OnAStruct;

struct Nameless;

#[statekeeper::actor]
impl Nameless {
    fn get(&self) {}
}

struct UnknownOption;

#[statekeeper::actor(name = "a", durable)]
impl UnknownOption {
    fn get(&self) {}
}

struct Generic<T>(T);

#[statekeeper::actor(name = "a")]
impl<T> Generic<T> {
    fn get(&self) {}
}

struct Empty;

#[statekeeper::actor(name = "a")]
impl Empty {
    fn new() {}
}

struct OldConstant;

#[statekeeper::actor(name = "a")]
impl OldConstant {
    const SURE: bool = true;
    fn get(&self) {}
}

struct NoEvent;

#[statekeeper::actor(name = "a")]
impl NoEvent {
    const EVENT_VERSION: u32 = 1;
    fn get(&self) {}
}

struct NoMissing;

#[statekeeper::actor(name = "a")]
impl NoMissing {
    #[create(exists = Refusal::Taken)]
    fn open() -> Self {
        Self
    }
}

struct NoCreate;

#[statekeeper::actor(name = "a", missing = Refusal::NotFound)]
impl NoCreate {
    fn get(&self) {}
}

struct SameName;

#[statekeeper::actor(name = "a")]
impl SameName {
    fn add(&mut self) {}
    #[serde(rename = "add")]
    fn put(&mut self) {}
}

struct Misspelt;

#[statekeeper::actor(name = "a")]
impl Misspelt {
    const DURABEL: bool = true;
    fn get(&self) {}
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct NoRetention;

#[statekeeper::actor(name = "a", event = u8)]
impl NoRetention {
    fn get(&self) {}
}

fn main() {}

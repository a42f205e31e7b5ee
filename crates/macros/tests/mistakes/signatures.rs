//! Mistakes in the signature of a method or a job.


struct Borrowed;

#[statekeeper::actor(name = "a")]
impl Borrowed {
    fn set(&mut self, _name: &str) {}
}

struct ByValue;

#[statekeeper::actor(name = "a")]
impl ByValue {
    fn end(self) {}
}

struct Generic;

#[statekeeper::actor(name = "a")]
impl Generic {
    fn set<T>(&mut self, _value: T) {}
}

struct Pattern;

#[statekeeper::actor(name = "a")]
impl Pattern {
    fn set(&mut self, (_x, _y): (u8, u8)) {}
}

struct PublicHelper;

#[statekeeper::actor(name = "a")]
impl PublicHelper {
    #[public]
    fn new() {}
}

struct InitWithArgument;

#[statekeeper::actor(name = "a")]
impl InitWithArgument {
    fn init(_bonus: u8) -> Self {
        Self
    }
    fn get(&self) {}
}

struct JobWithState;

#[statekeeper::actor(name = "a")]
impl JobWithState {
    #[job(result = done)]
    async fn run(&self) {}
}

struct JobWithoutResult;

#[statekeeper::actor(name = "a")]
impl JobWithoutResult {
    #[job(result = done)]
    async fn run() -> Result<(), statekeeper::BoxError> {
        Ok(())
    }
    fn done(&mut self) {}
}

struct InitWithSelf;

#[statekeeper::actor(name = "a")]
impl InitWithSelf {
    fn init(&mut self) {}
}

struct Aliased;

#[statekeeper::actor(name = "a")]
impl Aliased {
    fn add(&mut self, #[serde(alias = "count")] _pieces: u8) {}
}

struct BorrowedInside;

#[statekeeper::actor(name = "a")]
impl BorrowedInside {
    fn set(&mut self, _name: Option<&str>) {}
}

struct UnknownAudience;

#[statekeeper::actor(name = "a")]
impl UnknownAudience {
    #[public(token)]
    fn set(&mut self) {}
}

struct RenamedBlock;

#[statekeeper::actor(name = "a")]
#[serde(rename_all = "camelCase")]
impl RenamedBlock {
    fn set(&mut self) {}
}

struct LaterRead;

#[statekeeper::actor(name = "a")]
impl LaterRead {
    fn get(&self, cx: &statekeeper::Context<Self>) -> statekeeper::Later<u8> {
        cx.later().0
    }
}

fn main() {}

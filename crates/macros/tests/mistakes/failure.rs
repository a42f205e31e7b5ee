//! An alias hides that the error of a method is no refusal.

type Result<T> = std::result::Result<T, statekeeper::BoxError>;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Shop;

#[statekeeper::actor(name = "a")]
impl Shop {
    fn buy(&mut self) -> Result<()> {
        Ok(())
    }
}

fn main() {}

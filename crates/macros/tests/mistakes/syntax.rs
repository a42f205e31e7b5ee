//! A syntax error in a body is the only error.

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Shop;

#[statekeeper::actor(name = "a")]
impl Shop {
    #[public]
    fn buy(&mut self, cx: &statekeeper::Context<Self>) -> usize {
        let length = cx.key().len() + ;
        length
    }
}

fn main() {
    let _ = |node: statekeeper::Node| node.actor::<Shop>("a").buy();
}

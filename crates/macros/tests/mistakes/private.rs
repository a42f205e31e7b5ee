//! A private method with the name of an operation of the handle must not reach that operation.


mod list {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    pub struct List;

    #[statekeeper::actor(name = "list")]
    impl List {
        fn delete(&mut self) {}
    }
}

fn delete(node: &statekeeper::Node) {
    let _ = node.actor::<list::List>("a").delete();
}

fn main() {}

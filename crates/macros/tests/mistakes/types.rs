//! Mistakes that only the type checker sees.

use serde::{Deserialize, Serialize};
use statekeeper::{Context, Node, Reply};

#[derive(Serialize, Deserialize)]
struct NoDefault;

#[statekeeper::actor(name = "a")]
impl NoDefault {
    fn get(&self) {}
}

#[derive(Serialize, Deserialize)]
enum Unmarked {
    No,
}

#[derive(Default, Serialize, Deserialize)]
struct UnmarkedRefusal;

#[statekeeper::actor(name = "a")]
impl UnmarkedRefusal {
    fn buy(&mut self) -> Reply<(), Unmarked> {
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct ChangingRead;

#[statekeeper::actor(name = "a")]
impl ChangingRead {
    fn get(&self) {}
    fn set(&mut self) {}
}

fn follow_a_change(node: &Node) {
    node.actor::<ChangingRead>("a").set().follow();
}

fn register_the_state() {
    Node::builder("a").register(ChangingRead);
}

fn name_no_actor(node: &Node) {
    node.actor::<Unmarked>("a");
}

fn time_another_type(cx: &Context<ChangingReadActor>) {
    let _ = cx.timer("a").after(Default::default(), cx.actor::<NoDefault>("a").get());
}

fn emit_without_events(cx: &Context<ChangingReadActor>) {
    let _ = cx.emit(&1);
}

fn main() {}

//! Tables on real nodes and in the simulation. `actors/project.rs` has the actor of these tests.

mod export;
mod handlers;
mod limits;
mod loops;
mod survival;
mod upgrades;

use statekeeper::config::Config;
use statekeeper::testing::{self, Cluster};
use statekeeper::{CallError, Node, NodeBuilder};
use statekeeper_harness::until;

use crate::actors::exports::{command, export};
use crate::actors::pages::has_pages;
use crate::actors::project::{Project, ProjectClient, Step, Tickets, project};
use crate::actors::{Res, steady};

const KEY: &str = "apollo";

async fn solo() -> Res<(Node, ProjectClient)> {
    let node = testing::solo().register(Project::actor()).start().await?;
    Ok((node.clone(), project(&node, KEY)))
}

fn hosting(config: Config) -> NodeBuilder {
    steady(config).register(Project::actor())
}

fn put(numbers: std::ops::Range<u32>, text: &str) -> Step {
    Step::Put(numbers, text.to_owned())
}

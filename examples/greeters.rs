//! Plain [ractor] actors that call those of other nodes, over the encrypted links of the cluster.
//!
//! ```text
//! cargo run --example greeters -- one          # in one terminal
//! cargo run --example greeters -- two one      # in another: the two greeters greet each other
//! ```
//!
//! - Give such a ractor actor no name, or one that is unique in the cluster. In ractor 0.16.5, when
//!   `chat` stops on one node, the other nodes unregister their own `chat`.
//! - Remote ractor calls are slower than statekeeper calls. Each such ractor actor takes memory on
//!   every node.
//! - An undecodable message makes its peer's ractor actors unreachable until the nodes reconnect.
//! - `ractor_cluster` enables rustls with `aws-lc-rs`, and `app` with `ring`. If you use rustls
//!   yourself, call a provider's `install_default` first in `main`.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call_t, pg};
use ractor_cluster::RactorClusterMessage;

use statekeeper::Node;

/// The group that all greeters join.
const GREETERS: &str = "greeters";

/// An ordinary ractor actor.
struct Greeter;

/// The messages of a greeter, which may come from another node.
#[derive(RactorClusterMessage)]
enum Ask {
    #[rpc]
    Greet(String, RpcReplyPort<String>),
}

impl Actor for Greeter {
    type Msg = Ask;
    /// The name of its node.
    type State = String;
    type Arguments = String;

    async fn pre_start(
        &self,
        myself: ActorRef<Ask>,
        node: String,
    ) -> Result<String, ActorProcessingErr> {
        pg::join(GREETERS.to_owned(), vec![myself.get_cell()]);
        Ok(node)
    }

    async fn handle(
        &self,
        _: ActorRef<Ask>,
        Ask::Greet(who, reply): Ask,
        node: &mut String,
    ) -> Result<(), ActorProcessingErr> {
        println!("{who} says hello");
        Ok(reply.send(format!("hello {who}, this is {node}"))?)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let name = args.next().ok_or("say the name of this node")?;
    let node = Node::builder(&*name).no_disk().start().await?;
    let (greeter, _) = Actor::spawn(None, Greeter, name.clone()).await?;
    if let Some(peer) = args.next() {
        node.connect(&peer).await?;
    }
    println!("{name} is here; end it with Ctrl-C");
    let mut greeted = BTreeSet::new();
    let greet = async {
        loop {
            // The members of a group are the same on all nodes.
            for member in pg::get_members(&GREETERS.to_owned()) {
                let id = member.get_id();
                if id.is_local() || !greeted.insert(id) {
                    continue;
                }
                match call_t!(ActorRef::from(member), Ask::Greet, 1_000, name.clone()) {
                    Ok(answer) => println!("{answer}"),
                    Err(error) => println!("no answer: {error}"),
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = greet => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    greeter.stop(None);
    Ok(node.leave().await?)
}

//! Both ends of a link in one process: its ractor actors reach themselves through the tunnel, as if
//! they were on another node.

use std::time::Duration;

use ractor::{RpcReplyPort, call_t, pg};
use ractor_cluster::RactorClusterMessage;

use super::*;
use crate::net::cookie::Cookie;
use crate::net::halves;
use crate::net::handshake::NodeIdentity;
use crate::net::hub::Hub;
use crate::net::names::loopback;
use crate::net::reader::LinkReader;
use crate::net::{NetConfig, until};
use crate::protocol::types::{Member, NodeId};

#[derive(RactorClusterMessage)]
enum Ask {
    #[rpc]
    Echo(Vec<u8>, RpcReplyPort<Vec<u8>>),
}

struct Echo;

impl Actor for Echo {
    type Msg = Ask;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<Ask>, (): ()) -> Result<(), ActorProcessingErr> {
        pg::join("echo".to_owned(), vec![myself.get_cell()]);
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<Ask>,
        Ask::Echo(bytes, reply): Ask,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Ok(reply.send(bytes)?)
    }
}

/// The members of the group that appear to be remote.
fn remote() -> Vec<ActorRef<Ask>> {
    let members = pg::get_members(&"echo".to_owned()).into_iter();
    let remote = members.filter(|cell| !cell.get_id().is_local());
    remote.map(ActorRef::from).collect()
}

/// Creates one end of a link.
fn end(
    name: &str,
    outbound: bool,
    channel: crate::net::noise::Channel<tokio::net::TcpStream>,
) -> Arc<Link> {
    let member = Member::new(NodeId::new(name, 1), "h:1");
    let (boot, tag) = (1, 2);
    let identity = NodeIdentity {
        member: member.clone(),
        boot,
        tag,
    };
    let config = NetConfig::new(Cookie::of(b"secret"));
    let hub = Arc::new(Hub::new(config, loopback(1), member, 2, Arc::new(|_| {})));
    let link = Arc::new(Link::new(1, identity, outbound, 3, false));
    let (read, write) = halves::split(channel);
    link.out.open(write);
    link.advance(Stage::Up);
    tokio::spawn(LinkReader::new(hub, Arc::clone(&link), read).run());
    link
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remotable_actors_reach_each_other_while_there_is_a_link() {
    let tunnel = loop {
        // A node of another test may have the tunnel.
        match Tunnel::start().await {
            Some(tunnel) => break tunnel,
            None => tokio::task::yield_now().await,
        }
    };
    // A refusal must not release the claim. Otherwise nodes of other tests get sessions, and their
    // ractor actors join our group.
    for node in ["second", "third"] {
        let other = Tunnel::start().await;
        assert!(other.is_none(), "the {node} node has sessions, too");
    }
    let (ours, theirs) = halves::sockets().await;
    let links = [end("b@h", true, ours), end("a@h", false, theirs)];
    for (node, link) in ["a", "b"].into_iter().zip(&links) {
        tunnel.attach(node.to_owned(), Arc::clone(link), 3);
    }
    assert!(!*tunnel.is_wanted.borrow(), "there is nobody to reach");
    let (echo, _) = Actor::spawn(None, Echo, ()).await.unwrap();
    until("both ends know the other's", || remote().len() == 2).await;
    for actor in remote() {
        for length in [0, 10, 3_000_000] {
            let said = vec![length as u8; length];
            let heard = call_t!(actor, Ask::Echo, 20_000, said.clone());
            assert!(heard.unwrap() == said);
        }
    }
    links[0].close();
    links[0].advance(Stage::Gone);
    links[1].close();
    until("they are forgotten", || remote().is_empty()).await;
    let here = call_t!(echo, Ask::Echo, 20_000, vec![1]);
    assert_eq!(here.unwrap(), [1], "the actor itself goes on");
    echo.stop_and_wait(None, Some(Duration::from_secs(10)))
        .await
        .unwrap();
    tunnel.leave().await;
}

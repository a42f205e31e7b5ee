//! Tunnels ractor_cluster through our links, so that an application's ractor actors reach those of
//! other nodes.
//!
//! ```text
//!   ractor actor ── session with the peer ── pipe ── stream ── the peer's session ── ractor actor
//! ```
//! A session begins when one of the two nodes has a remotable ractor actor. It needs no port, no
//! address, and no `NodeServer`, which would open a port and arbitrate between connections.
//!
//! ractor's registries are global to the process. If several nodes of one process had sessions, the
//! registered ractor actors would come back to them as remote ones. So only the first node of a
//! process has the tunnel. The others share its registries anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use ractor::registry::{PidLifecycleEvent, get_all_pids, pid_registry};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use ractor_cluster::node::{NodeConnectionMode, SessionCheckReply};
use ractor_cluster::{NetworkStream, NodeServerMessage, NodeSession};
use tokio::io::{DuplexStream, duplex, split};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::state::{Link, Stage};
use crate::log;
use crate::net::framing::stream::{PIPE, Stream};

/// The tunnel of one node, which runs a ractor_cluster session on each link.
#[derive(Debug)]
pub(crate) struct Tunnel {
    watcher: ActorRef<Nothing>,
    /// Whether this process has a remotable ractor actor.
    is_wanted: watch::Receiver<bool>,
}

impl Tunnel {
    /// Starts the tunnel of this process. None if another node has it.
    pub(crate) async fn start() -> Option<Self> {
        let claim = TunnelClaim::take()?;
        let (wanted, is_wanted) = watch::channel(false);
        let (watcher, _) = Actor::spawn(None, RemotableWatcher, (claim, wanted))
            .await
            .ok()?;
        Some(Self { watcher, is_wanted })
    }

    /// Joins the stream of a link, and runs a session on it until the link ends. `node` is unique
    /// in the cluster.
    pub(crate) fn attach(&self, node: String, link: Arc<Link>, lane: usize) {
        let mut is_wanted = self.is_wanted.clone();
        let mut stream = Stream::new(Arc::clone(&link.out), lane, &link.stream);
        tokio::spawn(async move {
            let wanted = async {
                if is_wanted.wait_for(|is| *is).await.is_err() {
                    // This node is stopping, and so is the link.
                    std::future::pending().await
                }
            };
            let session = async {
                stream.begin(wanted).await;
                let (ours, theirs) = duplex(PIPE);
                let (stub, mut ended) = begin(&node, link.outbound, theirs).await?;
                tokio::select! {
                    () = stream.carry(ours) => stub.stop(None),
                    _ = &mut ended => {}
                }
                Ok::<_, SpawnErr>(())
            };
            tokio::select! {
                () = link.reaches(Stage::Lost) => {}
                ended = session => {
                    let reason = ended.err().map(|error| error.to_string());
                    log::warn!(peer = %link.peer_id(), reason, "ractor's session has ended: ractor actors do not reach those of this peer before the next link");
                }
            }
        });
    }

    /// Links the watcher to that supervisor. If the watcher ended unnoticed, no further session
    /// would begin.
    pub(crate) fn watch(&self, supervisor: ActorCell) {
        self.watcher.link(supervisor);
    }

    /// Releases the tunnel for the next node that starts in this process.
    pub(crate) async fn leave(&self) {
        if let Some(supervisor) = self.watcher.try_get_supervisor() {
            self.watcher.unlink(supervisor);
        }
        // The watcher does nothing that could block or fail.
        let _ = self.watcher.stop_and_wait(None, None).await;
    }
}

/// The exclusive claim of the one node of this process that has the tunnel.
struct TunnelClaim;

static IS_CLAIMED: AtomicBool = AtomicBool::new(false);

impl TunnelClaim {
    fn take() -> Option<Self> {
        if IS_CLAIMED.swap(true, Relaxed) {
            // No `TunnelClaim` may be created here, not even by `then_some`: dropping it would
            // release the other node's claim.
            return None;
        }
        Some(Self)
    }
}

impl Drop for TunnelClaim {
    fn drop(&mut self) {
        IS_CLAIMED.store(false, Relaxed);
    }
}

/// The message type of a ractor actor that gets no messages.
#[derive(Debug)]
enum Nothing {}

impl ractor::Message for Nothing {}

/// Watches for the first remotable ractor actor of this process.
struct RemotableWatcher;

impl Actor for RemotableWatcher {
    type Msg = Nothing;
    type State = (TunnelClaim, watch::Sender<bool>);
    type Arguments = Self::State;

    async fn pre_start(
        &self,
        myself: ActorRef<Nothing>,
        state: Self::State,
    ) -> Result<Self::State, ActorProcessingErr> {
        pid_registry::monitor(myself.get_cell());
        let earlier = get_all_pids();
        state
            .1
            .send_replace(earlier.iter().any(|it| it.supports_remoting()));
        Ok(state)
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Nothing>,
        event: SupervisionEvent,
        (_, wanted): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::PidLifecycleEvent(PidLifecycleEvent::Spawn(actor)) = event
            && actor.supports_remoting()
        {
            wanted.send_replace(true);
            pid_registry::demonitor(myself.get_id());
        }
        Ok(())
    }
}

/// A stub for ractor_cluster's `NodeServer`. A session asks it only whether the connection is a
/// duplicate. It never is: each link is unique, and its handshake has authenticated the peer. The
/// stub ends with its session.
struct NodeServerStub;

impl Actor for NodeServerStub {
    type Msg = NodeServerMessage;
    type State = ();
    type Arguments = ();

    async fn pre_start(
        &self,
        _: ActorRef<NodeServerMessage>,
        (): (),
    ) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<NodeServerMessage>,
        message: NodeServerMessage,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let NodeServerMessage::CheckSession { reply, .. } = message {
            // The session may have ended.
            let _ = reply.send(SessionCheckReply::NoOtherConnection);
        }
        Ok(())
    }
}

/// Starts a session on a pipe. Returns its `NodeServer` stub, and a handle that completes when the
/// stub ends. Exactly one of the two sides has dialled.
async fn begin(
    node: &str,
    has_dialled: bool,
    pipe: DuplexStream,
) -> Result<(ActorRef<NodeServerMessage>, JoinHandle<()>), SpawnErr> {
    /// Remote ractor actors are identified by the number of their session.
    static SESSIONS: AtomicU64 = AtomicU64::new(1);

    let (stub, ended) = Actor::spawn(None, NodeServerStub, ()).await?;
    let name = filled(NodeSession::new, |message| {
        message.name = node.to_owned();
        message.connection_string = node.to_owned();
    });
    let session = NodeSession::new(
        SESSIONS.fetch_add(1, Relaxed),
        !has_dialled,
        // No cookie: our handshake has authenticated both ends.
        String::new(),
        stub.clone(),
        name,
        NodeConnectionMode::Isolated,
    );
    let (reader, writer) = split(pipe);
    let stream = NetworkStream::External {
        peer_label: None,
        local_label: None,
        reader: Box::new(reader),
        writer: Box::new(writer),
    };
    Actor::spawn_linked(None, session, stream, stub.get_cell()).await?;
    Ok((stub, ended))
}

type New<T> =
    fn(u64, bool, String, ActorRef<NodeServerMessage>, T, NodeConnectionMode) -> NodeSession;

/// Builds the message that carries a node's name. ractor_cluster does not export its type, so we
/// infer it from `new`.
fn filled<T: Default>(_: New<T>, fill: impl FnOnce(&mut T)) -> T {
    let mut message = T::default();
    fill(&mut message);
    message
}

#[cfg(test)]
mod tests {
    //! Both ends of a link in one process: its ractor actors reach themselves through the tunnel,
    //! as if they were on another node.

    use std::time::Duration;

    use ractor::{RpcReplyPort, call_t, pg};
    use ractor_cluster::RactorClusterMessage;

    use super::*;
    use crate::host::names::loopback;
    use crate::net::auth::cookie::Cookie;
    use crate::net::auth::halves;
    use crate::net::auth::handshake::NodeIdentity;
    use crate::net::link::hub::Hub;
    use crate::net::link::reader::LinkReader;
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
        channel: crate::net::auth::noise::Channel<tokio::net::TcpStream>,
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
        // A refusal must not release the claim. Otherwise nodes of other tests get sessions, and
        // their ractor actors join our group.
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
}

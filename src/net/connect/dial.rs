//! Dials outbound connections: the initiator's side, from an address to `LinkUp`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::reach::{broken, reach, reach_there};
use super::relay::find_relay;
use crate::host::names;
use crate::log;
use crate::log::unlinked::{Reason, Why};
use crate::net::auth::handshake::{self, ConnectionPurpose};
use crate::net::auth::noise::{self, Binding, Channel};
use crate::net::auth::refusal::{HandshakeError, HandshakeRefusal};
use crate::net::counters::count;
use crate::net::link::arbiter;
use crate::net::link::hub::{Hub, Registered};
use crate::net::link::state::Stage;
use crate::net::link::task::PendingLink;
use crate::protocol::types::{Member, NodeName};
use crate::util::sync::lock;
use crate::wire::IncompatibleRelease;

/// The limit on concurrent dials.
const DIALS_MAX: usize = 256;

/// The delay before each request for a relay, while the direct path is silent. A peer that has just
/// stalled refuses a request, or answers it too late. After the last one, only the direct path is
/// left.
const RELAY_DELAYS: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(500),
    Duration::from_millis(1_500),
];

/// The result of a dial. None while the dial is in progress.
type DialOutcome = Option<Result<Member, DialError>>;

/// The target of a dial: the expected name, and the address.
type Target = (Option<String>, String);

/// The dials in progress.
#[derive(Default)]
pub(crate) struct Dials(Mutex<HashMap<Target, watch::Receiver<DialOutcome>>>);

/// Why a dial failed. An existing link that works at both ends is not affected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DialError {
    /// Nothing answers there, or a different node does, or an incompatible one.
    #[error("{0}")]
    Unlinked(Reason),
    /// One side rejected the other's proof. Retrying does not help.
    #[error("{0}")]
    Cookie(Reason),
    /// The dialled node is this process.
    #[error("this is {0} itself; name another node")]
    Myself(NodeName),
    /// The peer knows a later incarnation of this node. Take an incarnation above that one, and
    /// dial again.
    #[error("a later incarnation of this node is known there ({known}): it has to take a new one")]
    Stale {
        /// The latest incarnation that the peer knows.
        known: u64,
    },
    /// We know a later incarnation of the peer, and have reported it to the peer. Retry when the
    /// peer has taken a new incarnation.
    #[error(
        "{name} answers with a stale incarnation ({known} is known): it takes a new one; try again"
    )]
    Outdated {
        /// The peer.
        name: NodeName,
        /// The latest incarnation that we know.
        known: u64,
    },
    /// One of the two nodes is not ready for a link. Try again.
    #[error("{addr} is busy: try again")]
    Busy {
        /// The address.
        addr: String,
    },
    /// This node is stopping.
    #[error("this node is stopping")]
    Stopped,
}

impl DialError {
    fn new(why: Why, addr: &str) -> Self {
        let (is_cookie, addr) = (why == Why::AnotherCookie, addr.to_owned());
        let reason = Reason { why, addr };
        match is_cookie {
            true => Self::Cookie(reason),
            false => Self::Unlinked(reason),
        }
    }

    /// The reason that an operator can act on. None if a retry may succeed by itself.
    pub(crate) fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Unlinked(reason) | Self::Cookie(reason) => Some(reason),
            Self::Myself(_)
            | Self::Stale { .. }
            | Self::Outdated { .. }
            | Self::Busy { .. }
            | Self::Stopped => None,
        }
    }
}

/// Dials, or joins a dial to the same target that is in progress.
pub(crate) async fn dial(
    hub: &Arc<Hub>,
    dials: &Arc<Dials>,
    expect: Option<&str>,
    addr: &str,
) -> Result<Member, DialError> {
    let expected =
        |member: &Member| expect.is_none_or(|expect| names::matches(expect, &member.id.name));
    let full_name = expect.is_some_and(|expect| expect.contains('@'));
    let at: Option<SocketAddr> = addr.parse().ok();
    let is_there =
        |member: &Member| *member.addr == *addr || at.is_some() && hub.seen.at(&member.addr) == at;
    if let Some(member) = hub.up(|member| expected(member) && (full_name || is_there(member))) {
        return Ok(member);
    }
    let me = hub.me();
    if full_name && expected(&me) {
        return Err(DialError::Myself(me.id.name));
    }
    let mut outcome = {
        let mut in_progress = lock(&dials.0);
        let target = (expect.map(str::to_owned), addr.to_owned());
        match in_progress.get(&target) {
            Some(outcome) => outcome.clone(),
            None if in_progress.len() >= DIALS_MAX => {
                return Err(DialError::Busy {
                    addr: addr.to_owned(),
                });
            }
            None => {
                let (done, outcome) = watch::channel(None);
                in_progress.insert(target.clone(), outcome.clone());
                // The dial runs in its own task: a caller that stops waiting must not cancel it for
                // the others.
                tokio::spawn(run(Arc::clone(hub), Arc::clone(dials), target, done));
                outcome
            }
        }
    };
    match outcome.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(result)) => result.clone(),
        // The dial's task ended without a result: the runtime is shutting down.
        Ok(None) | Err(_) => Err(DialError::Stopped),
    }
}

/// Finds out which node answers at `addr`, without creating a link.
pub(crate) async fn identify(hub: &Arc<Hub>, addr: &str) -> Result<Member, DialError> {
    let ask = async {
        // Dial only `addr` itself. A later incarnation can advertise that address while it is seen
        // elsewhere, which proves nothing.
        let socket = reach_there(hub, addr).await;
        let socket = socket.map_err(|why| DialError::new(why, addr))?;
        let (mut stream, binding) = encrypt(hub, addr, socket).await?;
        let (cookie, us) = (hub.config.cookie.on(binding), hub.begin().us);
        let met = handshake::meet(&mut stream, &cookie, &us, None, ConnectionPurpose::Link).await;
        send_refusal(&mut stream, HandshakeRefusal::AlreadyConnected).await;
        met.map(|(peer, _)| peer.member)
            .map_err(|ended| explain(hub, ended, addr))
    };
    match timeout(hub.config.dial_timeout, ask).await {
        Ok(answered) => answered,
        Err(_) => Err(timed_out(hub, addr)),
    }
}

async fn run(hub: Arc<Hub>, dials: Arc<Dials>, target: Target, done: watch::Sender<DialOutcome>) {
    let (expect, addr) = &target;
    let agree = connect_and_agree(&hub, expect.as_deref(), addr);
    let result = match timeout(hub.config.dial_timeout, agree).await {
        Ok(result) => result,
        Err(_) => Err(timed_out(&hub, addr)),
    };
    lock(&dials.0).remove(&target);
    // This fails if nobody waits for the result any more.
    let _ = done.send(Some(result));
}

async fn connect_and_agree(
    hub: &Arc<Hub>,
    expect: Option<&str>,
    addr: &str,
) -> Result<Member, DialError> {
    let (socket, purpose) = find_path(hub, expect, addr).await?;
    agree(hub, expect, addr, socket, purpose, None).await
}

/// Connects to a node directly, or through a relay if there is no direct path. Relaying needs the
/// node's full name.
pub(super) async fn find_path(
    hub: &Hub,
    expect: Option<&str>,
    addr: &str,
) -> Result<(TcpStream, ConnectionPurpose), DialError> {
    let failed = |why| DialError::new(why, addr);
    let mut direct = pin!(reach(hub, addr));
    let head_start = hub.config.silence.min(hub.config.dial_timeout / 2);
    let reached = timeout(head_start, &mut direct).await;
    let target = expect.filter(|name| name.contains('@')).map(NodeName::new);
    let relay = || async { find_relay(hub, target.as_ref()?, addr).await };
    let repeated_relay = async {
        for delay in RELAY_DELAYS {
            sleep(delay).await;
            if let Some(path) = relay().await {
                return Some(path);
            }
        }
        None
    };
    let reached = match reached {
        Ok(reached) => reached,
        Err(_) => tokio::select! {
            biased;
            reached = direct => reached,
            Some(path) = repeated_relay => return Ok(path),
        },
    };
    match reached {
        Ok(socket) => Ok((socket, ConnectionPurpose::Link)),
        // The path works, but the process is gone.
        Err(Why::NobodyListens) => Err(failed(Why::NobodyListens)),
        // The cause is known, so the caller gets it without further delay.
        Err(why) => relay().await.ok_or_else(|| failed(why)),
    }
}

/// Runs the initiator's handshake on a connection, and opens the link. `replaces` is the id of a
/// link that this one is to replace, and that the arbiter therefore ignores.
pub(crate) async fn agree(
    hub: &Arc<Hub>,
    expect: Option<&str>,
    addr: &str,
    socket: TcpStream,
    purpose: ConnectionPurpose,
    replaces: Option<u64>,
) -> Result<Member, DialError> {
    let (mut stream, binding) = encrypt(hub, addr, socket).await?;
    let mut attempt = hub.begin();
    attempt.is_relayed = purpose == ConnectionPurpose::RelayedLink;
    attempt.replaces = replaces;
    let cookie = hub.config.cookie.on(binding);
    let at = stream.io.peer_addr();
    let proposal =
        match handshake::propose(&mut stream, &cookie, &attempt.us, expect, purpose).await {
            Ok(proposal) => proposal,
            Err(HandshakeError::Refused(HandshakeRefusal::AlreadyConnected)) => {
                return other_link(hub, expect, addr).await;
            }
            Err(ended) => {
                hub.seen.forget(addr, at.ok());
                return Err(explain(hub, ended, addr));
            }
        };
    let peer = proposal.peer.member.clone();
    if let Ok(at) = at
        && !attempt.is_relayed
    {
        hub.seen.record(&peer.addr, at);
    }
    if let Err(refusal) = hub.admit(&proposal.peer) {
        send_refusal(&mut stream, refusal.clone()).await;
        let name = peer.id.name;
        return Err(match &refusal {
            HandshakeRefusal::Stale(known) => DialError::Outdated {
                name,
                known: *known,
            },
            _ => explain(hub, HandshakeError::Refusing(refusal), addr),
        });
    }
    let decide =
        |me: &NodeName, existing| arbiter::commit(me, &peer.id.name, existing, proposal.have);
    let pending = match hub.register(&attempt, &proposal.peer, true, decide) {
        Registered::Taken(link) => PendingLink::new(hub, link),
        Registered::Kept => {
            send_refusal(&mut stream, HandshakeRefusal::AlreadyConnected).await;
            count(&hub.tally.refused_duplicate);
            return other_link(hub, Some(peer.id.name.as_str()), addr).await;
        }
        Registered::Void => {
            send_refusal(&mut stream, HandshakeRefusal::Busy).await;
            return Err(DialError::Busy {
                addr: addr.to_owned(),
            });
        }
    };
    hub.await_earlier_links(&pending.link).await;
    let went = tokio::select! {
        went = handshake::go(&mut stream) => went,
        // A link that the peer initiated has replaced this one.
        () = pending.link.reaches(Stage::Closing) => Err(HandshakeError::Refused(HandshakeRefusal::AlreadyConnected)),
    };
    match went {
        Ok(()) => {}
        // The peer prefers the link that it initiated itself.
        Err(HandshakeError::Refused(HandshakeRefusal::AlreadyConnected)) => {
            drop(pending);
            return other_link(hub, Some(peer.id.name.as_str()), addr).await;
        }
        Err(ended) => return Err(explain(hub, ended, addr)),
    }
    match pending.open(stream) {
        true => Ok(peer),
        // A link that the peer initiated has replaced this one. If it does not come up, the dial
        // times out.
        false => other_link(hub, Some(peer.id.name.as_str()), addr).await,
    }
}

/// Waits until another link to the dialled node is up.
async fn other_link(hub: &Arc<Hub>, expect: Option<&str>, addr: &str) -> Result<Member, DialError> {
    let mut changes = hub.changes();
    loop {
        let is_it = |member: &Member| match expect {
            Some(expect) => names::matches(expect, &member.id.name),
            None => *member.addr == *addr,
        };
        if let Some(member) = hub.up(is_it) {
            return Ok(member);
        }
        if changes.changed().await.is_err() {
            return Err(DialError::Stopped);
        }
    }
}

/// Builds the error for a dial that has timed out.
pub(super) fn timed_out(hub: &Hub, addr: &str) -> DialError {
    let timeout_ms = hub.config.dial_timeout.as_millis();
    let timeout_ms = u64::try_from(timeout_ms).unwrap_or(u64::MAX);
    DialError::new(Why::NoAnswer(timeout_ms), addr)
}

async fn send_refusal(stream: &mut Channel<TcpStream>, refusal: HandshakeRefusal) {
    // The link is refused, even if this message does not arrive.
    let _ = handshake::refuse::<_, ()>(stream, refusal).await;
}

/// Runs the Noise handshake on a connection.
pub(crate) async fn encrypt(
    hub: &Hub,
    addr: &str,
    socket: TcpStream,
) -> Result<(Channel<TcpStream>, Binding), DialError> {
    let connected = noise::connect(socket).await;
    connected.map_err(|ended| explain(hub, ended, addr))
}

/// Counts a failed handshake, and converts it to the error for the caller of the dial.
pub(super) fn explain(hub: &Hub, ended: HandshakeError, addr: &str) -> DialError {
    hub.count_ended(&ended);
    log::debug!(node = %hub.name, peer = %addr, reason = %ended, "a dial made no link");
    let why = match ended {
        HandshakeError::Io(error) => broken(&error),
        HandshakeError::NotANode(_) => Why::NoNode,
        HandshakeError::Tls => Why::Tls,
        HandshakeError::OtherRelease(IncompatibleRelease { theirs, advice, .. }) => {
            Why::AnotherRelease { theirs, advice }
        }
        HandshakeError::Refused(HandshakeRefusal::Stale(known)) => {
            return DialError::Stale { known };
        }
        HandshakeError::Refused(refusal) | HandshakeError::Refusing(refusal) => match refusal {
            HandshakeRefusal::Cookie => Why::AnotherCookie,
            HandshakeRefusal::Myself => return DialError::Myself(hub.me().id.name),
            HandshakeRefusal::NameInUse => Why::SameName,
            HandshakeRefusal::WrongName(found) => Why::AnotherNode(found.to_string()),
            HandshakeRefusal::Stale(_)
            | HandshakeRefusal::AlreadyConnected
            | HandshakeRefusal::Busy => {
                return DialError::Busy {
                    addr: addr.to_owned(),
                };
            }
            HandshakeRefusal::Malformed => Why::NoNode,
            HandshakeRefusal::Clock => Why::Clock,
            HandshakeRefusal::NoAdminSocket | HandshakeRefusal::NotKnown => {
                Why::Broken(refusal.to_string())
            }
        },
    };
    DialError::new(why, addr)
}

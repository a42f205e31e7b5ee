//! The Erlang listener: to an unmodified `erl` or `iex` on this machine, the node looks like an
//! Erlang node. It speaks the Erlang distribution protocol for Erlang and Elixir.
//! Needs the feature `erlang`.
//!
//! ```no_run
//! use statekeeper::erlang::Erlang;
//! # use statekeeper::{BoxError, GenServer, Node};
//!
//! # async fn run<Player: GenServer>(node: Node) -> Result<(), BoxError> {
//! let _listener = Erlang::new(&node).expose::<Player>().open().await?;
//! node.stopped().await;
//! # Ok(())
//! # }
//! ```
//! ```text
//! iex> GenServer.call({:player, :"app_node1@host"}, {"player1", {:reward, 5}})
//! 5
//! ```
//! The guide has [the calls and the errors](crate::guide::erlang).
//!
//! # Differences from a BEAM node
//!
//! - The node is hidden, so `global` and `pg` ignore it. It never initiates a connection.
//! - It runs no Erlang code, and ignores plain messages. Monitors and links work.
//! - It speaks plain TCP over IPv4, on a random port that only epmd publishes. The first `erl`
//!   starts epmd. Erlang nodes that use `inet_tls` or `inet6_tcp`, or run without epmd, cannot
//!   connect.
//! - Requests have [limits](crate::guide::limits#erlang-listener) on their size and number.
//!
//! # Less common clients
//!
//! ```sh
//! erl_call -sname app_node1 -a 'gen_server call [player, {ann, points}]'
//! ```
//!
//! - `erl_call` and `ei_rpc` call a module's functions, and reach an actor through
//!   `gen_server:call/2`. A failed call returns `{badrpc, timeout}` or
//!   `{badrpc, {'EXIT', Reason}}`. `erl_call -e` gives `undef`, and `-m` and `-q` have no effect.
//! - `rpc` and `erpc` do not order their calls.
//! - After a failed call, `gen_server:multi_call` lists the node as bad. OTP 25 returns
//!   `{error, Reason}` as its reply instead. The registered process survives. A failed cast is
//!   logged, at most once a second.
//! - `-remsh` exits, funs and other modules give `undef`, and `sys` is refused. Exit signals are
//!   ignored, and `rpc:sbcast` lists the node as bad.
//! - `rpc:call(Node, erlang, whereis, [account])` returns a pid that lives until the node stops. A
//!   process from `spawn_link/4` ends with its function.

// | file | job |
// | --- | --- |
// | `address.rs` | binds to the host in the node's name, once DNS has it |
// | `epmd.rs` | registers our port with Erlang's name server |
// | `listener.rs` | the accept loop |
// | `handshake.rs`, `cookie.rs` | authentication |
// | `connection.rs` | the I/O loop of one connection |
// | `session.rs` | emulates the processes that the peer talks to, and orders its requests |
// | `names.rs` | routes a request to its actor type or module |
// | `rex.rs` | the RPC server, which `erl_call` and C nodes call |
// | `signal.rs` | the frames of the distribution protocol |
// | `term.rs`, `codec.rs` | Erlang terms, and their external format |
// | `values.rs`, `writer.rs` | convert terms to Rust values, and back |
// | `exception.rs` | the exit reason of a failed call |

mod address;
mod codec;
mod connection;
mod cookie;
mod epmd;
mod exception;
mod handshake;
mod listener;
mod names;
mod rex;
mod session;
mod signal;
mod term;
#[cfg(test)]
mod tests;
mod values;
mod writer;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};

use self::address::PendingHost;
use self::cookie::CookieFile;
use self::epmd::Registration;
use self::handshake::Identity;
use self::listener::{Closed, Listener};
use self::names::{BUILT_IN, Named, RegisteredNames};
use crate::call::CallId;
use crate::gen_server::GenServer;
use crate::gen_server::actor_type::ActorType;
use crate::gen_server::handle::Server;
use crate::log::info;
use crate::node::Node;
use crate::protocol::types::NodeName;
use crate::untyped::{self, Privilege};

pub use exception::Exception;
pub use term::{Opaque, Term};

/// The builder of an Erlang listener. It sets what Erlang can call, and who may connect.
#[must_use = "nothing listens until you call `open`"]
pub struct Erlang {
    node: Node,
    names: Vec<(String, Named)>,
    cookie: CookieFile,
    epmd_port: Option<u16>,
}

/// A running Erlang listener. It closes when you drop it or when its node stops, and Erlang then
/// sees `nodedown`. Like any handle, it keeps the node running.
#[doc(alias = "listener")]
#[must_use = "the Erlang listener closes when this is dropped"]
pub struct Door {
    addr: watch::Receiver<SocketAddr>,
    listener: Arc<Listener>,
    _closes: oneshot::Sender<()>,
}

/// The reason why an Erlang listener did not open. The node keeps running without it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(String);

impl Erlang {
    /// Starts to build a listener for that node. Erlang sees it under the node's
    /// [name](Node::name).
    pub fn new(node: &Node) -> Self {
        Self {
            node: node.clone(),
            names: Vec::new(),
            cookie: CookieFile::Usual,
            epmd_port: None,
        }
    }

    /// Lets Erlang call the actors of that type, on whichever node they run. The type's
    /// [name](GenServer::NAME) is registered as a process that accepts `{Key, Call}` and
    /// `{Key, Call, Id}`. Erlang can call its `#[public]` methods. A `GenServer` lists them in
    /// [`PUBLIC_CALLS`](GenServer::PUBLIC_CALLS).
    ///
    /// An id is any term without funs or improper lists. `nil`, `null` and `undefined` mean no id.
    /// Values convert as they do over HTTP. `Bytes` is a binary, but a `Vec<u8>` is a list. Pids,
    /// references and funs have no Rust form.
    ///
    /// The type of a reply is not known here. So a map whose only key is `"Ok"` or `"Err"` looks
    /// like a `Result`, and a 128-bit number arrives as a binary. Floats that are not finite arrive
    /// as `nan`, `infinity` and `neg_infinity`.
    pub fn expose<G: ActorType>(self) -> Self {
        self.expose_with(call::<G::Actor>)
    }

    /// Like [`expose`](Self::expose), but `answer` interprets each call and builds its reply. It
    /// receives the handle of the key's actor, and the call. It can delegate to [`call`].
    ///
    /// The handle carries the caller's idempotency id, if there is one. So make only one call with
    /// it: a second call would be refused, or get the reply of the first.
    ///
    /// ```no_run
    /// # use serde::{Deserialize, Serialize};
    /// # use statekeeper::erlang::{self, Erlang, Exception, Term};
    /// # use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Server};
    /// # struct Player;
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Call { Reward(i64, ReplyTo<i64>), Points(ReplyTo<i64>) }
    /// # impl GenServer for Player {
    /// #     const NAME: &'static str = "player";
    /// #     type State = i64;
    /// #     type Call = Call;
    /// #     const PUBLIC_CALLS: statekeeper::CallFilter<Call> = statekeeper::CallFilter::ALL;
    /// #     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> { Ok(0) }
    /// #     async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut i64)
    /// #         -> Result<Answer, BoxError> { Ok(Answer::NONE) }
    /// # }
    /// async fn answer(player: Server<Player>, call: Term) -> Result<Term, Exception> {
    ///     if call.is_atom("score") {
    ///         let points = player.call(Call::Points).await?;
    ///         return Ok(Term::tuple([Term::atom("score"), Term::of(&points)?]));
    ///     }
    ///     erlang::call(player, call).await
    /// }
    ///
    /// # async fn run(node: Node) -> Result<(), BoxError> {
    /// let _listener = Erlang::new(&node).expose_with(answer).open().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn expose_with<G, F>(
        mut self,
        answer: impl Fn(Server<G>, Term) -> F + Send + Sync + 'static,
    ) -> Self
    where
        G: GenServer,
        F: Future<Output = Result<Term, Exception>> + Send + 'static,
    {
        let named = Named::Type(Arc::new(
            move |node: &Node, key: &str, id: Option<CallId>, kind, call| {
                let mut actor = node.actor::<G>(key);
                actor.raw.kind = kind;
                let actor = match id {
                    Some(id) => actor.with_id(id),
                    None => actor,
                };
                answer(actor, call).boxed()
            },
        ));
        self.names.push((G::NAME.to_owned(), named));
        self
    }

    /// Exposes a module for `rpc:call`. `answer` receives the function's name and arguments. The
    /// module is also registered as a process of that name, which accepts `{Function, Argument, …}`
    /// from `gen_server:call`. The name `Elixir.MyApp.Lobby` is `MyApp.Lobby` in Elixir.
    ///
    /// ```no_run
    /// # use statekeeper::erlang::{Erlang, Exception, Term};
    /// # use statekeeper::{BoxError, Node};
    /// async fn stats(
    ///     node: Node,
    ///     function: String,
    ///     arguments: Vec<Term>,
    /// ) -> Result<Term, Exception> {
    ///     match (function.as_str(), &arguments[..]) {
    ///         ("servers", []) => Term::of(&node.actor_count()),
    ///         _ => Err(Exception::undefined()),
    ///     }
    /// }
    ///
    /// # async fn run(node: Node) -> Result<(), BoxError> {
    /// let _listener = Erlang::new(&node).module("stats", stats).open().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn module<F>(
        mut self,
        name: impl Into<String>,
        answer: impl Fn(Node, String, Vec<Term>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Term, Exception>> + Send + 'static,
    {
        let code = move |node, function, arguments| answer(node, function, arguments).boxed();
        self.names
            .push((name.into(), Named::Module(Arc::new(code))));
        self
    }

    /// Sets the file with the cookie that Erlang nodes must have. The default is Erlang's own,
    /// `~/.erlang.cookie`. The node reads the file for each new peer, and refuses it if other users
    /// have access. It also refuses the cluster's cookie, because an impostor node could test
    /// guesses against the proof of any shell that connects.
    ///
    /// On this node, the cookie opens only what you expose. But whoever has it can run any code on
    /// the Erlang nodes that share it.
    pub fn cookie_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.cookie = CookieFile::Named(path.into());
        self
    }

    /// Sets the port of epmd on this machine. The default is that of the variable `ERL_EPMD_PORT`,
    /// or 4369.
    pub fn epmd_port(mut self, port: u16) -> Self {
        self.epmd_port = Some(port);
        self
    }

    /// Starts to listen, and registers with epmd. If epmd is not running yet, or the name is taken
    /// there, registration is retried in the background. So is the lookup of the host in the node's
    /// name, while it does not resolve to this machine.
    ///
    /// # Errors
    /// The cookie file is unusable, or contains the cluster's cookie. The host in the node's name
    /// is an IPv4 address of another machine. Two exposed names are equal.
    pub async fn open(self) -> Result<Door, OpenError> {
        self.try_to_open().await.map_err(OpenError)
    }

    async fn try_to_open(self) -> Result<Door, String> {
        self.check_names()?;
        let epmd_port = self.epmd_port.map_or_else(epmd::usual_port, Ok)?;
        listener::read_cookie(&self.cookie, &self.node).await?;
        let name = self.node.name().clone();
        let (socket, pending) = address::bind(&name).await?;
        let addr = socket.local_addr().map_err(|error| error.to_string())?;
        info!(node = %name, "the Erlang listener is open on {addr}");
        let us = Identity {
            name: name.to_string(),
            creation: handshake::creation(),
        };
        let registration = Registration::begin(name.clone(), epmd_port, addr.port()).await;
        let ((_closes, dropped), stopped) = (oneshot::channel(), self.node.stopped());
        let closed = async {
            tokio::select! {
                _ = dropped => {}
                _ = stopped => {}
            }
        };
        let (closed, names) = (
            closed.boxed().shared(),
            RegisteredNames::new(self.node, us, self.names),
        );
        let listener = Arc::new(Listener::new(names, self.cookie));
        let (bound, addr) = watch::channel(addr);
        let task = ListenerTask {
            node: name,
            listener: Arc::clone(&listener),
            registration,
            bound,
            closed,
        };
        tokio::spawn(task.run(socket, pending));
        Ok(Door {
            addr,
            listener,
            _closes,
        })
    }

    fn check_names(&self) -> Result<(), String> {
        let mut seen = Vec::from(BUILT_IN);
        for (name, _) in &self.names {
            if seen.contains(&name.as_str()) || Term::atom(name).check().is_err() {
                return Err(format!(
                    "Erlang cannot have a type or module called '{name}': the name is taken, or too long; rename it"
                ));
            }
            seen.push(name);
        }
        Ok(())
    }
}

impl fmt::Debug for Erlang {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Erlang")
            .field("node", self.node.name())
            .field("names", &Vec::from_iter(self.names.iter().map(|it| &it.0)))
            .finish_non_exhaustive()
    }
}

impl Door {
    /// The listening address. It is on loopback until the node's host resolves to this machine.
    /// Erlang learns the port from epmd.
    pub fn addr(&self) -> SocketAddr {
        *self.addr.borrow()
    }

    /// Shuts down gracefully: stops reading from Erlang, finishes the calls and casts already read,
    /// and closes. Call this before the node leaves, and wrap it in a timeout. If you drop the
    /// future, the listener closes at once and logs how many requests it abandoned.
    ///
    /// Unread requests are lost. `app::main` allows 0.7 s for this, and the commands `node leave`
    /// and `cluster stop` wait for no cast.
    pub async fn close(self) {
        self.listener.drain().await;
    }
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Door")
            .field("addr", &self.addr())
            .finish_non_exhaustive()
    }
}

/// Calls an actor [by the usual rules](crate::guide::erlang#calls-and-replies), as
/// [`Erlang::expose`] does.
///
/// # Errors
/// The term is not a [public call](GenServer::PUBLIC_CALLS) of that actor type, or the call fails.
pub async fn call<G: GenServer>(server: Server<G>, call: Term) -> Result<Term, Exception> {
    untyped::assert_exposable::<G>();
    let answer = untyped::call(&server, values::value_of(call)?, Privilege::Client).await;
    answer.map(values::answer_of).map_err(Exception::of)
}

/// The background task of an open listener.
struct ListenerTask {
    node: NodeName,
    listener: Arc<Listener>,
    registration: Registration,
    bound: watch::Sender<SocketAddr>,
    closed: Closed,
}

impl ListenerTask {
    /// Accepts connections and stays registered until the listener closes. Moves to the address of
    /// a `pending` host once that can be bound.
    async fn run(mut self, mut socket: TcpListener, mut pending: Option<PendingHost>) {
        loop {
            let (host, port) = (pending.take(), self.bound.borrow().port());
            socket = tokio::select! {
                Some(moved) = async { Some(host?.bind_later(port).await) } => moved,
                () = Arc::clone(&self.listener).accept(socket, self.closed.clone()) => return,
                () = self.registration.keep() => return,
                () = self.closed.clone() => return,
            };
            if let Ok(addr) = socket.local_addr() {
                self.registration.set_port(addr.port());
                self.bound.send_replace(addr);
                info!(node = %self.node, "the Erlang listener has moved to {addr}");
            }
        }
    }
}

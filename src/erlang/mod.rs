//! A node's door for Erlang and Elixir: to an unchanged `erl` or `iex` of this machine, the node is an Erlang node. It needs the feature
//! `erlang`.
//!
//! ```no_run
//! use statekeeper::erlang::Erlang;
//! # use statekeeper::{BoxError, GenServer, Node};
//!
//! # async fn run<Player: GenServer>(node: Node) -> Result<(), BoxError> {
//! let _door = Erlang::new(&node).expose::<Player>().open().await?;
//! node.stopped().await;
//! # Ok(())
//! # }
//! ```
//! ```text
//! iex> GenServer.call({:player, :"app_node1@host"}, {"player1", {:reward, 5}})
//! 5
//! ```
//! The guide has [the calls, the errors and the limits](crate::guide::erlang).

//   epmd ◀── where we listen
//   listener ─ handshake, cookie       who gets in
//      └─ connection ─ session ─┬─ signal ─ codec     frames and their terms
//                               └─ names ─ values ─ writer   server types and modules; terms and the values of Rust

mod codec;
mod connection;
mod cookie;
mod epmd;
mod exception;
mod handshake;
mod listener;
mod names;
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
use tokio::sync::oneshot;

use self::cookie::CookieFile;
use self::epmd::Registration;
use self::handshake::Identity;
use self::listener::Listener;
use self::names::{BUILT_IN, Named, Names};
use crate::call::CallId;
use crate::foreign;
use crate::gen_server::GenServer;
use crate::gen_server::handle::Server;
use crate::log::info;
use crate::node::Node;

pub use exception::Exception;
pub use term::{Opaque, Term};

/// Says what Erlang can call, and who may.
#[must_use = "`open` opens the door"]
pub struct Erlang {
    node: Node,
    names: Vec<(String, Named)>,
    cookie: CookieFile,
    epmd_port: Option<u16>,
}

/// An open door. It closes when you drop this, or when its node stops: then Erlang sees `nodedown`. It keeps the node running, as any
/// handle does.
#[must_use = "the door closes when this is dropped"]
pub struct Door {
    addr: SocketAddr,
    listener: Arc<Listener>,
    _closes: oneshot::Sender<()>,
}

/// Why a door has not opened. The node goes on without it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(String);

impl Erlang {
    /// A door to that node. In Erlang, it has the [name](Node::name) of the node.
    pub fn new(node: &Node) -> Self {
        Self {
            node: node.clone(),
            names: Vec::new(),
            cookie: CookieFile::Usual,
            epmd_port: None,
        }
    }

    /// Lets Erlang call the servers of that type, whichever nodes host it: the [name](GenServer::NAME) of the type takes `{Key, Call}`, and
    /// `{Key, Call, Id}`. Erlang can make each of its calls, also those that you meant for timers and other servers.
    pub fn expose<G: GenServer>(self) -> Self {
        self.expose_with(call::<G>)
    }

    /// Like [`expose`](Self::expose), but `answer` says what a call means, and what its answer looks like. It gets the server of the key, and
    /// the call. It can leave calls to [`call`].
    ///
    /// That handle has the caller's id, if there is one. So make one call with it: a second one would only get the answer of the first.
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
    /// #     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> { Ok(0) }
    /// #     async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut i64) -> Result<Answer, BoxError> { Ok(Answer::NONE) }
    /// # }
    /// async fn answer(player: Server<Player>, call: Term) -> Result<Term, Exception> {
    ///     if call.is_atom("score") {
    ///         let points = player.call(Call::Points).await?;
    ///         return Ok(Term::tuple([Term::atom("score"), Term::of(&points)?]));
    ///     }
    ///     erlang::call(player.sure(), call).await
    /// }
    ///
    /// # async fn run(node: Node) -> Result<(), BoxError> {
    /// let _door = Erlang::new(&node).expose_with(answer).open().await?;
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
            move |node: &Node, key: &str, id: Option<CallId>, call| {
                let server = node.server::<G>(key);
                let server = match id {
                    Some(id) => server.with_id(id),
                    None => server,
                };
                answer(server, call).boxed()
            },
        ));
        self.names.push((G::NAME.to_owned(), named));
        self
    }

    /// Gives Erlang a module for `rpc:call`. `answer` gets the name of a function and its arguments. The module is also a process of that
    /// name, which takes `{Function, Argument, …}` from `gen_server:call`.
    ///
    /// ```no_run
    /// # use statekeeper::erlang::{Erlang, Exception, Term};
    /// # use statekeeper::{BoxError, Node};
    /// async fn stats(node: Node, function: String, arguments: Vec<Term>) -> Result<Term, Exception> {
    ///     match (function.as_str(), &arguments[..]) {
    ///         ("servers", []) => Term::of(&node.server_count()),
    ///         _ => Err(Exception::undefined()),
    ///     }
    /// }
    ///
    /// # async fn run(node: Node) -> Result<(), BoxError> {
    /// let _door = Erlang::new(&node).module("stats", stats).open().await?;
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

    /// Names the file with the cookie that Erlang nodes must have. The default is Erlang's own, `~/.erlang.cookie`.
    pub fn cookie_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.cookie = CookieFile::Named(path.into());
        self
    }

    /// Sets the port of epmd on this machine. The default is that of the variable `ERL_EPMD_PORT`, or 4369.
    pub fn epmd_port(mut self, port: u16) -> Self {
        self.epmd_port = Some(port);
        self
    }

    /// Listens, and tells epmd. If there is no epmd yet, or it has the name already, the door goes on trying.
    ///
    /// # Errors
    /// The cookie file cannot be used, or has the cookie of the cluster. The host in the node's name is not this machine. Two names are
    /// the same.
    pub async fn open(self) -> Result<Door, OpenError> {
        self.try_to_open().await.map_err(OpenError)
    }

    async fn try_to_open(self) -> Result<Door, String> {
        self.check_names()?;
        let epmd_port = self.epmd_port.map_or_else(epmd::usual_port, Ok)?;
        listener::read_cookie(&self.cookie, &self.node).await?;
        let name = self.node.name().clone();
        let (_, host) = name.as_str().split_once('@').expect("a node has a host");
        let socket = listener::bind(host).await?;
        let addr = socket.local_addr().map_err(|error| error.to_string())?;
        info!(node = %name, "the door for Erlang listens on {addr}");
        let us = Identity {
            name: name.to_string(),
            creation: handshake::creation(),
        };
        let registration = Registration::begin(name, epmd_port, addr.port()).await;
        let ((_closes, dropped), stopped) = (oneshot::channel(), self.node.stopped());
        let closed = async {
            tokio::select! {
                _ = dropped => {}
                _ = stopped => {}
            }
        };
        let (closed, names) = (
            closed.boxed().shared(),
            Names::new(self.node, us, self.names),
        );
        let listener = Arc::new(Listener::new(names, self.cookie));
        let accepting = Arc::clone(&listener).accept(socket, closed.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = accepting => {}
                () = registration.keep() => {}
                () = closed => {}
            }
        });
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
    /// Where it listens. Erlang learns the port from epmd.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Reads no more from Erlang, carries out the calls and casts that it has read, and closes. Do this before the node leaves. Give it a
    /// timeout: if you drop the future, the door closes at once, and the log tells how many it has given up.
    pub async fn close(self) {
        self.listener.drain().await;
    }
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Door")
            .field("addr", &self.addr)
            .finish_non_exhaustive()
    }
}

/// Calls a server [by the usual rules](crate::guide::erlang#calls-and-answers), as [`Erlang::expose`] does.
///
/// # Errors
/// The term is no call of that server, or the call has no answer.
pub async fn call<G: GenServer>(server: Server<G>, call: Term) -> Result<Term, Exception> {
    let answer = foreign::call(&server, values::value_of(call)?).await;
    answer.map(values::answer_of).map_err(Exception::of)
}

//! The description of an application: its actor types, routes, commands and tasks.

use std::fmt;
use std::sync::Arc;

use crate::erlang::Erlang;
use crate::{ActorRegistry, ActorType, BoxError, GenServer, Node, NodeBuilder, NodeName};
use futures_util::future::BoxFuture;

use crate::app::hosted::HostedActors;
use crate::app::http_server::handler::{self, HttpService, RequestHandler};
use crate::app::options::Options;
use crate::app::web::HttpAccess;
use crate::http::{Http, Service, TypedApi};
use crate::log::one_line;
use crate::node::admin::dispatcher::{Dispatcher, OwnCommandFn};
use crate::node::admin::error::AdminError;
use crate::node::admin::language::definition::{definitions, own_definition, own_words};
use crate::node::admin::operations::Operations;

/// A step that configures a builder.
pub(crate) type Configure<T> = Box<dyn FnOnce(T) -> T>;
/// Makes something of the application from its started node.
pub(crate) type FromNode<T> = Box<dyn FnOnce(Node) -> T>;

/// An application: what [`main`](crate::app::main) runs as a node.
#[must_use = "return it from the setup function of `app::main`"]
pub struct App {
    pub(crate) options: Options,
    /// Each type, and whether its actors share ractor actors.
    pub(crate) registered: Vec<(Box<dyn HostedActors>, bool)>,
    pub(crate) operations: Operations,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) node: Vec<Configure<NodeBuilder>>,
    pub(crate) http: Vec<Configure<Http>>,
    pub(crate) erlang: Vec<Configure<Erlang>>,
    pub(crate) routes: Option<FromNode<RequestHandler>>,
    /// The output of `--print-openapi` or `--print-typescript`.
    pub(crate) printed_api: Option<String>,
    pub(crate) tasks: Vec<FromNode<BoxFuture<'static, ()>>>,
    pub(crate) demo: Option<Demo>,
}

/// The examples that the binary's log and dashboard show for its players.
#[derive(Clone, Copy, Debug)]
pub struct Demo {
    /// A log line with a request to the HTTP API.
    pub http_request: fn(&HttpAccess) -> String,
    /// A call in Erlang's syntax.
    pub erlang_call: fn(&NodeName) -> String,
    /// The shell command that creates a player.
    pub create_command: fn(&str) -> String,
    /// Turns a line in Erlang's syntax into one of the shell's.
    pub translate: fn(&str) -> Option<String>,
}

impl App {
    /// An application without actor types, which runs with these options.
    pub fn new(options: Options) -> Self {
        Self {
            operations: Operations {
                is_durable: options.is_durable(),
                ..Operations::default()
            },
            dispatcher: Dispatcher::default(),
            options,
            registered: Vec::new(),
            node: Vec::new(),
            http: Vec::new(),
            erlang: Vec::new(),
            routes: None,
            printed_api: None,
            tasks: Vec::new(),
            demo: None,
        }
    }

    /// Registers an actor type, as [`NodeBuilder::register`] does. The admin shell can call and
    /// read its actors, and `replay` reproduces their crashes. A node with `--no-actors` hosts
    /// none.
    pub fn register<G: GenServer>(self, server: G) -> Self {
        self.host(server, false)
    }

    /// Like [`register`](Self::register), but for very many actors: see
    /// [`NodeBuilder::register_shared`]. `--share-actors` does this for all types.
    pub fn register_shared<G: GenServer>(self, server: G) -> Self {
        self.host(server, true)
    }

    /// Lets clients with the token read and call the actors of that type [as
    /// JSON](crate::guide::http), and with `--erlang` also [from
    /// Erlang](crate::guide::erlang). They may call its `#[public]` methods, or the
    /// [`PUBLIC_CALLS`](GenServer::PUBLIC_CALLS) of a `GenServer`.
    pub fn expose<G: ActorType>(mut self) -> Self {
        let is_durable = self.options.is_durable();
        self.erlang.push(Box::new(move |erlang| {
            erlang.expose_with::<G::Actor, _>(move |actor, call| {
                crate::erlang::call(if is_durable { actor.durable() } else { actor }, call)
            })
        }));
        self.exposing::<G::Actor>(if is_durable {
            Http::expose_durable::<G>
        } else {
            Http::expose::<G>
        })
    }

    /// Lets clients with the token read, list and follow the actors of that type over HTTP, and
    /// nothing else.
    pub fn expose_read_only<G: ActorType>(self) -> Self {
        self.exposing::<G::Actor>(Http::expose_read_only::<G>)
    }

    /// Serves your own routes, such as an `axum::Router`, at the address of `--http`. They need no
    /// token, so authenticate your users yourself. A second call replaces the first.
    ///
    /// Your service gets every request except these, which go to the [HTTP
    /// API](crate::guide::http):
    ///
    /// - `/healthz`, `/readyz` and `/metrics`
    /// - `/servers/TYPE`, `/counts/TYPE`, `/places/TYPE` and below, for each exposed type
    /// - `/statekeeper/` and below: the dashboard, and the whole API again
    pub fn routes<S: HttpService>(mut self, routes: impl FnOnce(Node) -> S + 'static) -> Self {
        self.routes = Some(Box::new(|node| handler::erased(routes(node))));
        self
    }

    /// Like [`routes`](Self::routes), for routes that nest a [typed
    /// API](crate::guide::typed_api). `routes` gets its service. The flags `--durable`,
    /// `--http-rate`, `--http-requests`, `--http-streams` and `--http-refuse-reused-keys` apply to
    /// it. `--print-openapi` prints its document, and `--print-typescript` its client.
    #[cfg_attr(not(feature = "openapi"), allow(unused_mut))]
    pub fn routes_with_api<S: HttpService>(
        mut self,
        api: TypedApi,
        routes: impl FnOnce(Node, Service) -> S + 'static,
    ) -> Self {
        let (is_durable, http) = (self.options.is_durable(), &self.options.http);
        let api = api.with_flags(is_durable, http.limits(), http.refuses_reused_keys);
        #[cfg(feature = "openapi")]
        if self.options.print_openapi {
            self.printed_api = Some(format!("{:#}", api.openapi()));
        } else if self.options.print_typescript {
            self.printed_api = Some(api.typescript());
        }
        self.routes(|node| routes(node.clone(), api.service(&node)))
    }

    /// Spawns a task on each node when that has started, which may be before it serves. The task
    /// ends with the process. If it returns or panics earlier, the node continues without it.
    /// [`main`](crate::app::main) logs a panic as an error.
    pub fn spawn<F>(mut self, task: impl FnOnce(Node) -> F + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.push(Box::new(|node| Box::pin(task(node))));
        self
    }

    /// Adds a command to the admin shell. `usage` is its name and its arguments: `NAME`,
    /// `[OPTIONAL]` or `SEVERAL...`. The shell checks their number, and `help` shows `about`.
    ///
    /// Your command replaces a built-in one of that name, such as `migrate`, and all that begin
    /// with it, such as `job list` for `job`.
    ///
    /// ```
    /// # use statekeeper::app::App;
    /// # fn add(app: App) -> App {
    /// app.command("greet NAME", "says hello", async |node, words| {
    ///     Ok(format!("hello {}, this is {}", words[0], node.name()))
    /// })
    /// # }
    /// ```
    ///
    /// # Panics
    /// If `usage` has an option such as `[--all]`, or the name is `help`, `quit` or `exit`.
    pub fn command<F>(
        mut self,
        usage: &'static str,
        about: &'static str,
        run: impl Fn(Node, Vec<String>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<String, BoxError>> + Send + 'static,
    {
        let definition = own_definition(usage, about);
        let name = definition.get_name();
        assert!(
            !matches!(name, "help" | "quit" | "exit"),
            "the shell has a command '{name}' already; choose another name"
        );
        assert!(
            !usage.contains("--"),
            "'{usage}' has an option; use a word, such as [MODE]"
        );
        let run: OwnCommandFn = Arc::new(move |node, matches, _| {
            let output = run(node, own_words(&matches));
            Box::pin(async {
                let output = output.await.map_err(AdminError::new)?;
                Ok(output.lines().map(one_line).collect())
            })
        });
        self.dispatcher.add(definition, run);
        self
    }

    /// Changes the node's builder, after the options have been applied. The admin shell is not
    /// affected by [`NodeBuilder::commands`]: use [`command`](Self::command).
    pub fn configure_node(
        mut self,
        change: impl FnOnce(NodeBuilder) -> NodeBuilder + 'static,
    ) -> Self {
        self.node.push(Box::new(change));
        self
    }

    /// Changes the builder of the HTTP API, for example to add [metrics](Http::metrics).
    pub fn configure_http(mut self, change: impl FnOnce(Http) -> Http + 'static) -> Self {
        self.http.push(Box::new(change));
        self
    }

    /// Changes the builder of the listener that `--erlang` starts, for example to add a
    /// [module](Erlang::module). To expose a type there [in your own way](Erlang::expose_with), do
    /// not also call [`expose`](Self::expose) for it; [`configure_http`](Self::configure_http)
    /// exposes it over HTTP alone.
    pub fn configure_erlang(mut self, change: impl FnOnce(Erlang) -> Erlang + 'static) -> Self {
        self.erlang.push(Box::new(change));
        self
    }

    /// Adds a shell command for each variant of `C`. The last argument of `run` is whether the
    /// shell is interactive.
    #[doc(hidden)]
    pub fn commands<C: clap::Subcommand + 'static, F>(mut self, run: fn(C, Node, bool) -> F) -> Self
    where
        F: Future<Output = Result<Vec<String>, AdminError>> + Send + 'static,
    {
        let run: OwnCommandFn = Arc::new(move |node, matches, is_interactive| {
            let command = C::from_arg_matches(&matches).expect("the line has its definition");
            Box::pin(run(command, node, is_interactive))
        });
        for definition in definitions::<C>() {
            self.dispatcher.add(definition, Arc::clone(&run));
        }
        self
    }

    /// Writes [crash files](crate::config::Config::crash_files) in a release build too, unless the
    /// node has `--no-crash-files`. Remove secrets from them in [`GenServer::redact`].
    pub fn crash_files(mut self) -> Self {
        self.options.node.crash_files = true;
        self
    }

    /// Makes this application the players demo. Erlang then gets only what is configured later.
    #[doc(hidden)]
    pub fn demo(mut self, demo: Demo) -> Self {
        self.demo = Some(demo);
        self.dispatcher.translate = Some(demo.translate);
        self.erlang.clear();
        self.configure_http(Http::demo)
    }

    fn host<G: GenServer>(mut self, hosted: G, is_shared: bool) -> Self {
        self.operations.add::<G>();
        self.registered.push((Box::new(hosted), is_shared));
        self
    }

    fn exposing<G: GenServer>(mut self, expose: fn(Http) -> Http) -> Self {
        self.operations.add::<G>();
        self.configure_http(expose)
    }
}

impl ActorRegistry for App {
    fn register<G: GenServer>(self, actor: G) -> Self {
        Self::register(self, actor)
    }

    fn register_shared<G: GenServer>(self, actor: G) -> Self {
        Self::register_shared(self, actor)
    }
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App")
            .field("types", &self.operations.types.keys())
            .finish_non_exhaustive()
    }
}

/// Applies the steps in their order.
pub(crate) fn configured<T>(builder: T, steps: Vec<Configure<T>>) -> T {
    steps
        .into_iter()
        .fold(builder, |builder, step| step(builder))
}

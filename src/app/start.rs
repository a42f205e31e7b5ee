//! Starts the node of an application, with its listeners, and with `--cluster` the other nodes.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use crate::Node;
use crate::erlang::{Door, Erlang};
use anyhow::{Context, Result};

use crate::app::builder::{App, configured};
use crate::app::cluster::{self, Children};
use crate::app::erlang;
use crate::app::http_server::handler;
use crate::app::log::Log;
use crate::app::options::parser::CommandLine;
use crate::app::web::{self, HttpListener};
use crate::node::admin::dispatcher::Dispatcher;

/// A started node, with everything that must be shut down with it.
pub(crate) struct RunningApp {
    pub(crate) node: Node,
    /// Answers the node's own shell.
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) children: Option<Children>,
    pub(crate) erlang: Option<Door>,
    pub(crate) http: Option<HttpListener>,
}

/// Dropping the future kills the other nodes of `--cluster`.
pub(crate) async fn start(
    app: App,
    line: &CommandLine,
    log: &Log,
    has_shell: bool,
) -> Result<RunningApp> {
    let options = &app.options;
    let name = options
        .name
        .clone()
        .or(options.cluster.map(|_| cluster::name(1)));
    let name = name.context("give the node a name, or --cluster N; --help explains them")?;
    options.erlang.check()?;
    let listener = HttpListener::listen(&options.http, options.cluster.is_some()).await?;

    let mut builder = options.builder(&name, line.release());
    for (actors, is_shared) in app.registered.into_iter().filter(|_| !options.no_actors) {
        builder = actors.host(builder, is_shared || options.share_actors);
    }
    let mut builder = configured(builder, app.node);
    builder.operations.types.extend(app.operations.types);
    builder.operations.is_durable = app.operations.is_durable;
    builder.dispatcher = app.dispatcher.clone();
    let node = builder.start().await?;
    // Count calls even without the HTTP API: another node's dashboard shows them, too.
    node.count_calls();

    // A service manager may give a node a pipe as its input. Scripts read the log of `--cluster`.
    let is_attended = has_shell && (io::stderr().is_terminal() || options.cluster.is_some());
    let listeners = async {
        let mut erlang = None;
        if options.erlang.is_on {
            let listener = configured(Erlang::new(&node), app.erlang);
            erlang = Some(erlang::open(&options.erlang, listener).await?);
        }
        let api = listener
            .as_ref()
            .map(|it| it.api(&node, is_attended))
            .transpose()?;
        anyhow::Ok((erlang, api))
    };
    let (erlang, api) = match listeners.await {
        Ok(listeners) => listeners,
        Err(error) => {
            // The listener's error is the one to report.
            let _ = node.leave().await;
            return Err(error);
        }
    };
    let mut children = None;
    if let Some(count) = options.cluster {
        let create = app.demo.map(|demo| demo.create_command);
        children = Some(Children::start(count, &node, line.arguments(), create, log).await?);
    }

    if let Some((listener, (mut api, access))) = listener.as_ref().zip(api) {
        if let Some(control) = cluster::child_control() {
            api = api.switches(control);
        }
        let api = configured(api, app.http);
        let (exposed, mut handler) = (api.exposed_types(), handler::erased(api.service()));
        let lines = access.lines(app.routes.is_some());
        if let Some(routes) = app.routes {
            handler = web::combine(handler, routes(node.clone()), exposed);
        }
        listener.serve(&node, handler);
        let example = app.demo.map(|demo| (demo.http_request)(&access));
        lines.iter().chain(&example).for_each(|line| log.line(line));
    } else if app.routes.is_some() && !options.http.is_off {
        log.line("this node serves no HTTP; --http ADDR:PORT serves the routes of the application");
    }
    if erlang.is_some() && !options.tied {
        let name = node.name();
        let call = match app.demo {
            Some(demo) => (demo.erlang_call)(name),
            None => format!("gen_server:call({{TYPE, '{name}'}}, {{KEY, CALL}})"),
        };
        log.line(&erlang::connect_instructions(&options.erlang, name, &call));
    }
    for task in app.tasks {
        tokio::spawn(task(node.clone()));
    }
    Ok(RunningApp {
        node,
        dispatcher: Arc::new(app.dispatcher),
        children,
        erlang,
        http: listener,
    })
}

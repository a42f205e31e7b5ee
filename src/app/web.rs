//! Starts the node's HTTP server from the options, and divides the requests between the HTTP API
//! and the application's own routes.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::Node;
use anyhow::{Context, Result, anyhow, bail, ensure};
use axum::http::Uri;
use futures_util::FutureExt;
use tokio::net::TcpListener;
use tokio::sync::{SetOnce, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::app::http_server::HttpServer;
use crate::app::http_server::handler::RequestHandler;
use crate::app::http_server::node::HttpServerNode;
use crate::app::options::http::HttpOptions;
use crate::http::{Body, Http, Token, starting};
use crate::util::advice::for_sh;

/// The HTTP port of `--cluster`, if it is free.
const CLUSTER_PORT: u16 = 21580;

/// The token's file in the data directory.
const TOKEN_FILE: &str = "http-token";

/// Where the whole HTTP API is, with the dashboard, if the application has routes of its own.
const MOUNT: &str = "/statekeeper";

/// For how long after the listener has opened requests wait for the node to start. Later ones are
/// refused until then, so that a load balancer tries another node.
const START_WAIT_MAX: Duration = Duration::from_secs(1);

/// A running HTTP server. It starts before its node, so that a wrong option fails before the node
/// joins a cluster. Dropping it shuts the server down.
pub(crate) struct HttpListener {
    options: HttpOptions,
    addr: SocketAddr,
    /// None if the token is that of the data directory.
    token: Option<Token>,
    extra_tokens: Vec<ExtraToken>,
    node: Arc<HttpServerNode>,
    /// Empty until the node has started.
    handler: Arc<SetOnce<RequestHandler>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// A token with fewer rights than the main one.
struct ExtraToken {
    flag: &'static str,
    token: Token,
    add: fn(Http, Token) -> Http,
}

/// How a client reaches the HTTP API, for the log.
#[derive(Debug)]
pub struct HttpAccess {
    /// The scheme, the host and the port.
    pub site: String,
    /// The token, as a word for the system's shell.
    pub token: String,
    /// The token, for a URL.
    token_in_url: String,
    /// The token's file, if the log must not show the token.
    token_file: Option<String>,
}

impl HttpListener {
    /// Starts the server. None if the options enable no HTTP.
    pub(crate) async fn listen(options: &HttpOptions, is_cluster: bool) -> Result<Option<Self>> {
        if options.is_off {
            return Ok(None);
        }
        if options.addr.is_none() && !is_cluster {
            ensure!(
                options.cert.is_none(),
                "--http-cert does not start the HTTP API by itself; add --http ADDR:PORT"
            );
            ensure!(
                options.read_token_file.is_none(),
                "--http-read-token-file does not start the HTTP API by itself; add --http ADDR:PORT"
            );
            return Ok(None);
        }
        let token = options.token_file.as_ref().map(Token::read).transpose()?;
        let mut extra_tokens = Vec::new();
        let mut read = |flag, file: &Option<PathBuf>, add| {
            let token = file.as_ref().map(Token::read).transpose()?;
            extra_tokens.extend(token.map(|token| ExtraToken { flag, token, add }));
            anyhow::Ok(())
        };
        let file = &options.metrics_token_file;
        read("--http-metrics-token-file", file, Http::metrics_token)?;
        let file = &options.read_token_file;
        read("--http-read-token-file", file, Http::read_token)?;
        let listener = match options.addr {
            Some(addr)
                if !addr.ip().to_canonical().is_loopback()
                    && options.cert.is_none()
                    && !options.has_proxy =>
            {
                bail!(
                    "on {addr} the token would cross the network in the clear; give --http-cert and --http-key, or put a proxy that speaks TLS in front and say --http-proxy"
                )
            }
            Some(addr) => TcpListener::bind(addr).await.map_err(|error| {
                anyhow!(
                    "cannot listen on {addr}: {error}; choose another address with --http ADDR:PORT"
                )
            })?,
            None => {
                let ports =
                    [CLUSTER_PORT, 0].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
                let bound = TcpListener::bind(&ports[..]).await;
                bound.map_err(|error| {
                    anyhow!("cannot listen for HTTP on loopback: {error}; say --no-http")
                })?
            }
        };
        let mut server = HttpServer::new(listener);
        if let Some(connections) = options.connections_max {
            server = server.connections_max(connections);
        }
        if let Some((cert, key)) = options.cert.as_ref().zip(options.key.as_ref()) {
            server = server
                .tls(cert, key)
                .context("--http-cert and --http-key")?;
        }
        let (addr, node) = (server.local_addr()?, Arc::clone(&server.node));
        let (handler, (stop, stopped)) = (Arc::default(), oneshot::channel());
        let served = server.serve_erased(once_started(Arc::clone(&handler)), stopped);
        Ok(Some(Self {
            options: options.clone(),
            addr,
            token,
            extra_tokens,
            node,
            handler,
            stop,
            task: tokio::spawn(served.map(drop)),
        }))
    }

    /// Passes the requests to `handler` from now on.
    pub(crate) fn serve(&self, node: &Node, handler: RequestHandler) {
        self.node.set(node);
        // Only the first handler counts.
        let _ = self.handler.set(handler);
    }

    /// Closes the listener, and waits for the responses in progress.
    pub(crate) async fn finish(self) {
        drop(self.stop);
        let _ = self.task.await;
    }

    /// The HTTP API as the options configure it, without actor types. `is_attended` says that a
    /// user reads the log at once.
    pub(crate) fn api(&self, node: &Node, is_attended: bool) -> Result<(Http, HttpAccess)> {
        let file = match &self.options.token_file {
            Some(file) => file.clone(),
            None => node.data().context("no data directory")?.join(TOKEN_FILE),
        };
        let token = self.token.clone();
        let token = token.map_or_else(|| Token::read_or_create(&file), Ok)?;
        let has_tls = self.options.cert.is_some();
        let scheme = if has_tls { "https" } else { "http" };
        let site = format!("{scheme}://{}", reachable(self.addr, node));
        // The log of a service is kept, and has many readers. A cluster-wide token is never shown,
        // since the operator already has it.
        let (secret, file) = (token.as_str(), for_sh(&file.to_string_lossy()));
        let (in_line, token_in_url, token_file) = match is_attended && self.token.is_none() {
            true => (secret.to_owned(), escaped(secret), None),
            false => (format!("$(cat {file})"), "TOKEN".to_owned(), Some(file)),
        };
        let mut api = Http::new(node, token.clone()).rate_max(self.options.rate_max);
        if let Some(requests) = self.options.requests_max {
            api = api.requests_max(requests);
        }
        if let Some(streams) = self.options.streams_max {
            api = api.streams_max(streams);
        }
        let mut taken = vec![&token];
        for ExtraToken { flag, token, add } in &self.extra_tokens {
            ensure!(
                !taken.iter().any(|other| other.overlaps(token)),
                "{flag} has the node's main token, or that of another option; make another one: openssl rand -hex 16"
            );
            taken.push(token);
            api = add(api, token.clone());
        }
        if has_tls || self.options.has_proxy {
            api = api.any_host();
        }
        if self.options.refuses_reused_keys {
            api = api.refuse_reused_keys();
        }
        let access = HttpAccess {
            site,
            token: in_line,
            token_in_url,
            token_file,
        };
        Ok((api, access))
    }
}

impl HttpAccess {
    /// The log lines with the addresses of the application's routes and of the dashboard.
    pub(crate) fn lines(&self, has_routes: bool) -> Vec<String> {
        let (site, token) = (&self.site, &self.token_in_url);
        let mount = if has_routes { MOUNT } else { "" };
        let own = has_routes.then(|| format!("the application: {site}/"));
        // Scripts read this line.
        let dashboard = format!("the dashboard: {site}{mount}/?token={token}");
        let file = self.token_file.iter().map(|it| format!("TOKEN is in {it}"));
        own.into_iter().chain([dashboard]).chain(file).collect()
    }
}

/// Passes each request to the handler once there is one, or refuses it.
fn once_started(handler: Arc<SetOnce<RequestHandler>>) -> RequestHandler {
    let deadline = Instant::now() + START_WAIT_MAX;
    Arc::new(move |request| {
        if let Some(handler) = handler.get() {
            return handler(request);
        }
        let handler = Arc::clone(&handler);
        Box::pin(async move {
            match timeout_at(deadline, handler.wait()).await {
                Ok(handler) => handler(request).await,
                Err(_) => starting(request).await.map(Body::new),
            }
        })
    })
}

/// Sends each request to the HTTP API or to the application's `own` routes. `types` are the exposed
/// actor types.
pub(crate) fn combine(
    api: RequestHandler,
    own: RequestHandler,
    types: Vec<&'static str>,
) -> RequestHandler {
    Arc::new(move |mut request| {
        if let Some(uri) = below_mount(request.uri()) {
            *request.uri_mut() = uri;
            return api(request);
        }
        match is_of_api(request.uri().path(), &types) {
            true => api(request),
            false => own(request),
        }
    })
}

/// The URI without [`MOUNT`]. None if it is elsewhere.
fn below_mount(uri: &Uri) -> Option<Uri> {
    let tail = uri.path_and_query()?.as_str().strip_prefix(MOUNT)?;
    let tail = match tail.chars().next() {
        Some('/') => tail.to_owned(),
        None | Some('?') => format!("/{tail}"),
        Some(_) => return None,
    };
    tail.parse().ok()
}

/// Whether the HTTP API keeps this path although the application has routes. So probes and clients
/// need no other paths than with the binary, and no route is shadowed unless it names a type.
fn is_of_api(path: &str, types: &[&str]) -> bool {
    let mut segments = path.split('/').skip(1);
    match (segments.next(), segments.next()) {
        (Some("healthz" | "readyz" | "metrics"), None) => true,
        (Some("servers" | "counts" | "places"), Some(name)) => types.contains(&name),
        _ => false,
    }
}

/// A token as the value of a query parameter.
fn escaped(token: &str) -> String {
    let token = token.replace('+', "%2B");
    token.replace('/', "%2F").replace('=', "%3D")
}

/// Host and port for a URL.
fn reachable(addr: SocketAddr, node: &Node) -> String {
    match node.name().as_str().split_once('@') {
        Some((_, host)) if addr.ip().is_unspecified() => format!("{host}:{}", addr.port()),
        Some(_) | None => addr.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{Request, Response};

    use super::*;

    #[tokio::test]
    async fn requests_are_refused_while_the_start_takes_long() {
        let started = Arc::<SetOnce<RequestHandler>>::default();
        let handler = once_started(Arc::clone(&started));
        let empty = || Body::new(String::new());
        assert_eq!(handler(Request::new(empty())).await.status(), 503);
        let ready: RequestHandler =
            Arc::new(move |_| Box::pin(async move { Response::new(empty()) }));
        assert!(started.set(ready).is_ok());
        assert_eq!(handler(Request::new(empty())).await.status(), 200);
    }
}

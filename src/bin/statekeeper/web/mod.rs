//! Starts the listener of the HTTP API, with or without TLS, and prints how to connect. `http`
//! handles the requests. `options.rs` has the flags, and `connections.rs` the accept loop with its
//! limits.

mod connections;
pub(crate) mod options;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use statekeeper::Node;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use self::options::Options;
use crate::http::{Http, Switches, Token};
use crate::language::syntax::for_sh;
use crate::players::{self, Player};

/// The HTTP port of `--cluster`, if it is free.
const CLUSTER_PORT: u16 = 21580;

/// The token's file in the data directory.
const TOKEN_FILE: &str = "http-token";

/// A listener that is bound but does not serve yet. Binding early makes a wrong option fail before
/// the node joins a cluster.
pub(crate) struct HttpListener {
    options: Options,
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    /// None if the token is that of the data directory.
    token: Option<Token>,
}

impl HttpListener {
    /// Binds the listener. None if the options enable no HTTP API.
    pub(crate) async fn listen(options: &Options, is_cluster: bool) -> Result<Option<Self>> {
        if options.is_off {
            return Ok(None);
        }
        if options.addr.is_none() && !is_cluster {
            ensure!(
                options.cert.is_none(),
                "--http-cert does not start the HTTP API by itself; add --http ADDR:PORT"
            );
            return Ok(None);
        }
        let tls = options.cert.as_deref().zip(options.key.as_deref());
        let tls = tls.map(|(cert, key)| acceptor(cert, key)).transpose()?;
        let token = options.token_file.as_ref().map(Token::read).transpose()?;
        let listener = match options.addr {
            Some(addr)
                if !addr.ip().to_canonical().is_loopback()
                    && tls.is_none()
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
        Ok(Some(Self {
            options: options.clone(),
            listener,
            tls,
            token,
        }))
    }

    /// Serves requests until the process exits. Returns the lines that explain how to connect.
    pub(crate) fn open(
        self,
        node: &Node,
        switches: Option<Arc<dyn Switches>>,
    ) -> Result<[String; 2]> {
        let token = match self.token {
            Some(token) => token,
            None => {
                Token::read_or_create(node.data().context("no data directory")?.join(TOKEN_FILE))?
            }
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let site = format!(
            "{scheme}://{}",
            reachable(self.listener.local_addr()?, node)
        );
        // A cluster-wide token must not be logged, and the operator already has it.
        let (in_url, in_line) = match &self.options.token_file {
            Some(file) => (
                "TOKEN".to_owned(),
                format!("$(cat {})", for_sh(&file.to_string_lossy())),
            ),
            None => (token.as_str().to_owned(), token.as_str().to_owned()),
        };
        let mut http = Http::new(node, token).rate_max(self.options.rate_max);
        http = match players::is_durable() {
            true => http.expose_sure::<Player>(),
            false => http.expose::<Player>(),
        };
        if self.tls.is_some() || self.options.has_proxy {
            http = http.any_host();
        }
        if let Some(switches) = switches {
            http = http.switches(switches);
        }
        tokio::spawn(connections::serve(self.listener, self.tls, http.service()));
        Ok([
            format!("the page: {site}/?token={in_url}"),
            format!(
                "a reward: curl {site}/servers/player/player1 -H \"Authorization: Bearer {in_line}\" -H 'Content-Type: application/json' -d '{{\"Reward\": [5]}}'"
            ),
        ])
    }
}

/// Host and port for a URL.
fn reachable(addr: SocketAddr, node: &Node) -> String {
    match node.name().as_str().split_once('@') {
        Some((_, host)) if addr.ip().is_unspecified() => format!("{host}:{}", addr.port()),
        Some(_) | None => addr.to_string(),
    }
}

fn acceptor(cert: &Path, key: &Path) -> Result<TlsAcceptor> {
    let chain =
        CertificateDer::pem_file_iter(cert).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let chain = chain.map_err(|error| {
        anyhow!(
            "--http-cert {}: {}; name a PEM file with certificates",
            cert.display(),
            describe_pem_error(&error)
        )
    })?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| {
        anyhow!(
            "--http-key {}: {}; name a PEM file with a private key that has no password",
            key.display(),
            describe_pem_error(&error)
        )
    })?;
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, secret)
        .map_err(|error| {
            anyhow!(
                "--http-cert {}: {error}; name a certificate and its own key",
                cert.display()
            )
        })?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Describes a PEM error. The default text of these variants would print lines of the file as
/// numbers.
fn describe_pem_error(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } | pem::Error::IllegalSectionStart { .. } => {
            "it is truncated or damaged".to_owned()
        }
        other => other.to_string(),
    }
}

//! An application that makes its own TLS connections with rustls, beside a node that serves HTTPS.
//!
//! With the feature `ractor_cluster`, both of rustls's providers are linked. So any code that
//! leaves the choice to rustls panics, unless the application has installed a provider.

use std::env;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use statekeeper::app::HttpServer;
use statekeeper::{BoxError, Node};
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{has, wait_until};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

use crate::system::processes::operation::logging::{LoggingNode, is_node, to_file};

/// The variable that names the directory of `cert.pem` and `key.pem`.
const FILES: &str = "OWN_TLS_FILES";
/// The variable that names the provider which the application installs, if any.
const INSTALLS: &str = "OWN_TLS_INSTALLS";

const PROVIDERS: &[&str] = &[
    "ring",
    #[cfg(feature = "ractor_cluster")]
    "aws-lc",
];

fn provider(name: &str) -> CryptoProvider {
    match name {
        #[expect(deprecated, reason = "applications use it")]
        "ring" => crypto::ring::default_provider(),
        #[cfg(feature = "ractor_cluster")]
        "aws-lc" => crypto::aws_lc_rs::default_provider(),
        _ => panic!("no provider is called {name}"),
    }
}

/// Serves HTTPS for one request, which it makes with the provider of that name, or with the
/// `installed` one. Returns the status line, and whether the process has a provider afterwards.
pub(crate) async fn request(node: &Node, provider_name: &str) -> Result<String, BoxError> {
    let files = PathBuf::from(env::var(FILES)?);
    let cert = files.join("cert.pem");
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let addr = listener.local_addr()?;
    let server = HttpServer::new(listener).node(node);
    let server = server.tls(&cert, files.join("key.pem"))?;
    let config = client_config(provider_name, &cert)?;
    let client = spawn_blocking(move || status_line(config, addr));
    let routes = Router::new().route("/", get(""));
    let status = server.serve(routes, client).await??;
    let is_installed = CryptoProvider::get_default().is_some();
    Ok(format!("{status}, installed: {is_installed}"))
}

fn client_config(provider_name: &str, cert: &Path) -> Result<ClientConfig, BoxError> {
    let builder = match provider_name {
        #[expect(deprecated, reason = "applications use it")]
        "installed" => ClientConfig::builder(),
        name => ClientConfig::builder_with_provider(Arc::new(provider(name)))
            .with_safe_default_protocol_versions()?,
    };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(cert)?)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

fn status_line(config: ClientConfig, addr: SocketAddr) -> Result<String, BoxError> {
    let connection = ClientConnection::new(Arc::new(config), addr.ip().into())?;
    let mut stream = StreamOwned::new(connection, TcpStream::connect(addr)?);
    write!(stream, "GET / HTTP/1.1\r\nHost: {addr}\r\n\r\n")?;
    let mut line = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut line)?;
    Ok(String::from_utf8(line.to_vec())?)
}

/// Starts two nodes with a certificate, and waits until their cluster serves.
fn start(sandbox: &Sandbox, installs: Option<&str>) -> [LoggingNode; 2] {
    let files = sandbox.path("");
    let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE \
        -out cert.pem -keyout key.pem";
    let mut openssl = sandbox.command("openssl");
    openssl.args(line.split(' ')).current_dir(&files);
    let ended = run(openssl, "");
    assert_eq!(ended.code, Some(0), "{ended:?}");

    let mut envs = vec![("RUST_LOG", "info".as_ref()), (FILES, files.as_os_str())];
    envs.extend(installs.map(|name| (INSTALLS, name.as_ref())));
    let start = |name| LoggingNode::start(sandbox, name, &envs, to_file(sandbox, name));
    let mut nodes = ["a", "b"].map(start);
    for node in &mut nodes {
        wait_until("the cluster serves", || node.ask("key").starts_with("Ok"));
    }
    nodes
}

#[test]
#[ignore = "slow"]
fn a_program_that_installs_either_provider_has_its_own_tls_beside_https() {
    if let Ok(name) = env::var(INSTALLS) {
        // The manual advises this call.
        provider(&name).install_default().expect("the first one");
    }
    if is_node() || !has("openssl") {
        return;
    }
    for name in PROVIDERS {
        let sandbox = Sandbox::new();
        for node in &mut start(&sandbox, Some(name)) {
            let answer = node.ask("tls installed");
            assert_eq!(answer, "HTTP/1.1 200, installed: true", "{name}");
        }
    }
}

/// If a node installed a provider, an application that installs its own later would fail.
#[test]
#[ignore = "slow"]
fn a_node_with_https_neither_needs_nor_installs_a_provider_for_the_whole_process() {
    if is_node() || !has("openssl") {
        return;
    }
    let sandbox = Sandbox::new();
    for node in &mut start(&sandbox, None) {
        for name in PROVIDERS {
            let answer = node.ask(&format!("tls {name}"));
            assert_eq!(answer, "HTTP/1.1 200, installed: false", "{name}");
        }
    }
}

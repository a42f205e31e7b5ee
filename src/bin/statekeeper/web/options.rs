//! The options of the door for HTTP.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::FalseyValueParser;

use crate::http::RATE_MAX;
use crate::values::number;

/// A balancer that asks each second notices within this time that a node is not ready. With it, a usual leave still ends before
/// `docker stop` kills.
const DRAIN_MS: u64 = 3_000;

/// Where the door listens, and whom it lets in.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "HTTP")]
pub(crate) struct Options {
    /// Open a door for HTTP there: players as JSON, /healthz, /readyz, /metrics, and a page that shows the cluster. --cluster opens
    /// one by itself, on loopback. Beyond loopback it needs --http-cert or --http-proxy
    #[arg(id = "http", long, value_name = "ADDR:PORT", env = "STATEKEEPER_HTTP", hide_env_values = true,
          value_parser = |text: &str| text.parse::<SocketAddr>().map_err(|_| "give an IP address and a port, such as 127.0.0.1:21580"))]
    pub(crate) addr: Option<SocketAddr>,

    /// No door for HTTP, also with --cluster or STATEKEEPER_HTTP
    #[arg(long = "no-http", env = "STATEKEEPER_NO_HTTP", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) is_off: bool,

    /// The file with the token that each request must have; give all nodes behind one balancer the same [default: http-token in the
    /// data directory, made at the first start]
    #[arg(
        long = "http-token-file",
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_TOKEN_FILE",
        hide_env_values = true
    )]
    pub(crate) token_file: Option<PathBuf>,

    /// Speak TLS, with the chain of certificates in this PEM file
    #[arg(
        long = "http-cert",
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_CERT",
        hide_env_values = true,
        requires = "key"
    )]
    pub(crate) cert: Option<PathBuf>,

    /// The PEM file with the private key of that certificate
    #[arg(
        long = "http-key",
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_KEY",
        hide_env_values = true,
        requires = "cert"
    )]
    pub(crate) key: Option<PathBuf>,

    /// A proxy speaks TLS for this node, and nobody else can listen in between: take plain HTTP beyond loopback, and for any host name
    #[arg(long = "http-proxy", env = "STATEKEEPER_HTTP_PROXY", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) has_proxy: bool,

    /// When the node is told to stop, /readyz fails at once, and the node answers for so long more, until balancers have noticed
    /// [default: 3000; 0 with --cluster]
    #[arg(long = "http-drain", value_name = "MS", env = "STATEKEEPER_HTTP_DRAIN", hide_env_values = true,
          value_parser = |text: &str| number::<u64>(text, 0..=600_000))]
    drain_ms: Option<u64>,

    /// How many requests a second the door takes; further ones get the status 429
    #[arg(long = "http-rate", value_name = "N", env = "STATEKEEPER_HTTP_RATE", hide_env_values = true, default_value_t = RATE_MAX,
          value_parser = |text: &str| number::<u32>(text, 1..=100_000_000))]
    pub(crate) rate_max: u32,
}

impl Options {
    /// How long the node goes on answering when it is told to stop.
    pub(crate) fn drain(&self, is_cluster: bool) -> Duration {
        let usual = if is_cluster { 0 } else { DRAIN_MS };
        let has_door = !self.is_off && (is_cluster || self.addr.is_some());
        Duration::from_millis(if has_door {
            self.drain_ms.unwrap_or(usual)
        } else {
            0
        })
    }
}

//! The command-line options of the HTTP API.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::FalseyValueParser;

use super::usage::HTTP_LIMITS;
use super::values::{milliseconds, number};
use crate::http::{ApiLimits, RATE_MAX};

/// The default drain period of a graceful shutdown. A load balancer that polls every second notices
/// within this time that a node is not ready. With it, a normal leave still ends before
/// `docker stop` kills the process.
const DRAIN_MS: u64 = 3_000;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "HTTP")]
#[group(skip)]
pub(crate) struct HttpOptions {
    /// Serve HTTP at this address: actors as JSON, /healthz, /readyz, /metrics, and a dashboard of
    /// the cluster. --cluster serves it by default, on loopback. Beyond loopback it
    /// needs --http-cert or --http-proxy
    #[arg(id = "http", long, value_name = "ADDR:PORT", env = "STATEKEEPER_HTTP", hide_env_values = true,
          value_parser = |text: &str| text.parse::<SocketAddr>().map_err(|_| "give an IP address and a port, such as 127.0.0.1:21580"))]
    pub(crate) addr: Option<SocketAddr>,

    /// No HTTP API, even with --cluster or STATEKEEPER_HTTP
    #[arg(id = "no-http", long, env = "STATEKEEPER_NO_HTTP", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) is_off: bool,

    /// The file with the bearer token that each request must carry; give the same one to all nodes
    /// behind a load balancer [default: http-token in the data directory, created at the first
    /// start]
    // A node prints the token that it has created only in a shell on a terminal, or in that of
    // `--cluster`. A service logs the name of the file. A token from this flag is never printed.
    #[arg(
        id = "http-token-file",
        long,
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_TOKEN_FILE",
        hide_env_values = true
    )]
    pub(crate) token_file: Option<PathBuf>,

    /// The file with a second token, which can only read /metrics
    #[arg(
        id = "http-metrics-token-file",
        long,
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_METRICS_TOKEN_FILE",
        hide_env_values = true
    )]
    pub(crate) metrics_token_file: Option<PathBuf>,

    /// The file with a read-only token, for the dashboard. It sees keys only of exposed types
    #[arg(
        id = "statekeeper-http-read-token-file",
        long = "http-read-token-file",
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_READ_TOKEN_FILE",
        hide_env_values = true
    )]
    pub(crate) read_token_file: Option<PathBuf>,

    /// Serve TLS, with the certificate chain in this PEM file
    #[arg(
        id = "http-cert",
        long,
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_CERT",
        hide_env_values = true,
        requires = "http-key"
    )]
    pub(crate) cert: Option<PathBuf>,

    /// The PEM file with the private key of that certificate
    #[arg(
        id = "http-key",
        long,
        value_name = "FILE",
        env = "STATEKEEPER_HTTP_KEY",
        hide_env_values = true,
        requires = "http-cert"
    )]
    pub(crate) key: Option<PathBuf>,

    /// A proxy terminates TLS for this node, and the network between them is trusted: accept plain
    /// HTTP beyond loopback, and for any host name
    #[arg(id = "http-proxy", long, env = "STATEKEEPER_HTTP_PROXY", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) has_proxy: bool,

    /// At a shutdown, /readyz fails at once, and the node keeps serving for this long, until load
    /// balancers have noticed [default: 3s; 0 with --cluster]
    #[arg(id = "http-drain", long, value_name = "DURATION", env = "STATEKEEPER_HTTP_DRAIN", hide_env_values = true,
          value_parser = |text: &str| milliseconds(text, 0..=600_000))]
    drain_ms: Option<u64>,

    /// The rate limit of the JSON API, in requests per second; further requests get the status 429
    #[arg(help_heading = HTTP_LIMITS, id = "http-rate", long, value_name = "N", env = "STATEKEEPER_HTTP_RATE", hide_env_values = true, default_value_t = RATE_MAX,
          value_parser = |text: &str| number::<u32>(text, 1..=RATE_MAX.into()))]
    pub(crate) rate_max: u32,

    /// Respond with the status 422 if an Idempotency-Key comes again with a call that differs in
    /// any way, even in the order of a list or by a further argument
    #[arg(id = "http-refuse-reused-keys", long, env = "STATEKEEPER_HTTP_REFUSE_REUSED_KEYS", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub(crate) refuses_reused_keys: bool,

    /// The limit on open connections, WebSockets included; at most half of the limit on open files
    /// applies [default: one for each 80 KiB of the memory budget that the records leave, and at
    /// least 2048]
    #[arg(help_heading = HTTP_LIMITS, id = "http-connections", long, value_name = "N", env = "STATEKEEPER_HTTP_CONNECTIONS", hide_env_values = true,
          value_parser = |text: &str| number::<usize>(text, 8..=1_000_000))]
    pub(crate) connections_max: Option<usize>,

    /// The limit on concurrent requests, of which one user may take half [default: one for each
    /// 256 KiB of the memory budget, and at least 1024]
    #[arg(help_heading = HTTP_LIMITS, id = "statekeeper-http-requests", long = "http-requests", value_name = "N", env = "STATEKEEPER_HTTP_REQUESTS", hide_env_values = true,
          value_parser = |text: &str| number::<usize>(text, 1..=1_000_000))]
    pub(crate) requests_max: Option<usize>,

    /// The limit on open streams, of which one user may take half [default: one for each 80 KiB of
    /// the memory budget, and at least 22000]
    #[arg(help_heading = HTTP_LIMITS, id = "statekeeper-http-streams", long = "http-streams", value_name = "N", env = "STATEKEEPER_HTTP_STREAMS", hide_env_values = true,
          value_parser = |text: &str| number::<usize>(text, 1..=1_000_000))]
    pub(crate) streams_max: Option<usize>,
}

impl HttpOptions {
    pub(crate) fn limits(&self) -> ApiLimits {
        ApiLimits {
            rate_max: Some(self.rate_max),
            requests_max: self.requests_max,
            streams_max: self.streams_max,
        }
    }

    /// How long the node keeps serving after it is asked to shut down.
    pub(crate) fn drain(&self, is_cluster: bool) -> Duration {
        let usual = if is_cluster { 0 } else { DRAIN_MS };
        let has_http = !self.is_off && (is_cluster || self.addr.is_some());
        Duration::from_millis(if has_http {
            self.drain_ms.unwrap_or(usual)
        } else {
            0
        })
    }
}

//! Registers the Erlang listener's port with epmd, Erlang's name server. A name stays registered as
//! long as its connection is open.
//!
//! We do not start epmd: the first `erl` on a machine does. So we poll for epmd while we are not
//! registered.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::handshake::{send, sized};
use crate::log::{debug, info, warn};
use crate::protocol::types::NodeName;

/// Where epmd listens, unless `ERL_EPMD_PORT` says otherwise.
const PORT: u16 = 4369;
/// The polling interval for epmd. An `erl` that has started epmd takes longer than this to connect
/// to us.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The backoff after something answered on the port but did not register the name. epmd logs a line
/// for each attempt.
const REFUSED_BACKOFF: Duration = Duration::from_secs(1);
/// The timeout for epmd to accept and to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the port of epmd from the environment, or the default.
pub(super) fn usual_port() -> Result<u16, String> {
    let Some(text) = std::env::var_os("ERL_EPMD_PORT").filter(|text| !text.is_empty()) else {
        return Ok(PORT);
    };
    let port = text.to_str().and_then(|text| text.parse().ok());
    port.ok_or_else(|| {
        format!("ERL_EPMD_PORT is {text:?}; set it to the port of epmd, or unset it")
    })
}

/// The registration of one listener with epmd.
pub(super) struct Registration {
    node: NodeName,
    epmd_port: u16,
    listener_port: u16,
    state: RegistrationState,
}

enum RegistrationState {
    NoEpmd,
    Refused,
    Registered(TcpStream),
}

impl Registration {
    /// Makes the first attempt to register.
    pub(super) async fn begin(node: NodeName, epmd_port: u16, listener_port: u16) -> Self {
        let mut this = Self {
            node,
            epmd_port,
            listener_port,
            state: RegistrationState::NoEpmd,
        };
        this.try_once().await;
        this
    }

    /// Withdraws the registration if the listener's port has changed. [`keep`](Self::keep) then
    /// registers the new one.
    pub(super) fn set_port(&mut self, listener_port: u16) {
        if listener_port != self.listener_port {
            (self.listener_port, self.state) = (listener_port, RegistrationState::NoEpmd);
        }
    }

    /// Keeps the name registered, and reconnects when epmd restarts. Never returns. This is cancel
    /// safe.
    pub(super) async fn keep(&mut self) {
        loop {
            if let RegistrationState::Registered(stream) = &mut self.state {
                // epmd sends nothing more, so this waits for the connection to close.
                let _ = stream.read_u8().await;
                debug!(node = %self.node, "epmd has ended");
                self.state = RegistrationState::NoEpmd;
            }
            let was_refused = matches!(self.state, RegistrationState::Refused);
            sleep(if was_refused {
                REFUSED_BACKOFF
            } else {
                POLL_INTERVAL
            })
            .await;
            self.try_once().await;
        }
    }

    async fn try_once(&mut self) {
        let addr = (Ipv4Addr::LOCALHOST, self.epmd_port);
        let Ok(Ok(mut stream)) = timeout(RESPONSE_TIMEOUT, TcpStream::connect(addr)).await else {
            self.state = RegistrationState::NoEpmd;
            return;
        };
        let (node, port) = (&self.node, self.epmd_port);
        let reason = match timeout(RESPONSE_TIMEOUT, self.register(&mut stream)).await {
            Ok(Ok(true)) => {
                info!(%node, "epmd knows this node: Erlang nodes of this machine can connect");
                self.state = RegistrationState::Registered(stream);
                return;
            }
            Ok(Ok(false)) => {
                "another node of this machine has this name at epmd; stop that one, or rename this one"
            }
            Ok(Err(_)) | Err(_) => {
                "what listens on the port of epmd does not answer as epmd does; free the port, or set ERL_EPMD_PORT"
            }
        };
        if !matches!(self.state, RegistrationState::Refused) {
            warn!(%node, port, "Erlang nodes cannot find this node, which keeps retrying: {reason}");
        }
        self.state = RegistrationState::Refused;
    }

    /// Returns whether epmd has registered the name.
    async fn register(&self, stream: &mut TcpStream) -> io::Result<bool> {
        // A hidden node on TCP that speaks exactly version 6.
        const KIND: [u8; 6] = [b'H', 0, 0, 6, 0, 6];
        let (port, name) = (
            self.listener_port.to_be_bytes(),
            sized(self.node.short().as_bytes()),
        );
        send(stream, &[b"x", &port, &KIND, &name, &sized(&[])]).await?;
        // The response ends with a creation of two or four bytes. We ignore it and use our own.
        let (width, is_registered) = match stream.read_u16().await?.to_be_bytes() {
            [b'v', result] => (4, result == 0),
            [b'y', result] => (2, result == 0),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        stream.read_exact(&mut [0; 4][..width]).await?;
        Ok(is_registered)
    }
}

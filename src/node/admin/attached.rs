//! The client side of the admin socket: finds a running node and sends it requests.

use std::path::Path;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::exchange::exchange;
use super::question::{Answer, Question};
use super::requests::{AdminRequest, AdminResponse};
use super::socket::protocol::{ProxyRequest, encode, with_socket_path};
use crate::error::AttachError;
use crate::host::names::PeerSpec;
use crate::host::registry::{Registry, RegistryEntry};
use crate::protocol::types::NodeName;

/// The maximum size of a response, in bytes: enough for a list of millions of actors. The shell
/// gets an error for a longer one.
const ANSWER_MAX: u64 = 1 << 30;
/// The timeout for a node to acknowledge a request. A node that takes longer is stopped or hung,
/// and the shell must not wait for ever.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);
/// The retry interval for connecting to a node that has no admin socket yet.
const CONNECT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A shell's handle to a running node: a local node of this user, or a remote node that a local one
/// is linked to.
#[doc(alias = "admin client", alias = "remote shell")]
#[derive(Clone, Debug)]
pub struct Attached {
    pub(super) name: NodeName,
    pub(super) registry: Registry,
    /// The local node that proxies our requests. None if the target node is local.
    pub(super) via: Option<NodeName>,
}

impl Attached {
    /// Finds the running node called `name`, which is its full name or the text before the `@`.
    /// `data` must equal that node's [`Config::data`](crate::config::Config::data).
    ///
    /// # Errors
    /// [`AttachError::NotRunning`], [`AttachError::Ambiguous`] and [`AttachError::Registry`].
    pub fn to(name: &str, data: Option<&Path>) -> Result<Self, AttachError> {
        let registry = Registry::open(data).map_err(|e| AttachError::Registry(e.to_string()))?;
        Self::in_registry(name, registry)
    }

    /// Finds a node as [`to`](Self::to) does. If no local node has that name, looks for a remote
    /// node that a local one is linked to, and proxies requests through the local one. So the two
    /// machines need no connection other than the cluster's own.
    ///
    /// # Errors
    /// [`AttachError::NotRunning`] if no node runs here at all, [`AttachError::Ambiguous`], and
    /// [`AttachError::Registry`].
    pub async fn find(name: &str, data: Option<&Path>) -> Result<Self, AttachError> {
        let not_running = match Self::to(name, data) {
            Err(not_running @ AttachError::NotRunning { .. }) => not_running,
            found => return found,
        };
        let here = Self::all(data)?;
        if here.is_empty() {
            return Err(not_running);
        }
        let mut asked: FuturesUnordered<_> = here.iter().map(|via| via.find_linked(name)).collect();
        let mut why = "none of these is linked to one elsewhere".to_owned();
        while let Some((via, found)) = asked.next().await {
            match found.as_deref() {
                Ok([]) => {}
                Ok([found]) => {
                    return Ok(Self {
                        name: NodeName::new(found.as_str()),
                        registry: via.registry.clone(),
                        via: Some(via.name.clone()),
                    });
                }
                Ok(several) => {
                    let several = several.iter().map(String::as_str);
                    return Err(AttachError::Ambiguous {
                        name: name.to_owned(),
                        running: several.map(NodeName::new).collect(),
                    });
                }
                Err(reason) => reason.clone_into(&mut why),
            }
        }
        Err(AttachError::Registry(format!("{not_running}; {why}")))
    }

    /// Returns the full names of this node's linked peers that match `name`, or the reason why it
    /// has no such link.
    async fn find_linked(&self, name: &str) -> (&Self, Answer) {
        let proxy_request = ProxyRequest::Find(name.to_owned()).encode();
        let found = match timeout(ACK_TIMEOUT, self.send(proxy_request)).await {
            Ok(Ok(bytes)) => self.read_answer(&bytes),
            Ok(Err(failure)) => Err(failure.to_string()),
            Err(_) => Err(AttachError::Silent(self.name.clone()).to_string()),
        };
        (self, found)
    }

    /// All running nodes of this user on this machine, sorted by name. `data` is the same as for
    /// [`to`](Self::to).
    ///
    /// # Errors
    /// [`AttachError::Registry`].
    pub fn all(data: Option<&Path>) -> Result<Vec<Self>, AttachError> {
        let registry = Registry::open(data).map_err(|e| AttachError::Registry(e.to_string()))?;
        let running = registry.entries().into_iter().filter(RegistryEntry::runs);
        let mut names: Vec<NodeName> = running.map(|entry| entry.name).collect();
        names.sort();
        let attached = |name| Self {
            name,
            registry: registry.clone(),
            via: None,
        };
        Ok(names.into_iter().map(attached).collect())
    }

    pub(super) fn in_registry(name: &str, registry: Registry) -> Result<Self, AttachError> {
        let running = registry.entries().into_iter().filter(RegistryEntry::runs);
        let running: Vec<NodeName> = running.map(|entry| entry.name).collect();
        let whole =
            PeerSpec::parse(name).map_or_else(|_| NodeName::new(name), |spec| spec.node_name());
        match &whole.meant(name, &running)[..] {
            [] => Err(AttachError::NotRunning {
                name: name.to_owned(),
                running,
            }),
            [found] => Ok(Self {
                name: (*found).clone(),
                registry,
                via: None,
            }),
            several => Err(AttachError::Ambiguous {
                name: name.to_owned(),
                running: several.iter().copied().cloned().collect(),
            }),
        }
    }

    /// The node's whole name.
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Sends a request to the node and returns the response. If the future is dropped early, the
    /// request may or may not be executed.
    ///
    /// # Errors
    /// [`AttachError::Gone`], [`AttachError::Silent`] and [`AttachError::Broken`]. These errors
    /// name the local node that got the request. If that node cannot reach the target node, the
    /// [`Answer`] reports it.
    pub async fn ask(&self, question: &Question) -> Result<Answer, AttachError> {
        Ok(self.read_answer(&self.send(encode(question)).await?))
    }

    /// Like [`ask`](Self::ask), for any request.
    pub(crate) async fn request(
        &self,
        request: &AdminRequest,
    ) -> Result<AdminResponse, AttachError> {
        let response = exchange(request, |bytes| self.send(bytes)).await?;
        Ok(response.unwrap_or_else(|| Err(self.unreadable_response().into())))
    }

    fn read_answer(&self, bytes: &[u8]) -> Answer {
        let unreadable = |_| Err(format!("error: {}", self.unreadable_response()));
        postcard::from_bytes(bytes).unwrap_or_else(unreadable)
    }

    fn unreadable_response(&self) -> String {
        format!(
            "{} may have carried this out, but its answer broke off: the node was lost, or the answer is longer than 1 GiB; \
             'cluster status' tells whether the node is there",
            self.name
        )
    }

    /// The local node that receives our requests.
    fn host(&self) -> &NodeName {
        self.via.as_ref().unwrap_or(&self.name)
    }

    fn broken(&self, reason: impl ToString) -> AttachError {
        AttachError::Broken {
            name: self.host().clone(),
            reason: reason.to_string(),
        }
    }

    /// Sends the bytes of a request, and returns those of the response.
    async fn send(&self, request: Vec<u8>) -> Result<Vec<u8>, AttachError> {
        let request = match self.via {
            None => request,
            Some(_) => ProxyRequest::PassOn(self.name.clone(), request).encode(),
        };
        let asked = async {
            let mut stream = self.connect().await?;
            let reported = async {
                stream.write_all(&request).await?;
                stream.shutdown().await?;
                stream.read_u8().await
            };
            reported.await.map_err(|e| self.broken(e))?;
            Ok(stream)
        };
        let stream = match timeout(ACK_TIMEOUT, asked).await {
            Ok(heard) => heard?,
            Err(_) => return Err(AttachError::Silent(self.host().clone())),
        };
        let mut answer = Vec::new();
        let read = stream.take(ANSWER_MAX).read_to_end(&mut answer).await;
        read.map_err(|e| self.broken(e))?;
        if answer.is_empty() {
            return Err(self.broken("it hung up"));
        }
        Ok(answer)
    }

    /// Connects to the node. Retries while the node runs without an admin socket, which happens
    /// during startup and shutdown.
    async fn connect(&self) -> Result<UnixStream, AttachError> {
        loop {
            let connected = with_socket_path(self.registry.dir(), self.host(), |path| {
                let stream = std::os::unix::net::UnixStream::connect(path)?;
                stream.set_nonblocking(true)?;
                UnixStream::from_std(stream)
            });
            if let Ok(stream) = connected {
                return Ok(stream);
            }
            let mut entries = self.registry.entries().into_iter();
            if !entries.any(|entry| entry.runs() && entry.name == *self.host()) {
                return Err(AttachError::Gone(self.host().clone()));
            }
            sleep(CONNECT_RETRY_INTERVAL).await;
        }
    }
}

//! The node's side of the admin socket: accepts shells, and executes or proxies their requests.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::protocol::{
    ACK, NOT_UNDERSTOOD, PROXY_PREFIX, ProxyRequest, encode, file_name, with_socket_path,
};
use crate::host::registry::Registry;
use crate::log::warn;
use crate::net::{Answerer, Net, QUESTION_MAX};
use crate::node::admin::question::Answer;
use crate::protocol::types::NodeName;

/// The concurrency limit for requests from local shells. Requests proxied by other nodes have a
/// separate limit of the same size. Further shells wait for a free slot.
const QUESTIONS_MAX: u32 = 16;
/// The timeout for a shell to send its request, and to read the response. Then the node closes the
/// connection.
const SHELL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long graceful shutdown waits for the last responses to be read.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The backoff after a failed `accept`, for example when file descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Executes a request, and returns its response.
pub(crate) type RequestFn = Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// An open admin socket.
#[derive(Debug)]
pub(crate) struct AdminSocket {
    pub(crate) socket: PathBuf,
    /// The uid of the only user who may send requests.
    user: u32,
    /// One permit for each local request in progress.
    local_permits: Arc<Semaphore>,
    /// One permit for each request proxied by another node. The separate pool keeps two nodes that
    /// proxy to each other from deadlocking on each other's permits.
    remote_permits: Arc<Semaphore>,
}

impl AdminSocket {
    /// Opens the admin socket of the node called `name`. This process has claimed the name, so an
    /// existing socket file is stale.
    ///
    /// # Errors
    /// The socket cannot be created.
    pub(crate) fn open(registry: &Registry, name: &NodeName) -> io::Result<(Self, UnixListener)> {
        let socket = registry.dir().join(file_name(name));
        match fs::remove_file(&socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = with_socket_path(registry.dir(), name, UnixListener::bind)?;
        fs::set_permissions(&socket, Permissions::from_mode(0o600))?;
        let admin_socket = Self {
            user: fs::metadata(&socket)?.uid(),
            socket,
            local_permits: Arc::new(Semaphore::new(QUESTIONS_MAX as usize)),
            remote_permits: Arc::new(Semaphore::new(QUESTIONS_MAX as usize)),
        };
        Ok((admin_socket, listener))
    }

    /// Serves local and proxied requests until the future is dropped.
    pub(crate) async fn serve(&self, listener: UnixListener, execute: RequestFn, net: Net) {
        let execute_remote = Arc::clone(&execute);
        let answerer = Arc::new(Answerer {
            answer: Box::new(move |request| execute_remote(request)),
            permits: Arc::clone(&self.remote_permits),
        });
        net.answer_with(&answerer);
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let Ok(permit) = Arc::clone(&self.local_permits).acquire_owned().await else {
                return; // fails only if the semaphore is closed, which never happens
            };
            let (user, execute, net) = (self.user, Arc::clone(&execute), net.clone());
            tokio::spawn(async move {
                // A shell that has disconnected needs no response.
                let _ = answer(stream, user, &execute, &net).await;
                drop(permit);
            });
        }
    }

    /// Removes the socket file. Requests in progress are still answered.
    pub(crate) fn close(&self) {
        if let Err(error) = fs::remove_file(&self.socket)
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, "{} is left behind", self.socket.display());
        }
    }

    /// Waits until every request is answered and its response is read. Times out after
    /// [`DRAIN_TIMEOUT`].
    pub(crate) async fn drained(&self) {
        let all = async {
            let _here = self.local_permits.acquire_many(QUESTIONS_MAX).await;
            let _elsewhere = self.remote_permits.acquire_many(QUESTIONS_MAX).await;
        };
        let _ = timeout(DRAIN_TIMEOUT, all).await;
    }
}

/// Reads one request and answers it.
async fn answer(
    mut stream: UnixStream,
    user: u32,
    execute: &RequestFn,
    net: &Net,
) -> io::Result<()> {
    if stream.peer_cred()?.uid() != user {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let mut question = Vec::new();
    let mut asked = (&mut stream).take(QUESTION_MAX as u64);
    timeout(SHELL_TIMEOUT, asked.read_to_end(&mut question)).await??;
    // This fails if the shell has already timed out. Then the request is not executed.
    stream.write_all(&[ACK]).await?;
    let response = match question.strip_prefix(&[PROXY_PREFIX]) {
        Some(request) => match proxy(request, net, &mut stream).await {
            Some(answer) => encode(&answer),
            None => Vec::new(),
        },
        None => execute(question).await,
    };
    timeout(SHELL_TIMEOUT, stream.write_all(&response)).await??;
    stream.shutdown().await
}

/// Finds or asks another node. None if its response has gone to `stream` already.
async fn proxy(request: &[u8], net: &Net, stream: &mut UnixStream) -> Option<Answer> {
    match postcard::from_bytes(request) {
        Ok(ProxyRequest::Find(name)) => {
            let found = net.find(&name);
            Some(found.map(|found| found.iter().map(NodeName::to_string).collect()))
        }
        Ok(ProxyRequest::PassOn(name, request)) => {
            let failure = net.ask(&name, &request, stream).await.err()?;
            Some(Err(format!("error: {failure}")))
        }
        Err(_) => Some(Err(NOT_UNDERSTOOD.to_owned())),
    }
}

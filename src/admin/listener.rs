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
    ACK, Answer, PROXY_PREFIX, ProxyRequest, Question, encode, file_name, with_socket_path,
};
use crate::host::registry::Registry;
use crate::log::warn;
use crate::net::{Answerer, Net, QUESTION_MAX};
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

/// The application's handler, which executes requests.
pub(crate) type CommandHandler = Arc<dyn Fn(Question) -> BoxFuture<'static, Answer> + Send + Sync>;

/// An open admin socket.
#[derive(Debug)]
pub(crate) struct AdminSocket {
    pub(super) socket: PathBuf,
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
    pub(crate) async fn serve(&self, listener: UnixListener, commands: CommandHandler, net: Net) {
        let remote_commands = Arc::clone(&commands);
        let answerer = Arc::new(Answerer {
            answer: Box::new(move |question| {
                let commands = Arc::clone(&remote_commands);
                Box::pin(async move { encode(&execute(&question, &commands).await) })
            }),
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
            let (user, commands, net) = (self.user, Arc::clone(&commands), net.clone());
            tokio::spawn(async move {
                // A shell that has disconnected needs no response.
                let _ = answer(stream, user, &commands, &net).await;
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
    commands: &CommandHandler,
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
    let answer = match question.split_first() {
        Some((&PROXY_PREFIX, proxy_request)) => match postcard::from_bytes(proxy_request) {
            Ok(ProxyRequest::Find(name)) => net
                .find(&name)
                .map(|found| found.iter().map(NodeName::to_string).collect()),
            Ok(ProxyRequest::PassOn(name, question)) => {
                match net.ask(&name, &question, &mut stream).await {
                    Ok(()) => return stream.shutdown().await,
                    Err(failure) => Err(format!("error: {failure}")),
                }
            }
            Err(_) => not_understood(),
        },
        _ => execute(&question, commands).await,
    };
    timeout(SHELL_TIMEOUT, stream.write_all(&encode(&answer))).await??;
    stream.shutdown().await
}

async fn execute(question: &[u8], commands: &CommandHandler) -> Answer {
    match postcard::from_bytes(question) {
        Ok(question) => commands(question).await,
        Err(_) => not_understood(),
    }
}

fn not_understood() -> Answer {
    let why = "error: the node does not understand this shell: run the same release on both sides";
    Err(why.to_owned())
}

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

use super::protocol::{Answer, ERRAND, Errand, HEARD, Question, file_name, through, written};
use crate::log::warn;
use crate::net::registry::Registry;
use crate::net::{Answerer, Net, QUESTION_MAX};
use crate::protocol::types::NodeName;

/// The concurrency limit for requests from local shells. Requests proxied by other nodes have a
/// separate limit of the same size. Further shells wait for a free slot.
const QUESTIONS_MAX: u32 = 16;
/// The timeout for a shell to send its request, and to read the response. Then the node closes the
/// connection.
const SHELL_MAX: Duration = Duration::from_secs(10);
/// How long graceful shutdown waits for the last responses to be read.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// The backoff after a failed `accept`, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The application's handler, which executes requests.
pub(crate) type Commands = Arc<dyn Fn(Question) -> BoxFuture<'static, Answer> + Send + Sync>;

/// An open admin socket.
#[derive(Debug)]
pub(crate) struct Door {
    pub(super) socket: PathBuf,
    /// The uid of the only user who may send requests.
    user: u32,
    /// One permit for each local request in progress.
    places: Arc<Semaphore>,
    /// One permit for each request proxied by another node. The separate pool keeps two nodes that
    /// proxy to each other from deadlocking on each other's permits.
    guests: Arc<Semaphore>,
}

impl Door {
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
        let listener = through(registry.dir(), name, UnixListener::bind)?;
        fs::set_permissions(&socket, Permissions::from_mode(0o600))?;
        let door = Self {
            user: fs::metadata(&socket)?.uid(),
            socket,
            places: Arc::new(Semaphore::new(QUESTIONS_MAX as usize)),
            guests: Arc::new(Semaphore::new(QUESTIONS_MAX as usize)),
        };
        Ok((door, listener))
    }

    /// Serves local and proxied requests until the future is dropped.
    pub(crate) async fn serve(&self, listener: UnixListener, commands: Commands, net: Net) {
        let of_guests = Arc::clone(&commands);
        let answerer = Arc::new(Answerer {
            answer: Box::new(move |question| {
                let commands = Arc::clone(&of_guests);
                Box::pin(async move { written(&carry_out(&question, &commands).await) })
            }),
            places: Arc::clone(&self.guests),
        });
        net.answer_with(&answerer);
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let Ok(place) = Arc::clone(&self.places).acquire_owned().await else {
                return; // fails only if the semaphore is closed, which never happens
            };
            let (user, commands, net) = (self.user, Arc::clone(&commands), net.clone());
            tokio::spawn(async move {
                // A shell that has disconnected needs no response.
                let _ = answer(stream, user, &commands, &net).await;
                drop(place);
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
    /// [`DRAIN_MAX`].
    pub(crate) async fn drained(&self) {
        let all = async {
            let _here = self.places.acquire_many(QUESTIONS_MAX).await;
            let _elsewhere = self.guests.acquire_many(QUESTIONS_MAX).await;
        };
        let _ = timeout(DRAIN_MAX, all).await;
    }
}

/// Reads one request and answers it.
async fn answer(
    mut stream: UnixStream,
    user: u32,
    commands: &Commands,
    net: &Net,
) -> io::Result<()> {
    if stream.peer_cred()?.uid() != user {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let mut question = Vec::new();
    let mut asked = (&mut stream).take(QUESTION_MAX as u64);
    timeout(SHELL_MAX, asked.read_to_end(&mut question)).await??;
    // This fails if the shell has already timed out. Then the request is not executed.
    stream.write_all(&[HEARD]).await?;
    let answer = match question.split_first() {
        Some((&ERRAND, errand)) => match postcard::from_bytes(errand) {
            Ok(Errand::Find(name)) => net
                .find(&name)
                .map(|found| found.iter().map(NodeName::to_string).collect()),
            Ok(Errand::PassOn(name, question)) => {
                match net.ask(&name, &question, &mut stream).await {
                    Ok(()) => return stream.shutdown().await,
                    Err(failure) => Err(format!("error: {failure}")),
                }
            }
            Err(_) => not_understood(),
        },
        _ => carry_out(&question, commands).await,
    };
    timeout(SHELL_MAX, stream.write_all(&written(&answer))).await??;
    stream.shutdown().await
}

async fn carry_out(question: &[u8], commands: &Commands) -> Answer {
    match postcard::from_bytes(question) {
        Ok(question) => commands(question).await,
        Err(_) => not_understood(),
    }
}

fn not_understood() -> Answer {
    let why = "error: the node does not understand this shell: run the same release on both sides";
    Err(why.to_owned())
}

//! Pauses the sends of the cluster. Only progress renews the pause, and no request within it is
//! retried, so a command that dies or waits does not hold up the sends.

use std::cell::Cell;
use std::time::Duration;

use crate::node::admin::requests::backup::{BackupReply, BackupRequest};
use tokio::time::{Instant, timeout};

use crate::backup::client::BackupClient;

/// Together, these two are less than the time after which a pause lapses.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// One pause, with the client for the requests within it.
#[derive(Clone)]
pub(super) struct CapturePause {
    client: BackupClient,
    id: u64,
    renewed: Cell<Instant>,
}

impl CapturePause {
    pub(super) fn new(client: &BackupClient) -> Self {
        Self {
            client: client.clone(),
            id: rand::random(),
            renewed: Cell::new(Instant::now()),
        }
    }

    /// The node bounds this wait, since it depends on the heartbeats of the cluster.
    pub(super) async fn begin(&self) -> Result<(), String> {
        check_held(self.client.attempt(BackupRequest::Pause(self.id)).await??)
    }

    /// Sends a request once.
    pub(super) async fn request(&self, request: BackupRequest) -> Result<BackupReply, String> {
        if self.renewed.get().elapsed() > RENEWAL_INTERVAL {
            self.renewed.set(Instant::now());
            check_held(self.send(BackupRequest::Renew(self.id)).await?)?;
        }
        self.send(request).await
    }

    /// Resumes the sends. Fails unless they have been paused all the time.
    pub(super) async fn end(&self) -> Result<(), String> {
        check_held(self.send(BackupRequest::Resume(self.id)).await?)
    }

    async fn send(&self, request: BackupRequest) -> Result<BackupReply, String> {
        let reply = timeout(REPLY_TIMEOUT, self.client.attempt(request)).await;
        reply.map_err(|_| "the cluster answers too slowly")??
    }
}

fn check_held(reply: BackupReply) -> Result<(), String> {
    match reply {
        BackupReply::Done => Ok(()),
        _ => Err("the pause of the sends has lapsed".to_owned()),
    }
}

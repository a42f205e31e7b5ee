//! Sends the requests of an export, an import or a backup to a node, and retries while the cluster
//! cannot answer. Each error is a text for the user.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::encoding;
use crate::node::admin::finder::NodeFinder;
use crate::node::admin::requests::backup::{
    BackupReply, BackupRequest, ClusterDescription, VersionPage,
};
use crate::node::admin::requests::peers::NodeQuery;
use crate::node::admin::requests::transfer::{TransferReply, TransferRequest};
use crate::node::admin::requests::{AdminReply, AdminRequest, UNEXPECTED};
use crate::node::admin::target::ShellTarget;
use crate::vitals::Vitals;

/// The retry timeouts of the first request and of later ones. A command that has begun outlasts
/// the loss of a node.
const FIRST_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const LATER_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the node's reply to one request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Sends the requests of an export, an import or a backup to one node.
pub(crate) struct TransferClient<'a> {
    target: &'a ShellTarget,
    retry_timeout: Duration,
    /// Since when the cluster has been refusing requests.
    refused: Option<Instant>,
}

impl<'a> TransferClient<'a> {
    pub(crate) fn new(target: &'a ShellTarget) -> Self {
        Self {
            target,
            retry_timeout: FIRST_RETRY_TIMEOUT,
            refused: None,
        }
    }

    /// Sends one request.
    pub(crate) async fn send(&self, request: &TransferRequest) -> Result<TransferReply, String> {
        match self.ask(AdminRequest::Transfer(request.clone())).await? {
            AdminReply::Transfer(reply) => Ok(reply),
            _ => Err(unexpected()),
        }
    }

    /// The memory budget of the node. None if it has no limit, or does not tell.
    pub(crate) async fn memory_max(&self) -> Option<usize> {
        let Ok(AdminReply::Query(vitals)) = self.ask(AdminRequest::Query(NodeQuery::Vitals)).await
        else {
            return None;
        };
        Some(encoding::read::<Vitals>(&vitals).ok()?.memory_max? as usize)
    }

    async fn ask(&self, request: AdminRequest) -> Result<AdminReply, String> {
        let response = timeout(REPLY_TIMEOUT, self.target.ask(request)).await;
        let name = self.target.name();
        let response =
            response.map_err(|_| format!("{name} is stopped, or hangs; take another node"))?;
        response.map_err(|error| error.to_string())
    }

    /// Records that a request has succeeded, which resets the retry timeout.
    pub(crate) fn record_progress(&mut self) {
        (self.retry_timeout, self.refused) = (LATER_RETRY_TIMEOUT, None);
    }

    /// Sleeps before the next retry. Returns `reason` as an error if the cluster has refused for
    /// too long.
    pub(crate) async fn pause(&mut self, reason: String) -> Result<(), String> {
        if self.refused.get_or_insert_with(Instant::now).elapsed() > self.retry_timeout {
            return Err(reason);
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

/// The client of a `backup` command. Requests may run concurrently, and may be cancelled.
#[derive(Clone)]
pub(super) struct BackupClient {
    target: ShellTarget,
}

impl BackupClient {
    /// The client of a node that runs now.
    pub(super) async fn connect(finder: &NodeFinder<'_>) -> Result<Self, String> {
        let node = finder.find().await.map_err(|error| error.to_string())?;
        let target = ShellTarget::Remote(node);
        Ok(Self { target })
    }

    pub(super) fn target(&self) -> &ShellTarget {
        &self.target
    }

    /// Sends a request once. The inner error says why the cluster cannot answer at the moment.
    pub(super) async fn attempt(
        &self,
        request: BackupRequest,
    ) -> Result<Result<BackupReply, String>, String> {
        let client = TransferClient::new(&self.target);
        match client.send(&TransferRequest::Backup(request)).await? {
            TransferReply::Backup(reply) => Ok(Ok(reply)),
            TransferReply::Later(reason) => Ok(Err(reason)),
            _ => Err(unexpected()),
        }
    }

    /// Sends a request, and retries for up to a minute while the cluster cannot answer.
    pub(super) async fn request(&self, request: BackupRequest) -> Result<BackupReply, String> {
        let mut retries = TransferClient::new(&self.target);
        retries.record_progress();
        loop {
            match self.attempt(request.clone()).await? {
                Ok(reply) => return Ok(reply),
                Err(reason) => retries.pause(reason).await?,
            }
        }
    }

    pub(super) async fn describe(&self) -> Result<ClusterDescription, String> {
        match self.request(BackupRequest::Describe).await? {
            BackupReply::Cluster(description) => Ok(description),
            _ => Err(unexpected()),
        }
    }

    /// The versions of a range of one shard, from the hash `from` on.
    pub(super) async fn versions(&self, shard: u32, from: u64) -> Result<VersionPage, String> {
        match self
            .request(BackupRequest::Versions { shard, from })
            .await?
        {
            BackupReply::Versions(page) => Ok(page),
            _ => Err(unexpected()),
        }
    }
}

pub(crate) fn unexpected() -> String {
    UNEXPECTED.to_owned()
}

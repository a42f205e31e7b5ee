//! Finds a node for a `backup` command, and sends it typed requests. Each error is a text for the
//! user.

use crate::export::backup::{BackupReply, BackupRequest, ClusterDescription, VersionPage};
use crate::export::{TransferReply, TransferRequest};

use crate::app::export::client::{TransferClient, unexpected};
use crate::app::finder::NodeFinder;
use crate::app::target::ShellTarget;

/// The client of one node. Requests may run concurrently, and may be cancelled.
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

//! Begins and ends restore mode.

use std::time::{Duration, Instant};

use crate::node::admin::requests::backup::{BackupReply, BackupRequest, ClusterDescription};

use crate::backup::client::BackupClient;
use crate::backup::client::unexpected;
use crate::node::admin::text::output::print_error;

/// The beginning and the end wait for the re-replication, which takes long after a large loss.
const TIMEOUT: Duration = Duration::from_secs(3_600);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// See [`BackupRequest::BeginRestore`].
pub(super) async fn begin(
    client: &BackupClient,
    abandons: bool,
) -> Result<ClusterDescription, String> {
    let command = rand::random();
    match request(client, BackupRequest::BeginRestore { command, abandons }).await? {
        BackupReply::Cluster(cluster) => Ok(cluster),
        _ => Err(unexpected()),
    }
}

/// See [`BackupRequest::EndRestore`].
pub(super) async fn end(
    client: &BackupClient,
    since: Option<u64>,
    accepts_loss: bool,
) -> Result<(), String> {
    let end = BackupRequest::EndRestore {
        since,
        accepts_loss,
    };
    request(client, end).await.map(drop)
}

/// Repeats a request, and reports what it waits for.
async fn request(client: &BackupClient, request: BackupRequest) -> Result<BackupReply, String> {
    let began = Instant::now();
    let mut reported = began;
    loop {
        match client.attempt(request.clone()).await? {
            Ok(reply) => return Ok(reply),
            Err(reason) if began.elapsed() > TIMEOUT => return Err(reason),
            Err(reason) if reported.elapsed() > REPORT_INTERVAL => {
                print_error(&format!("waiting: {reason}"));
                reported = Instant::now();
            }
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

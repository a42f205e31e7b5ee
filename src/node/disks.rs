//! The durability API of a node, for applications and operators: disk status, safe rolling
//! restarts, and the full shutdown.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::timeout;

use super::Node;
use crate::error::{DiskError, Stopped};
use crate::info::{self, DiskInfo};
use crate::log::warn;
use crate::protocol::durability::{DiskStatus, FAILED_AFTER, Input};
use crate::protocol::membership::Status;
use crate::protocol::types::NodeName;
use crate::runtime::client::durable;
use crate::runtime::inbox::messages::{ToDisks, ToMembers};

impl Node {
    /// The status and lag of each member's [disk](crate::NodeBuilder::disk), sorted by name. Empty
    /// if no member has a disk, and while this node is not in a serving cluster.
    pub fn disks(&self) -> Vec<DiskInfo> {
        let statuses = self.shared.disk.progress().1.clone();
        let (now, writer) = (self.shared.lease.now(), self.shared.disk.writer());
        let info = |status: DiskStatus| {
            let own = writer.filter(|_| status.node == *self.name());
            DiskInfo {
                behind: status
                    .behind
                    .map(|ms| Duration::from_millis((ms + (now - status.at)).0)),
                has_all_copies: status.has_all,
                is_given_up: status.is_failed,
                bytes: own.map(|writer| writer.bytes()),
                trouble: own.and_then(|writer| Some(writer.trouble()?.cause)),
                node: status.node,
            }
        };
        statuses.into_iter().map(info).collect()
    }

    /// This node's entry in [`disks`](Self::disks).
    pub(super) fn own_disk(&self) -> Option<DiskInfo> {
        self.disks().into_iter().find(|it| it.node == *self.name())
    }

    /// Waits until the data would outlive the stop of a node: this node serves all actors, all
    /// copies are in place, and each member with a disk has its copies on that disk. If all members
    /// have disks, every change from before this call is durable, too.
    ///
    /// If a member is missing, or a stop could end the service, this only logs a warning. So call
    /// [`ok_to_stop`](Self::ok_to_stop) before you stop a node.
    ///
    /// This also succeeds if an actor is [damaged](crate::guide::disks#damage) on all members. So
    /// check `unreadable list` before you delete an old store, which may have a readable copy.
    ///
    /// # Errors
    /// [`DiskError::NotSafe`] if the timeout expires first, or this node leaves.
    #[doc(alias = "rolling restart")]
    pub async fn wait_safe(&self, max_wait: Duration) -> Result<(), DiskError> {
        let (mut info, mut statuses) = (self.shared.members.watch(), self.shared.disk.watch());
        let safe = async {
            while !self.is_leaving() {
                if self.unsafe_reason(None).is_none()
                    && self.flush(max_wait).await
                    && self.unsafe_reason(None).is_none()
                {
                    return true;
                }
                tokio::select! {
                    _ = info.changed() => {}
                    _ = statuses.changed() => {}
                }
            }
            false
        };
        if timeout(max_wait, safe).await == Ok(true) {
            if let Some(warning) = self.stop_warning() {
                warn!(node = %self.name(), "{warning}");
            }
            return Ok(());
        }
        let slow = || "the disks lack the latest changes".to_owned();
        let unsafe_reason = self.unsafe_reason(None).unwrap_or_else(slow);
        Err(DiskError::NotSafe(format!(
            "{unsafe_reason}; do not stop the next node, and ask again"
        )))
    }

    /// Makes all changes so far durable, if all members have working disks. False if that failed.
    pub(super) async fn flush(&self, max_wait: Duration) -> bool {
        match durable::begin_sync_round(&self.shared) {
            Ok(epoch) => durable::sync_round(&self.shared, epoch, max_wait)
                .await
                .is_ok(),
            Err(_) => true,
        }
    }

    /// Shuts down the whole cluster gracefully. All members finish the calls in progress, and the
    /// running jobs within their [stop time](crate::NodeBuilder::stop_time). They write everything
    /// to their disks, and hand nothing over. When all are started again, the cluster continues
    /// where it stopped.
    ///
    /// Returns when this node has stopped. On the other nodes, [`stopped`](Self::stopped) returns.
    /// Unreachable members keep running, and go on answering calls if they are a majority.
    ///
    /// # Errors
    /// With [`DiskError::NoDisk`] and [`DiskError::GivenUp`], no node stops. The same holds for
    /// [`DiskError::NotSafe`]: this node is still looking for its cluster. With
    /// [`DiskError::NotWritten`], all nodes have stopped.
    #[doc(alias = "full shutdown", alias = "graceful shutdown")]
    pub async fn stop_all(&self) -> Result<(), DiskError> {
        // A disk may have failed a moment ago. After this sync round it has either written, or is
        // marked failed.
        let max_wait = 2 * Duration::from_millis(FAILED_AFTER.0);
        if self.view().status.answers() && !self.flush(max_wait).await {
            let mut statuses = self.shared.disk.watch();
            let reported = statuses.wait_for(|(_, all)| all.iter().any(|it| it.is_failed));
            let _ = timeout(Duration::from_secs(1), reported).await;
        }
        durable::check_disks(&self.shared)?;
        let view = self.view();
        if view.status == Status::Joining && view.members.len() <= 1 {
            return Err(DiskError::NotSafe(
                "this node still looks for its cluster, and cannot stop the others; send SIGTERM to each node".to_owned(),
            ));
        }
        let order = ToMembers::Disk(ToDisks::Input(Input::FullShutdown));
        self.shared.members.push(order);
        match self.shutdown.departed().await {
            Stopped::Left(Ok(())) => Ok(()),
            _ => Err(DiskError::NotWritten),
        }
    }

    /// Why it is not safe to stop the next node now, if it is not. If that node is known to be
    /// `stopping`, its own disk may have failed.
    pub(super) fn unsafe_reason(&self, stopping: Option<&NodeName>) -> Option<String> {
        let (view, epoch) = (self.view(), self.shared.disk.progress().0);
        let (disks, backups) = (self.disks(), self.shared.stats.backups.load(Relaxed));
        let lacks = |disk: &&DiskInfo| match disk.is_given_up {
            true => Some(&disk.node) != stopping,
            false => disk.behind.is_some() && !disk.has_all_copies,
        };
        let missing = view.missing_nodes();
        Some(match view.status {
            _ if !missing.is_empty() => info::outage(&missing).to_string(),
            Status::Serving if !disks.is_empty() && epoch != view.epoch => {
                "the view changes".to_owned()
            }
            Status::Serving if view.members.len() as u64 <= backups => {
                format!("there are too few nodes for {backups} backups")
            }
            Status::Serving => disks.iter().find(lacks)?.to_string(),
            Status::Syncing => "copies are still being made".to_owned(),
            Status::Alone => "this node is alone".to_owned(),
            Status::Leaving => "this node leaves".to_owned(),
            Status::Refusing => "this node refuses, since something may be lost".to_owned(),
            Status::Joining | Status::Suspended => view.describe_wait().to_string(),
        })
    }
}

//! The node's side of restore mode: see `protocol/src/restore_mode.rs`.
//!
//! Each request repeats its command to the membership until the view shows the result. A request
//! that takes long fails as [`Temporary`], and can be repeated on any node.

use std::time::Duration;

use tokio::time::sleep;

use crate::error::{CallError, waits_for};
use crate::info::DiskInfo;
use crate::node::Node;
use crate::node::admin::requests::backup::BackupFailure::{Permanent, Temporary};
use crate::node::admin::requests::backup::{BackupReply, BackupResult, ClusterDescription};
use crate::protocol::membership::Status;
use crate::protocol::restore_mode::{RestoreEnd, RestoreModeCommand};
use crate::protocol::types::Epoch;
use crate::runtime::client::durable;
use crate::runtime::inbox::messages::ToMembers;
use crate::saved::FENCED;
use crate::util::sync::lock;

/// The pause between two checks of the view.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often one request checks the view.
const POLLS_MAX: usize = 40;

const VIEW_CHANGES: &str = "the view changes";

impl Node {
    /// Describes the cluster. Its id is 0 until this node is a member.
    pub(super) fn describe_cluster(&self) -> ClusterDescription {
        let view = self.view();
        let conditions = self.shared.members.conditions();
        let serves = view.status.answers();
        let is_member = serves || view.epoch > Epoch(1);
        let missing = match serves {
            true => view.missing_nodes(),
            false => view.waiting_for.clone(),
        };
        let reported = view.possible_loss.iter().map(|(epoch, _)| *epoch);
        let taken = conditions.restore.and_then(|restore| restore.taken);
        let backups = lock(&self.shared.stats.backup_status);
        let reports = backups.repositories(self.shared.lease.now()).into_iter();
        let ids = reports.map(|known| (known.report.place, known.report.id));
        let mut repositories: Vec<_> = ids.filter(|(_, id)| *id != 0).collect();
        repositories.sort_unstable();
        ClusterDescription {
            cluster: if is_member { conditions.backup_id.0 } else { 0 },
            epoch: view.epoch.0,
            serves,
            lost_at: reported.fold(conditions.possible_loss_at(), Epoch::max).0,
            has_stores: conditions.has_stores,
            has_possible_loss: !view.possible_loss.is_empty() || view.status == Status::Refusing,
            missing: missing.iter().map(ToString::to_string).collect(),
            restoring_since: conditions.restoring_since().map(|since| since.0),
            restore_taken_at: taken.map_or(0, |(epoch, _)| epoch.0),
            can_hold: conditions.knows_holds_and_deletions(),
            restored: Some(backups.restored()).filter(|restored| restored.revision > 0),
            repositories,
        }
    }

    /// Begins restore mode, gives it to this command, and waits until all members and their disks
    /// have that.
    pub(super) async fn begin_restore(&self, command: u64, abandons: bool) -> BackupResult {
        for _ in 0..POLLS_MAX {
            self.check_begin(abandons)?;
            let cluster = self.describe_cluster();
            let restore = self.shared.members.conditions().restore;
            let is_settled = self.unsettled_reason(cluster.epoch).is_none();
            if is_settled && cluster.restoring_since.is_some() {
                if restore.is_some_and(|restore| restore.is_taken_by(command)) {
                    return Ok(BackupReply::Cluster(cluster));
                }
                self.command_restore(RestoreModeCommand::TakeOver(command));
            } else if abandons {
                self.command_restore(RestoreModeCommand::Recover);
            } else if is_settled {
                // Until then the clients are served.
                self.command_restore(RestoreModeCommand::Begin);
            }
            sleep(POLL_INTERVAL).await;
        }
        self.restore_later()
    }

    /// Ends restore mode. With `since`, all imports from that epoch on must be durable first.
    pub(super) async fn end_restore(&self, since: Option<u64>, accepts_loss: bool) -> BackupResult {
        let end = since.map_or(RestoreEnd::Aborted, |_| RestoreEnd::Finished);
        for polls_left in (0..POLLS_MAX).rev() {
            let cluster = self.describe_cluster();
            let epoch = Epoch(cluster.epoch);
            if let Some(since) = since.filter(|_| cluster.serves) {
                self.check_end(Epoch(since), Epoch(cluster.lost_at))?;
            }
            if cluster.restoring_since.is_none() {
                // Clients should find all members serving, but a long repair need not end.
                let has_waited = polls_left == 0 || self.unsettled_reason(epoch.0).is_none();
                if cluster.serves && has_waited {
                    return Ok(BackupReply::Done);
                }
            } else if end == RestoreEnd::Aborted {
                self.command_restore(RestoreModeCommand::End(epoch, end));
            } else if cluster.serves && self.unsettled_reason(epoch.0).is_none() {
                if let Err(error) = self.sync_restore(epoch).await {
                    let reason = format!("the restored actors are not durable: {error}");
                    return Err(Temporary(reason));
                } else if !(accepts_loss && cluster.has_possible_loss) {
                    self.command_restore(RestoreModeCommand::End(epoch, end));
                } else if let Err(failure) = self.accept_loss().await {
                    return Err(Temporary(failure.to_string()));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        self.restore_later()
    }

    fn check_begin(&self, abandons: bool) -> BackupResult<()> {
        let view = self.view();
        let awaits_nodes = !view.missing_nodes().is_empty()
            || view.status == Status::Refusing
            || self.shared.lifecycle.refuses() && !view.waiting_for.is_empty();
        let reason = if self.shared.net().is_none() {
            "a solo node has no restore mode; import the file of 'backup export' instead".to_owned()
        } else if awaits_nodes && !abandons {
            let waits = waits_for(&view.waiting_for);
            format!(
                "the cluster waits for nodes or their stores; if they are gone for good, use 'backup recover'; it is {waits}"
            )
        } else if let Some(disk) = self.disks().iter().find(|disk| disk.is_given_up)
            && view.status.answers()
        {
            format!(
                "a restore needs all disks, and that of {} has failed; free it, or stop that node",
                disk.node
            )
        } else {
            return Ok(());
        };
        Err(Permanent(reason))
    }

    /// Checks that the restore of the epoch `since` is still the latest, and has lost no import.
    fn check_end(&self, since: Epoch, lost_at: Epoch) -> BackupResult<()> {
        let conditions = self.shared.members.conditions();
        let own = conditions.restore.filter(|restore| !restore.fences(since));
        let reason = match own.map(|restore| restore.end) {
            None => return Err(Permanent(FENCED.to_owned())),
            Some(Some(RestoreEnd::Aborted)) => {
                "restore mode has ended before the restore, so clients may have used partly restored actors"
            }
            Some(None) if since < lost_at.max(conditions.rolled_back_at()) => {
                "restored actors may be missing after a cold start or a possible loss, so the cluster stays in restore mode"
            }
            Some(None | Some(RestoreEnd::Finished)) => return Ok(()),
        };
        Err(Permanent(format!("{reason}; repeat the command")))
    }

    /// Why the view of this epoch is not yet on all members and disks, with all its copies.
    fn unsettled_reason(&self, epoch: u64) -> Option<String> {
        let view = self.view();
        let is_installed = view.epoch.0 == epoch
            && self.shared.members.conditions().epoch == view.epoch
            && (self.disks().is_empty() || self.shared.disk.progress().0 == view.epoch);
        let lacks_copies = |disk: &&DiskInfo| disk.behind.is_some() && !disk.has_all_copies;
        if let Err(error) = self.shared.shard_that_serves(0) {
            Some(error.to_string())
        } else if view.status != Status::Serving || !view.serves_all() {
            self.unsafe_reason(None)
                .or_else(|| Some(VIEW_CHANGES.to_owned()))
        } else if !is_installed {
            Some(VIEW_CHANGES.to_owned())
        } else {
            self.disks()
                .iter()
                .find(lacks_copies)
                .map(ToString::to_string)
        }
    }

    async fn sync_restore(&self, epoch: Epoch) -> Result<(), CallError> {
        if self.shared.members.conditions().has_stores {
            durable::begin_sync_round(&self.shared)?;
            durable::sync_round(&self.shared, epoch, self.shared.config.call_timeout).await?;
        }
        Ok(())
    }

    fn command_restore(&self, command: RestoreModeCommand) {
        self.shared.members.push(ToMembers::Restore(command));
    }

    fn restore_later(&self) -> BackupResult {
        let reason = self.unsettled_reason(self.view().epoch.0);
        Err(Temporary(reason.unwrap_or_else(|| VIEW_CHANGES.to_owned())))
    }
}

//! The two rules for a point of another cluster, which may be a copy's or a lost one's.
//!
//! - It replaces no actor unless the operator names that cluster.
//! - Its timers, sends and jobs are held, since the other cluster may run them too.

use super::options::RestoreOptions;
use crate::backup::client::BackupClient;
use crate::backup::import::Importer;
use crate::backup::progress::counted_actors;
use crate::backup::repository::PointManifest;
use crate::node::admin::requests::backup::{BackupRequest, ClusterDescription};
use crate::util::advice::program;

/// Fails if `--from-cluster` names another cluster than that of the point.
pub(super) fn check_named(point: &PointManifest, options: &RestoreOptions) -> Result<(), String> {
    match options.from_cluster {
        Some(named) if named != point.cluster => Err(format!(
            "the point is of the cluster {:016x}, and not of {named:016x}; check the repository, or \
             choose a point with --point",
            point.cluster
        )),
        _ => Ok(()),
    }
}

/// Why the point may not change the actors of this cluster. None if it may.
pub(super) fn refusal(
    point: &PointManifest,
    cluster: &ClusterDescription,
    options: &RestoreOptions,
) -> Option<String> {
    // A node that waits for stores does not know its cluster yet.
    let is_other = ![0, point.cluster].contains(&cluster.cluster);
    (is_other && options.from_cluster.is_none()).then(|| {
        format!(
            "the point is of the cluster {from:016x}, but would replace actors of the cluster \
             {:016x}; check the repository and the node; if both are right, add --from-cluster \
             {from:016x}",
            cluster.cluster,
            from = point.cluster
        )
    })
}

/// Whether the work of the point must be held. A point of a staging copy has the work of production
/// too.
fn has_foreign_work(point: &PointManifest, cluster: &ClusterDescription) -> bool {
    point.cluster != cluster.cluster || point.has_held_work
}

/// Tells the cluster of such work before it arrives. Then each later point is known to have it,
/// also if this restore never ends.
pub(super) async fn announce(
    client: &BackupClient,
    point: &PointManifest,
    cluster: &ClusterDescription,
) -> Result<(), String> {
    if cluster.can_hold && has_foreign_work(point, cluster) {
        let request = BackupRequest::Restored {
            from_cluster: None,
            has_held_work: true,
        };
        client.request(request).await?;
    }
    Ok(())
}

/// Resumes the restored actors, or holds their work. Returns the notice for the latter.
pub(super) async fn end_pause(
    client: &BackupClient,
    importer: &mut Importer<'_>,
    (point, cluster): (&PointManifest, &ClusterDescription),
    is_partial: bool,
) -> Result<Option<String>, String> {
    let is_other = point.cluster != cluster.cluster;
    let holds = has_foreign_work(point, cluster);
    let held = if holds {
        importer.hold(cluster.can_hold).await?
    } else {
        importer.resume().await.map(|()| 0)?
    };
    // Earlier holds remain outside a partial restore, and on the actors that equal their records
    // in a point of this cluster.
    let keeps_earlier_holds = cluster.has_held_work() && (is_partial || holds && !is_other);
    if cluster.can_hold {
        let request = BackupRequest::Restored {
            from_cluster: (is_other && !is_partial).then_some(point.cluster),
            has_held_work: held > 0 || keeps_earlier_holds,
        };
        client.request(request).await?;
    }
    Ok((held > 0).then(|| {
        format!(
            "the timers, sends and jobs of {} are paused, since they come from another cluster, and \
             would repeat its payments or emails; unless this cluster is a copy, start them now: {} \
             cluster resume-import",
            counted_actors(held),
            program()
        )
    }))
}

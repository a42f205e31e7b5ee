//! Tells the cluster about the repository, for its metrics and its alarm. A report that fails only
//! leaves the age too high.

use std::cell::Cell;

use crate::backup::client::BackupClient;
use crate::backup::repository::{Applicant, Repository};
use crate::node::admin::requests::backup::{BackupRequest, ClusterDescription, RepositoryReport};
use crate::protocol::load::RepositoryProblem;

/// The reports of one command.
pub(super) struct RepositoryReporter {
    location: String,
    place: u64,
    is_service: bool,
    /// None until there is something to report.
    pub(super) health: Cell<Option<RepositoryHealth>>,
}

/// The state of the repository, for one cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct RepositoryHealth {
    pub(super) cluster: u64,
    /// None until the repository has had a point of this cluster.
    pub(super) id: Option<u64>,
    /// The time of the latest point without a mark.
    pub(super) point_ms: Option<u64>,
    pub(super) problem: Option<RepositoryProblem>,
}

impl RepositoryReporter {
    pub(super) fn new(repository: &Repository, is_service: bool) -> Self {
        Self {
            location: repository.to_string(),
            place: repository.place,
            is_service,
            health: Cell::new(None),
        }
    }

    /// The last state for this cluster. The cluster remembers the id for a command that starts.
    pub(super) fn health_for(&self, cluster: &ClusterDescription) -> RepositoryHealth {
        let own = self
            .health
            .get()
            .filter(|health| health.cluster == cluster.cluster);
        let mut known = cluster.repositories.iter();
        let known_id = known
            .find(|(place, _)| *place == self.place)
            .map(|(_, id)| *id);
        RepositoryHealth {
            cluster: cluster.cluster,
            id: own.and_then(|health| health.id).or(known_id),
            ..own.unwrap_or_default()
        }
    }

    pub(super) fn applicant(&self, cluster: &ClusterDescription, begins_anew: bool) -> Applicant {
        Applicant {
            cluster: cluster.cluster,
            restored_from: cluster.restored.unwrap_or_default().from_cluster,
            expected_id: self.health_for(cluster).id,
            known_ids: cluster.repositories.iter().map(|(_, id)| *id).collect(),
            last_point_ms: self.health_for(cluster).point_ms,
            begins_anew,
        }
    }

    pub(super) async fn report(&self, client: &BackupClient, health: RepositoryHealth) {
        self.health.set(Some(health));
        self.repeat(client).await;
    }

    pub(super) async fn repeat(&self, client: &BackupClient) {
        let Some(health) = self.health.get() else {
            return;
        };
        let request = BackupRequest::Report {
            cluster: health.cluster,
            time_ms: health.point_ms.unwrap_or(0),
            repository: Some(RepositoryReport {
                id: health.id.unwrap_or(0),
                location: self.location.clone(),
                place: self.place,
                is_service: self.is_service,
                problem: health.problem,
            }),
        };
        let _ = client.attempt(request).await;
    }
}

//! The access of one command that writes to a repository: whether it may, and what it knows of the
//! points there.
//!
//! ```text
//!   admit ─▶ expire ─▶ store the settings ─▶ a draft ─▶ check ─▶ commit ─▶ expire
//! ```
//! A command lists the whole repository once, and then keeps that catalog up to date itself. So the
//! requests for a further point do not depend on how many are kept. Other commands announce
//! themselves with a new *token* in the settings, before a point and after each change. Whoever
//! finds a token that is not its own lists again, and announces its next change in turn.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::catalog::Catalog;
use super::handle::Repository;
use super::manifest::{DAY_MS, MANIFEST, PointManifest};
use super::retention::{RetentionChange, RetentionPolicy};
use super::settings::RepositorySettings;

/// A service lists again after this time, since a command of 0.2.19 announces nothing. The files
/// of its point would count as unfinished after a day.
const LISTING_AGE_MAX: Duration = Duration::from_hours(12);

/// A cluster without a point for this long no longer counts as a writer.
const WRITER_SILENCE_MAX_MS: u64 = 8 * DAY_MS;

/// The state of a command that writes.
pub(crate) struct RepositoryWriter {
    pub(super) repository: Repository,
    /// The settings as they were last read or written.
    stored: Option<RepositorySettings>,
    /// The settings that this command wants.
    wanted: RepositorySettings,
    /// When the catalog was listed. None if it may be outdated.
    listed_at: Option<Instant>,
    /// Whether another command may have a catalog that lacks this one's next change.
    must_announce: bool,
    /// The id of the last draft, unless it has become a point.
    pub(super) unfinished: Option<String>,
}

/// The cluster that wants to write a point.
#[derive(Clone, Default)]
pub(crate) struct Applicant {
    pub(crate) cluster: u64,
    /// The other cluster whose point it has restored. 0 if there is none.
    pub(crate) restored_from: u64,
    /// The id of the repository that has had its points in this place.
    pub(crate) expected_id: Option<u64>,
    /// The ids of all its repositories. An operator may have begun one of them here.
    pub(crate) known_ids: Vec<u64>,
    /// The time of its last point in this place, which identifies a repository with a new id.
    pub(crate) last_point_ms: Option<u64>,
    pub(crate) begins_anew: bool,
}

/// Why a cluster may not write to a repository.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NotAdmitted {
    /// The repository no longer has its points.
    Gone,
    /// The repository has only the points of this other cluster.
    OtherCluster(u64),
    Failed(String),
}

impl From<String> for NotAdmitted {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

impl RepositoryWriter {
    pub(crate) fn new(repository: Repository) -> Self {
        Self {
            repository,
            stored: None,
            wanted: RepositorySettings::new(None),
            listed_at: None,
            must_announce: true,
            unfinished: None,
        }
    }

    /// The points that this command knows.
    pub(crate) fn catalog(&self) -> Catalog {
        self.repository.known()
    }

    pub(crate) fn id(&self) -> u64 {
        self.wanted.id
    }

    /// Whether the repository has neither settings nor points.
    pub(crate) fn is_new(&self) -> bool {
        self.stored.is_none() && self.catalog().manifests.is_empty()
    }

    /// The retention that the repository has stored.
    pub(crate) fn stored_retention(&self) -> Option<RetentionPolicy> {
        self.stored?.retention
    }

    /// Reads the settings, and lists the repository if necessary. It changes nothing.
    pub(crate) fn open(&mut self, expected_id: Option<u64>) -> Result<(), String> {
        if self.unfinished.is_some() {
            self.listed_at = None;
        }
        self.refresh()?;
        self.wanted = self
            .stored
            .unwrap_or_else(|| RepositorySettings::new(expected_id));
        Ok(())
    }

    /// Like [`open`](Self::open), and checks that the cluster may write here.
    pub(crate) fn admit(&mut self, applicant: &Applicant) -> Result<(), NotAdmitted> {
        let expected_id = applicant.expected_id.filter(|_| !applicant.begins_anew);
        self.open(expected_id)?;
        if applicant.begins_anew {
            return Ok(());
        }
        let catalog = self.catalog();
        let clusters = catalog.clusters();
        let has_own = clusters.contains(&applicant.cluster);
        let mut own_points = catalog.newest_first(applicant.cluster);
        let is_known = expected_id == Some(self.id())
            || applicant.known_ids.contains(&self.id())
            || own_points.any(|point| Some(point.time_ms) == applicant.last_point_ms);
        let foreign = catalog.points.iter().rfind(|point| point.actors > 0);
        let refusal = match foreign {
            _ if expected_id.is_some() && !(has_own && is_known) => NotAdmitted::Gone,
            Some(point) if !has_own && !clusters.contains(&applicant.restored_from) => {
                NotAdmitted::OtherCluster(point.cluster)
            }
            _ => return Ok(()),
        };
        // The files may return without a new token.
        self.listed_at = None;
        Err(refusal)
    }

    /// Changes the retention, and returns the result. Where none is stored, the change applies to
    /// one that keeps all points, since an earlier command may have had any.
    pub(crate) fn change_retention(&mut self, change: RetentionChange) -> RetentionPolicy {
        let policy = change.applied_to(self.retention_or_keeping_all());
        *self.wanted.retention.insert(policy)
    }

    /// The part of a cluster's change that takes no points from another cluster that still writes
    /// here, as production does beside its staging copy.
    pub(crate) fn sparing_other_clusters(
        &self,
        change: RetentionChange,
        cluster: u64,
        now_ms: u64,
    ) -> RetentionChange {
        let catalog = self.catalog();
        let mut others = catalog.points.iter().filter(|it| it.cluster != cluster);
        match others.any(|point| point.time_ms + WRITER_SILENCE_MAX_MS > now_ms) {
            true => change.at_least(self.retention_or_keeping_all()),
            false => change,
        }
    }

    fn retention_or_keeping_all(&self) -> RetentionPolicy {
        let keeping_all = || RetentionPolicy::keeping_all(&self.catalog());
        self.wanted.retention.unwrap_or_else(keeping_all)
    }

    /// The retention in force for this command.
    pub(super) fn retention(&self) -> Option<RetentionPolicy> {
        self.wanted.retention
    }

    /// Writes the settings if they have changed, or another command may need a new token.
    pub(crate) fn store_settings(&mut self) -> Result<(), String> {
        if !self.must_announce && self.stored == Some(self.wanted) {
            return Ok(());
        }
        // A listing takes long, and another command may have changed the retention meanwhile.
        let seen = self.stored;
        self.read_settings()?;
        if self.stored != seen {
            self.check_identity()?;
        }
        self.wanted.token = rand::random();
        self.wanted.write(&self.repository)?;
        self.stored = Some(self.wanted);
        self.must_announce = true;
        Ok(())
    }

    /// The catalog just before a commit. Of `points`, it has the files that exist now.
    pub(super) fn check<'a>(
        &mut self,
        points: impl Iterator<Item = &'a PointManifest>,
    ) -> Result<Catalog, String> {
        self.refresh()?;
        self.check_identity()?;
        self.repository.relist(points)
    }

    /// Writes the manifest of a point, which makes the point exist.
    pub(super) fn commit(&mut self, point: &Arc<PointManifest>) -> Result<(), String> {
        let file = (point.path(MANIFEST), point.encode());
        self.repository.backend.write(std::slice::from_ref(&file))?;
        let (path, bytes) = file;
        self.repository.edit_known(|sizes, manifests| {
            sizes.insert(path.clone(), bytes.len() as u64);
            manifests.insert(path, Ok(point.clone()));
        });
        self.unfinished = None;
        Ok(())
    }

    /// Tells other commands of a new point or of an expiry, if any may need that.
    pub(crate) fn announce(&mut self) -> Result<(), String> {
        self.store_settings()?;
        self.must_announce = false;
        Ok(())
    }

    fn refresh(&mut self) -> Result<(), String> {
        self.read_settings()?;
        if self
            .listed_at
            .is_none_or(|at| at.elapsed() > LISTING_AGE_MAX)
        {
            let sizes = self.repository.backend.list()?.unwrap_or_default();
            self.repository.catalog_of(sizes)?;
            self.listed_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Notices another command, and follows its change of the retention.
    fn read_settings(&mut self) -> Result<(), String> {
        let stored = RepositorySettings::read(&self.repository)?;
        if stored != self.stored {
            (self.listed_at, self.must_announce) = (None, true);
        }
        let retention = stored.and_then(|settings| settings.retention);
        if retention.is_some() && retention != self.stored_retention() {
            self.wanted.retention = retention;
        }
        self.stored = stored;
        Ok(())
    }

    fn check_identity(&self) -> Result<(), String> {
        if self.stored.is_some_and(|settings| settings.id == self.id()) {
            return Ok(());
        }
        let repository = &self.repository;
        Err(format!(
            "{repository} has vanished, or was replaced; check that it is mounted"
        ))
    }
}

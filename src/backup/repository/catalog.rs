//! The points of one listing of a repository, their chains, and the damage that the listing shows.
//! The *chain* of a point is its full point, the ancestors after that, and the point itself.
//!
//! A listing shows a missing file and a wrong size. Only `backup verify` and a restore read states.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fmt, iter};

use super::backend::{FileProblem, FileSizes};
use super::manifest::{MANIFEST, PointFile, PointManifest, parse_path, path_of};

/// Each listed manifest by its path, or why it is unreadable.
pub(super) type ListedManifests = BTreeMap<String, Result<Arc<PointManifest>, FileProblem>>;

#[derive(Clone, Default)]
pub(crate) struct Catalog {
    /// By cluster, oldest first.
    pub(crate) points: Vec<Arc<PointManifest>>,
    pub(crate) unreadable: Vec<UnreadablePoint>,
    pub(super) sizes: FileSizes,
    pub(super) manifests: ListedManifests,
    /// The first damage in the chain of a point, by its id.
    pub(super) damaged: BTreeMap<String, FileDamage>,
}

/// A point whose manifest is damaged, or has a later format.
#[derive(Clone)]
pub(crate) struct UnreadablePoint {
    pub(crate) id: String,
    pub(crate) reason: String,
    /// Whether a later release could read it.
    pub(super) is_later: bool,
}

/// A file that is missing, or does not have what its manifest says.
#[derive(Clone, Debug)]
pub(super) struct FileDamage {
    pub(super) path: String,
    /// The end of a sentence about the file.
    problem: String,
}

impl Catalog {
    pub(super) fn new(sizes: FileSizes, manifests: ListedManifests) -> Self {
        let unreadable = manifests.iter().filter_map(|(path, manifest)| {
            let error = manifest.as_ref().err()?;
            let reason = FileDamage::new(path, error).to_string();
            let is_later = *error == FileProblem::LaterFormat;
            let id = parse_path(path)?.1.to_owned();
            Some(UnreadablePoint {
                id,
                reason,
                is_later,
            })
        });
        let mut points = Vec::from_iter(manifests.values().flatten().cloned());
        points.sort_by_key(|point| (point.cluster, point.sequence, point.time_ms));
        let mut catalog = Self {
            unreadable: unreadable.collect(),
            sizes,
            manifests,
            ..Self::default()
        };
        for point in points {
            if let Err(damage) = catalog.check(&point) {
                catalog.damaged.insert(point.id.clone(), damage);
            }
            catalog.points.push(point);
        }
        catalog
    }

    /// Names a file of the point's chain that is missing, or has the wrong size.
    pub(crate) fn damage(&self, point: &PointManifest) -> Option<String> {
        self.damaged.get(&point.id).map(FileDamage::to_string)
    }

    /// The newest point without a mark whose files are all there.
    pub(crate) fn latest_unmarked(&self, cluster: u64) -> Option<&Arc<PointManifest>> {
        self.newest_first(cluster).find(|point| self.is_good(point))
    }

    /// The clusters that have points, ascending.
    pub(crate) fn clusters(&self) -> BTreeSet<u64> {
        self.points.iter().map(|point| point.cluster).collect()
    }

    pub(super) fn is_good(&self, point: &PointManifest) -> bool {
        point.marks.is_empty() && self.damage(point).is_none()
    }

    pub(super) fn has(&self, point: &PointManifest) -> bool {
        self.manifests
            .get(&point.path(MANIFEST))
            .is_some_and(Result::is_ok)
    }

    pub(crate) fn newest_first(&self, cluster: u64) -> impl Iterator<Item = &Arc<PointManifest>> {
        let points = self.points.iter().rev();
        points.filter(move |point| point.cluster == cluster)
    }

    /// The point, its parent, and so on, as far as their manifests are readable.
    pub(super) fn ancestry<'a>(
        &'a self,
        point: &'a Arc<PointManifest>,
    ) -> impl Iterator<Item = &'a Arc<PointManifest>> {
        iter::successors(Some(point), |point| self.parent(point).ok().flatten())
    }

    pub(super) fn chain(
        &self,
        point: &Arc<PointManifest>,
    ) -> Result<Vec<Arc<PointManifest>>, FileDamage> {
        let mut chain = Vec::from_iter(self.ancestry(point).cloned());
        chain.reverse();
        self.parent(&chain[0]).map(|_| chain)
    }

    /// Checks that the files of a point's chain are listed. Its own manifest need not be.
    pub(super) fn check(&self, point: &PointManifest) -> Result<(), FileDamage> {
        let parent = self.parent(point)?;
        match parent.and_then(|parent| self.damaged.get(&parent.id)) {
            Some(damage) => Err(damage.clone()),
            None => point.files().try_for_each(|file| self.check_size(&file)),
        }
    }

    pub(super) fn check_size(&self, file: &PointFile) -> Result<(), FileDamage> {
        let expected = file.checksum.bytes;
        let problem = match self.sizes.get(&file.path) {
            Some(bytes) if *bytes == expected => return Ok(()),
            Some(bytes) => format!("is damaged: it has {bytes} bytes instead of {expected}"),
            None => FileProblem::Missing.to_string(),
        };
        Err(FileDamage::new(&file.path, &problem))
    }

    fn parent(&self, point: &PointManifest) -> Result<Option<&Arc<PointManifest>>, FileDamage> {
        let Some(id) = &point.parent else {
            return Ok(None);
        };
        let path = path_of(point.cluster, id, MANIFEST);
        let problem = match self.manifests.get(&path) {
            // This condition rules out cycles.
            Some(Ok(parent)) if parent.sequence < point.sequence => return Ok(Some(parent)),
            Some(Ok(_)) => FileProblem::NotOlder,
            Some(Err(problem)) => *problem,
            None => FileProblem::Missing,
        };
        Err(FileDamage::new(&path, problem))
    }
}

impl FileDamage {
    pub(super) fn new(path: &str, problem: impl fmt::Display) -> Self {
        Self {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }
}

impl fmt::Display for FileDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the file {} {}", self.path, self.problem)
    }
}

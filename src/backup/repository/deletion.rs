//! Deletes the files of expired and of unfinished points.
//!
//! Unknown files stay, and so does a point whose manifest is damaged or has a later format. An
//! operator may delete the directory of such a point.

use std::collections::{BTreeMap, BTreeSet};

use super::manifest::{DAY_MS, MANIFEST, PointManifest, parse_path, time_of_id};
use super::writer::RepositoryWriter;

/// Files without a manifest stay this long, since another command may still write their point.
const UNFINISHED_MS: u64 = DAY_MS;

impl RepositoryWriter {
    /// Deletes the expired and the unfinished points of a cluster, and passes on each of the
    /// former. Manifests go first, and children before parents. So an interruption damages no
    /// point. No draft of this command may be open.
    pub(crate) fn expire(
        &mut self,
        cluster: u64,
        now_ms: u64,
        on_expiry: &mut dyn FnMut(&PointManifest),
    ) -> Result<(), String> {
        let Some(policy) = self.retention() else {
            return Ok(());
        };
        let catalog = self.catalog();
        let kept = policy.kept(&catalog, cluster);
        let mut expired = BTreeSet::new();
        let mut points_by_depth = BTreeMap::<usize, Vec<_>>::new();
        for point in policy.expired(&catalog, cluster) {
            let points = points_by_depth.entry(catalog.ancestry(point).count());
            points.or_default().push(point);
            expired.insert(&*point.id);
        }
        for points in points_by_depth.values().rev() {
            self.delete(points.iter().map(|point| point.path(MANIFEST)).collect())?;
            points.iter().for_each(|point| on_expiry(point));
        }
        expired.extend(self.unfinished.as_deref());
        let old_before_ms = now_ms.saturating_sub(UNFINISHED_MS);
        let mut emptied = BTreeSet::new();
        let mut files = Vec::new();
        for path in catalog.sizes.keys() {
            if let Some((of_cluster, id, name)) = parse_path(path)
                && (expired.contains(id) || time_of_id(id) < Some(old_before_ms))
                && of_cluster == cluster
                && !kept.contains(id)
                && name != MANIFEST
            {
                emptied.insert(id);
                files.push(path.clone());
            }
        }
        if !files.is_empty() {
            self.delete(files)?;
            let emptied: Vec<&str> = emptied.into_iter().collect();
            let backend = &self.repository.backend;
            backend.remove_empty_directories(&format!("{cluster:016x}"), &emptied);
        }
        Ok(())
    }

    fn delete(&self, paths: Vec<String>) -> Result<(), String> {
        self.repository.backend.delete(&paths)?;
        self.repository.edit_known(|sizes, manifests| {
            for path in &paths {
                sizes.remove(path);
                manifests.remove(path);
            }
        });
        Ok(())
    }
}

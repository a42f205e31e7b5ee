//! Reads the files of points in batches, and hands out only those that match their checksums.

use std::collections::BTreeMap;

use super::backend::{FileContent, FileProblem};
use super::catalog::{Catalog, FileDamage};
use super::handle::Repository;
use super::manifest::{FileChecksum, PointFile};

/// The most bytes in a batch, unless it is a single file.
const BATCH_BYTES: u64 = 128 << 20;

/// Why a point was not read.
pub(super) enum PointError {
    Damaged(FileDamage),
    /// The backend or the caller has failed, which says nothing about the point.
    Failed(String),
}

pub(super) struct Downloads<'a> {
    repository: &'a Repository,
    catalog: &'a Catalog,
    plan: Vec<PointFile>,
    batch: BTreeMap<String, FileContent>,
}

impl<'a> Downloads<'a> {
    /// `plan` has the files that the caller expects to take, in order.
    pub(super) fn new(
        repository: &'a Repository,
        catalog: &'a Catalog,
        plan: impl Iterator<Item = PointFile>,
    ) -> Self {
        let plan = plan.filter(|file| catalog.check_size(file).is_ok());
        Self {
            repository,
            catalog,
            plan: plan.collect(),
            batch: BTreeMap::new(),
        }
    }

    pub(super) fn take(&mut self, file: &PointFile) -> Result<Vec<u8>, PointError> {
        self.catalog.check_size(file)?;
        if !self.batch.contains_key(&file.path) {
            self.read_batch(file).map_err(PointError::Failed)?;
        }
        let problem = match self.batch.remove(&file.path).expect("it is in the batch") {
            Ok(bytes) if FileChecksum::of(&bytes) == file.checksum => return Ok(bytes),
            Ok(_) => FileProblem::WrongChecksum,
            Err(problem) => problem,
        };
        Err(FileDamage::new(&file.path, problem).into())
    }

    fn read_batch(&mut self, first: &PointFile) -> Result<(), String> {
        let mut paths = vec![first.path.clone()];
        let mut bytes = first.checksum.bytes;
        let planned = self.plan.iter().skip_while(|file| file.path != first.path);
        for file in planned.skip(1) {
            bytes = bytes.saturating_add(file.checksum.bytes);
            if bytes > BATCH_BYTES {
                break;
            }
            paths.push(file.path.clone());
        }
        self.batch.clear();
        let contents = self.repository.backend.read(&paths)?;
        self.batch.extend(paths.into_iter().zip(contents));
        Ok(())
    }
}

impl PointError {
    /// The file matches its checksum, but its content is wrong.
    pub(super) fn invalid(file: &PointFile, reason: impl ToString) -> Self {
        FileDamage::new(&file.path, format!("is invalid: {}", reason.to_string())).into()
    }

    /// The damage, for a caller that can continue without the file.
    pub(super) fn into_damage(self) -> Result<FileDamage, String> {
        match self {
            Self::Damaged(damage) => Ok(damage),
            Self::Failed(reason) => Err(reason),
        }
    }
}

impl From<FileDamage> for PointError {
    fn from(damage: FileDamage) -> Self {
        Self::Damaged(damage)
    }
}

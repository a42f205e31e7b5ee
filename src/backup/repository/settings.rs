//! The settings of a repository, in its file `repository.json`. Every later release must read what
//! this one writes. Only commands that write need the file, so a restore works without it.

use serde::{Deserialize, Serialize};

use super::backend::FileProblem;
use super::handle::Repository;
use super::manifest::{FORMAT, hex};
use super::retention::RetentionPolicy;

pub(super) const SETTINGS: &str = "repository.json";

/// The only file of a repository that changes. Release 0.2.19 writes none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct RepositorySettings {
    /// As in a point manifest.
    pub(super) format: u64,
    /// A random number, which tells the repository from another one in its place. Never 0.
    #[serde(with = "hex")]
    pub(super) id: u64,
    /// The `minutes`, `hours` and `days`. Null until a command has expired points.
    pub(super) retention: Option<RetentionPolicy>,
    /// A random number that is new in each version of this file: see `writer.rs`.
    #[serde(with = "hex")]
    pub(super) token: u64,
}

impl RepositorySettings {
    pub(super) fn new(id: Option<u64>) -> Self {
        Self {
            format: FORMAT,
            id: id.unwrap_or_else(|| rand::random_range(1..=u64::MAX)),
            retention: None,
            token: 0,
        }
    }

    /// None if the repository has no such file, or does not exist.
    pub(super) fn read(repository: &Repository) -> Result<Option<Self>, String> {
        let content = repository.backend.read(&[SETTINGS.to_owned()])?.remove(0);
        let settings = match content.map(|bytes| serde_json::from_slice::<Self>(&bytes)) {
            Err(FileProblem::Missing) => return Ok(None),
            Ok(Ok(settings)) if settings.format > FORMAT => {
                return Err(format!(
                    "{SETTINGS} in {repository} {}",
                    FileProblem::LaterFormat
                ));
            }
            Ok(settings) => settings.map_err(|error| format!("is damaged: {error}")),
            Err(problem) => {
                // The manifests show whether the password is wrong.
                repository.catalog()?;
                Err(problem.to_string())
            }
        };
        settings.map(Some).map_err(|problem| {
            format!(
                "{SETTINGS} in {repository} {problem}; delete only that file, and then set the \
                 retention again with 'backup expire'"
            )
        })
    }

    pub(super) fn write(&self, repository: &Repository) -> Result<(), String> {
        let bytes = serde_json::to_vec(self).expect("the settings are JSON");
        repository.backend.write(&[(SETTINGS.to_owned(), bytes)])
    }
}

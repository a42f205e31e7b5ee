//! A backend that can fail, and a cluster that knows what each of its points must have.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::node::admin::requests::backup::{ClusterDescription, key_of};
use crate::saved::Saved;

use super::super::backend::{Backend, FileContent, FileProblem, FileSizes};
use super::super::manifest::{DAY_MS, PointManifest};
use super::super::retention::RetentionPolicy;
use super::super::settings::SETTINGS;
use super::super::{
    Applicant, Catalog, NotAdmitted, PointDraft, PointIndex, PointReader, Repository,
    RepositoryWriter, RetentionChange,
};
use crate::backup::format::line;

/// Midnight of 1 January 2027.
pub(super) const START_MS: u64 = 20_819 * DAY_MS;

/// The actors by their hashes.
pub(super) type Actors = BTreeMap<u64, Saved>;

#[derive(Default)]
pub(super) struct MemoryBackend(Mutex<MemoryFiles>);

#[derive(Default)]
pub(super) struct MemoryFiles {
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// The paths of each read, apart from those of the settings.
    pub(super) reads: Vec<Vec<String>>,
    /// How many requests a server would have got that lists one directory at a time.
    pub(super) requests: usize,
    pub(super) is_remote: bool,
    /// A write fails if the files would take more bytes.
    pub(super) bytes_max: Option<usize>,
    /// One step fails after so many. There is a step before and after each change of a file.
    pub(super) fails_after: Option<usize>,
}

/// A cluster with its `backup create`.
pub(super) struct Source {
    pub(super) backend: Arc<MemoryBackend>,
    pub(super) repository: Repository,
    pub(super) writer: RepositoryWriter,
    pub(super) description: ClusterDescription,
    pub(super) now_ms: u64,
    pub(super) actors: Actors,
    pub(super) unavailable: BTreeSet<u64>,
    pub(super) index: Option<PointIndex>,
    /// The actors of each point that may have been committed, by its `pause_ms`.
    expected: Vec<Actors>,
    changes: BTreeSet<u64>,
    writes: u64,
}

impl MemoryBackend {
    pub(super) fn lock(&self) -> MutexGuard<'_, MemoryFiles> {
        self.0.lock().expect("no panic")
    }

    /// The repository of a new command.
    pub(super) fn open(self: &Arc<Self>) -> Repository {
        Repository::with_backend(self.clone(), "memory".to_owned(), "memory")
    }

    fn sizes(&self, prefix: &str) -> FileSizes {
        let files = &self.lock().files;
        let below = files.iter().filter(|(path, _)| path.starts_with(prefix));
        below
            .map(|(path, bytes)| (path.clone(), bytes.len() as u64))
            .collect()
    }

    fn step(&self) -> Result<(), String> {
        let left = &mut self.lock().fails_after;
        match mem::replace(left, left.and_then(|steps| steps.checked_sub(1))) {
            Some(0) => Err("interrupted".to_owned()),
            _ => Ok(()),
        }
    }
}

impl Backend for MemoryBackend {
    fn list(&self) -> Result<Option<FileSizes>, String> {
        self.step()?;
        let sizes = self.sizes("");
        self.lock().requests += 1 + sizes.len() / 3;
        Ok(Some(sizes))
    }

    fn list_point(&self, directory: &str) -> Result<FileSizes, String> {
        self.step()?;
        self.lock().requests += 1;
        Ok(self.sizes(directory))
    }

    fn is_remote(&self) -> bool {
        self.lock().is_remote
    }

    fn read(&self, paths: &[String]) -> Result<Vec<FileContent>, String> {
        self.step()?;
        self.lock().requests += paths.len();
        if paths != [SETTINGS] {
            self.lock().reads.push(paths.to_vec());
        }
        let read = |path| {
            self.lock()
                .files
                .get(path)
                .cloned()
                .ok_or(FileProblem::Missing)
        };
        Ok(paths.iter().map(read).collect())
    }

    fn write(&self, files: &[(String, Vec<u8>)]) -> Result<(), String> {
        files.iter().rev().try_for_each(|(path, bytes)| {
            self.step()?;
            let used: u64 = self.sizes("").values().sum();
            if self
                .lock()
                .bytes_max
                .is_some_and(|max| used as usize + bytes.len() > max)
            {
                return Err("full".to_owned());
            }
            self.lock().requests += 1;
            let old = self.lock().files.insert(path.clone(), bytes.clone());
            assert!(
                path == SETTINGS || old.is_none_or(|old| old == *bytes),
                "{path} has changed"
            );
            self.step()
        })
    }

    fn delete(&self, paths: &[String]) -> Result<(), String> {
        paths.iter().rev().try_for_each(|path| {
            self.step()?;
            self.lock().requests += 1;
            self.lock().files.remove(path);
            self.step()
        })
    }
}

impl Source {
    pub(super) fn new() -> Self {
        Self::of(1, &Arc::default())
    }

    pub(super) fn of(cluster: u64, backend: &Arc<MemoryBackend>) -> Self {
        let repository = backend.open();
        Self {
            backend: backend.clone(),
            writer: RepositoryWriter::new(repository.clone()),
            repository,
            description: ClusterDescription {
                cluster,
                ..ClusterDescription::default()
            },
            now_ms: START_MS,
            actors: Actors::new(),
            unavailable: BTreeSet::new(),
            index: None,
            expected: Vec::new(),
            changes: BTreeSet::new(),
            writes: 0,
        }
    }

    /// Replaces the command by a new one.
    pub(super) fn restart(&mut self) {
        self.repository = self.backend.open();
        self.writer = RepositoryWriter::new(self.repository.clone());
        self.index = None;
    }

    /// Stores a policy, and applies it. Returns how many points have expired.
    pub(super) fn expire(&mut self, policy: RetentionPolicy) -> Result<usize, String> {
        self.expire_with(RetentionChange {
            minutes: Some(policy.minutes),
            hours: Some(policy.hours),
            days: Some(policy.days),
        })
    }

    pub(super) fn expire_with(&mut self, change: RetentionChange) -> Result<usize, String> {
        let (cluster, mut count) = (self.description.cluster, 0);
        self.writer.open(None)?;
        self.writer.change_retention(change);
        self.writer
            .expire(cluster, self.now_ms, &mut |_| count += 1)?;
        self.writer.announce().map(|()| count)
    }

    /// Gives an account a state and a new version.
    pub(super) fn set(&mut self, key: &str, state: u64) {
        self.put(&serde_json::json!({"type": "account", "key": key, "state": state}));
    }

    /// Gives the actor of an export line a new version.
    pub(super) fn put(&mut self, text: &serde_json::Value) {
        let mut actor = line::read(text.to_string().as_bytes(), 1).expect("a line");
        let hash = hash_of_actor(&actor);
        self.writes += 1;
        actor.version.number = self.writes;
        actor.content.is_edited = false;
        self.actors.insert(hash, actor);
        self.changes.insert(hash);
    }

    pub(super) fn remove(&mut self, key: &str) {
        let removed = self.actors.extract_if(.., |_, actor| actor.key == key);
        self.changes.extend(removed.map(|(hash, _)| hash));
    }

    /// Makes a point after this time.
    pub(super) fn point(&mut self, after_ms: u64) -> Arc<PointManifest> {
        self.now_ms += after_ms;
        self.try_point(false).expect("a point")
    }

    pub(super) fn try_point(&mut self, is_full: bool) -> Result<Arc<PointManifest>, String> {
        let draft = self.begin(is_full)?;
        self.finish(draft)
    }

    pub(super) fn begin(&mut self, is_full: bool) -> Result<PointDraft, String> {
        let index = self.index.take();
        let cluster = self.description.cluster;
        let applicant = Applicant {
            cluster,
            begins_anew: true,
            ..Applicant::default()
        };
        self.writer
            .admit(&applicant)
            .map_err(|refusal| match refusal {
                NotAdmitted::Failed(reason) => reason,
                other => panic!("{other:?}"),
            })?;
        self.writer.store_settings()?;
        let mut draft = PointDraft::begin(&mut self.writer, index, cluster, self.now_ms, is_full)?;
        self.changes.extend(draft.stale_hashes());
        if draft.needs_listing() {
            let hashes = self.actors.keys().copied().chain(draft.hashes());
            self.changes.extend(hashes.filter(|hash| {
                let known = draft.versions(*hash).pop().map(|(_, version)| version);
                known != self.actors.get(hash).map(|actor| actor.version)
            }));
        }
        self.fetch(&mut draft);
        Ok(draft)
    }

    pub(super) fn finish(&mut self, mut draft: PointDraft) -> Result<Arc<PointManifest>, String> {
        self.fetch(&mut draft);
        let mut expected = self.actors.clone();
        for hash in &self.unavailable {
            expected.remove(hash);
            let earlier = draft
                .previous()
                .and_then(|point| self.expected[point.pause_ms as usize].get(hash));
            expected.extend(earlier.map(|actor| (*hash, actor.clone())));
        }
        let number = self.expected.len() as u64;
        self.expected.push(expected);
        let is_incomplete = !self.unavailable.is_empty();
        let point = draft.finish(
            &mut self.writer,
            &self.description,
            self.now_ms,
            number,
            is_incomplete,
        )?;
        self.index = Some(point.index);
        self.writer.announce().map(|()| point.manifest)
    }

    pub(super) fn catalog(&self) -> Catalog {
        self.repository.catalog().expect("a catalog")
    }

    pub(super) fn read(&self, catalog: &Catalog, point: &PointManifest) -> Result<Actors, String> {
        let mut actors = Actors::new();
        PointReader::open(&self.repository, catalog, point)?.verify(&mut |actor| {
            assert_eq!(actors.insert(hash_of_actor(actor), actor.clone()), None);
        })?;
        Ok(actors)
    }

    #[track_caller]
    pub(super) fn assert_restores(&self, catalog: &Catalog, point: &PointManifest) {
        let expected = &self.expected[point.pause_ms as usize];
        assert_eq!(
            self.read(catalog, point).as_ref(),
            Ok(expected),
            "{point:?}"
        );
    }

    #[track_caller]
    pub(super) fn assert_all_restore(&self) {
        let catalog = self.catalog();
        for point in catalog.newest_first(self.description.cluster) {
            self.assert_restores(&catalog, point);
        }
    }

    fn fetch(&mut self, draft: &mut PointDraft) {
        for hash in mem::take(&mut self.changes).difference(&self.unavailable) {
            draft.put(*hash, Vec::from_iter(self.actors.get(hash).cloned()));
        }
    }
}

pub(super) fn hash_of(key: &str) -> u64 {
    key_of("account", key).expect("a key").hash()
}

fn hash_of_actor(actor: &Saved) -> u64 {
    key_of(&actor.actor_type, &actor.key).expect("a key").hash()
}

//! Opens a repository by its name on the command line, and lists its points.

use std::fmt;
use std::path::{self, PathBuf};
use std::sync::{Arc, Mutex};

use xxhash_rust::xxh3::xxh3_64;

use super::backend::{Backend, FileProblem, FileSizes};
use super::catalog::{Catalog, ListedManifests};
use super::directory::LocalDirectory;
use super::manifest::{MANIFEST, PointManifest, parse_path};
use super::rclone::RcloneRemote;
use crate::util::sync::lock;

/// A manifest with the highest number of data files is smaller.
const MANIFEST_BYTES_MAX: u64 = 8 << 20;

/// A directory or an rclone remote with restore points. It is displayed without credentials.
#[derive(Clone)]
pub(crate) struct Repository {
    pub(super) backend: Arc<dyn Backend>,
    shown: String,
    /// Identifies the whole name, on this machine.
    pub(crate) place: u64,
    /// The last catalog. Manifests never change, so a service reads each only once.
    cache: Arc<Mutex<Catalog>>,
}

impl Repository {
    /// Parses a directory or `rclone:REMOTE:PATH`, without touching it.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let is_remote = |text: &str| {
            text.split('/')
                .next()
                .is_some_and(|first| first.contains([':', ',']))
        };
        // The text is not quoted, since it may have credentials.
        let usage = "a repository is a directory, or rclone:REMOTE:PATH with a remote from \
                     'rclone config'; write ./ before a directory with a colon or a comma \
                     in its name";
        match text.strip_prefix("rclone:") {
            Some(remote) if is_remote(remote) && remote.contains(':') => {
                let remote = RcloneRemote(remote.to_owned());
                let shown = format!("rclone:{}", remote.shown());
                Ok(Self::with_backend(Arc::new(remote), shown, text))
            }
            None if !is_remote(text) && text != "-" => {
                let absolute = path::absolute(text).map_err(|_| usage)?;
                let directory: PathBuf = absolute.components().collect();
                let name = directory.display().to_string();
                Ok(Self::with_backend(
                    Arc::new(LocalDirectory(directory)),
                    name.clone(),
                    &name,
                ))
            }
            _ => Err(usage.to_owned()),
        }
    }

    pub(super) fn with_backend(backend: Arc<dyn Backend>, shown: String, name: &str) -> Self {
        let machine = gethostname::gethostname();
        Self {
            backend,
            shown,
            place: xxh3_64(format!("{} {name}", machine.display()).as_bytes()),
            cache: Arc::default(),
        }
    }

    /// Lists the points of all clusters.
    pub(crate) fn catalog(&self) -> Result<Catalog, String> {
        let absent = || format!("the repository {self} does not exist; check its name");
        let list = || self.catalog_of(self.backend.list()?.ok_or_else(absent)?);
        let catalog = list()?;
        let mut manifests = catalog.manifests.values();
        // A point may have expired between the listing and the read of its manifest.
        match manifests.any(|manifest| matches!(manifest, Err(FileProblem::Missing))) {
            true => list(),
            false => Ok(catalog),
        }
    }

    /// The last catalog, with the changes of this command.
    pub(super) fn known(&self) -> Catalog {
        lock(&self.cache).clone()
    }

    /// Records that this command has written or deleted files.
    pub(super) fn edit_known(&self, edit: impl FnOnce(&mut FileSizes, &mut ListedManifests)) {
        let mut cache = lock(&self.cache);
        let Catalog {
            mut sizes,
            mut manifests,
            ..
        } = std::mem::take(&mut *cache);
        edit(&mut sizes, &mut manifests);
        *cache = Catalog::new(sizes, manifests);
    }

    /// The last catalog, after a new listing of only these points.
    pub(super) fn relist<'a>(
        &self,
        points: impl Iterator<Item = &'a PointManifest>,
    ) -> Result<Catalog, String> {
        let mut sizes = lock(&self.cache).sizes.clone();
        for point in points {
            let prefix = point.path("");
            sizes.retain(|path, _| !path.starts_with(&prefix));
            let mut of_point = self.backend.list_point(prefix.trim_end_matches('/'))?;
            // In a versioned bucket, SeaweedFS lists the files of a point only from the root.
            if of_point.is_empty() {
                return self.catalog_of(self.backend.list()?.unwrap_or_default());
            }
            sizes.append(&mut of_point);
        }
        self.catalog_of(sizes)
    }

    /// Reads the manifests of a listing.
    pub(super) fn catalog_of(&self, sizes: FileSizes) -> Result<Catalog, String> {
        let mut cache = lock(&self.cache);
        let mut manifests = ListedManifests::new();
        let mut unread = Vec::new();
        for (path, bytes) in &sizes {
            if let Some(Ok(manifest)) = cache.manifests.get(path)
                && cache.sizes.get(path) == Some(bytes)
            {
                manifests.insert(path.clone(), Ok(manifest.clone()));
            } else if let Some((_, _, MANIFEST)) = parse_path(path) {
                match *bytes {
                    ..=MANIFEST_BYTES_MAX => unread.push(path.clone()),
                    _ => _ = manifests.insert(path.clone(), Err(FileProblem::TooLong)),
                }
            }
        }
        if !unread.is_empty() {
            let contents = self.backend.read(&unread)?;
            if manifests.is_empty()
                && contents
                    .iter()
                    .all(|file| *file == Err(FileProblem::Undecryptable))
            {
                return Err(format!(
                    "the point manifests in {self} cannot be decrypted; check the remote's password"
                ));
            }
            for (path, content) in unread.into_iter().zip(contents) {
                let manifest = content.and_then(|bytes| PointManifest::decode(&path, &bytes));
                manifests.insert(path, manifest.map(Arc::new));
            }
        }
        *cache = Catalog::new(sizes, manifests);
        Ok(cache.clone())
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

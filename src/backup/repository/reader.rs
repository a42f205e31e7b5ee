//! Reads and verifies points. An actor is handed out only if its file matches the manifest, and its
//! line matches the index. A point without a mark is intact only if it has the pages of all actors.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use crate::node::admin::requests::backup::{Key, key_of};
use crate::saved::Saved;

use super::catalog::Catalog;
use super::downloads::{Downloads, PointError};
use super::handle::Repository;
use super::index::{IndexEntry, IndexUndoLog, LinePlace, PointIndex};
use super::lines::{digest_of, key_in, read_lines};
use super::manifest::PointManifest;
use super::pages::needed_pages;
use crate::backup::format::line;

/// The data files to read, and how many selected actors each has.
pub(super) type LineCounts = BTreeMap<LinePlace, usize>;

/// A point, and its damage if it has any.
pub(crate) type VerifiedPoint = (Arc<PointManifest>, Option<String>);

/// A point whose index is loaded.
pub(crate) struct PointReader {
    repository: Repository,
    catalog: Catalog,
    point: Arc<PointManifest>,
    index: PointIndex,
}

impl PointReader {
    pub(crate) fn open(
        repository: &Repository,
        catalog: &Catalog,
        point: &PointManifest,
    ) -> Result<Self, String> {
        let point = Arc::new(point.clone());
        let index = PointIndex::load(repository, catalog, &point);
        Ok(Self {
            repository: repository.clone(),
            catalog: catalog.clone(),
            index: index.map_err(|error| explain(error, catalog, &point))?,
            point,
        })
    }

    pub(crate) fn index(&self) -> &PointIndex {
        &self.index
    }

    /// Reads every file of the chain, also those whose lines have all been replaced.
    pub(crate) fn verify(&self, progress: &mut dyn FnMut(&Saved)) -> Result<(), String> {
        let mut counts = files_from(&self.index, 0);
        counts.extend(count_lines(self.index.iter()));
        self.read_files(&counts, &|_, _| true, &mut |actor| {
            progress(&actor);
            self.check_pages(&actor)
        })
    }

    /// Fails if the point lacks a page of this actor, and has no mark that would warn of that.
    pub(crate) fn check_pages(&self, actor: &Saved) -> Result<(), String> {
        if !self.point.marks.is_empty() || !self.index.lacks_any(&needed_pages(&actor.content)) {
            return Ok(());
        }
        let actor = format!("{} '{}'", actor.actor_type, actor.key);
        Err(format!(
            "the restore point {} cannot be used: {}; 'backup verify --all' shows which points are \
             intact",
            self.point.id,
            lacks_pages(&actor)
        ))
    }

    /// Passes on each selected actor once. It reads only the files that have those.
    pub(crate) fn read(
        &self,
        select: &dyn Fn(&Key, &IndexEntry) -> bool,
        each: &mut dyn FnMut(Saved) -> Result<(), String>,
    ) -> Result<(), String> {
        let selected = self.index.iter().filter(|(key, entry)| select(key, entry));
        self.read_files(&count_lines(selected), select, each)
    }

    fn read_files(
        &self,
        counts: &LineCounts,
        select: &dyn Fn(&Key, &IndexEntry) -> bool,
        each: &mut dyn FnMut(Saved) -> Result<(), String>,
    ) -> Result<(), String> {
        let files = counts.keys().map(|place| self.index.file_at(*place));
        let mut downloads = Downloads::new(&self.repository, &self.catalog, files);
        read_actors(&mut downloads, &self.index, counts, select, each)
            .map_err(|error| explain(error, &self.catalog, &self.point))
    }
}

/// Verifies all points. It walks their tree depth first with one index, and so reads each file
/// once. The result omits the points that have expired meanwhile.
pub(crate) fn verify_all(
    repository: &Repository,
    catalog: &Catalog,
    progress: &mut dyn FnMut(&Saved),
) -> Result<Vec<VerifiedPoint>, String> {
    let complete = catalog
        .points
        .iter()
        .filter(|point| catalog.damage(point).is_none());
    let mut points = Vec::from_iter(complete);
    points.sort_by_cached_key(|point| {
        let mut ids = Vec::from_iter(catalog.ancestry(point).map(|point| &point.id));
        ids.reverse();
        ids
    });
    let files = points.iter().flat_map(|point| point.files());
    let mut downloads = Downloads::new(repository, catalog, files);
    let mut damaged = BTreeMap::<&String, String>::new();
    let mut index = PointIndex::default();
    // For each point of the chain, its undo log and its actors that lack pages.
    let mut path = Vec::<(IndexUndoLog, BTreeSet<Key>)>::new();
    let mut incomplete = BTreeMap::<&String, String>::new();
    for point in points {
        if let Some(damage) = point.parent.as_ref().and_then(|id| damaged.get(id)) {
            damaged.insert(&point.id, damage.clone());
            continue;
        }
        while index.chain.last().map(|last| &last.id) != point.parent.as_ref()
            && let Some((undo_log, _)) = path.pop()
        {
            index.undo(undo_log);
        }
        let mut undo_log = IndexUndoLog::new();
        if let Err(error) = verify_child(&mut downloads, &mut index, point, &mut undo_log, progress)
        {
            damaged.insert(&point.id, error.into_damage()?.to_string());
        }
        let before = path.last().into_iter().flat_map(|(_, lacking)| lacking);
        let lacking = actors_lacking_pages(&index, before, &undo_log);
        if let Some(actor) = lacking.first().filter(|_| point.marks.is_empty()) {
            incomplete.insert(&point.id, lacks_pages(&index.label(actor)));
        }
        path.push((undo_log, lacking));
    }
    let current = repository.catalog()?;
    let remaining = catalog.points.iter().filter(|point| current.has(point));
    let results = remaining.map(|point| {
        let damage = damaged.remove(&point.id).or_else(|| catalog.damage(point));
        (
            point.clone(),
            damage.or_else(|| incomplete.remove(&point.id)),
        )
    });
    Ok(results.collect())
}

pub(super) fn count_lines<'a>(
    entries: impl Iterator<Item = (&'a Key, &'a IndexEntry)>,
) -> LineCounts {
    let mut counts = LineCounts::new();
    for (_, entry) in entries {
        *counts.entry(entry.place).or_default() += 1;
    }
    counts
}

/// Advances the index to a child of its last point, and verifies the files of that child.
fn verify_child(
    downloads: &mut Downloads<'_>,
    index: &mut PointIndex,
    point: &Arc<PointManifest>,
    undo_log: &mut IndexUndoLog,
    progress: &mut dyn FnMut(&Saved),
) -> Result<(), PointError> {
    let depth = index.next_depth();
    index.apply(downloads, point, Some(undo_log))?;
    let changed = undo_log
        .iter()
        .filter_map(|(key, _)| Some((key, index.get(key)?)));
    let stored = changed.filter(|(_, entry)| entry.place.depth == depth);
    let mut counts = files_from(index, depth);
    counts.extend(count_lines(stored));
    let mut needs = Vec::new();
    read_actors(downloads, index, &counts, &|_, _| true, &mut |actor| {
        progress(&actor);
        let pages = needed_pages(&actor.content);
        if !pages.is_empty() {
            needs.push((key_of(&actor.actor_type, &actor.key)?, pages));
        }
        Ok(())
    })?;
    for (key, pages) in needs {
        index.set_pages(key, pages);
    }
    Ok(())
}

/// The actors of a point that lack pages. Only those can that did in its parent, that have changed
/// since, or whose pages have.
fn actors_lacking_pages<'a>(
    index: &PointIndex,
    in_parent: impl Iterator<Item = &'a Key>,
    changes: &'a IndexUndoLog,
) -> BTreeSet<Key> {
    let changed = changes.iter().map(|(key, old)| {
        let actor_of_page = old.as_ref().and_then(|old| old.actor.as_deref());
        actor_of_page.unwrap_or(key)
    });
    let candidates: BTreeSet<&Key> = in_parent.chain(changed).collect();
    let lacks = |key: &&Key| {
        index
            .get(key)
            .is_some_and(|entry| index.lacks_any(&entry.pages))
    };
    candidates.into_iter().filter(lacks).cloned().collect()
}

fn lacks_pages(actor: &str) -> String {
    format!("{actor} lacks pages of its events or rows")
}

/// All data files of the chain from this depth on, with counts of 0.
fn files_from(index: &PointIndex, first: u16) -> LineCounts {
    let places = (first..index.next_depth()).flat_map(|depth| {
        let files = (0..=u16::MAX).take(index.chain[usize::from(depth)].data.len());
        files.map(move |file| (LinePlace { depth, file }, 0))
    });
    places.collect()
}

fn read_actors(
    downloads: &mut Downloads<'_>,
    index: &PointIndex,
    counts: &LineCounts,
    select: &dyn Fn(&Key, &IndexEntry) -> bool,
    each: &mut dyn FnMut(Saved) -> Result<(), String>,
) -> Result<(), PointError> {
    for (place, count) in counts {
        let file = index.file_at(*place);
        let mut found = HashSet::new();
        read_lines(downloads, &file, |text| {
            if let Some(key) = key_in(text)
                && let Some(entry) = index.get(&key)
                && entry.place == *place
                && select(&key, entry)
                && digest_of(text) == Some(entry.digest)
                && found.insert(key)
            {
                let invalid = |reason| PointError::invalid(&file, reason);
                let mut actor = line::read(text, 1).map_err(invalid)?;
                actor.version = entry.version;
                each(actor).map_err(PointError::Failed)?;
            }
            Ok(())
        })?;
        if found.len() != *count {
            return Err(PointError::invalid(&file, "it lacks a line of the index"));
        }
    }
    Ok(())
}

/// The text of an error. For damage, it names the newest earlier point that does not need the file.
fn explain(error: PointError, catalog: &Catalog, point: &PointManifest) -> String {
    let damage = match error {
        PointError::Damaged(damage) => damage,
        PointError::Failed(reason) => return reason,
    };
    let has_file = |point: &Arc<PointManifest>| damage.path.starts_with(&point.path(""));
    let earlier = catalog
        .newest_first(point.cluster)
        .filter(|other| other.sequence < point.sequence && catalog.is_good(other))
        .find(|other| !catalog.ancestry(other).any(has_file));
    let advice = match earlier {
        Some(earlier) => format!("try the earlier --point {}", earlier.id),
        None => "'backup verify --all' shows whether another point is intact".to_owned(),
    };
    format!(
        "the restore point {} cannot be used: {damage}; {advice}. \
         If the cluster is healthy, make a new point with 'backup create --full'",
        point.id
    )
}

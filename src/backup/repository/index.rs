//! The keys of a point, in memory and in its index file.
//!
//! A *depth* is the position of a point in the chain, from 0 for the full point. Changes that no
//! point has yet are at the depth after the last. Each key has the depth of its last change, so the
//! index yields the difference from any possible parent, without a copy of that parent's index.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Version;
use crate::node::admin::requests::backup::{Key, key_of};
use crate::saved::Saved;
use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use super::downloads::{Downloads, PointError};
use super::handle::Repository;
use super::lines::{GzipLines, TypeAndKey, line_of, read_lines};
use super::manifest::{PointFile, PointLevel, PointManifest, parse_hex};
use super::pages::PageRange;
use crate::untyped::json;

/// All actors of a point. A key of up to 23 bytes takes about 180 bytes.
#[derive(Default)]
pub(crate) struct PointIndex {
    pub(super) chain: Vec<Arc<PointManifest>>,
    entries: BTreeMap<(u64, Key), IndexEntry>,
    /// The removed keys that a parent of a later point may have.
    removed: BTreeMap<(u64, Key), KeyDepths>,
    type_names: BTreeMap<u32, String>,
    digest_sum: u64,
}

#[derive(Clone)]
pub(crate) struct IndexEntry {
    pub(crate) version: Version,
    /// The actor of a page.
    pub(crate) actor: Option<Box<Key>>,
    /// The pages that an actor needs. A point of 0.2.19 lists none.
    pub(super) pages: Box<[PageRange]>,
    pub(super) digest: u64,
    pub(super) place: LinePlace,
    /// [`PointIndex::set`] maintains these.
    pub(super) depths: KeyDepths,
}

/// The data file that has the line of an actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinePlace {
    pub(super) depth: u16,
    pub(super) file: u16,
}

#[derive(Clone, Copy, Default)]
pub(super) struct KeyDepths {
    /// No possible parent below this depth has the key.
    created: u16,
    changed: u16,
}

/// The entries that a point has replaced, in order. None for a key that it has added.
pub(super) type IndexUndoLog = Vec<(Key, Option<IndexEntry>)>;

/// A line of an index file. There is one for each actor that differs from the parent.
///
/// To read a point, apply the indexes of its ancestors from the full point on, and then its own:
///
/// | a line | meaning |
/// | --- | --- |
/// | with `file` | The actor's export line is in the data file with that number. |
/// | only with `version` | The actor keeps its export line, but has this version. |
/// | with `removed` | The actor does not exist. |
#[derive(Default, Serialize, Deserialize)]
struct IndexLine {
    #[serde(rename = "type")]
    actor_type: String,
    key: String,
    /// Overrides the version in the actor's line.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Version>,
    /// The digest of that line in hexadecimal: see `lines.rs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    /// The data file of this point that has the line. Its lines in other files do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<u16>,
    /// The actor of a page.
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<TypeAndKey>,
    /// The archived pages that the actor needs, each range with its `first` and `last` index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pages: Vec<PageRange>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    removed: bool,
}

impl IndexEntry {
    /// Whether the actor has the same line, apart from its version.
    pub(crate) fn has_content(&self, actor: Saved) -> bool {
        line_of(actor).is_ok_and(|(_, digest)| digest == self.digest)
    }
}

impl PointIndex {
    pub(crate) fn get(&self, key: &Key) -> Option<&IndexEntry> {
        self.entries.get(&(key.hash(), key.clone()))
    }

    /// All actors, by ascending hash.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &IndexEntry)> {
        self.entries.iter().map(|((_, key), entry)| (key, entry))
    }

    pub(super) fn with_hash(&self, hash: u64) -> impl Iterator<Item = (&Key, &IndexEntry)> {
        let lowest = Key::new([0; 4].into(), "");
        self.entries
            .range((hash, lowest)..)
            .take_while(move |((other, _), _)| *other == hash)
            .map(|((_, key), entry)| (key, entry))
    }

    /// The type of an actor of this point, as in an export.
    pub(crate) fn type_name(&self, key: &Key) -> &str {
        self.type_names.get(&key.kind().0).map_or("", |name| name)
    }

    /// The type and the key of an actor, for a message.
    pub(super) fn label(&self, key: &Key) -> String {
        format!("{} '{}'", self.type_name(key), key.name())
    }

    /// Whether one of these pages is absent, or deleted.
    pub(super) fn lacks_any(&self, pages: &[PageRange]) -> bool {
        let mut keys = pages.iter().flat_map(PageRange::keys);
        keys.any(|key| self.get(&key).is_none_or(|page| page.actor.is_none()))
    }

    /// Records the pages that the line of an actor needs, whatever the index file has said.
    pub(super) fn set_pages(&mut self, key: Key, pages: Box<[PageRange]>) {
        if let Some(entry) = self.entries.get_mut(&(key.hash(), key)) {
            entry.pages = pages;
        }
    }

    pub(super) fn load(
        repository: &Repository,
        catalog: &Catalog,
        point: &Arc<PointManifest>,
    ) -> Result<Self, PointError> {
        let chain = catalog.chain(point)?;
        let files = chain.iter().map(|point| point.index_file());
        let mut downloads = Downloads::new(repository, catalog, files);
        let mut index = Self::default();
        for point in &chain {
            index.apply(&mut downloads, point, None)?;
        }
        index.prune_removed();
        Ok(index)
    }

    /// The depth of the changes that no point has yet.
    pub(super) fn next_depth(&self) -> u16 {
        self.chain.len() as u16
    }

    /// The depth of a new point of this level.
    pub(super) fn depth_for(&self, level: PointLevel) -> u16 {
        match self.chain.iter().rposition(|point| point.level >= level) {
            Some(parent) if level != PointLevel::Full => parent as u16 + 1,
            _ => 0,
        }
    }

    pub(super) fn file_at(&self, place: LinePlace) -> PointFile {
        self.chain[usize::from(place.depth)].data_file(place.file.into())
    }

    /// Makes a key, and remembers the name of its type. A name is preferred to `#` and its hash.
    pub(super) fn register(&mut self, actor_type: &str, name: &str) -> Option<Key> {
        let key = key_of(actor_type, name).ok()?;
        let known = self.type_names.entry(key.kind().0).or_default();
        if known.is_empty() || known.starts_with('#') {
            actor_type.clone_into(known);
        }
        Some(key)
    }

    /// Replaces or removes the entry of a key, and returns the earlier one.
    pub(super) fn set(&mut self, key: Key, entry: Option<IndexEntry>) -> Option<IndexEntry> {
        let key = (key.hash(), key);
        let old = self.entries.remove(&key);
        let digest = |entry: &Option<IndexEntry>| entry.as_ref().map_or(0, |entry| entry.digest);
        let difference = digest(&entry).wrapping_sub(digest(&old));
        self.digest_sum = self.digest_sum.wrapping_add(difference);
        let old_depths = old.as_ref().map(|old| old.depths);
        let old_depths = old_depths.or_else(|| self.removed.remove(&key));
        let changed = self.next_depth();
        let created = old_depths.map_or(changed, |depths| depths.created);
        let depths = KeyDepths { created, changed };
        match entry {
            Some(entry) => _ = self.entries.insert(key, IndexEntry { depths, ..entry }),
            None if created < changed => _ = self.removed.insert(key, depths),
            None => {}
        }
        old
    }

    /// Applies the index file of a child of the last point. The chain has the child even after an
    /// error, so that [`undo`](Self::undo) works.
    pub(super) fn apply(
        &mut self,
        downloads: &mut Downloads<'_>,
        point: &Arc<PointManifest>,
        mut undo_log: Option<&mut IndexUndoLog>,
    ) -> Result<(), PointError> {
        let file = point.index_file();
        let applied = read_lines(downloads, &file, |text| {
            let invalid = || PointError::invalid(&file, "a line is not an index entry");
            let (key, entry) = self.parse(text, point).ok_or_else(invalid)?;
            let old = self.set(key.clone(), entry);
            if let Some(undo_log) = &mut undo_log {
                undo_log.push((key, old));
            }
            Ok(())
        });
        self.chain.push(point.clone());
        applied?;
        let is_too_deep = self.chain.len() > u16::MAX.into();
        if self.entries.len() as u64 != point.actors
            || self.digest_sum != point.digest_sum
            || is_too_deep
        {
            return Err(PointError::invalid(&file, "it contradicts its manifest"));
        }
        Ok(())
    }

    /// Returns to the parent of the last point. The result is only good for reading.
    pub(super) fn undo(&mut self, undo_log: IndexUndoLog) {
        self.chain.pop();
        for (key, entry) in undo_log.into_iter().rev() {
            self.set(key, entry);
        }
        self.removed.clear();
    }

    /// The index file of a new point, whose counts this sets.
    pub(super) fn encode(&self, point: &mut PointManifest) -> Vec<u8> {
        let depth = self.depth_for(point.level);
        let mut file = GzipLines::new();
        let mut push = |key: &Key, mut line: IndexLine| {
            line.actor_type = self.type_name(key).to_owned();
            line.key = key.name().to_owned();
            file.push((json::line(&line).expect("an entry is JSON") + "\n").as_bytes());
        };
        for (key, entry) in self
            .iter()
            .filter(|(_, entry)| entry.depths.changed >= depth)
        {
            let mut line = IndexLine {
                version: Some(entry.version),
                pages: entry.pages.to_vec(),
                ..IndexLine::default()
            };
            if entry.place.depth >= depth {
                assert_eq!(entry.place.depth, self.next_depth(), "it has the line");
                point.changed += 1;
                line.digest = Some(format!("{:016x}", entry.digest));
                line.file = Some(entry.place.file);
                line.actor = entry.actor.as_deref().map(|actor| TypeAndKey {
                    actor_type: self.type_name(actor).to_owned(),
                    key: actor.name().to_owned(),
                });
            }
            push(key, line);
        }
        for ((_, key), depths) in &self.removed {
            if depths.created < depth && depths.changed >= depth {
                point.removed += 1;
                push(
                    key,
                    IndexLine {
                        removed: true,
                        ..IndexLine::default()
                    },
                );
            }
        }
        point.actors = self.entries.len() as u64;
        point.digest_sum = self.digest_sum;
        file.finish()
    }

    /// Ends the chain with a new point, in place of the points after its parent.
    pub(super) fn advance(&mut self, point: Arc<PointManifest>) {
        let depth = self.depth_for(point.level);
        let live = self.entries.values_mut().map(|entry| {
            entry.place.depth = entry.place.depth.min(depth);
            &mut entry.depths
        });
        for depths in live.chain(self.removed.values_mut()) {
            depths.created = depths.created.min(depth);
            depths.changed = depths.changed.min(depth);
        }
        self.chain.truncate(depth.into());
        self.chain.push(point);
        self.prune_removed();
    }

    /// Keeps only the removals that the next hour point or day point may have to repeat.
    fn prune_removed(&mut self) {
        let hour = self.depth_for(PointLevel::Hour);
        let day = self.depth_for(PointLevel::Day);
        self.removed
            .retain(|_, depths| depths.created < hour && depths.changed >= day);
    }

    /// The key of a line, and its new entry unless the line removes it.
    fn parse(&mut self, text: &[u8], point: &PointManifest) -> Option<(Key, Option<IndexEntry>)> {
        let line: IndexLine = serde_json::from_slice(text).ok()?;
        let key = self.register(&line.actor_type, &line.key)?;
        if line.removed {
            return Some((key, None));
        }
        let version = line.version?;
        let actor = line
            .actor
            .and_then(|actor| self.register(&actor.actor_type, &actor.key));
        let entry = match line.file {
            Some(file) if usize::from(file) >= point.data.len() => return None,
            Some(file) => IndexEntry {
                version,
                actor: actor.map(Box::new),
                pages: line.pages.into(),
                digest: parse_hex(&line.digest?)?,
                place: LinePlace {
                    depth: self.next_depth(),
                    file,
                },
                depths: KeyDepths::default(),
            },
            None => {
                let mut entry = self.get(&key)?.clone();
                entry.version = version;
                if !line.pages.is_empty() {
                    entry.pages = line.pages.into();
                }
                entry
            }
        };
        Some((key, Some(entry)))
    }
}

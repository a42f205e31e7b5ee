//! Writes a restore point.
//!
//! ```text
//!   put ─▶ buffer ── flush ─▶ data files ── finish ─▶ index, a check of the chain, manifest
//! ```
//! A draft begins with the index of the previous point, and changes it. A key that gets no `put`
//! keeps its line, so an unavailable actor is not a deleted one.
//!
//! Only a successful [`PointDraft::finish`] returns the index. After any other outcome the next
//! draft loads one from the repository. So no point builds on changes that were not committed.
//!
//! A point in which an actor lacks a page is marked. The index lists the pages that each actor
//! needs, since a page can vanish while its actor stays the same.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use crate::node::admin::requests::backup::{ClusterDescription, Key, key_of};
use crate::saved::{PAGE_TYPES, Saved};
use crate::{Version, untyped};

use super::catalog::Catalog;
use super::downloads::Downloads;
use super::handle::Repository;
use super::index::{IndexEntry, KeyDepths, LinePlace, PointIndex};
use super::lines::{GzipLines, TypeAndKey, digest_of, key_in, line_of, read_lines};
use super::manifest::{FORMAT, FileChecksum, PointLevel, PointManifest, PointMark, new_id};
use super::pages::needed_pages;
use super::parent::{can_continue, level_after, load_latest};
use super::reader::count_lines;
use super::writer::RepositoryWriter;

/// The actors that wait in memory. One that changes again meanwhile is uploaded only once.
const BUFFER_BYTES: usize = 64 << 20;

/// A data file ends after this much text, since a reader holds whole files in memory.
const FILE_TEXT_BYTES: usize = 64 << 20;

const WARNINGS_MAX: usize = 10;

/// A point that is being written.
pub(crate) struct PointDraft {
    repository: Repository,
    catalog: Catalog,
    manifest: PointManifest,
    index: PointIndex,
    needs_listing: bool,
    /// All actors of each hash.
    buffer: BTreeMap<u64, Vec<Saved>>,
    buffered_bytes: usize,
    open_file: GzipLines,
    /// The closed files whose upload has not succeeded yet.
    uploads: Vec<(String, Vec<u8>)>,
    is_incomplete: bool,
    warnings: Vec<String>,
}

pub(crate) struct FinishedPoint {
    pub(crate) manifest: Arc<PointManifest>,
    /// For the next draft.
    pub(crate) index: PointIndex,
    pub(crate) warnings: Vec<String>,
}

impl PointDraft {
    /// Chooses the level and the parent. `previous` is the index of this command's last point.
    pub(crate) fn begin(
        writer: &mut RepositoryWriter,
        previous: Option<PointIndex>,
        cluster: u64,
        now_ms: u64,
        is_full: bool,
    ) -> Result<Self, String> {
        let (repository, catalog) = (&writer.repository, writer.catalog());
        let previous = previous.filter(|index| can_continue(index, &catalog, cluster));
        let last = previous.as_ref().and_then(|index| index.chain.last());
        let needs_listing = last.is_none_or(|last| last.marks.contains(&PointMark::Incomplete));
        let loaded = previous.map_or_else(|| load_latest(repository, &catalog, cluster), Ok);
        let (damage, index) = match loaded {
            Ok(index) => (
                index.chain.last().and_then(|last| catalog.damage(last)),
                index,
            ),
            Err(error) => (
                Some(error.into_damage()?.to_string()),
                PointIndex::default(),
            ),
        };
        let level = match is_full || damage.is_some() {
            true => PointLevel::Full,
            false => level_after(&index.chain, now_ms),
        };
        let ancestors = &index.chain[..index.depth_for(level).into()];
        let warning = damage.map(|damage| format!("{damage}, so the next point is a full one"));
        let is_successor = match catalog.newest_first(cluster).next() {
            Some(newest) => newest.is_successor,
            None => !catalog.points.is_empty(),
        };
        let id = new_id(now_ms);
        writer.unfinished = Some(id.clone());
        Ok(Self {
            repository: repository.clone(),
            catalog,
            manifest: PointManifest {
                format: FORMAT,
                cluster,
                id,
                is_successor,
                level,
                parent: ancestors.last().map(|parent| parent.id.clone()),
                ..PointManifest::default()
            },
            index,
            needs_listing,
            buffer: BTreeMap::new(),
            buffered_bytes: 0,
            open_file: GzipLines::new(),
            uploads: Vec::new(),
            is_incomplete: false,
            warnings: Vec::from_iter(warning),
        })
    }

    /// Whether the caller must compare all versions, since the changes after its last point are not
    /// enough.
    pub(crate) fn needs_listing(&self) -> bool {
        self.needs_listing
    }

    /// The point whose actors the draft began with.
    pub(crate) fn previous(&self) -> Option<&PointManifest> {
        self.index.chain.last().map(Arc::as_ref)
    }

    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        mem::take(&mut self.warnings)
    }

    /// The hashes to fetch again, since their lines are in points after the parent.
    pub(crate) fn stale_hashes(&self) -> Vec<u64> {
        let hashes = self.stale_entries().map(|(key, _)| key.hash());
        let mut hashes = Vec::from_iter(hashes.filter(|hash| !self.buffer.contains_key(hash)));
        hashes.dedup();
        hashes
    }

    /// All hashes that may have actors in the draft, ascending.
    pub(crate) fn hashes(&self) -> Vec<u64> {
        let mut hashes = Vec::from_iter(self.index.iter().map(|(key, _)| key.hash()));
        hashes.extend(self.buffer.keys());
        hashes.sort();
        hashes.dedup();
        hashes
    }

    /// The actors that the draft has with this hash.
    pub(crate) fn versions(&self, hash: u64) -> Vec<(Key, Version)> {
        let Some(actors) = self.buffer.get(&hash) else {
            let entries = self.index.with_hash(hash);
            return Vec::from_iter(entries.map(|(key, entry)| (key.clone(), entry.version)));
        };
        let key = |actor: &Saved| key_of(&actor.actor_type, &actor.key).ok();
        let versions = actors
            .iter()
            .map(|actor| Some((key(actor)?, actor.version)));
        versions.flatten().collect()
    }

    /// Replaces all actors with this hash. It only buffers them, so it may run during the pause.
    pub(crate) fn put(&mut self, hash: u64, mut actors: Vec<Saved>) {
        actors.shrink_to_fit();
        self.buffered_bytes += memory_of(&actors);
        if let Some(replaced) = self.buffer.insert(hash, actors) {
            self.buffered_bytes -= memory_of(&replaced);
        }
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    pub(crate) fn should_flush(&self) -> bool {
        self.buffered_bytes > BUFFER_BYTES
    }

    /// Uploads the buffered actors that have changed. The draft stays valid after an error.
    pub(crate) fn flush(&mut self) -> Result<(), String> {
        self.store_buffer();
        self.close_file();
        self.upload()
    }

    /// Uploads the remaining files, and commits the point. After an error the point may exist.
    pub(crate) fn finish(
        mut self,
        writer: &mut RepositoryWriter,
        cluster: &ClusterDescription,
        time_ms: u64,
        pause_ms: u64,
        is_incomplete: bool,
    ) -> Result<FinishedPoint, String> {
        self.store_buffer();
        self.copy_stale_lines()?;
        self.close_file();
        self.check_pages();
        let index_file = self.index.encode(&mut self.manifest);
        self.manifest.index = FileChecksum::of(&index_file);
        self.uploads
            .push((self.manifest.index_file().path, index_file));
        self.upload()?;

        let catalog = writer.check(self.points_to_check().into_iter())?;
        // The pages of an unavailable actor are known only if its earlier entry has them.
        let lists_pages = !is_incomplete || self.previous().is_none_or(|point| point.lists_pages);
        let newest = catalog.newest_first(self.manifest.cluster).next();
        let marks = [
            (is_incomplete || self.is_incomplete).then_some(PointMark::Incomplete),
            cluster.has_possible_loss.then_some(PointMark::PossibleLoss),
            (self.manifest.actors == 0).then_some(PointMark::Empty),
        ];
        let manifest = Arc::new(PointManifest {
            sequence: newest.map_or(1, |point| point.sequence.saturating_add(1)),
            time_ms,
            marks: marks.into_iter().flatten().collect(),
            epoch: cluster.epoch,
            lost_at: cluster.lost_at,
            pause_ms,
            lists_pages,
            has_held_work: cluster.has_held_work(),
            ..self.manifest
        });
        if let Err(damage) = catalog.check(&manifest) {
            return Err(format!("{damage}; the next attempt will not need it"));
        }
        writer.commit(&manifest)?;
        self.index.advance(manifest.clone());
        Ok(FinishedPoint {
            manifest,
            index: self.index,
            warnings: self.warnings,
        })
    }

    /// The points whose files are listed before the commit: this one and its ancestors. On a remote
    /// each costs a request, so within an hour only the first and the last ancestor count.
    fn points_to_check(&self) -> Vec<&PointManifest> {
        let depth = self.index.depth_for(self.manifest.level);
        let mut points: Vec<_> = self.index.chain[..depth.into()]
            .iter()
            .map(Arc::as_ref)
            .collect();
        let is_frequent = self.manifest.level == PointLevel::Minute;
        if is_frequent && self.repository.backend.is_remote() && points.len() > 2 {
            points.drain(1..points.len() - 1);
        }
        points.push(&self.manifest);
        points
    }

    fn check_pages(&mut self) {
        let lacking = self
            .index
            .iter()
            .filter(|(_, entry)| self.index.lacks_any(&entry.pages));
        let lacking = lacking.map(|(key, _)| self.index.label(key));
        for actor in lacking.take(WARNINGS_MAX).collect::<Vec<_>>() {
            self.mark_incomplete(&format!(
                "{actor} lacks pages of its events or rows; unless its restore is under way, \
                 restore it from an earlier point, or delete it"
            ));
        }
    }

    /// The depths of the points after the parent, whose files the new point cannot use.
    fn stale_depths(&self) -> Range<u16> {
        self.index.depth_for(self.manifest.level)..self.index.next_depth()
    }

    fn stale_entries(&self) -> impl Iterator<Item = (&Key, &IndexEntry)> {
        let stale = self.stale_depths();
        let entries = self.index.iter();
        entries.filter(move |(_, entry)| stale.contains(&entry.place.depth))
    }

    fn store_buffer(&mut self) {
        self.buffered_bytes = 0;
        for (hash, actors) in mem::take(&mut self.buffer) {
            let mut absent = self.versions(hash);
            for actor in actors {
                let stored = match self.index.register(&actor.actor_type, &actor.key) {
                    Some(key) => {
                        absent.retain(|(other, _)| *other != key);
                        self.store(key, actor)
                    }
                    None => Err("the node has sent an invalid key".to_owned()),
                };
                stored.unwrap_or_else(|reason| self.mark_incomplete(&reason));
            }
            for (key, _) in absent {
                self.index.set(key, None);
            }
        }
    }

    fn store(&mut self, key: Key, actor: Saved) -> Result<(), String> {
        let version = actor.version;
        let page_actor = self.actor_of_page(&actor);
        let pages = needed_pages(&actor.content);
        let (line, digest) = line_of(actor)?;
        let stale = self.stale_depths();
        let old = self.index.get(&key);
        let same = old.filter(|old| old.digest == digest && !stale.contains(&old.place.depth));
        let place = match same {
            Some(old) if old.version == version && old.pages == pages => return Ok(()),
            Some(old) => old.place,
            None => self.append(&line),
        };
        let entry = IndexEntry {
            version,
            actor: page_actor.map(Box::new),
            pages,
            digest,
            place,
            depths: KeyDepths::default(),
        };
        self.index.set(key, Some(entry));
        Ok(())
    }

    fn actor_of_page(&mut self, page: &Saved) -> Option<Key> {
        if !PAGE_TYPES.contains(&&*page.actor_type) {
            return None;
        }
        let actor: TypeAndKey = untyped::unpacked(&page.content.state).ok()?;
        self.index.register(&actor.actor_type, &actor.key)
    }

    /// Copies the lines that were not fetched again from the previous chain. If such a line is
    /// damaged too, the point lacks the actor.
    fn copy_stale_lines(&mut self) -> Result<(), String> {
        let counts = count_lines(self.stale_entries());
        let repository = self.repository.clone();
        let catalog = mem::take(&mut self.catalog);
        let files = counts.keys().map(|place| self.index.file_at(*place));
        let mut downloads = Downloads::new(&repository, &catalog, files);
        for place in counts.into_keys() {
            let copied = read_lines(&mut downloads, &self.index.file_at(place), |line| {
                if let Some(key) = key_in(line)
                    && let Some(mut entry) = self.index.get(&key).cloned()
                    && entry.place == place
                    && digest_of(line) == Some(entry.digest)
                {
                    entry.place = self.append(line);
                    self.index.set(key, Some(entry));
                }
                Ok(())
            });
            if let Err(error) = copied {
                self.mark_incomplete(&error.into_damage()?.to_string());
            }
            self.upload()?;
        }
        for key in Vec::from_iter(self.stale_entries().map(|(key, _)| key.clone())) {
            let actor = self.index.label(&key);
            self.mark_incomplete(&format!(
                "{actor} is unavailable, and its earlier line is lost"
            ));
            self.index.set(key, None);
        }
        Ok(())
    }

    fn mark_incomplete(&mut self, reason: &str) {
        self.is_incomplete = true;
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings
                .push(format!("the point is incomplete: {reason}"));
        }
    }

    fn append(&mut self, line: &[u8]) -> LinePlace {
        if self.open_file.text_bytes >= FILE_TEXT_BYTES {
            self.close_file();
        }
        self.open_file.push(line);
        LinePlace {
            depth: self.index.next_depth(),
            file: self.manifest.data.len() as u16,
        }
    }

    fn close_file(&mut self) {
        if self.open_file.text_bytes > 0 {
            let bytes = mem::replace(&mut self.open_file, GzipLines::new()).finish();
            self.manifest.data.push(FileChecksum::of(&bytes));
            let file = self.manifest.data_file(self.manifest.data.len() - 1);
            self.uploads.push((file.path, bytes));
        }
    }

    fn upload(&mut self) -> Result<(), String> {
        if self.manifest.data.len() > u16::MAX.into() {
            return Err("the point has too many files; take snapshots of the disks".to_owned());
        }
        if !self.uploads.is_empty() {
            self.repository.backend.write(&self.uploads)?;
            self.uploads.clear();
        }
        Ok(())
    }
}

fn memory_of(actors: &[Saved]) -> usize {
    let heap =
        |actor: &Saved| actor.actor_type.len() + actor.key.len() + actor.content.approx_bytes();
    size_of::<(u64, Vec<Saved>)>() + size_of_val(actors) + actors.iter().map(heap).sum::<usize>()
}

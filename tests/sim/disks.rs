//! The simulated disks of the nodes, and their writer threads. A disk lags, may be full, and loses
//! the tail that was not fsynced. A replaced store stays as a previous store until a durable
//! manifest supersedes it.

use std::collections::{BTreeMap, VecDeque};

use statekeeper::protocol::disks::{Cut, Effect, Folder, Found, Input, Note, Rewrite};
use statekeeper::protocol::engine::{CutEnd, Records, Stock};
use statekeeper::protocol::types::{Epoch, FolderId, Key, Kind};
use statekeeper::protocol::{SHARDS, members, part};

use super::calls::shard_of;
use super::cluster::{Cluster, Event};
use super::network::Place;

/// A log with this many entries is compacted.
const REWRITE_AT: usize = 60;

/// An entry of a disk's log.
#[derive(Clone, Debug)]
enum Entry {
    Record(Key, Epoch, u64, Vec<u8>),
    Removal(Key),
    Note(Note),
}

/// The store at one place.
#[derive(Clone, Debug)]
pub struct Disk {
    pub id: FolderId,
    log: Vec<Entry>,
    /// How many entries survive a power loss.
    synced: usize,
    /// The logs of the previous stores that have records. No node reads stores that were set aside,
    /// so those are dropped here.
    previous: Vec<Vec<Entry>>,
    pub is_full: bool,
    has_refused: bool,
    /// The longest duration of a step of the writer.
    pub lag: u64,
    /// The incarnation whose checkpoint was fsynced last, and when that checkpoint began.
    pub complete: (u64, u64),
}

impl Disk {
    pub fn new(id: FolderId) -> Self {
        Self {
            id,
            log: Vec::new(),
            synced: 0,
            previous: Vec::new(),
            is_full: false,
            has_refused: false,
            lag: 5,
            complete: (0, 0),
        }
    }

    /// Loses some of the entries that are not fsynced.
    pub fn cut_power(&mut self, dice: u64) {
        let unsynced = (self.log.len() - self.synced) as u64;
        self.log
            .truncate(self.synced + (dice % (unsynced + 1)) as usize);
    }

    /// Opens the store, and returns what a process finds in it.
    pub fn open(&mut self) -> Folder {
        self.synced = self.log.len();
        Folder::new(self.id, self.found())
    }

    /// The last manifest that is fsynced.
    pub fn note(&self) -> Option<&Note> {
        last_note(&self.log[..self.synced])
    }

    /// Begins a new store with that manifest.
    fn replace(&mut self, note: Note, sets_aside: bool) {
        let old = std::mem::replace(&mut self.log, vec![Entry::Note(note)]);
        if old.iter().any(|it| matches!(it, Entry::Record(..))) {
            self.previous.push(old);
        }
        self.previous.retain(|_| !sets_aside);
        (self.synced, self.has_refused) = (1, false);
    }

    fn found(&self) -> Found {
        let purged = |log: &Vec<Entry>| last_note(log).map_or(Epoch(0), |note| note.purged);
        let mut found = Found {
            has_refused: self.has_refused,
            previous: self.previous.iter().map(purged).min(),
            ..Found::default()
        };
        for entry in &self.log {
            match entry {
                Entry::Record(_, gen_, ..) => {
                    (found.generation, found.has_records) = (found.generation.max(*gen_), true);
                }
                Entry::Note(note) => found.note = note.clone(),
                Entry::Removal(_) => {}
            }
        }
        for entry in self.previous.iter().flatten() {
            if let Entry::Record(_, gen_, ..) = entry {
                found.generation = found.generation.max(*gen_);
            }
        }
        found
    }
}

fn last_note(log: &[Entry]) -> Option<&Note> {
    log.iter().rev().find_map(|it| match it {
        Entry::Note(note) => Some(note),
        Entry::Record(..) | Entry::Removal(_) => None,
    })
}

/// The records of a log, for each shard.
fn stocks(log: &[Entry]) -> Vec<Stock> {
    let mut stocks = vec![Stock::default(); SHARDS];
    for entry in log {
        match entry {
            Entry::Record(key, gen_, ver, data) => {
                stocks[shard_of(key)].put(key, *gen_, *ver, data)
            }
            Entry::Removal(key) => stocks[shard_of(key)].remove(key),
            Entry::Note(_) => {}
        }
    }
    stocks
}

/// A batch. One record fills it, so that a shard often needs several.
struct Batch(Vec<Entry>);

impl Records for Batch {
    fn put(&mut self, kind: Kind, name: &str, gen_: Epoch, ver: u64, data: &[u8]) {
        let key = Key::new(kind, name);
        self.0.push(Entry::Record(key, gen_, ver, data.to_vec()));
    }

    fn remove(&mut self, kind: Kind, name: &str) {
        self.0.push(Entry::Removal(Key::new(kind, name)));
    }

    fn is_full(&self) -> bool {
        !self.0.is_empty()
    }
}

/// The state of the thread that writes the disk of a process.
#[derive(Debug, Default)]
pub struct Writer {
    orders: VecDeque<Effect>,
    cutting: Option<Cutting>,
    last_cut: Option<Cut>,
    /// The manifest of the new store, and whether the old records are set aside.
    to_clear: Option<(Note, bool)>,
    /// The compaction in progress, and its first entry.
    rewrite: Option<(Rewrite, usize)>,
    has_records: bool,
    stocks: Vec<Stock>,
    /// The recovered records of each previous store.
    previous: Vec<Vec<Stock>>,
    is_busy: bool,
}

impl Writer {
    /// Whether a checkpoint is in progress.
    pub fn is_cutting(&self) -> bool {
        self.cutting.is_some()
    }
}

/// A checkpoint in progress.
#[derive(Debug)]
struct Cutting {
    cut: Cut,
    began: u64,
    /// The shards that have begun the checkpoint, and the outcome of each that has finished.
    shards: BTreeMap<usize, Option<CutEnd>>,
    /// Whether the manifest is written, and only the fsync is left.
    is_noted: bool,
}

impl Cluster {
    /// Executes an effect of the durability protocol.
    pub(super) fn interpret_disks(&mut self, p: u64, effect: Effect) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        match effect {
            Effect::Read | Effect::Clear { .. } | Effect::Cut(_) => {
                process.writer.orders.push_back(effect);
                if !std::mem::replace(&mut process.writer.is_busy, true) {
                    // The inputs that the membership gave the shards earlier arrive first.
                    self.pass(p, Event::Disk(p));
                }
            }
            Effect::Restore {
                has_disk,
                has_previous,
                has_memory,
                off_disk,
            } => {
                let mut stocks = std::mem::take(&mut process.writer.stocks);
                stocks.retain(|_| has_disk);
                stocks.resize(SHARDS, Stock::default());
                let previous = std::mem::take(&mut process.writer.previous);
                for previous in previous.into_iter().filter(|_| has_previous) {
                    let both = stocks.iter_mut().zip(previous);
                    both.for_each(|(stock, previous)| stock.merge(previous));
                    self.count("previous stores merged");
                }
                for (at, stock) in stocks.into_iter().enumerate() {
                    let stock = Box::new(stock.for_shard(&off_disk, has_memory));
                    self.tell_shard(p, at, part::Input::Restore(stock));
                }
                self.count(match (has_disk, has_memory) {
                    (_, true) => "survivors that recover from disks",
                    (true, false) => "stores that count",
                    (false, false) => "stores that do not count",
                });
            }
            Effect::Purged(epoch) => self.tell_shards(p, &part::Input::Purged(epoch)),
            Effect::Sure(is_on_disk) => process.sure = Some(is_on_disk),
            Effect::Stalled => {
                let disk = self.disks.entry(process.place);
                disk.and_modify(|disk| disk.has_refused = true);
                self.count("stalled disks");
            }
            Effect::AwaitQuiet | Effect::End(_) => {
                self.books.violate("a node stops without being asked to")
            }
        }
    }

    /// Takes one step of the writer.
    pub(super) fn write_disk(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let place = process.place;
        let answer = match process.writer.cutting.is_some() {
            true => self.go_on_cutting(p, place),
            false => match process.writer.orders.pop_front() {
                Some(order) => self.begin_order(p, place, order),
                None => return process.writer.is_busy = false,
            },
        };
        if let Some(answer) = answer {
            self.members(p, members::Input::Disk(answer));
        }
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let lag = self.dice.between(0, self.disks[&place].lag + 1);
        let delay = lag.max(process.passed.saturating_sub(self.now) + 1);
        self.after(delay, Event::Disk(p));
    }

    /// Writes the last checkpoint of a leaving process.
    pub(super) fn close_disk(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let (place, last) = (process.place, process.writer.last_cut.take());
        let Some(mut cut) = last else { return };
        let noted = self.disks[&place].note().map_or(0, |note| note.changes);
        (cut.number, cut.note.changes) = (cut.number + 1, cut.note.changes.max(noted));
        let mut answer = self.begin_order(p, place, Effect::Cut(Box::new(cut)));
        while answer.is_none() {
            answer = self.go_on_cutting(p, place);
        }
    }

    fn begin_order(&mut self, p: u64, place: Place, order: Effect) -> Option<Input> {
        let (writer, disk) = (
            &mut self.processes.get_mut(&p)?.writer,
            self.disks.get_mut(&place)?,
        );
        if let Effect::Clear { note, sets_aside } = &order {
            let was_aside = writer.to_clear.as_ref().is_some_and(|(_, it)| *it);
            writer.to_clear = Some(((**note).clone(), *sets_aside || was_aside));
        }
        if let Some((note, sets_aside)) = writer.to_clear.take_if(|_| !disk.is_full) {
            disk.replace(note, sets_aside);
            writer.rewrite = None;
        }
        if matches!(order, Effect::Read) {
            disk.synced = disk.log.len();
            // A full disk still has the old store, and is read as if that were replaced.
            let mut read = disk.clone();
            if let Some((note, _)) = writer.to_clear.clone() {
                read.replace(note, false);
                read.has_refused = true;
            }
            writer.stocks = stocks(&read.log);
            writer.previous = read.previous.iter().map(|log| stocks(log)).collect();
            return Some(Input::Read(Some(Box::new(read.found()))));
        }
        let Effect::Cut(cut) = order else { return None };
        writer.last_cut = Some((*cut).clone());
        if disk.is_full {
            disk.has_refused = true;
            return Some(Input::NotWritten);
        }
        if writer.rewrite.is_none() && disk.log.len() >= REWRITE_AT {
            writer.rewrite = Some((Rewrite::begin(cut.number, false), disk.log.len()));
        }
        writer.cutting = Some(Cutting {
            cut: *cut,
            began: self.now,
            shards: BTreeMap::new(),
            is_noted: false,
        });
        None
    }

    /// Lets one shard fill one batch, or writes the manifest, or fsyncs.
    fn go_on_cutting(&mut self, p: u64, place: Place) -> Option<Input> {
        let (process, disk) = (self.processes.get_mut(&p)?, self.disks.get_mut(&place)?);
        let writer = &mut process.writer;
        let mut cutting = writer.cutting.take()?;
        if disk.is_full {
            disk.has_refused = true;
            return Some(Input::NotWritten);
        }
        let Cutting { cut, shards, .. } = &mut cutting;
        if let Some(at) = (0..SHARDS).find(|at| shards.get(at).is_none_or(Option::is_none)) {
            let (shard, mut batch) = (&mut process.shards[at].shard, Batch(Vec::new()));
            if !shards.contains_key(&at) {
                shard.begin_cut(cut, writer.rewrite.map(|(rewrite, _)| rewrite.walk()));
            }
            if !shard.engine().is_cutting(cut.number) {
                return Some(Input::NotWritten);
            }
            shards.insert(at, shard.copy_next(&mut batch));
            writer.has_records |= !batch.0.is_empty();
            disk.log.append(&mut batch.0);
            writer.cutting = Some(cutting);
            return None;
        }
        let ends: Vec<CutEnd> = shards.values().flatten().copied().collect();
        let holds = ends.iter().any(|end| end.oldest_held.is_some());
        let written = cut.written(writer.has_records, holds);
        if !std::mem::replace(&mut cutting.is_noted, true) {
            disk.log.push(Entry::Note(written.note));
            writer.cutting = Some(cutting);
            return None;
        }
        disk.has_refused = false;
        disk.previous
            .retain(|_| !written.note.supersedes_previous());
        let has_ended =
            |(rewrite, _): &mut (Rewrite, usize)| rewrite.ends_with(cutting.cut.number, &ends);
        let rewritten = writer.rewrite.take_if(has_ended);
        disk.log.drain(..rewritten.map_or(0, |(_, first)| first));
        (disk.synced, disk.complete) = (disk.log.len(), (cutting.cut.life, cutting.began));
        writer.has_records = false;
        if rewritten.is_some() {
            self.count("compactions");
        }
        Some(Input::Written(Box::new(written)))
    }
}

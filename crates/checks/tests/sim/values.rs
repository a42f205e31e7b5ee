//! The value files of the simulated disks, and the offloading and the loads of their nodes. A read
//! may be slow, have a transient error or fail once, and a file may be damaged for good.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::{ActivationCredit, Headroom, Offloaded};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::stub::{self, Stub};
use statekeeper_protocol::types::Key;

use super::calls::shard_of;
use super::cluster::{Cluster, Event};
use super::network::Place;

/// A file with this many snapshots is closed.
const SNAPSHOTS_PER_FILE: usize = 3;

/// The buffers of a shard have room for about two snapshots.
const BUFFER_BYTES: usize = 2_000;

/// The credit of a tick suffices for about two activations.
const CREDIT_BYTES: i64 = 30_000;

/// A slow read takes up to so many milliseconds, which is longer than a node waits for its disk.
const SLOW_READ_MS: u64 = 1_500;

/// The percentage of reads that end with a transient error.
const TRANSIENT_PERCENT: u64 = 5;

/// The files of one disk. The offset in a stub is an index.
#[derive(Clone, Debug, Default)]
pub struct ValueFiles {
    current: BTreeMap<u32, Vec<Blob>>,
    /// The files that the previous stores have links to.
    previous: BTreeMap<u32, Vec<Blob>>,
    /// The number of the file that gets the next snapshot.
    open: u32,
    damaged: BTreeSet<u32>,
    /// The percentage of reads that fail, although their file is intact.
    pub failures: u64,
    /// Whether no read ends, although writes do.
    pub hangs: bool,
}

impl ValueFiles {
    pub fn close(&mut self) {
        self.open += 1;
    }

    /// The lengths of the closed files.
    pub fn closed(&self) -> BTreeMap<u32, u64> {
        let len = |file: &Vec<Blob>| file.iter().map(|it| it.len() as u64).sum();
        let closed = self.current.range(..self.open);
        closed.map(|(number, file)| (*number, len(file))).collect()
    }

    pub fn link_to_previous(&mut self) {
        self.close();
        self.link_from_previous();
        self.previous.clone_from(&self.current);
    }

    pub fn link_from_previous(&mut self) {
        self.current.extend(self.previous.clone());
    }

    pub fn drop_previous(&mut self) {
        self.previous.clear();
    }

    /// Damages all files that exist now.
    pub fn damage(&mut self) {
        self.damaged.extend(self.current.keys());
        self.close();
    }

    fn append(&mut self, snapshot: Blob) -> Option<Stub> {
        let file = self.current.entry(self.open).or_default();
        let stub = Stub::new(&snapshot, self.open, file.len() as u64);
        file.push(snapshot);
        self.open += u32::from(file.len() >= SNAPSHOTS_PER_FILE);
        stub
    }

    /// The snapshot of a stub, even if its file is damaged.
    fn snapshot(&self, stub: &Stub) -> Option<Blob> {
        stub.open(
            self.current
                .get(&stub.file)?
                .get(stub.offset as usize)?
                .to_vec(),
        )
    }

    fn read(&self, stub: &Stub) -> Option<Blob> {
        self.snapshot(stub)
            .filter(|_| !self.damaged.contains(&stub.file))
    }
}

impl Cluster {
    /// The snapshot in a record of the node at that place. None if it cannot be read.
    pub(super) fn snapshot_in(&self, place: Place, data: &[u8]) -> Option<Blob> {
        match stub::is_stub(data) {
            true => self.disks[&place].values.read(&Stub::read(data)?),
            false => Some(data.into()),
        }
    }

    /// Whether a key exists, and no node can read its latest version.
    pub(super) fn is_lost(&self, key: &Key) -> bool {
        let copies = self.processes.values().filter_map(|process| {
            let engine = process.shards[shard_of(key)].engine();
            let owned = engine.owned_state(key).map(|it| (it.0, it.1, &it.2[..]));
            let (gen_, ver, data) = owned.or(engine.record(key).map(|it| (it.0, it.1, it.2)))?;
            Some((gen_, ver, self.snapshot_in(process.place, data).is_some()))
        });
        self.plan.offloads > 0 && copies.max().is_some_and(|(.., is_readable)| !is_readable)
    }

    /// At a tick, a shard may choose records to offload, and stubs to move.
    pub(super) fn begin_offload(&mut self, p: u64, shard: usize) {
        if self.plan.offloads == 0 {
            return;
        }
        // The activations of this home wait for credit at some ticks.
        let has_credit = self.side_rng.percent(70);
        let credit = self.processes.get(&p).map(|process| ActivationCredit {
            member: process.id().clone(),
            sample: self.now,
            bytes: i64::from(has_credit) * CREDIT_BYTES,
            background_bytes: i64::from(has_credit) * CREDIT_BYTES,
            reserve_bytes: 0,
            has_stubs: true,
        });
        let headroom = Headroom {
            credits: Vec::from_iter(credit),
            for_loads: Some(BUFFER_BYTES),
            for_repair: self.side_rng.percent(30).then_some(0),
            for_refetches: BUFFER_BYTES,
            ..Headroom::default()
        };
        self.shard(p, shard, Input::Headroom(Box::new(headroom)));
        let is_due = self.side_rng.percent(self.plan.offloads);
        let Some(process) = self.processes.get_mut(&p).filter(|_| is_due) else {
            return;
        };
        let (disk, machine) = (
            &self.disks[&process.place],
            &mut process.shards[shard].shard,
        );
        let (closed, room) = (disk.values.closed(), (u64::MAX, true));
        let to_clean = process
            .writer
            .value_gc
            .to_clean(&closed, &BTreeSet::new(), room);
        let mut records = machine.choose_to_offload(BUFFER_BYTES);
        let stubs = machine.choose_to_clean(&to_clean, BUFFER_BYTES);
        records.extend(stubs.into_iter().map(|(key, stub)| (key, stub.to_blob())));
        if !records.is_empty() && !disk.is_full {
            let (delay, process) = (self.side_rng.between(0, 2 * disk.lag + 1), p);
            self.after(
                delay,
                Event::Offload {
                    process,
                    shard,
                    records,
                },
            );
        }
    }

    /// Writes the records. The shard learns of it before it reports its uses again.
    pub(super) fn end_offload(&mut self, p: u64, shard: usize, records: Vec<(Key, Blob)>) {
        let Some(place) = self.processes.get(&p).map(|it| it.place) else {
            return;
        };
        // One thread writes the checkpoints and the value files.
        let writer = &self.processes[&p].writer;
        if writer.is_checkpointing() || writer.hangs_until > self.now {
            let process = p;
            return self.after(
                20,
                Event::Offload {
                    process,
                    shard,
                    records,
                },
            );
        }
        let mut offloaded = Vec::new();
        for (key, data) in records {
            self.count(if stub::is_stub(&data) {
                "stubs moved"
            } else {
                "records offloaded"
            });
            let snapshot = self.snapshot_in(place, &data);
            let values = &mut self.disks.get_mut(&place).expect("it has a disk").values;
            let stub = snapshot.and_then(|it| values.append(it));
            offloaded.push(Offloaded { key, data, stub });
        }
        self.shard(p, shard, Input::Offloaded(offloaded));
    }

    pub(super) fn begin_load(&mut self, process: u64, shard: usize, load: Box<(Key, Stub)>) {
        let is_slow = self.side_rng.percent(3);
        self.count(if is_slow { "slow loads" } else { "loads" });
        let delay = self
            .side_rng
            .between(0, if is_slow { SLOW_READ_MS } else { 5 });
        let hang = self.processes[&process]
            .writer
            .hangs_until
            .saturating_sub(self.now);
        self.after(
            delay + hang.min(SLOW_READ_MS),
            Event::Load {
                process,
                shard,
                load,
            },
        );
    }

    pub(super) fn end_load(&mut self, p: u64, shard: usize, (key, stub): (Key, Stub)) {
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let values = &self.disks[&process.place].values;
        if values.hangs {
            let load = Box::new((key, stub));
            return self.after(
                100,
                Event::Load {
                    process: p,
                    shard,
                    load,
                },
            );
        }
        let record = process.shards[shard].engine().record(&key);
        if record.is_some_and(|it| Stub::read(it.2).as_ref() == Some(&stub))
            && values.snapshot(&stub).is_none()
        {
            self.checker.violate(format!(
                "O3: {p} has {stub:?} of {key:?}, but not its bytes"
            ));
        }
        if self.side_rng.percent(TRANSIENT_PERCENT) {
            return self.defer_load(p, shard, (key, stub));
        }
        let data = values
            .read(&stub)
            .filter(|_| !self.side_rng.percent(values.failures));
        if data.is_none() {
            self.count("failed loads");
        }
        self.shard(p, shard, Input::Loaded(Box::new((key, stub, data))));
    }

    /// Ends a read with a transient error, and checks that it marks nothing.
    fn defer_load(&mut self, p: u64, shard: usize, load: (Key, Stub)) {
        let damaged = |cluster: &Self| {
            let engine = cluster.processes.get(&p)?.shards[shard].engine();
            Some(engine.offload_counts().damaged)
        };
        let before = damaged(self);
        self.count("deferred loads");
        self.shard(p, shard, Input::LoadDeferred(Box::new(load)));
        if damaged(self) > before {
            self.checker
                .violate(format!("O2: {p} takes a transient error for damage"));
        }
    }

    /// Deletes the unused files at the end of a compaction, and checks that the log names none.
    pub(super) fn delete_value_files(&mut self, p: u64) {
        let process = self
            .processes
            .get_mut(&p)
            .expect("it has written a checkpoint");
        let disk = self.disks.get_mut(&process.place).expect("it has a disk");
        let unused = process.writer.value_gc.end_compaction(self.plan.planted);
        disk.values
            .current
            .retain(|number, _| !unused.contains(number));
        let named = disk
            .records()
            .filter_map(Stub::read)
            .find(|it| unused.contains(&it.file));
        if let Some(stub) = named {
            self.checker.violate(format!(
                "O3: the log of {p} has {stub:?}, whose file is deleted"
            ));
        }
        if !unused.is_empty() {
            self.count("value files deleted");
        }
    }
}
